//! The chunk index shared by the segment logs of several disks. It ensures that each extent is
//! stored on only one disk.
//!
//! An extent has a single record, which identifies the fragment that the stored bytes belong to.
//! The index row of a seal therefore replaces the rows of all other disks, in the same batch as the
//! record.
//!
//! # Invariants
//! 1. An extent has at most one row in `Family::Chunks`.
//! 2. A log that has been detached creates no further rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::FragmentKey;
use super::fresh::FreshQueue;
use super::index::{chunks_key, disk_in_chunks_key, extent_key};
use super::ledger::Ledger;
use crate::store::error::StoreError;
use crate::store::meta::{Batch, Durability, Family, KeyRange, MetaStore, Visit};
use crate::types::DiskId;

/// The state that a log shares with the other logs of its node.
#[derive(Clone)]
pub(super) struct Company {
    pub(super) fresh: Arc<FreshQueue>,
    /// The shared index, or `None` if the node has a single log.
    pub(super) neighbours: Option<Arc<Neighbours>>,
    /// Number of logs that share the open file budget.
    pub(super) logs: usize,
}

impl Company {
    /// Returns the state for a node with a single log.
    pub(super) fn none() -> Self {
        Self { fresh: Arc::new(FreshQueue::new()), neighbours: None, logs: 1 }
    }
}

/// The segment logs that share one chunk index.
pub(super) struct Neighbours {
    meta: Arc<dyn MetaStore>,
    ledgers: Mutex<BTreeMap<DiskId, Arc<Ledger>>>,
    /// Held from the lookup of an extent's disk until its rows are written.
    sealing: Mutex<()>,
}

impl Neighbours {
    pub(super) fn new(meta: Arc<dyn MetaStore>) -> Self {
        Self { meta, ledgers: Mutex::default(), sealing: Mutex::default() }
    }

    /// Attaches a log that was opened.
    pub(super) fn enter(&self, ledger: &Arc<Ledger>) {
        self.ledgers.lock().insert(ledger.disk(), Arc::clone(ledger));
    }

    /// Detaches `disk`. After this returns, no new row can point to the disk, even if its writer
    /// resumes from a hung sync. Blocks.
    pub(super) fn leave(&self, disk: DiskId) {
        let _sealing = self.sealing.lock();
        self.ledgers.lock().remove(&disk);
    }

    /// Returns the disk that stores an extent. One snapshot covers all disks, so a concurrent move
    /// cannot hide the extent.
    pub(super) fn place(&self, key: FragmentKey) -> Result<Option<DiskId>, StoreError> {
        let mut place = None;
        self.meta.scan(Family::Chunks, &KeyRange::prefix(extent_key(key)), &mut |row, _| {
            place = disk_in_chunks_key(row);
            Visit::Stop
        })?;
        Ok(place)
    }

    /// Adds the deletion of an extent on `disk` to `batch`. The disk's log does not need to be
    /// open.
    pub(super) fn evict(&self, key: FragmentKey, disk: DiskId, batch: &mut Batch) {
        let ledger = self.ledgers.lock().get(&disk).cloned();
        match ledger {
            Some(ledger) => ledger.forget(key, batch),
            None => {
                batch.delete(Family::Chunks, chunks_key(key, disk));
                batch.delete(Family::Fresh, extent_key(key));
            }
        }
    }

    /// Writes `rows`, which assign these extents to `disk`, and deletes the extents from their
    /// previous disks. Blocks.
    pub(super) fn take_over(
        &self,
        disk: DiskId,
        keys: impl Iterator<Item = FragmentKey>,
        rows: Batch,
    ) -> Result<(), StoreError> {
        let _sealing = self.sealing.lock();
        if !self.ledgers.lock().contains_key(&disk) {
            let path = format!("disk {disk}").into();
            return Err(StoreError::Stopped { path, reason: "the disk is offline".to_owned() });
        }
        let mut evicted = Batch::new();
        for key in keys {
            if let Some(other) = self.place(key)?.filter(|other| *other != disk) {
                self.evict(key, other, &mut evicted);
            }
        }
        self.meta.write(&[evicted, rows], Durability::Derived)
    }

    /// Deletes the index row of an extent that has no extent record. Returns false if it has a
    /// record. Blocks.
    pub(super) fn forget_unsealed(&self, key: FragmentKey) -> Result<bool, StoreError> {
        let _sealing = self.sealing.lock();
        if self.meta.get(Family::Extents, &extent_key(key))?.is_some() {
            return Ok(false);
        }
        let mut rows = Batch::new();
        if let Some(disk) = self.place(key)? {
            self.evict(key, disk, &mut rows);
        }
        self.meta.write(&[rows], Durability::Derived)?;
        Ok(true)
    }
}
