//! Preconditions of conditional writes (S3 user guide, "Conditional requests"). This module
//! performs no I/O.

use quorate_base::causality::HybridTime;
use quorate_cluster::tables::VersionOrder;

use crate::error::CatalogError;
use crate::rows::{ObjectRow, StoredObject};

/// The precondition of a write. It is evaluated in the Paxos round that commits the write, so the
/// check and the write are atomic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum WriteCondition {
    /// No precondition.
    #[default]
    Always,
    /// The object must not exist (`If-None-Match: *`).
    Absent,
    /// The object must have one of these unquoted ETags, where `*` matches any (`If-Match`).
    Matches(Vec<String>),
    /// The object must not exist or must have none of these ETags (`If-None-Match`).
    Differs(Vec<String>),
    /// The object must have these attributes.
    Like(ExpectedAttributes),
    /// The object must be exactly this write.
    Same(VersionOrder),
}

/// The attributes that a client expects an object to have. A field that is `None` is not checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpectedAttributes {
    /// The ETag without quotes, or `*` for any.
    pub etag: Option<String>,
    /// The size, in bytes.
    pub size: Option<u64>,
    /// The modification time, in seconds since the Unix epoch.
    pub modified: Option<i64>,
}

impl WriteCondition {
    /// Returns whether the write is unconditional.
    #[must_use]
    pub fn is_always(&self) -> bool {
        *self == Self::Always
    }

    /// Returns whether a deletion with this condition fails if the object does not exist. AWS
    /// rejects such a deletion if the condition requires an ETag. It treats every other condition
    /// on a missing object as met.
    pub(crate) const fn needs_object(&self) -> bool {
        matches!(self, Self::Matches(_) | Self::Like(ExpectedAttributes { etag: Some(_), .. }))
    }

    /// Evaluates the condition against the current object record.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchKey`] if the condition requires an object and none exists, or
    /// [`CatalogError::ConditionFailed`] if the object does not match.
    pub(crate) fn evaluate(&self, current: Option<&ObjectRow>) -> Result<(), CatalogError> {
        let row = current.filter(|row| row.object.is_some() || row.version_state.is_some());
        let is_marker = row.is_some_and(|row| row.object.is_none());
        match (self, row) {
            (Self::Same(expected), Some(row)) if row.version.first_order() != *expected => {
                Err(CatalogError::ConditionFailed)
            }
            // A conditional deletion may target a delete marker, but not by ETag, because a marker
            // has none (S3 user guide, "How to perform conditional deletes").
            (Self::Like(ExpectedAttributes { etag: Some(_), .. }), Some(_)) if is_marker => {
                Err(CatalogError::ConditionFailed)
            }
            (Self::Like(_), Some(row)) if is_marker => self.evaluate_version(None, row.written()),
            (_, row) => {
                let object = row.and_then(|row| Some((row.object.as_ref()?, row.written())));
                self.evaluate_object(object)
            }
        }
    }

    /// Evaluates the condition against a version that is to be deleted. `object` is `None` for a
    /// delete marker.
    ///
    /// # Errors
    /// Returns the same errors as [`WriteCondition::evaluate`].
    pub(crate) fn evaluate_version(
        &self,
        object: Option<&StoredObject>,
        written: HybridTime,
    ) -> Result<(), CatalogError> {
        match (self, object) {
            (Self::Like(expected), None) => {
                let etag = expected.etag.as_ref().is_none_or(|tag| tag == "*");
                let size = expected.size.is_none_or(|size| size == 0);
                let modified = expected.modified.is_none_or(|time| time == seconds(written));
                if etag && size && modified { Ok(()) } else { Err(CatalogError::ConditionFailed) }
            }
            (_, object) => self.evaluate_object(object.map(|object| (object, written))),
        }
    }

    fn evaluate_object(
        &self,
        object: Option<(&StoredObject, HybridTime)>,
    ) -> Result<(), CatalogError> {
        let is_met = match (self, object) {
            (Self::Always, _)
            | (Self::Absent | Self::Differs(_), None)
            // The caller has already checked that the row holds the expected write.
            | (Self::Same(_), Some(_)) => true,
            (Self::Absent, Some(_)) => false,
            (Self::Matches(_) | Self::Like(_) | Self::Same(_), None) => return Err(CatalogError::NoSuchKey),
            (Self::Matches(tags), Some((object, _))) => any_etag_matches(tags, &object.etag),
            (Self::Differs(tags), Some((object, _))) => !any_etag_matches(tags, &object.etag),
            (Self::Like(expected), Some((object, written))) => {
                let etag = expected.etag.as_ref().is_none_or(|tag| etag_matches(tag, &object.etag));
                let size = expected.size.is_none_or(|size| size == object.size);
                let modified = expected.modified.is_none_or(|time| time == seconds(written));
                etag && size && modified
            }
        };
        if is_met { Ok(()) } else { Err(CatalogError::ConditionFailed) }
    }
}

fn etag_matches(tag: &str, etag: &str) -> bool {
    tag == "*" || tag == etag
}

fn any_etag_matches(tags: &[String], etag: &str) -> bool {
    tags.iter().any(|tag| etag_matches(tag, etag))
}

fn seconds(time: HybridTime) -> i64 {
    i64::try_from(time.millis() / 1_000).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{ExpectedAttributes, WriteCondition};
    use crate::error::CatalogError;
    use crate::model::locks::ObjectLock;
    use crate::model::records::ObjectSettings;
    use crate::rows::VersionState;
    use crate::rows::{BodyLocation, ObjectRow, StoredObject};
    use quorate_base::causality::{HybridTime, Stamp};
    use quorate_base::codec::Crc32c;
    use quorate_base::types::{BucketId, NodeId};
    use quorate_cluster::tables::Version;

    fn object(etag: &str) -> ObjectRow {
        let stamp =
            Stamp { time: HybridTime::from_millis(7_900), node: NodeId::from_bytes([1; 16]) };
        let body = BodyLocation::Inline { crc: Crc32c::of(b""), length: 0 };
        let object = StoredObject {
            size: 5,
            etag: etag.into(),
            headers: vec![],
            checksums: vec![],
            later_checksums: vec![],
            parts: vec![],
            body,
            upload: None,
            lock: ObjectLock::default(),
            settings: ObjectSettings::default(),
            data_write: None,
            imported: None,
            stamps: None,
            compression: <_>::default(),
            class: quorate_registry::settings::StorageClass::Standard,
            encryption: None,
        };
        let version = Version { stamp, ..Version::unminted() };
        let bucket = BucketId::from_bytes([1; 16]);
        ObjectRow { version, object: Some(object), ..ObjectRow::tombstone(bucket, 1) }
    }

    fn outcome_of(condition: &WriteCondition, current: Option<&ObjectRow>) -> &'static str {
        match condition.evaluate(current) {
            Ok(()) => "holds",
            Err(CatalogError::NoSuchKey) => "absent",
            Err(CatalogError::ConditionFailed) => "failed",
            Err(_) => "another error",
        }
    }

    #[test]
    fn conditions_use_the_current_record_and_treat_tombstones_as_absent() {
        let tags = |tags: &[&str]| tags.iter().map(|tag| (*tag).to_owned()).collect::<Vec<_>>();
        let like = |etag, size, modified| {
            WriteCondition::Like(ExpectedAttributes {
                etag,
                size: Some(size),
                modified: Some(modified),
            })
        };
        let cases = [
            (WriteCondition::Always, "holds", "holds"),
            (WriteCondition::Absent, "failed", "holds"),
            (WriteCondition::Matches(tags(&["x", "a"])), "holds", "absent"),
            (WriteCondition::Matches(tags(&["*"])), "holds", "absent"),
            (WriteCondition::Matches(tags(&["x"])), "failed", "absent"),
            (WriteCondition::Differs(tags(&["x"])), "holds", "holds"),
            (WriteCondition::Differs(tags(&["a"])), "failed", "holds"),
            (like(Some("a".into()), 5, 7), "holds", "absent"),
            (like(None, 5, 8), "failed", "absent"),
            (like(None, 6, 7), "failed", "absent"),
            (like(Some("*".into()), 5, 7), "holds", "absent"),
        ];
        let existing = object("a");
        let tombstone = ObjectRow { object: None, ..object("a") };

        for (condition, if_present, if_absent) in cases {
            assert_eq!(outcome_of(&condition, Some(&existing)), if_present, "{condition:?}");
            assert_eq!(outcome_of(&condition, Some(&tombstone)), if_absent, "{condition:?}");
            assert_eq!(outcome_of(&condition, None), if_absent, "{condition:?}");
        }
    }

    #[test]
    fn delete_marker_matches_no_etag() {
        let marker = ObjectRow {
            object: None,
            version_state: VersionState::of(&object("a")),
            ..object("a")
        };
        let like = |etag: Option<&str>| {
            let etag = etag.map(str::to_owned);
            WriteCondition::Like(ExpectedAttributes { etag, size: Some(0), modified: None })
        };

        assert_eq!(outcome_of(&like(None), Some(&marker)), "holds");
        assert_eq!(outcome_of(&like(Some("a")), Some(&marker)), "failed");
        assert_eq!(outcome_of(&like(Some("*")), Some(&marker)), "failed");
        // For a write, a delete marker counts as a missing object.
        assert_eq!(outcome_of(&WriteCondition::Matches(vec!["a".into()]), Some(&marker)), "absent");
    }

    #[test]
    fn only_etag_conditions_require_an_existing_object() {
        let like = |etag: Option<&str>, size| {
            let etag = etag.map(str::to_owned);
            WriteCondition::Like(ExpectedAttributes { etag, size, modified: None })
        };
        let cases = [
            (WriteCondition::Always, false),
            (WriteCondition::Matches(vec!["*".into()]), true),
            (WriteCondition::Matches(vec!["a".into()]), true),
            (like(Some("*"), None), true),
            (like(Some("a"), Some(5)), true),
            (like(None, Some(5)), false),
        ];

        for (condition, needed) in cases {
            assert_eq!(condition.needs_object(), needed, "{condition:?}");
        }
    }
}
