//! Logs on several disks that write into one index: an extent lies on one of them.
//!
//! An extent has one record, and it says which fragment the bytes are. So the row of a seal replaces the rows of all
//! other disks, in one batch with the record.
//!
//! # Invariants
//! 1. An extent has one row in `Family::Chunks` at most.
//! 2. A log that has left makes no row any more.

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

/// What a log shares with the other logs of its node.
#[derive(Clone)]
pub(super) struct Company {
    pub(super) fresh: Arc<FreshQueue>,
    /// `None` if there are no others.
    pub(super) neighbours: Option<Arc<Neighbours>>,
    /// Among so many logs the files that may be kept open are shared out.
    pub(super) logs: usize,
}

impl Company {
    /// That of a node's only log.
    pub(super) fn none() -> Self {
        Self { fresh: Arc::new(FreshQueue::new()), neighbours: None, logs: 1 }
    }
}

/// The logs of one index.
pub(super) struct Neighbours {
    meta: Arc<dyn MetaStore>,
    ledgers: Mutex<BTreeMap<DiskId, Arc<Ledger>>>,
    /// Held from looking where extents lie until their rows are written.
    sealing: Mutex<()>,
}

impl Neighbours {
    pub(super) fn new(meta: Arc<dyn MetaStore>) -> Self {
        Self { meta, ledgers: Mutex::default(), sealing: Mutex::default() }
    }

    /// A log was opened.
    pub(super) fn enter(&self, ledger: &Arc<Ledger>) {
        self.ledgers.lock().insert(ledger.disk(), Arc::clone(ledger));
    }

    /// From the return on no row comes to name `disk`, even if its writer wakes from a sync that hung. Blocks.
    pub(super) fn leave(&self, disk: DiskId) {
        let _sealing = self.sealing.lock();
        self.ledgers.lock().remove(&disk);
    }

    /// The disk that an extent lies on. All disks are looked at in one view, so one that is moved is not missed.
    pub(super) fn place(&self, key: FragmentKey) -> Result<Option<DiskId>, StoreError> {
        let mut place = None;
        self.meta.scan(Family::Chunks, &KeyRange::prefix(extent_key(key)), &mut |row, _| {
            place = disk_in_chunks_key(row);
            Visit::Stop
        })?;
        Ok(place)
    }

    /// Adds to `batch` what forgets an extent on `disk`, whose log need not be open.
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

    /// Writes `rows`, which put these extents on `disk`, and takes them from where they lay. Blocks.
    pub(super) fn take_over(
        &self,
        disk: DiskId,
        keys: impl Iterator<Item = FragmentKey>,
        rows: Batch,
    ) -> Result<(), StoreError> {
        let _sealing = self.sealing.lock();
        if !self.ledgers.lock().contains_key(&disk) {
            let path = format!("disk {disk}").into();
            return Err(StoreError::Stopped { path, reason: "it is out of use".to_owned() });
        }
        let mut evicted = Batch::new();
        for key in keys {
            if let Some(other) = self.place(key)?.filter(|other| *other != disk) {
                self.evict(key, other, &mut evicted);
            }
        }
        self.meta.write(&[evicted, rows], Durability::Derived)
    }

    /// Deletes the row of an extent that has no record; false if it has one. Blocks.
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
