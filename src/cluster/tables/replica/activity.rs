//! The in-memory record of which partitions have changed since this node started. Background work
//! uses it to skip the other partitions without reading from storage.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use quorate_base::ring::Partition;

/// The state of one partition. The default stands for a partition about which nothing is known.
#[derive(Default)]
struct PartitionActivity {
    /// The number of changes to the Merkle trees.
    changes: u64,
    /// Whether the partition is known to store no rows of deleted buckets.
    is_swept: bool,
    /// Whether a job has waited for the purge watermark since the last purge.
    is_purge_requested: bool,
}

/// The state of all partitions.
#[derive(Default)]
pub(in crate::tables) struct Activity {
    partitions: Mutex<BTreeMap<Partition, PartitionActivity>>,
}

impl Activity {
    fn with<T>(&self, partition: Partition, apply: impl FnOnce(&mut PartitionActivity) -> T) -> T {
        apply(self.partitions.lock().entry(partition).or_default())
    }

    /// Records a row change that is about to be committed.
    pub(super) fn record_change(&self, partition: Partition) {
        self.with(partition, |state| state.changes += 1);
    }

    /// Discards what is known about a partition, because its bounds or leaves may have changed.
    pub(in crate::tables) fn invalidate(&self, partition: Partition) {
        self.with(partition, |state| {
            *state = PartitionActivity { changes: state.changes + 1, ..Default::default() };
        });
    }

    pub(super) fn changes(&self, partition: Partition) -> u64 {
        self.with(partition, |state| state.changes)
    }

    /// Returns whether the partition may store rows of deleted buckets. A caller that leaves such
    /// rows behind must call [`Activity::request_sweep`].
    pub(in crate::tables) fn begin_sweep(&self, partition: Partition) -> bool {
        self.with(partition, |state| !std::mem::replace(&mut state.is_swept, true))
    }

    pub(super) fn request_purge(&self, partition: Partition) {
        self.with(partition, |state| state.is_purge_requested = true);
    }

    /// Records that the purge watermark has risen.
    pub(in crate::tables) fn record_purge(&self, partition: Partition) {
        self.with(partition, |state| state.is_purge_requested = false);
    }

    /// Returns whether a job or a sweep waits for the next purge.
    pub(in crate::tables) fn awaits_purge(&self, partition: Partition) -> bool {
        self.with(partition, |state| state.is_purge_requested || !state.is_swept)
    }

    /// Records that the partition may store rows of deleted buckets.
    pub(in crate::tables) fn request_sweep(&self, partition: Partition) {
        self.with(partition, |state| state.is_swept = false);
    }
}
