//! The expiry of node-local rows. Compactions drop expired rows, so no deletion is ever written.
//!
//! An expired row stays readable for an unknown time. Its readers must apply the same rule.

use std::sync::Arc;

use parking_lot::RwLock;
use rocksdb::{CompactionDecision, Options};

/// A rule that selects the rows of [`Family::Local`](super::Family::Local) that may be dropped.
pub trait RowExpiry: Send + Sync {
    /// Returns the key prefix of the rows that can expire.
    fn prefix(&self) -> &'static [u8];

    /// Returns whether a row under the prefix has expired.
    fn has_expired(&self, key: &[u8], value: &[u8]) -> bool;
}

/// The compaction filter of one store. It drops nothing until it has a rule.
#[derive(Clone, Default)]
pub(super) struct ExpiryFilter(Arc<RwLock<Option<Arc<dyn RowExpiry>>>>);

impl ExpiryFilter {
    pub(super) fn set(&self, rule: Arc<dyn RowExpiry>) {
        *self.0.write() = Some(rule);
    }

    pub(super) fn install(&self, options: &mut Options) {
        let current = Arc::clone(&self.0);
        let decide = move |_level: u32, key: &[u8], value: &[u8]| match &*current.read() {
            Some(rule) if key.starts_with(rule.prefix()) && rule.has_expired(key, value) => {
                CompactionDecision::Remove
            }
            _ => CompactionDecision::Keep,
        };
        options.set_compaction_filter("expired rows", decide);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::RowExpiry;
    use crate::{Batch, Durability, Family, MetaOptions, MetaStore, RocksMeta};

    struct OldEntries;

    impl RowExpiry for OldEntries {
        fn prefix(&self) -> &'static [u8] {
            b"entry|"
        }

        fn has_expired(&self, _key: &[u8], value: &[u8]) -> bool {
            value == b"old"
        }
    }

    #[test]
    fn compaction_drops_only_expired_local_rows_under_the_prefix() {
        let directory = tempfile::tempdir().unwrap();
        let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
        let rows = [
            (Family::Local, "entry|1", "old"),
            (Family::Local, "entry|2", "new"),
            (Family::Local, "layout", "old"),
            (Family::Objects, "entry|1", "old"),
        ];
        meta.expire_rows(Arc::new(OldEntries)).unwrap();

        for (family, key, last) in rows {
            // The expiry of a value must not uncover the value that it replaced.
            for value in ["replaced", last] {
                let mut batch = Batch::new();
                batch.put(family, key, value);
                meta.write(&[batch], Durability::Derived).unwrap();
                let handle = meta.database.cf_handle(family.name()).unwrap();
                meta.database.compact_range_cf(handle, None::<&[u8]>, None::<&[u8]>);
            }
        }

        let kept = rows.map(|(family, key, _)| meta.get(family, key.as_bytes()).unwrap().is_some());
        assert_eq!(kept, [false, true, true, true]);
        assert_eq!(meta.database.latest_sequence_number(), 8, "a deletion was written");
    }
}
