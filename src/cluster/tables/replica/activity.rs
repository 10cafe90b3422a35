//! The in-memory record of which partitions have changed since this node started. Background work
//! uses it to skip the other partitions without reading from storage.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::ring::Partition;

use super::running_sums::{DigestScope, LeafDeltas, LeafTotals, PartitionDigest, RunningSums};

/// The reason for which a row changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeCause {
    /// A write with this timestamp.
    Write(HybridTime),
    /// The removal of the row.
    Removal,
    /// The loss or arrival of the row's data. The fetch queue repairs a loss without a round.
    DataPresence,
}

/// The state of one partition. The default stands for a partition about which nothing is known.
#[derive(Default)]
struct PartitionActivity {
    /// The number of changes to the Merkle trees.
    changes: u64,
    /// A number that rises whenever the replica begins to owe the other replicas a comparison.
    generation: u64,
    sums: RunningSums,
    /// The number of changes when the sums were last read from the stored leaves.
    seeded_at: u64,
    /// Whether the partition is known to store no rows of deleted buckets.
    is_swept: bool,
    /// Whether a job has waited for the purge watermark since the last purge.
    is_purge_requested: bool,
}

impl PartitionActivity {
    /// Forgets the totals, so that they are read from the stored leaves and compared again.
    fn distrust_sums(&mut self) {
        self.changes += 1;
        self.generation += 1;
        self.sums.totals = None;
    }
}

/// The state of all partitions.
#[derive(Default)]
pub(in crate::tables) struct Activity {
    partitions: Mutex<BTreeMap<Partition, PartitionActivity>>,
    /// The number of failed commits that the sums account for.
    failures: AtomicU64,
}

impl Activity {
    fn with<T>(&self, partition: Partition, apply: impl FnOnce(&mut PartitionActivity) -> T) -> T {
        apply(self.partitions.lock().entry(partition).or_default())
    }

    /// Records a row change that is about to be committed.
    pub(super) fn record_change(
        &self,
        partition: Partition,
        deltas: LeafDeltas,
        cause: ChangeCause,
        now: UnixMillis,
    ) {
        let written = if let ChangeCause::Write(time) = cause { Some(time) } else { None };
        self.with(partition, |state| {
            state.changes += 1;
            state.generation += u64::from(cause != ChangeCause::DataPresence);
            state.sums.add(deltas, written, now);
        });
    }

    /// Records that a recorded change will not be committed.
    pub(super) fn record_abandoned_change(&self, partition: Partition) {
        self.with(partition, PartitionActivity::distrust_sums);
    }

    /// Discards the sums that may include a change whose commit has failed. `failures` is the number
    /// of failed commits so far.
    pub(super) fn observe_failures(&self, failures: u64) {
        let mut partitions = self.partitions.lock();
        if self.failures.fetch_max(failures, Ordering::Relaxed) < failures {
            let changed = partitions.values_mut().filter(|state| state.changes != state.seeded_at);
            changed.for_each(PartitionActivity::distrust_sums);
        }
    }

    /// Sets the totals that were read after `changes` changes, unless another change has followed.
    pub(in crate::tables) fn seed_sums(
        &self,
        partition: Partition,
        changes: u64,
        totals: LeafTotals,
    ) {
        self.with(partition, |state| {
            if state.changes == changes {
                (state.sums.totals, state.seeded_at) = (Some(totals), changes);
            }
        });
    }

    pub(in crate::tables) fn has_sums(&self, partition: Partition) -> bool {
        self.with(partition, |state| state.sums.totals.is_some())
    }

    /// Returns the digest of a partition, or `None` until its sums are seeded.
    pub(in crate::tables) fn digest(
        &self,
        partition: Partition,
        scope: DigestScope,
    ) -> Option<PartitionDigest> {
        self.with(partition, |state| state.sums.digest(scope))
    }

    pub(in crate::tables) fn generation(&self, partition: Partition) -> u64 {
        self.with(partition, |state| state.generation)
    }

    /// Makes the replica owe its comparisons again, although it has not changed.
    pub(in crate::tables) fn owe_comparisons(&self, partition: Partition) {
        self.with(partition, |state| state.generation += 1);
    }

    /// Discards what is known about a partition, because its bounds or leaves may have changed.
    pub(in crate::tables) fn invalidate(&self, partition: Partition) {
        self.with(partition, |state| {
            state.distrust_sums();
            (state.is_swept, state.is_purge_requested) = (false, false);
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

    pub(in crate::tables) fn is_purge_requested(&self, partition: Partition) -> bool {
        self.with(partition, |state| state.is_purge_requested)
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
