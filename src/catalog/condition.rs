//! Preconditions of conditional writes (S3 user guide, "Conditional requests"). This module
//! performs no I/O.

use crate::causality::HybridTime;
use crate::replication::VersionOrder;

use super::error::CatalogError;
use super::rows::{LiveObject, ObjectRow};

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
    Like(Likeness),
    /// The object must be exactly this write.
    Same(VersionOrder),
}

/// The attributes that a client expects an object to have. A field that is `None` is not checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Likeness {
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

    /// Returns whether a deletion with this condition fails if the object does not exist. AWS fails
    /// it if an ETag is required, and treats every other condition on a missing object as met.
    pub(in crate::catalog) const fn needs_object(&self) -> bool {
        matches!(self, Self::Matches(_) | Self::Like(Likeness { etag: Some(_), .. }))
    }

    /// Evaluates the condition against the current object record.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchKey`] if the condition requires an object and none exists, or
    /// [`CatalogError::ConditionFailed`] if the object does not match.
    pub(in crate::catalog) fn judge(
        &self,
        standing: Option<&ObjectRow>,
    ) -> Result<(), CatalogError> {
        let row = standing.filter(|row| row.object.is_some() || row.lineup.is_some());
        let is_marker = row.is_some_and(|row| row.object.is_none());
        match (self, row) {
            (Self::Same(seen), Some(row)) if row.version.first_order() != *seen => {
                Err(CatalogError::ConditionFailed)
            }
            // A conditional deletion may target a delete marker, but not by ETag, because a marker
            // has none (S3 user guide, "How to perform conditional deletes").
            (Self::Like(Likeness { etag: Some(_), .. }), Some(_)) if is_marker => {
                Err(CatalogError::ConditionFailed)
            }
            (Self::Like(_), Some(row)) if is_marker => self.judge_version(None, row.written()),
            (_, row) => {
                let object = row.and_then(|row| Some((row.object.as_ref()?, row.written())));
                self.judge_object(object)
            }
        }
    }

    /// Evaluates the condition against a version that is to be deleted. `object` is `None` for a
    /// delete marker.
    ///
    /// # Errors
    /// Returns the same errors as [`WriteCondition::judge`].
    pub(in crate::catalog) fn judge_version(
        &self,
        object: Option<&LiveObject>,
        written: HybridTime,
    ) -> Result<(), CatalogError> {
        match (self, object) {
            (Self::Like(seen), None) => {
                let etag = seen.etag.as_ref().is_none_or(|tag| tag == "*");
                let size = seen.size.is_none_or(|size| size == 0);
                let modified = seen.modified.is_none_or(|time| time == seconds(written));
                if etag && size && modified { Ok(()) } else { Err(CatalogError::ConditionFailed) }
            }
            (_, object) => self.judge_object(object.map(|object| (object, written))),
        }
    }

    fn judge_object(&self, object: Option<(&LiveObject, HybridTime)>) -> Result<(), CatalogError> {
        let holds = match (self, object) {
            (Self::Always, _)
            | (Self::Absent | Self::Differs(_), None)
            // The identity of the write was already checked against its row.
            | (Self::Same(_), Some(_)) => true,
            (Self::Absent, Some(_)) => false,
            (Self::Matches(_) | Self::Like(_) | Self::Same(_), None) => return Err(CatalogError::NoSuchKey),
            (Self::Matches(tags), Some((object, _))) => names(tags, &object.etag),
            (Self::Differs(tags), Some((object, _))) => !names(tags, &object.etag),
            (Self::Like(seen), Some((object, written))) => {
                let etag = seen.etag.as_ref().is_none_or(|tag| is_named(tag, &object.etag));
                let size = seen.size.is_none_or(|size| size == object.size);
                let modified = seen.modified.is_none_or(|time| time == seconds(written));
                etag && size && modified
            }
        };
        if holds { Ok(()) } else { Err(CatalogError::ConditionFailed) }
    }
}

fn is_named(tag: &str, etag: &str) -> bool {
    tag == "*" || tag == etag
}

fn names(tags: &[String], etag: &str) -> bool {
    tags.iter().any(|tag| is_named(tag, etag))
}

fn seconds(time: HybridTime) -> i64 {
    i64::try_from(time.millis() / 1_000).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{Likeness, WriteCondition};
    use crate::catalog::error::CatalogError;
    use crate::catalog::locks::ObjectLock;
    use crate::catalog::records::ObjectSettings;
    use crate::catalog::rows::Lineup;
    use crate::catalog::rows::{BodyPlace, LiveObject, ObjectRow};
    use crate::causality::{HybridTime, Stamp};
    use crate::codec::Crc32c;
    use crate::replication::Version;
    use crate::types::{BucketId, NodeId};

    fn object(etag: &str) -> ObjectRow {
        let stamp =
            Stamp { time: HybridTime::from_millis(7_900), node: NodeId::from_bytes([1; 16]) };
        let body = BodyPlace::Inline { crc: Crc32c::of(b""), length: 0 };
        let live = LiveObject {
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
            first: None,
            class: crate::directory::settings::StorageClass::Standard,
            encryption: None,
        };
        let version = Version { stamp, ..Version::unminted() };
        let bucket = BucketId::from_bytes([1; 16]);
        ObjectRow { version, object: Some(live), ..ObjectRow::nothing(bucket, 1) }
    }

    fn judged(condition: &WriteCondition, standing: Option<&ObjectRow>) -> &'static str {
        match condition.judge(standing) {
            Ok(()) => "holds",
            Err(CatalogError::NoSuchKey) => "absent",
            Err(CatalogError::ConditionFailed) => "failed",
            Err(_) => "another error",
        }
    }

    #[test]
    fn conditions_are_judged_by_what_stands_and_a_tombstone_is_nothing() {
        let tags = |tags: &[&str]| tags.iter().map(|tag| (*tag).to_owned()).collect::<Vec<_>>();
        let like = |etag, size, modified| {
            WriteCondition::Like(Likeness { etag, size: Some(size), modified: Some(modified) })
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
        let there = object("a");
        let tombstone = ObjectRow { object: None, ..object("a") };

        for (condition, if_there, if_not) in cases {
            assert_eq!(judged(&condition, Some(&there)), if_there, "{condition:?}");
            assert_eq!(judged(&condition, Some(&tombstone)), if_not, "{condition:?}");
            assert_eq!(judged(&condition, None), if_not, "{condition:?}");
        }
    }

    #[test]
    fn a_delete_marker_has_no_etag_that_a_deletion_could_have_seen() {
        let marker = ObjectRow { object: None, lineup: Lineup::of(&object("a")), ..object("a") };
        let like = |etag: Option<&str>| {
            let etag = etag.map(str::to_owned);
            WriteCondition::Like(Likeness { etag, size: Some(0), modified: None })
        };

        assert_eq!(judged(&like(None), Some(&marker)), "holds");
        assert_eq!(judged(&like(Some("a")), Some(&marker)), "failed");
        assert_eq!(judged(&like(Some("*")), Some(&marker)), "failed");
        // For a write, a delete marker counts as a missing object.
        assert_eq!(judged(&WriteCondition::Matches(vec!["a".into()]), Some(&marker)), "absent");
    }

    #[test]
    fn only_who_demands_an_etag_cannot_delete_what_is_gone() {
        let like = |etag: Option<&str>, size| {
            let etag = etag.map(str::to_owned);
            WriteCondition::Like(Likeness { etag, size, modified: None })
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
