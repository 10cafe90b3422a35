//! Transitions of a key's versioning state, which identifies the current version and the `null`
//! version. This module performs no I/O.

use crate::model::version_name::{VersionId, VersionName};
use quorate_base::causality::HybridTime;
use quorate_registry::Versioning;

use super::object::{BodyLocation, ObjectRow, StoredObject, VersionLocation, VersionState};
use super::version::VersionContents;

/// A new version that is about to become current.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingVersion {
    /// A random number that makes the version's name unique.
    pub(crate) salt: u64,
    /// The start time of the request, taken before its first byte was stored.
    pub(crate) started_at: HybridTime,
    /// The order used by the previous attempt. A retry never uses a lower order.
    pub(crate) previous_order: u64,
    /// The bucket's versioning mode, which determines whether the version gets an ID.
    pub(crate) versioning: Versioning,
}

impl VersionState {
    /// Returns the versioning state of an object record, or `None` for a tombstone.
    pub fn of(row: &ObjectRow) -> Option<Self> {
        let before_versions = Self {
            name: VersionName::FIRST,
            is_null: true,
            location: VersionLocation::ObjectRecord,
            noncurrent_null: None,
            replaced: None,
            has_others: false,
        };
        row.version_state.or_else(|| row.object.is_some().then_some(before_versions))
    }

    /// Returns the name of the version with the ID `null`, if any.
    pub fn null(&self) -> Option<VersionName> {
        if self.is_null { Some(self.name) } else { self.noncurrent_null }
    }

    /// Resolves a version ID to a version name.
    pub fn resolve(&self, id: VersionId) -> Option<VersionName> {
        match id {
            VersionId::Null => self.null(),
            // The `null` version cannot be addressed by its internal name.
            VersionId::Named(name) => Some(name).filter(|name| self.null() != Some(*name)),
        }
    }

    /// Returns the `null` version of this state if `next` no longer references it. That version's
    /// row, if any, is then garbage.
    pub(crate) fn null_dropped_by(&self, next: Option<&Self>) -> Option<VersionName> {
        self.null().filter(|name| next.and_then(Self::null) != Some(*name))
    }

    /// Returns whether a version row is still valid. The row of a replaced `null` version is not.
    pub fn is_valid_row(&self, name: VersionName, contents: &VersionContents) -> bool {
        !contents.is_null || self.null() == Some(name)
    }

    /// Returns the state after `entry` becomes current. `retained` is the previous version, if it
    /// was moved to its own row.
    pub(crate) fn after(
        current: Option<&ObjectRow>,
        entry: &PendingVersion,
        retained: Option<VersionName>,
    ) -> Self {
        let before = current.and_then(Self::of);
        let next = before.map_or(0, |before| before.name.order().saturating_add(1));
        // Other clusters reject a `null` version that is older than a deleted one.
        let null_floor = current.and_then(|row| row.outbox.as_ref()?.null_floor);
        let next = null_floor.map_or(next, |floor| next.max(floor.order().saturating_add(1)));
        let order = next.max(entry.started_at.0).max(entry.previous_order);
        let name = VersionName::new(order, entry.salt);
        let is_null = entry.versioning == Versioning::Suspended;
        Self {
            name,
            is_null,
            location: VersionLocation::ObjectRecord,
            // A new `null` version replaces the previous `null` version.
            noncurrent_null: before.and_then(|before| before.null()).filter(|_| !is_null),
            replaced: retained,
            has_others: retained.is_some()
                || before.is_some_and(|before| {
                    before.has_others || before.location == VersionLocation::OwnRow
                }),
        }
    }

    /// Renames a new expiry marker so that it sorts directly above the version that it expires. A
    /// version that another cluster wrote in the meantime then stays current. The name remains
    /// random, because a client may have deleted an earlier marker for the same version.
    pub(crate) fn rank_directly_above(&mut self, expired: &ObjectRow) {
        let floor =
            expired.outbox.as_ref().and_then(|outbox| outbox.null_floor).filter(|_| self.is_null);
        let Some(below) = Self::of(expired).map(|state| state.name).max(floor) else { return };
        if let Some(offset) = self.name.salt().checked_rem(u64::MAX - below.salt()) {
            self.name = VersionName::new(below.order(), below.salt() + 1 + offset);
        }
    }

    /// Returns the state after an older version becomes current because the newer versions were
    /// deleted.
    pub(crate) fn reverted_to(self, name: VersionName, contents: &VersionContents) -> Self {
        Self {
            name,
            is_null: contents.is_null,
            location: VersionLocation::OwnRow,
            noncurrent_null: self.noncurrent_null.filter(|null| *null != name),
            replaced: None,
            has_others: true,
        }
    }
}

impl PendingVersion {
    /// Returns whether the current version must be copied to its own row before this version
    /// replaces it.
    pub(crate) fn must_retain(&self, before: &VersionState) -> bool {
        let replaces = self.versioning == Versioning::Suspended && before.is_null;
        before.location == VersionLocation::ObjectRecord && !replaces
    }
}

/// Returns the summary that the object record stores while the current version is in its own row.
/// It has all fields that listings show, but no data.
pub fn without_data(object: &StoredObject) -> StoredObject {
    let body = BodyLocation::Extents(Vec::new());
    StoredObject { body, compression: <_>::default(), ..object.clone() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{
        ObjectRow, PendingVersion, VersionContents, VersionId, VersionLocation, VersionName,
        VersionState, Versioning,
    };
    use bytes::Bytes;
    use proptest::prelude::*;
    use quorate_base::causality::HybridTime;
    use quorate_base::types::BucketId;

    /// A model of one key: its object record and its version rows, oldest first.
    struct KeyModel {
        record: ObjectRow,
        rows: BTreeMap<VersionName, VersionContents>,
    }

    impl KeyModel {
        fn put(&mut self, versioning: Versioning, salt: u64) {
            let entry = PendingVersion {
                salt,
                started_at: HybridTime(salt % 7),
                previous_order: 0,
                versioning,
            };
            let before = VersionState::of(&self.record).filter(|before| entry.must_retain(before));
            if let Some(before) = &before {
                let retained = VersionContents::of(&self.record, before, Bytes::new());
                self.rows.insert(before.name, retained);
            }
            let retained = before.map(|before| before.name);
            self.record.version_state =
                Some(VersionState::after(Some(&self.record), &entry, retained));
        }

        /// Deletes the current version.
        fn pop(&mut self) {
            let Some(version_state) = VersionState::of(&self.record) else { return };
            self.rows.remove(&version_state.name);
            let next = self
                .rows
                .iter()
                .rev()
                .find(|(name, retained)| version_state.is_valid_row(**name, retained));
            self.record.version_state =
                next.map(|(name, retained)| version_state.reverted_to(*name, retained));
        }

        /// Returns the versions that clients see, oldest first.
        fn visible(&self) -> Vec<VersionId> {
            let Some(version_state) = VersionState::of(&self.record) else { return Vec::new() };
            let in_rows = self
                .rows
                .iter()
                .filter(|(name, retained)| version_state.is_valid_row(**name, retained));
            let id = |name, retained: &VersionContents| match retained.is_null {
                true => VersionId::Null,
                false => VersionId::Named(name),
            };
            let mut visible: Vec<_> = in_rows.map(|(name, retained)| id(*name, retained)).collect();
            if version_state.location == VersionLocation::ObjectRecord {
                visible.push(version_state.id());
            }
            visible
        }
    }

    proptest! {
        #[test]
        fn versions_are_retained_and_at_most_one_is_null(
            steps in prop::collection::vec((0_u8..4, any::<u64>()), 0..20),
        ) {
            let record = ObjectRow::tombstone(BucketId::from_bytes([1; 16]), 1);
            let mut key = KeyModel { record, rows: BTreeMap::new() };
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
                        expected.extend(VersionState::of(&key.record).map(|version_state| version_state.id()));
                    }
                }

                prop_assert_eq!(key.visible(), expected.clone());
                let current = VersionState::of(&key.record).map(|version_state| version_state.id());
                prop_assert_eq!(current.as_ref(), expected.last());
            }
        }
    }
}
