//! Transitions of a key's versioning state, which identifies the current version and the `null`
//! version. This module performs no I/O.

use crate::catalog::version_name::{VersionId, VersionName};
use crate::causality::HybridTime;
use crate::directory::Versioning;

use super::object::{BodyPlace, Lineup, LiveObject, ObjectRow, Place};
use super::version::KeptVersion;

/// A new version that is about to become current.
#[derive(Clone, Copy, Debug)]
pub(in crate::catalog) struct Entry {
    /// A random number that makes the version's name unique.
    pub(in crate::catalog) salt: u64,
    /// The start time of the request, taken before its first byte was stored.
    pub(in crate::catalog) begun: HybridTime,
    /// The order used by the previous attempt. A retry never uses a lower order.
    pub(in crate::catalog) tried: u64,
    /// The bucket's versioning mode, which determines whether the version gets an ID.
    pub(in crate::catalog) versioning: Versioning,
}

impl Lineup {
    /// Returns the versioning state of an object record, or `None` for a tombstone.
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

    /// Returns the name of the version with the ID `null`, if any.
    pub(in crate::catalog) fn null(&self) -> Option<VersionName> {
        if self.is_null { Some(self.name) } else { self.null_below }
    }

    /// Resolves a version ID to a version name.
    pub(in crate::catalog) fn named(&self, id: VersionId) -> Option<VersionName> {
        match id {
            VersionId::Null => self.null(),
            // The `null` version cannot be addressed by its internal name.
            VersionId::Named(name) => Some(name).filter(|name| self.null() != Some(*name)),
        }
    }

    /// Returns the `null` version of this state if `next` no longer references it. That version's
    /// row, if any, is then garbage.
    pub(in crate::catalog) fn forgotten_by(&self, next: Option<&Self>) -> Option<VersionName> {
        self.null().filter(|name| next.and_then(Self::null) != Some(*name))
    }

    /// Returns whether a version row is still valid. The row of a replaced `null` version is not.
    pub(in crate::catalog) fn has(&self, name: VersionName, kept: &KeptVersion) -> bool {
        !kept.is_null || self.null() == Some(name)
    }

    /// Returns the state after `entry` becomes current. `kept` is the previous version, if it was
    /// moved to its own row.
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
            // A new `null` version replaces the previous `null` version.
            null_below: before.and_then(|before| before.null()).filter(|_| !is_null),
            kept,
            has_others: kept.is_some()
                || before.is_some_and(|before| before.has_others || before.place == Place::Row),
        }
    }

    /// Returns the state after an older version becomes current because the newer versions were
    /// deleted.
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
    /// Returns whether the current version must be copied to its own row before this version
    /// replaces it.
    pub(in crate::catalog) fn must_keep(&self, before: &Lineup) -> bool {
        let replaces = self.versioning == Versioning::Suspended && before.is_null;
        before.place == Place::Head && !replaces
    }
}

/// Returns the summary that the object record stores while the current version is in its own row.
/// It has all fields that listings show, but no data.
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

    /// A model of one key: its object record and its version rows, oldest first.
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

        /// Returns the versions that clients see, oldest first.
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
