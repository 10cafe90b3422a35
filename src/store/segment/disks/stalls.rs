//! Disks that have stopped responding, but have not failed.
//!
//! A stalled disk stays online and keeps its extents, so the end of a stall needs no repair. New
//! extents avoid the disk meanwhile.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Disks;
use crate::segment::SegmentLog;
use quorate_base::types::DiskId;

impl Disks {
    /// Returns the online disks, each with the age of its oldest unfinished read, write or sync.
    #[must_use]
    pub fn longest_waits(&self) -> Vec<(DiskId, Duration)> {
        let wait = |log: &SegmentLog| (log.disk(), log.inner.files.disk().longest_wait());
        self.online_logs().iter().map(wait).collect()
    }

    /// Returns the disks that accept new extents, including those that are stalled.
    #[must_use]
    pub fn writable_disks(&self) -> Vec<DiskId> {
        self.writable_logs().iter().map(SegmentLog::disk).collect()
    }

    /// Replaces the set of stalled disks.
    pub fn set_stalled(&self, disks: BTreeSet<DiskId>) {
        let is_any_stalled = !disks.is_empty();
        *self.inner.stalled.lock() = disks;
        if is_any_stalled {
            self.inner.stall_signal.notify_waiters();
        }
    }

    /// Removes the stalled disks from `logs`, unless no other disk has free space.
    pub(super) fn avoid_stalled(&self, logs: &mut Vec<SegmentLog>) {
        let stalled = self.inner.stalled.lock();
        if stalled.is_empty() {
            return;
        }
        let responds = |log: &SegmentLog| !stalled.contains(&log.disk());
        if logs.iter().any(|log| responds(log) && log.inner.headroom.available(self.source) > 0) {
            logs.retain(responds);
        }
    }
}
