//! The queue of unregistered extents, which are durable on this node but not yet in the replicated
//! extent table. The queue tracks the keys of `Family::Fresh` in memory to avoid scans.
//!
//! Every seal writes a row to that column family, and the row is deleted a moment later. A scan
//! must skip all deleted rows until RocksDB compacts them, so scans would get slower with every
//! PUT. The column family is therefore scanned only when the in-memory set is incomplete: after a
//! restart, or after the set has overflowed.
//!
//! # Invariants
//! 1. Unless `is_partial` is set, the key of every row is in memory. Memory may also hold keys that
//!    have no row.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::FragmentKey;
use super::index::{extent_key, parse_extent_key};
use crate::error::StoreError;
use crate::meta::{Family, KeyRange, MetaStore, Visit};
use quorate_base::env::IoMutex;

/// Maximum number of keys in memory. It exceeds the number that any caller requests at once.
const KEYS_MAX: usize = 1 << 16;

/// The extents that are waiting to be registered.
pub(super) struct UnregisteredQueue {
    key_set: IoMutex<KeySet>,
    /// Held during a scan, so that no caller mistakes a partly loaded set for a complete one.
    scanning: Mutex<()>,
    keys_max: usize,
    signal: Arc<Notify>,
}

struct KeySet {
    keys: BTreeSet<FragmentKey>,
    is_partial: bool,
}

impl UnregisteredQueue {
    pub(super) fn new() -> Self {
        Self::with_capacity(KEYS_MAX)
    }

    fn with_capacity(keys_max: usize) -> Self {
        let signal = Arc::new(Notify::new());
        // Rows from an earlier run may be waiting.
        signal.notify_one();
        let key_set = IoMutex::new(KeySet { keys: BTreeSet::new(), is_partial: true });
        Self { key_set, scanning: Mutex::default(), keys_max, signal }
    }

    /// Returns the signal that is notified when extents are added.
    pub(super) fn signal(&self) -> Arc<Notify> {
        Arc::clone(&self.signal)
    }

    /// Returns the number of keys in memory.
    pub(super) fn count(&self) -> usize {
        self.key_set.lock().keys.len()
    }

    /// Adds extents whose rows have been written.
    pub(super) fn add(&self, keys: impl IntoIterator<Item = FragmentKey>) {
        for key in keys {
            self.insert(key);
        }
        self.signal.notify_one();
    }

    /// Inserts a key. Returns false if the set is full.
    fn insert(&self, key: FragmentKey) -> bool {
        let mut key_set = self.key_set.lock();
        let has_capacity = key_set.keys.len() < self.keys_max;
        key_set.keys.extend(has_capacity.then_some(key));
        key_set.is_partial |= !has_capacity;
        has_capacity
    }

    /// Returns up to `max` extents that have a row. Blocks the calling thread.
    pub(super) fn next_batch(
        &self,
        meta: &dyn MetaStore,
        max: usize,
    ) -> Result<Vec<FragmentKey>, StoreError> {
        let _one_at_a_time = self.scanning.lock();
        let found = self.pending_in_memory(meta, max)?;
        if found.len() >= max || !std::mem::take(&mut self.key_set.lock().is_partial) {
            return Ok(found);
        }
        let scanned = meta.scan(Family::Fresh, &KeyRange::prefix([]), &mut |key, _| {
            let has_capacity = parse_extent_key(key).is_none_or(|key| self.insert(key));
            if has_capacity { Visit::Next } else { Visit::Stop }
        });
        scanned.inspect_err(|_| self.key_set.lock().is_partial = true)?;
        self.pending_in_memory(meta, max)
    }

    /// Returns the first `max` keys in memory that have a row. Any key that turns out to have no
    /// row is removed from memory.
    fn pending_in_memory(
        &self,
        meta: &dyn MetaStore,
        max: usize,
    ) -> Result<Vec<FragmentKey>, StoreError> {
        let (mut found, mut after) = (Vec::new(), Bound::Unbounded);
        while found.len() < max {
            // The row is read under the lock, so a writer that recreates the row adds its key after
            // this removal.
            let mut key_set = self.key_set.lock();
            let Some(&key) = key_set.keys.range((after, Bound::Unbounded)).next() else { break };
            if meta.get(Family::Fresh, &extent_key(key))?.is_some() {
                found.push(key);
            } else {
                key_set.keys.remove(&key);
            }
            after = Bound::Excluded(key);
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::{FragmentKey, UnregisteredQueue, extent_key};
    use crate::{Batch, Durability, Family, MetaOptions, MetaStore, RocksMeta};
    use quorate_base::types::ExtentId;

    fn key(number: u8) -> FragmentKey {
        FragmentKey { extent: ExtentId::from_bytes([number; 16]), fragment: 0 }
    }

    fn change(meta: &RocksMeta, written: &[FragmentKey], deleted: &[FragmentKey]) {
        let mut batch = Batch::new();
        written.iter().for_each(|key| batch.put(Family::Fresh, extent_key(*key), Vec::new()));
        deleted.iter().for_each(|key| batch.delete(Family::Fresh, extent_key(*key)));
        meta.write(&[batch], Durability::Derived).unwrap();
    }

    #[test]
    fn table_is_scanned_only_once() {
        let directory = tempfile::tempdir().unwrap();
        let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
        let queue = UnregisteredQueue::new();
        change(&meta, &[key(1)], &[]);
        assert_eq!(queue.next_batch(&meta, 9).unwrap(), [key(1)]);

        change(&meta, &[key(2), key(3)], &[key(1)]);
        queue.add([key(3)]);

        assert_eq!(queue.next_batch(&meta, 9).unwrap(), [key(3)], "only a scan would find key 2");
    }

    #[test]
    fn no_extent_is_lost_when_the_key_set_overflows() {
        let directory = tempfile::tempdir().unwrap();
        let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
        let queue = UnregisteredQueue::with_capacity(4);
        assert_eq!(queue.next_batch(&meta, 3).unwrap(), []);
        let all: Vec<FragmentKey> = (1..=20).map(key).collect();
        change(&meta, &all, &[]);
        queue.add(all.iter().copied());

        let mut registered = Vec::new();
        while let found @ [_, ..] = &queue.next_batch(&meta, 3).unwrap()[..] {
            assert!(queue.key_set.lock().keys.len() <= 4);
            change(&meta, &[], found);
            registered.extend_from_slice(found);
        }

        assert_eq!(registered, all);
    }
}
