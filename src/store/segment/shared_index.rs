//! The chunk index shared by the segment logs of several disks. It ensures that each extent is
//! stored on only one disk.
//!
//! An extent has a single extent record, which states which fragment the stored bytes are. When an
//! extent is sealed, its new index row therefore replaces its rows for all other disks. One batch
//! makes this change and writes the extent record.
//!
//! # Invariants
//! 1. An extent has at most one row in `Family::Chunks`.
//! 2. A log that has been detached creates no further rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::FragmentKey;
use super::index::{chunks_key, disk_in_chunks_key, extent_key};
use super::stored_totals;
use super::suspects::SuspectSet;
use super::unregistered::UnregisteredQueue;
use super::usage::UsageTracker;
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, KeyRange, MetaStore};
use quorate_base::types::DiskId;

/// The state that a log shares with the other logs of its node.
#[derive(Clone)]
pub(super) struct LogGroup {
    pub(super) unregistered: Arc<UnregisteredQueue>,
    /// The shared index, or `None` if the node has a single log.
    pub(super) shared_index: Option<Arc<SharedIndex>>,
    /// Number of logs that share the open file budget.
    pub(super) logs: usize,
    /// Held by the log that is recounting the totals of all logs.
    pub(super) counting: Arc<Mutex<()>>,
    pub(super) suspects: Arc<SuspectSet>,
}

impl LogGroup {
    /// Returns the state for a node with a single log.
    pub(super) fn single() -> Self {
        Self {
            unregistered: Arc::new(UnregisteredQueue::new()),
            shared_index: None,
            logs: 1,
            counting: Arc::default(),
            suspects: Arc::default(),
        }
    }
}

/// The segment logs that share one chunk index.
pub(super) struct SharedIndex {
    meta: Arc<dyn MetaStore>,
    trackers: Mutex<BTreeMap<DiskId, Arc<UsageTracker>>>,
    /// Held from the lookup of an extent's disk until its rows are written.
    sealing: Mutex<()>,
}

impl SharedIndex {
    pub(super) fn new(meta: Arc<dyn MetaStore>) -> Self {
        Self { meta, trackers: Mutex::default(), sealing: Mutex::default() }
    }

    /// Attaches `disk` unless it is attached, and returns its tracker. Blocks the calling thread.
    pub(super) fn attach(&self, disk: DiskId) -> Result<Arc<UsageTracker>, StoreError> {
        if let Some(usage) = self.trackers.lock().get(&disk) {
            return Ok(Arc::clone(usage));
        }
        let usage = UsageTracker::load(disk, Arc::clone(&self.meta))?;
        self.trackers.lock().insert(disk, Arc::clone(&usage));
        Ok(usage)
    }

    /// Returns the trackers of the attached disks, including those that are offline.
    pub(super) fn trackers(&self) -> Vec<Arc<UsageTracker>> {
        self.trackers.lock().values().cloned().collect()
    }

    /// Detaches `disk`. After this returns, no new row can point to the disk, even if its writer
    /// resumes from a hung sync. Blocks the calling thread.
    pub(super) fn detach(&self, disk: DiskId) {
        let _sealing = self.sealing.lock();
        self.trackers.lock().remove(&disk);
    }

    /// Returns the disk that stores an extent. One snapshot covers all disks, so a concurrent move
    /// cannot hide the extent.
    pub(super) fn find_disk(&self, key: FragmentKey) -> Result<Option<DiskId>, StoreError> {
        let mut disk = None;
        self.meta.first_key(Family::Chunks, &KeyRange::prefix(extent_key(key)), &mut |row| {
            disk = disk_in_chunks_key(row);
        })?;
        Ok(disk)
    }

    /// Adds the deletion of an extent on `disk` to `batch`. The disk's log does not need to be
    /// open.
    pub(super) fn evict(&self, key: FragmentKey, disk: DiskId, batch: &mut Batch) {
        let usage = self.trackers.lock().get(&disk).cloned();
        match usage {
            Some(usage) => usage.delete_extent(key, batch),
            None => {
                stored_totals::invalidate(disk, batch);
                batch.delete(Family::Chunks, chunks_key(key, disk));
                batch.delete(Family::Fresh, extent_key(key));
            }
        }
    }

    /// Writes `rows`, which assign these extents to `disk`, and deletes the extents from their
    /// previous disks. Blocks the calling thread.
    pub(super) fn take_over(
        &self,
        disk: DiskId,
        keys: impl Iterator<Item = FragmentKey>,
        rows: Batch,
    ) -> Result<(), StoreError> {
        let _sealing = self.sealing.lock();
        if !self.trackers.lock().contains_key(&disk) {
            let path = format!("disk {disk}").into();
            return Err(StoreError::Stopped { path, reason: "the disk is offline".to_owned() });
        }
        let mut evicted = Batch::new();
        for key in keys {
            if let Some(other) = self.find_disk(key)?.filter(|other| *other != disk) {
                self.evict(key, other, &mut evicted);
            }
        }
        self.meta.write(&[evicted, rows], Durability::Derived)
    }

    /// Deletes the index row of an extent that has no extent record. Returns false if it has a
    /// record. Blocks the calling thread.
    pub(super) fn delete_unsealed(&self, key: FragmentKey) -> Result<bool, StoreError> {
        let _sealing = self.sealing.lock();
        if self.meta.get(Family::Extents, &extent_key(key))?.is_some() {
            return Ok(false);
        }
        let mut rows = Batch::new();
        if let Some(disk) = self.find_disk(key)? {
            self.evict(key, disk, &mut rows);
        }
        self.meta.write(&[rows], Durability::Derived)?;
        Ok(true)
    }
}
