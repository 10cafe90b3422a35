//! How much a node may hold, if less than its disks would take.
//!
//! Living bytes and tables count; dead bytes do not, so that deleting gives room before a compaction has run. What a
//! quorum took while this node refused it is brought here later: that may take a sixteenth more.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use super::Disks;
use crate::store::error::StoreError;
use crate::store::segment::headroom::Source;

/// The part of the capacity by which bytes of peers may exceed it.
const PART_FOR_PEERS: u64 = 16;

/// What a node holds of what it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CapacityUse {
    /// Bytes that were measured last, and those that were let in since.
    pub held: u64,
    /// Bytes from which on clients are refused.
    pub most: u64,
}

#[derive(Default)]
pub(super) struct Limit(Mutex<Option<CapacityUse>>);

impl Limit {
    pub(super) fn check(&self, source: Source) -> Result<(), StoreError> {
        let Some(CapacityUse { held, most }) = *self.0.lock() else { return Ok(()) };
        let most = match source {
            Source::Client => most,
            Source::Peers => most.saturating_add(most / PART_FOR_PEERS),
        };
        match held < most {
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
    /// Measures what the node holds, and lets it hold `most` bytes from now on; with `None`, what its disks take. Call
    /// it again and again: only so does it learn of what was deleted.
    pub fn limit_to(&self, most: Option<u64>) {
        let held = || self.figures().live_bytes.saturating_add(self.meta().figures().disk_bytes);
        let used = most.map(|most| CapacityUse { held: held(), most });
        *self.inner.limit.0.lock() = used;
    }

    /// What the node holds of what it may, if that is limited.
    #[must_use]
    pub fn capacity_use(&self) -> Option<CapacityUse> {
        *self.inner.limit.0.lock()
    }

    /// Whether some disk has room for extents, beyond what compactions and deletions need. `bytes` are counted as held.
    ///
    /// # Errors
    /// [`StoreError::Full`] if none has, or the node holds what it may; [`StoreError::Stopped`] if none works.
    pub fn check_headroom(&self, bytes: u64) -> Result<(), StoreError> {
        self.inner.limit.check(self.source)?;
        self.choose(0, None)?.check_headroom(0)?;
        self.inner.limit.add(bytes);
        Ok(())
    }

    /// The same for `bytes` in rows, which go to the disk of the tables.
    ///
    /// # Errors
    /// [`StoreError::Full`].
    pub fn check_room_for_rows(&self, bytes: u64) -> Result<(), StoreError> {
        self.inner.limit.check(self.source)?;
        self.inner.tables.check(self.source)?;
        self.inner.tables.used(bytes);
        self.inner.limit.add(bytes);
        Ok(())
    }

    /// The directory of a disk that has rejected a client's write for lack of space since the last call.
    #[must_use]
    pub fn take_rejection(&self) -> Option<PathBuf> {
        let mut rejections: Vec<PathBuf> =
            self.working().iter().filter_map(|log| log.inner.headroom.take_rejection()).collect();
        rejections.pop()
    }

    /// Records how many nodes of the cluster are full.
    pub fn set_full_nodes(&self, count: usize) {
        self.inner.is_reclaim_urgent.store(count > 0, Ordering::Relaxed);
    }

    /// Whether a node is full, so that garbage collection and compaction should free space as early as they safely can.
    #[must_use]
    pub fn is_reclaim_urgent(&self) -> bool {
        self.inner.is_reclaim_urgent.load(Ordering::Relaxed)
    }

    /// Measures the free room now, which others use up too. Blocks for a system call for each disk.
    ///
    /// # Errors
    /// If the system does not tell that of the tables' disk.
    pub fn measure_headroom(&self) -> Result<(), StoreError> {
        for log in self.working() {
            // A disk that does not even tell this is stopped by its probe.
            drop(log.measure_headroom());
        }
        self.inner.tables.measure()
    }
}

#[cfg(test)]
mod tests {
    use super::{CapacityUse, Limit, Mutex, Source};

    #[test]
    fn clients_are_refused_at_the_capacity_and_peers_a_sixteenth_later() {
        let limit = Limit(Mutex::new(Some(CapacityUse { held: 1_599, most: 1_600 })));
        let passes = || [Source::Client, Source::Peers].map(|source| limit.check(source).is_ok());

        assert_eq!(passes(), [true, true]);
        limit.add(1);
        assert_eq!(passes(), [false, true]);
        limit.add(100);
        assert_eq!(passes(), [false, false]);
    }
}
