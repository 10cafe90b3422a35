//! Which extents have a row in `Family::Fresh`, known without a scan.
//!
//! Every seal makes a row there that is deleted a moment later. A scan steps over all deleted ones until the tables
//! compact them, so it gets dearer with every put. The keys are kept in memory instead, and the table is scanned only
//! for what memory lacks: after a start, and when more wait than it keeps.
//!
//! # Invariants
//! 1. The key of every row is in memory, or `is_partial` says that some are not. Memory may have more.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::FragmentKey;
use super::index::{extent_key, parse_extent_key};
use crate::store::error::StoreError;
use crate::store::meta::{Family, KeyRange, MetaStore, Visit};

/// Keys that memory keeps: more than anybody asks for at once.
const KEPT_MAX: usize = 1 << 16;

/// The extents that wait to be registered.
pub(super) struct FreshQueue {
    known: Mutex<Known>,
    /// Held by who scans, so that nobody takes half of the keys for all.
    scanning: Mutex<()>,
    kept_max: usize,
    told: Arc<Notify>,
}

struct Known {
    keys: BTreeSet<FragmentKey>,
    is_partial: bool,
}

impl FreshQueue {
    pub(super) fn new() -> Self {
        Self::keeping(KEPT_MAX)
    }

    fn keeping(kept_max: usize) -> Self {
        let told = Arc::new(Notify::new());
        // Rows of an earlier run may wait.
        told.notify_one();
        let known = Mutex::new(Known { keys: BTreeSet::new(), is_partial: true });
        Self { known, scanning: Mutex::default(), kept_max, told }
    }

    /// Is told whenever there are more.
    pub(super) fn told(&self) -> Arc<Notify> {
        Arc::clone(&self.told)
    }

    /// The rows of these extents were written.
    pub(super) fn add(&self, keys: impl IntoIterator<Item = FragmentKey>) {
        for key in keys {
            self.keep(key);
        }
        self.told.notify_one();
    }

    /// False if there is no room.
    fn keep(&self, key: FragmentKey) -> bool {
        let mut known = self.known.lock();
        let has_room = known.keys.len() < self.kept_max;
        known.keys.extend(has_room.then_some(key));
        known.is_partial |= !has_room;
        has_room
    }

    /// Extents that have a row, at most `max`. Blocks.
    pub(super) fn some(
        &self,
        meta: &dyn MetaStore,
        max: usize,
    ) -> Result<Vec<FragmentKey>, StoreError> {
        let _one_at_a_time = self.scanning.lock();
        let found = self.known_to_wait(meta, max)?;
        if found.len() >= max || !std::mem::take(&mut self.known.lock().is_partial) {
            return Ok(found);
        }
        let scanned = meta.scan(Family::Fresh, &KeyRange::prefix([]), &mut |key, _| {
            let has_room = parse_extent_key(key).is_none_or(|key| self.keep(key));
            if has_room { Visit::Next } else { Visit::Stop }
        });
        scanned.inspect_err(|_| self.known.lock().is_partial = true)?;
        self.known_to_wait(meta, max)
    }

    /// The first keys in memory that have a row; those before them that have none are let go.
    fn known_to_wait(
        &self,
        meta: &dyn MetaStore,
        max: usize,
    ) -> Result<Vec<FragmentKey>, StoreError> {
        let (mut found, mut after) = (Vec::new(), Bound::Unbounded);
        while found.len() < max {
            // Looked at under the lock: who writes the row anew adds its key after it was let go.
            let mut known = self.known.lock();
            let Some(&key) = known.keys.range((after, Bound::Unbounded)).next() else { break };
            if meta.get(Family::Fresh, &extent_key(key))?.is_some() {
                found.push(key);
            } else {
                known.keys.remove(&key);
            }
            after = Bound::Excluded(key);
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::{FragmentKey, FreshQueue, extent_key};
    use crate::store::{Batch, Durability, Family, MetaOptions, MetaStore, RocksMeta};
    use crate::types::ExtentId;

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
    fn the_table_is_scanned_once_and_then_only_what_was_added_is_looked_at() {
        let folder = tempfile::tempdir().unwrap();
        let meta = RocksMeta::open(folder.path(), MetaOptions::default()).unwrap();
        let queue = FreshQueue::new();
        change(&meta, &[key(1)], &[]);
        assert_eq!(queue.some(&meta, 9).unwrap(), [key(1)]);

        change(&meta, &[key(2), key(3)], &[key(1)]);
        queue.add([key(3)]);

        assert_eq!(queue.some(&meta, 9).unwrap(), [key(3)], "a scan would find the other");
    }

    #[test]
    fn nothing_is_lost_when_more_wait_than_memory_keeps() {
        let folder = tempfile::tempdir().unwrap();
        let meta = RocksMeta::open(folder.path(), MetaOptions::default()).unwrap();
        let queue = FreshQueue::keeping(4);
        assert_eq!(queue.some(&meta, 3).unwrap(), []);
        let all: Vec<FragmentKey> = (1..=20).map(key).collect();
        change(&meta, &all, &[]);
        queue.add(all.iter().copied());

        let mut registered = Vec::new();
        while let found @ [_, ..] = &queue.some(&meta, 3).unwrap()[..] {
            assert!(queue.known.lock().keys.len() <= 4);
            change(&meta, &[], found);
            registered.extend_from_slice(found);
        }

        assert_eq!(registered, all);
    }
}
