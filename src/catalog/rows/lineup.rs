//! The current version among the others of its key, and how writes change that (pure).

use crate::catalog::version_name::{VersionId, VersionName};
use crate::causality::HybridTime;
use crate::directory::Versioning;

use super::object::{BodyPlace, Lineup, LiveObject, ObjectRow, Place};
use super::version::KeptVersion;

/// A version that is to become current.
#[derive(Clone, Copy, Debug)]
pub(in crate::catalog) struct Entry {
    /// A number that tells its name from any other.
    pub(in crate::catalog) salt: u64,
    /// When its request began, before its first byte was stored.
    pub(in crate::catalog) begun: HybridTime,
    /// The order it was tried with last: no later name of the same version is lower.
    pub(in crate::catalog) tried: u64,
    /// Whether the bucket gives it an id.
    pub(in crate::catalog) versioning: Versioning,
}

impl Lineup {
    /// That of a head; `None` if there is nothing under the key.
    pub(in crate::catalog) fn of(row: &ObjectRow) -> Option<Self> {
        let before_versions = Self {
            name: VersionName::FIRST,
            is_null: true,
            place: Place::Head,
            null_below: None,
            kept: None,
            has_others: false,
        };
        row.lineup.or_else(|| row.object.is_some().then_some(before_versions))
    }

    /// The version that clients call `null`.
    pub(in crate::catalog) fn null(&self) -> Option<VersionName> {
        if self.is_null { Some(self.name) } else { self.null_below }
    }

    /// The version that a client means.
    pub(in crate::catalog) fn named(&self, id: VersionId) -> Option<VersionName> {
        match id {
            VersionId::Null => self.null(),
            // A version without an id is not called by its name.
            VersionId::Named(name) => Some(name).filter(|name| self.null() != Some(*name)),
        }
    }

    /// The version that a head named as `null` and the next one does not: if it has a row, nobody names
    /// that any more.
    pub(in crate::catalog) fn forgotten_by(&self, next: Option<&Self>) -> Option<VersionName> {
        self.null().filter(|name| next.and_then(Self::null) != Some(*name))
    }

    /// Whether a row is a version of its key still: one without an id may have been replaced.
    pub(in crate::catalog) fn has(&self, name: VersionName, kept: &KeptVersion) -> bool {
        !kept.is_null || self.null() == Some(name)
    }

    /// The lineup in which a new version is current; the one before is a row if it is named as `kept`.
    pub(in crate::catalog) fn after(
        standing: Option<&ObjectRow>,
        entry: &Entry,
        kept: Option<VersionName>,
    ) -> Self {
        let before = standing.and_then(Self::of);
        let next = before.map_or(0, |before| before.name.order.saturating_add(1));
        let order = next.max(entry.begun.0).max(entry.tried);
        let name = VersionName { order, salt: entry.salt };
        let is_null = entry.versioning == Versioning::Suspended;
        Self {
            name,
            is_null,
            place: Place::Head,
            // A version without an id replaces the one before it.
            null_below: before.and_then(|before| before.null()).filter(|_| !is_null),
            kept,
            has_others: kept.is_some()
                || before.is_some_and(|before| before.has_others || before.place == Place::Row),
        }
    }

    /// The lineup in which a version is current again, because newer ones were deleted.
    pub(in crate::catalog) fn back_to(self, name: VersionName, kept: &KeptVersion) -> Self {
        Self {
            name,
            is_null: kept.is_null,
            place: Place::Row,
            null_below: self.null_below.filter(|null| *null != name),
            kept: None,
            has_others: true,
        }
    }
}

impl Entry {
    /// Whether what stands must be a row before this replaces it.
    pub(in crate::catalog) fn must_keep(&self, before: &Lineup) -> bool {
        let replaces = self.versioning == Versioning::Suspended && before.is_null;
        before.place == Place::Head && !replaces
    }
}

/// An object as its head repeats it while it is in its row: all that listings show, and no bytes.
pub(in crate::catalog) fn repeated(object: &LiveObject) -> LiveObject {
    LiveObject { body: BodyPlace::Extents(Vec::new()), ..object.clone() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{Entry, KeptVersion, Lineup, ObjectRow, Place, VersionId, VersionName, Versioning};
    use crate::causality::HybridTime;
    use crate::types::BucketId;
    use bytes::Bytes;
    use proptest::prelude::*;

    /// One key: its head, and its rows, newest last.
    struct Key {
        head: ObjectRow,
        rows: BTreeMap<VersionName, KeptVersion>,
    }

    impl Key {
        fn put(&mut self, versioning: Versioning, salt: u64) {
            let entry = Entry { salt, begun: HybridTime(salt % 7), tried: 0, versioning };
            let before = Lineup::of(&self.head).filter(|before| entry.must_keep(before));
            if let Some(before) = &before {
                let kept = KeptVersion::of(&self.head, before, Bytes::new());
                self.rows.insert(before.name, kept);
            }
            let kept = before.map(|before| before.name);
            self.head.lineup = Some(Lineup::after(Some(&self.head), &entry, kept));
        }

        /// Deletes the current version.
        fn pop(&mut self) {
            let Some(lineup) = Lineup::of(&self.head) else { return };
            self.rows.remove(&lineup.name);
            let next = self.rows.iter().rev().find(|(name, kept)| lineup.has(**name, kept));
            self.head.lineup = next.map(|(name, kept)| lineup.back_to(*name, kept));
        }

        /// The versions that clients see, oldest first.
        fn seen(&self) -> Vec<VersionId> {
            let Some(lineup) = Lineup::of(&self.head) else { return Vec::new() };
            let in_rows = self.rows.iter().filter(|(name, kept)| lineup.has(**name, kept));
            let id = |name, kept: &KeptVersion| match kept.is_null {
                true => VersionId::Null,
                false => VersionId::Named(name),
            };
            let mut seen: Vec<_> = in_rows.map(|(name, kept)| id(*name, kept)).collect();
            if lineup.place == Place::Head {
                seen.push(lineup.id());
            }
            seen
        }
    }

    proptest! {
        #[test]
        fn every_version_stays_and_there_is_one_without_an_id(
            steps in prop::collection::vec((0_u8..4, any::<u64>()), 0..20),
        ) {
            let head = ObjectRow::nothing(BucketId::from_bytes([1; 16]), 1);
            let mut key = Key { head, rows: BTreeMap::new() };
            let mut expected: Vec<VersionId> = Vec::new();
            for (step, salt) in steps {
                match step {
                    0 => {
                        key.pop();
                        expected.pop();
                    }
                    1 => {
                        key.put(Versioning::Suspended, salt);
                        expected.retain(|id| *id != VersionId::Null);
                        expected.push(VersionId::Null);
                    }
                    _ => {
                        key.put(Versioning::Enabled, salt);
                        expected.extend(Lineup::of(&key.head).map(|lineup| lineup.id()));
                    }
                }

                prop_assert_eq!(key.seen(), expected.clone());
                let current = Lineup::of(&key.head).map(|lineup| lineup.id());
                prop_assert_eq!(current.as_ref(), expected.last());
            }
        }
    }
}
