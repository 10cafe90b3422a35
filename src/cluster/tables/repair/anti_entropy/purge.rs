//! Tombstone purging: the final step of a purge, which each replica runs once all replicas are
//! known to have the tombstones.
//!
//! The remaining rows of deleted buckets, such as open or completed uploads, are treated as
//! tombstones and purged too.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::purge_index::PurgeIndex;
use crate::tables::replica::purge_watermarks::PurgeWatermarks;
use crate::tables::replica::replica_set::ReplicaSet;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::TableId;
use quorate_base::causality::HybridTime;
use quorate_base::env::{Backlog, BacklogReport, UnixMillis, probe};
use quorate_base::reconfiguration::{PurgeAgreement, ReplicaAssignments, may_purge_tombstones};
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::NodeId;

use super::index_check::Selection;
use super::metrics;
use super::service::{PartitionScope, REQUEST_TIMEOUT, Repair};

/// The time that a replica is given for each tombstone, including its longest pauses for clients.
const TIME_PER_TOMBSTONE: Duration = Duration::from_millis(2);
/// The longest wait for another replica's purge.
const PURGE_TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// The time after its last erasure at which a purge counts as stuck.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

impl PartitionScope {
    /// Returns whether a repair round may purge tombstones after every pair of the replicas in
    /// `in_sync` has completed an exchange.
    ///
    /// The caller must have raised the fence on all replicas first. A replica that does not count
    /// toward quorums rejects the fence, and every exchange checks the epoch.
    pub(super) fn may_purge(&self, replication_factor: usize, in_sync: &[NodeId]) -> bool {
        let assignments = ReplicaAssignments::of(&self.layout, self.partition, replication_factor);
        let owners = in_sync.iter().copied().collect();
        may_purge_tombstones(&assignments, &PurgeAgreement { epoch: self.epoch(), owners })
    }
}

impl Repair {
    /// Reports the tombstones of this node's partitions to the pacer. Returns the time for which the
    /// oldest has been due.
    pub(super) fn report_tombstones(&self, layout: &Layout) -> Duration {
        let (replica, now) = (self.coordinator.replica(), self.context().clock.wall());
        let since = |time: UnixMillis| Duration::from_millis(now.0.saturating_sub(time.0));
        let mut report = BacklogReport { tolerated_age: self.settings.fresh(), ..<_>::default() };
        let owned = ReplicaSet::partitions_of(layout, self.me(), self.max_replication_factor());
        for count in owned.flat_map(|it| replica.tombstones.of(it)).filter(|it| it.rows() > 0) {
            report.size = report.size.saturating_add(count.rows());
            let age = since(count.oldest).saturating_sub(self.settings.purge_lag);
            // Unless the oldest tombstones are being erased, they may be waiting for a peer (I17).
            if age > report.age {
                report.age = age;
                report.is_saturated = since(count.erased_at) < PROGRESS_TIMEOUT;
            }
        }
        replica.pacer().report(Backlog::Tombstones, report);
        report.age
    }

    /// Returns the timeout for another replica's purge. If the next round started before that purge
    /// has finished, its exchanges would copy the remaining tombstones back.
    pub(super) fn purge_timeout(&self, partition: Partition) -> Duration {
        let rows = u32::try_from(self.coordinator.replica().tombstones.rows(partition));
        (REQUEST_TIMEOUT + TIME_PER_TOMBSTONE * rows.unwrap_or(u32::MAX)).min(PURGE_TIMEOUT_MAX)
    }

    /// Raises the purge watermarks durably, and then erases the local tombstones at or below them.
    /// This is safe only if every pair of replicas has completed an exchange since the
    /// [fence step](super::fence) chose these watermarks.
    pub(super) async fn purge(
        &self,
        partition: Partition,
        watermarks: PurgeWatermarks,
    ) -> Result<u64, ReplicationError> {
        let before = self.purge_watermarks(partition);
        self.local_status().watermarks.raise_watermarks(partition, watermarks).await?;
        self.coordinator.replica().activity.record_purge(partition);
        self.context().activity().note();
        probe::crash_point("purge watermark raised, nothing erased yet");
        let mut erased = 0;
        let trees = self.tree_summary(partition).await?;
        for &table in &trees.tables_with_tombstones {
            let watermark = watermarks.of(table);
            // A table can be held back for days, and none of its tombstones becomes due meanwhile.
            if watermark < watermarks.records && watermark <= before.of(table) {
                continue;
            }
            let factors: Vec<u8> =
                trees.roots.keys().filter(|tree| tree.table == table).map(|tree| tree.n).collect();
            Box::pin(self.backfill_tombstone_index((partition, table), &factors)).await?;
            let due = Selection::Due(PurgeIndex::Tombstones, watermark);
            let purge = |row| self.purge_tombstone(row, partition, watermark);
            erased += self.for_each_row((partition, table), due, purge).await?;
            self.coordinator.replica().tombstones.record_purge(partition, table, watermark);
        }
        erased += self.purge_deleted_buckets(partition, watermarks).await?;
        self.purge_promises(partition, watermarks.records).await?;
        if erased > 0 {
            probe::sometimes("tombstones were purged");
        }
        metrics::TOMBSTONES_PURGED.inc_by(erased);
        self.counters.purged.fetch_add(erased, Ordering::Relaxed);
        Ok(erased)
    }

    /// Erases a row that the index lists as due, or corrects the index if the row is not due.
    async fn purge_tombstone(
        &self,
        row: RowKey,
        partition: Partition,
        watermark: HybridTime,
    ) -> Result<bool, ReplicationError> {
        let is_erased = self.coordinator.replica().erase_if_due(&row, partition, watermark).await?;
        if is_erased {
            let now = self.context().clock.wall();
            self.coordinator.replica().tombstones.record_erasure(partition, row.table, now);
        } else {
            self.reindex(row, partition).await?;
        }
        Ok(is_erased)
    }

    /// Marks the partitions of the buckets that were deleted since the previous call.
    pub(super) fn request_sweeps(&self) -> Result<(), ReplicationError> {
        if let Some(buckets) = self.buckets.get() {
            for partition in buckets.take_deleted_buckets(&*self.coordinator.layout()?) {
                self.coordinator.replica().activity.request_sweep(partition);
            }
        }
        Ok(())
    }

    /// Erases the rows of deleted buckets, unless the partition is known to store none.
    async fn purge_deleted_buckets(
        &self,
        partition: Partition,
        watermarks: PurgeWatermarks,
    ) -> Result<u64, ReplicationError> {
        let activity = &self.coordinator.replica().activity;
        self.request_sweeps()?;
        if !activity.begin_sweep(partition) {
            return Ok(0);
        }
        let mut erased = 0;
        for table in TableId::SHARDED {
            if !table.is_index() {
                continue;
            }
            let erase = |row: RowKey| async move {
                // Sweeps continue until one of them finds no row.
                activity.request_sweep(partition);
                self.coordinator.replica().erase_if_due(&row, partition, watermarks.of(table)).await
            };
            let swept = self.for_each_row((partition, table), Selection::DeletedBuckets, erase);
            erased += swept.await.inspect_err(|_| activity.request_sweep(partition))?;
        }
        Ok(erased)
    }

    /// Removes the promises at or below `watermark` whose keys have no record.
    async fn purge_promises(
        &self,
        partition: Partition,
        watermark: HybridTime,
    ) -> Result<(), ReplicationError> {
        let replica = self.coordinator.replica();
        let due = Selection::Due(PurgeIndex::Promises, watermark);
        for table in TableId::SHARDED {
            let purge = |row: RowKey| async move {
                replica.purge_promise(&row, partition, watermark).await
            };
            if table.has_rounds() && self.for_each_row((partition, table), due, purge).await? > 0 {
                probe::sometimes("promises of keys without a record were purged");
            }
        }
        Ok(())
    }
}
