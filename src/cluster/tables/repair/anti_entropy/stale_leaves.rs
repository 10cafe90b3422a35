//! The worker that recomputes Merkle leaves after a split, and the checks that keep exchanges away
//! from those leaves in the meantime.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::table::TableId;
use quorate_base::env::{NextStep, Step, Worker, log, probe};
use quorate_base::ring::{LayoutVersion, Partition};
use quorate_base::types::SortSmall;

use super::service::{PartitionScope, Repair, unavailable};
use super::tree_summary::TreeSummary;

/// The delay before the worker checks again whether a layout has become active.
const ACTIVATION_DELAY: Duration = Duration::from_millis(50);

/// The delay before a failed recomputation is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The number of partitions whose marks are cleared in one commit.
const PARTITIONS_PER_COMMIT: usize = 16;

impl Repair {
    /// Returns the worker that recomputes stale leaves. It stops when this service is dropped.
    pub fn split_worker(self: &Arc<Self>) -> Worker {
        let step: Step<Weak<Self>> =
            |repair| async move { Some(repair.upgrade()?.run_split_worker().await) }.boxed();
        Worker::new("leaves after splits", NextStep::now(), Arc::downgrade(self), step)
    }

    async fn run_split_worker(&self) -> NextStep {
        let next = NextStep::called(&self.local_status().stale_leaves.marked);
        let result = self.recompute_stale_leaves().await;
        match &result {
            Ok(true) => next,
            Ok(false) => next.within(ACTIVATION_DELAY),
            Err(error) => {
                log::warn!(%error, "failed to recompute Merkle leaves after a split; will retry");
                next.within(RETRY_DELAY).with_error_of(&result)
            }
        }
    }

    /// Recomputes the stale leaves. Returns false if some belong to a layout that is not active yet.
    async fn recompute_stale_leaves(&self) -> Result<bool, ReplicationError> {
        let marks = self.local_status().stale_leaves.all();
        if marks.is_empty() {
            return Ok(true);
        }
        let active = self.coordinator.layout()?.version();
        let (mut due, early): (Vec<(Partition, LayoutVersion)>, Vec<_>) =
            marks.into_iter().partition(|(_, version)| *version <= active);
        if !due.is_empty() {
            // Writes that were admitted under the previous bounds changed the parent's leaves.
            self.rows().barrier().await?;
        }
        // A new range cannot be widened until its leaves are valid.
        due.sort_small_by_key(|(partition, _)| !partition.is_range());
        for batch in due.chunks(PARTITIONS_PER_COMMIT) {
            for (partition, _) in batch {
                self.recompute_leaves(*partition, &TableId::SHARDED).await?;
            }
            probe::crash_point("leaves recomputed after a split, still marked as stale");
            self.local_status().clear_stale_leaves(batch).await?;
            self.pause_for(Duration::ZERO).await;
        }
        self.wake.notify_one();
        Ok(early.is_empty())
    }

    /// Returns an error unless the partition still has the epoch of `scope`, and thus its bounds.
    pub(super) fn check_scope(&self, scope: &PartitionScope) -> Result<(), ReplicationError> {
        match self.scope(scope.partition)?.epoch() == scope.epoch() {
            true => Ok(()),
            false => Err(unavailable("the partition was split or reassigned".to_owned())),
        }
    }

    /// Runs `read`, and returns its result if the leaves matched the bounds of `scope` throughout.
    pub(super) async fn with_valid_leaves<T>(
        &self,
        scope: &PartitionScope,
        read: impl Future<Output = Result<T, ReplicationError>>,
    ) -> Result<T, ReplicationError> {
        if self.local_status().stale_leaves.contains(scope.partition) {
            let reason = "the replica is recomputing its Merkle trees after a split".to_owned();
            return Err(unavailable(reason));
        }
        let result = read.await?;
        // A split during the read may already have changed the leaves.
        self.check_scope(scope)?;
        Ok(result)
    }

    /// Returns the summary of a partition's Merkle trees, if they match the bounds of `scope`.
    pub(super) async fn read_trees(
        &self,
        scope: &PartitionScope,
    ) -> Result<Arc<TreeSummary>, ReplicationError> {
        self.with_valid_leaves(scope, self.tree_summary(scope.partition)).await
    }
}
