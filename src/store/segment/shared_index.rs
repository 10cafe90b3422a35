//! The chunk index that all segment logs of a node share. It orders the changes to each extent's
//! location row, and reports them to the totals of the affected disks.
//!
//! A deletion is *pending* from its creation until its batch, which the caller commits at an unknown
//! time, has been written or dropped.
//!
//! # Invariants
//! 1. An extent has at most one row in `Family::Chunks`.
//! 2. Every other change holds the extent's lock from the lookup of the row until its write. A
//!    deletion holds that lock only while it becomes pending.
//! 3. Only a seal replaces a row whose deletion is pending. The deletion also removes the new row,
//!    so it then pins the extent on the new disk too.
//! 4. A log that has been detached creates no further rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::extent_locks::ExtentLocks;
use super::index::{Runs, extent_key, sealed_runs};
use super::locations::{Location, Locations};
use super::record::RecordAddress;
use super::suspects::SuspectSet;
use super::unregistered::UnregisteredQueue;
use super::usage::{ExtentPin, RunsChange, UsageTracker};
use super::{FragmentKey, saturating_u64, stored_totals};
use crate::driver::ActivityLink;
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, MetaStore};
use quorate_base::types::{DiskId, SortedMap};

/// The state that a log shares with the other logs of its node.
#[derive(Clone)]
pub(super) struct LogGroup {
    pub(super) unregistered: Arc<UnregisteredQueue>,
    pub(super) shared_index: Arc<SharedIndex>,
    /// Number of logs that share the open file budget.
    pub(super) logs: usize,
    /// Held by the log that is recounting the totals of all logs.
    pub(super) counting: Arc<Mutex<()>>,
    pub(super) suspects: Arc<SuspectSet>,
    pub(super) activity: ActivityLink,
}

impl LogGroup {
    /// Returns the state of `logs` logs. `home` is the disk id of the data directory.
    pub(super) fn new(meta: &Arc<dyn MetaStore>, home: DiskId, logs: usize) -> Self {
        let shared_index = SharedIndex {
            locations: Arc::new(Locations::new(Arc::clone(meta), home)),
            locks: ExtentLocks::default(),
            fence: RwLock::default(),
            trackers: Mutex::default(),
            deletions: Arc::default(),
        };
        let activity = ActivityLink::default();
        Self {
            unregistered: Arc::new(UnregisteredQueue::new()),
            shared_index: Arc::new(shared_index),
            logs,
            counting: Arc::default(),
            suspects: Arc::new(SuspectSet::new(activity.clone())),
            activity,
        }
    }
}

/// An index row that a log has made durable.
pub(super) struct NewRow<'a> {
    pub(super) key: FragmentKey,
    pub(super) row: &'a Bytes,
    /// The row whose chunks compaction copied, or `None` for a seal, which replaces any row.
    pub(super) expected: Option<&'a Bytes>,
}

type Deletions = Mutex<BTreeMap<FragmentKey, Weak<PendingDeletion>>>;

/// A guard that all pending deletions of an extent share.
pub(super) struct PendingDeletion {
    key: FragmentKey,
    deletions: Arc<Deletions>,
    /// The pins on the disks that have stored the extent since the first deletion began.
    pins: Mutex<Vec<ExtentPin>>,
}

impl Drop for PendingDeletion {
    fn drop(&mut self) {
        let mut deletions = self.deletions.lock();
        if deletions.get(&self.key).is_some_and(|newest| newest.strong_count() == 0) {
            deletions.remove(&self.key);
        }
    }
}

/// The segment logs that share one chunk index.
pub(super) struct SharedIndex {
    pub(super) locations: Arc<Locations>,
    pub(super) locks: ExtentLocks,
    /// Shared by the logs while they write rows. It is taken after `locks`.
    pub(super) fence: RwLock<()>,
    trackers: Mutex<SortedMap<DiskId, Arc<UsageTracker>>>,
    deletions: Arc<Deletions>,
}

impl SharedIndex {
    /// Attaches `disk` unless it is attached, and returns its tracker. Blocks the calling thread.
    pub(super) fn attach(&self, disk: DiskId) -> Result<Arc<UsageTracker>, StoreError> {
        if let Some(usage) = self.tracker(disk) {
            return Ok(usage);
        }
        let usage = UsageTracker::load(disk, Arc::clone(&self.locations))?;
        self.trackers.lock().insert(disk, Arc::clone(&usage));
        Ok(usage)
    }

    pub(super) fn tracker(&self, disk: DiskId) -> Option<Arc<UsageTracker>> {
        self.trackers.lock().get(&disk).cloned()
    }

    /// Returns the trackers of the attached disks, including those that are offline.
    pub(super) fn trackers(&self) -> Vec<Arc<UsageTracker>> {
        self.trackers.lock().values().cloned().collect()
    }

    /// Detaches `disk`. After this returns, no new row can point to the disk, even if its writer
    /// resumes from a hung sync. Blocks the calling thread.
    pub(super) fn detach(&self, disk: DiskId) {
        let _no_writers = self.fence.write();
        self.trackers.lock().remove(&disk);
    }

    pub(super) fn pending_deletion(&self, key: FragmentKey) -> Option<Arc<PendingDeletion>> {
        self.deletions.lock().get(&key)?.upgrade()
    }

    /// Adds to `batch` that an extent leaves `location`, whose log does not need to be open.
    fn vacate(&self, location: &Location, batch: &mut Batch) -> Option<ExtentPin> {
        let Some(usage) = self.tracker(location.disk) else {
            stored_totals::invalidate(location.disk, batch);
            return None;
        };
        Some(usage.announce_change(location.key, &location.runs(), batch))
    }

    /// Behaves like [`Locations::put`], and also updates the totals of a disk that the extent leaves.
    pub(super) fn assign(
        &self,
        key: FragmentKey,
        previous: Option<&Location>,
        disk: DiskId,
        row: Bytes,
        batch: &mut Batch,
    ) {
        if let Some(previous) = previous.filter(|previous| previous.disk != disk) {
            let pin = self.vacate(previous, batch);
            batch.attach_guard(Arc::new(pin));
        }
        self.locations.put(key, previous, disk, row, batch);
    }

    /// Writes those of `rows` that still apply, together with `batch` and the log position of the
    /// disk of `usage`. Returns the number of those rows. Blocks the calling thread.
    pub(super) fn write_rows(
        &self,
        usage: &Arc<UsageTracker>,
        position: RecordAddress,
        rows: &[NewRow<'_>],
        mut batch: Batch,
    ) -> Result<u64, StoreError> {
        let keys: Vec<FragmentKey> = rows.iter().map(|row| row.key).collect();
        let (_locked, _fence, disk) = (self.locks.lock(&keys), self.fence.read(), usage.disk());
        if !self.tracker(disk).is_some_and(|attached| Arc::ptr_eq(&attached, usage)) {
            let path = format!("disk {disk}").into();
            return Err(StoreError::Stopped { path, reason: "the disk is offline".to_owned() });
        }
        let mut changes = Vec::with_capacity(rows.len());
        for &NewRow { key, row, expected } in rows {
            // The deletion's pins must outlive the lookup, whose result its commit makes stale.
            let deletion = self.pending_deletion(key);
            let previous = match self.locations.find(key) {
                // A repair must be able to replace an unreadable row.
                Err(_) if expected.is_none() && self.locations.is_converted() => None,
                found => found?,
            };
            let here = previous.as_ref().filter(|previous| previous.disk == disk);
            if expected.is_some() && (deletion.is_some() || here.map(|it| &it.row) != expected) {
                continue;
            }
            let before = here.map_or_else(Runs::default, Location::runs);
            if let Some(deletion) = deletion {
                let pin = usage.announce_change(key, &before, &mut batch);
                deletion.pins.lock().push(pin);
                batch.attach_guard(deletion);
            }
            self.assign(key, previous.as_ref(), disk, row.clone(), &mut batch);
            changes.push(RunsChange { key, before, after: sealed_runs(row).unwrap_or_default() });
        }
        usage.advance(position, &changes, batch, Durability::Derived)?;
        Ok(saturating_u64(changes.len()))
    }

    /// Adds the deletion of an extent's location and of its row in `Family::Fresh` to `batch`.
    pub(super) fn delete(&self, key: FragmentKey, batch: &mut Batch) {
        let keys = [key];
        let _locked = self.locks.lock(&keys);
        self.delete_locked(key, batch);
    }

    fn delete_locked(&self, key: FragmentKey, batch: &mut Batch) {
        let deletion = self.pending_deletion(key).unwrap_or_else(|| {
            let deletions = Arc::clone(&self.deletions);
            Arc::new(PendingDeletion { key, deletions, pins: Mutex::default() })
        });
        self.deletions.lock().insert(key, Arc::downgrade(&deletion));
        // If the row is unreadable, its bytes count as live until a survey contradicts the total.
        let location = self.locations.find(key).ok().flatten();
        let pin = location.as_ref().and_then(|location| self.vacate(location, batch));
        deletion.pins.lock().extend(pin);
        batch.attach_guard(deletion);
        let mut disks = BTreeSet::new();
        if !self.locations.is_converted() {
            // The extent may get the key of any disk before the batch is written.
            disks.extend(self.trackers.lock().keys().copied().chain(location.map(|it| it.disk)));
        }
        self.locations.delete(key, disks, batch);
        batch.delete(Family::Fresh, extent_key(key));
    }

    /// Deletes the index row of an extent that has no extent record. Returns false if it has a
    /// record or is being sealed or deleted. Blocks the calling thread.
    pub(super) fn delete_unsealed(&self, key: FragmentKey) -> Result<bool, StoreError> {
        let (keys, meta, mut batch) = ([key], &self.locations.meta, Batch::new());
        let Some(_locked) = self.locks.try_lock(&keys) else { return Ok(false) };
        if self.pending_deletion(key).is_some()
            || meta.get(Family::Extents, &extent_key(key))?.is_some()
        {
            return Ok(false);
        }
        self.delete_locked(key, &mut batch);
        // If a crash restores the row, a later pass finds it again.
        meta.write(&[batch], Durability::Derived).map(|()| true)
    }
}
