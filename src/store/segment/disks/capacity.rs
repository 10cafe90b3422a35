//! The capacity limit of a node, for nodes that may store less than their disks can hold.
//!
//! Live bytes and the metadata store count toward the limit. Dead bytes do not, so a deletion frees
//! capacity before compaction runs. A quorum may accept a write that this node rejects. Repair
//! later fetches such writes, and may exceed the limit by one sixteenth.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use super::Disks;
use crate::disk::DiskSpace;
use crate::error::StoreError;
use crate::segment::headroom::WriteSource;
use quorate_base::types::Medium;

/// Repair writes may exceed the capacity by the capacity divided by this value.
const REPAIR_OVERSHOOT_DIVISOR: u64 = 16;

/// A node's usage and capacity limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CapacityUse {
    /// Bytes in use: the last measurement plus the writes admitted since.
    pub held: u64,
    /// The capacity in bytes, at which client writes are rejected.
    pub most: u64,
}

#[derive(Default)]
pub(super) struct CapacityLimit(Mutex<Option<CapacityUse>>);

impl CapacityLimit {
    pub(super) fn check(&self, source: WriteSource) -> Result<(), StoreError> {
        let Some(CapacityUse { held, most: capacity }) = *self.0.lock() else { return Ok(()) };
        let capacity = match source {
            WriteSource::Client => capacity,
            WriteSource::Repair => capacity.saturating_add(capacity / REPAIR_OVERSHOOT_DIVISOR),
        };
        match held < capacity {
            true => Ok(()),
            false => Err(StoreError::Full { path: "the node's capacity".into() }),
        }
    }

    pub(super) fn add(&self, bytes: u64) {
        if let Some(used) = self.0.lock().as_mut() {
            used.held = used.held.saturating_add(bytes);
        }
    }
}

impl Disks {
    /// Measures the node's usage and sets its capacity to `capacity` bytes. `None` removes the
    /// limit. Call this periodically, because deletions are detected only by measuring.
    pub fn limit_to(&self, capacity: Option<u64>) {
        let held = || self.stats().live_bytes.saturating_add(self.meta().figures().disk_bytes);
        let used = capacity.map(|capacity| CapacityUse { held: held(), most: capacity });
        *self.inner.limit.0.lock() = used;
    }

    /// Returns the node's usage and capacity, or `None` if it has no limit.
    #[must_use]
    pub fn capacity_use(&self) -> Option<CapacityUse> {
        *self.inner.limit.0.lock()
    }

    /// Checks that a disk has free space for extents, and counts `bytes` as used. The space
    /// reserved for compaction and deletion does not count as free.
    ///
    /// # Errors
    /// Returns [`StoreError::Full`] if no disk has free space or the node is at its capacity, and
    /// [`StoreError::Stopped`] if no disk is online.
    pub fn check_headroom(&self, bytes: u64) -> Result<(), StoreError> {
        self.inner.limit.check(self.source)?;
        self.choose_log(Medium::Regular.extent_id([0; 16]), 0, None)?.check_headroom(0)?;
        self.inner.limit.add(bytes);
        Ok(())
    }

    /// Checks that the metadata store's disk has free space for rows, and counts `bytes` as used.
    ///
    /// # Errors
    /// Returns [`StoreError::Full`] if only reserved space is left or the node is at its capacity.
    pub fn check_room_for_rows(&self, bytes: u64) -> Result<(), StoreError> {
        self.inner.limit.check(self.source)?;
        self.inner.metadata_headroom.check(self.source)?;
        self.inner.metadata_headroom.record_written(bytes);
        self.inner.limit.add(bytes);
        Ok(())
    }

    /// Returns the directory of a disk that has rejected a client write for lack of space since the
    /// last call.
    #[must_use]
    pub fn take_rejection(&self) -> Option<PathBuf> {
        let mut logs = self.online_logs();
        // A full fast disk does not make the node full, because the regular disks take its writes.
        logs.retain(|log| !self.has_both_media() || self.medium_of(log.disk()) == Medium::Regular);
        let mut rejections: Vec<PathBuf> =
            logs.iter().filter_map(|log| log.inner.headroom.take_rejection()).collect();
        rejections.pop()
    }

    /// Records how many nodes of the cluster are full.
    pub fn set_full_nodes(&self, count: usize) {
        self.inner.is_reclaim_urgent.store(count > 0, Ordering::Relaxed);
    }

    /// Returns whether any node is full. Garbage collection and compaction should then free space
    /// as early as they safely can.
    #[must_use]
    pub fn is_reclaim_urgent(&self) -> bool {
        self.inner.is_reclaim_urgent.load(Ordering::Relaxed)
    }

    /// Returns the size and the estimated free space of the metadata store's disk.
    #[must_use]
    pub fn metadata_space(&self) -> DiskSpace {
        self.inner.metadata_headroom.space()
    }

    /// Starts to measure the free space of each disk, without waiting for the results.
    pub fn refresh_space(&self) {
        self.inner.metadata_headroom.refresh();
        if self.are_several() {
            self.online_logs().iter().for_each(|log| log.inner.headroom.refresh());
        }
    }

    /// Measures the free space again, because other writers also use the disks. Blocks for one
    /// system call per disk.
    ///
    /// # Errors
    /// Returns an error if the metadata store's disk cannot be measured.
    pub fn measure_headroom(&self) -> Result<(), StoreError> {
        for log in self.online_logs() {
            // If even this call fails, the disk's probe will stop the disk.
            drop(log.measure_headroom());
        }
        self.inner.metadata_headroom.measure()
    }
}

#[cfg(test)]
mod tests {
    use super::{CapacityLimit, CapacityUse, Mutex, WriteSource};

    #[test]
    fn clients_are_rejected_at_capacity_and_repair_a_sixteenth_above() {
        let limit = CapacityLimit(Mutex::new(Some(CapacityUse { held: 1_599, most: 1_600 })));
        let passes =
            || [WriteSource::Client, WriteSource::Repair].map(|source| limit.check(source).is_ok());

        assert_eq!(passes(), [true, true]);
        limit.add(1);
        assert_eq!(passes(), [false, true]);
        limit.add(100);
        assert_eq!(passes(), [false, false]);
    }
}
