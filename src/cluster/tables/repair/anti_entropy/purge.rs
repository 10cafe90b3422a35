//! Tombstone purging: the final step of a purge, which each replica runs once all replicas are
//! known to have the tombstones.
//!
//! The remaining rows of deleted buckets, such as open or completed uploads, are treated as
//! tombstones and purged too.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::tables::replica::digest::digest_of;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::purge_watermarks::PurgeWatermarks;
use crate::tables::replica::table::TableId;
use quorate_base::causality::HybridTime;
use quorate_base::env::{log, probe};
use quorate_base::reconfiguration::{PurgeAgreement, ReplicaAssignments, may_purge_tombstones};
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;

use super::service::{PartitionScope, Repair};
use super::{local, metrics};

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
    /// Raises the purge watermarks durably, and then erases the local tombstones at or below them.
    /// This is safe only if every pair of replicas has completed an exchange since the
    /// [fence step](super::fence) chose these watermarks.
    pub(super) async fn purge(
        &self,
        partition: Partition,
        watermarks: PurgeWatermarks,
    ) -> Result<u64, ReplicationError> {
        let before = self.purge_watermarks(partition);
        self.local_status().floors.raise_watermarks(partition, watermarks).await?;
        probe::crash_point("purge watermark raised, nothing erased yet");
        let mut erased = 0;
        for table in TableId::SHARDED {
            let watermark = watermarks.of(table);
            // A table can be held back for days, and scanning it in each round would find nothing.
            let is_held_back = watermark < watermarks.records && watermark <= before.of(table);
            if !is_held_back {
                erased += self.purge_table(partition, table, watermark).await?;
            }
        }
        let replica = self.coordinator.replica();
        if replica.purge_idle_promises(partition, watermarks.records).await? > 0 {
            probe::sometimes("promises of keys without a record were purged");
        }
        if erased > 0 {
            probe::sometimes("tombstones were purged");
        }
        metrics::TOMBSTONES_PURGED.inc_by(erased);
        self.counters.purged.fetch_add(erased, Ordering::Relaxed);
        Ok(erased)
    }

    async fn purge_table(
        &self,
        partition: Partition,
        table: TableId,
        watermark: HybridTime,
    ) -> Result<u64, ReplicationError> {
        let replica = self.coordinator.replica();
        let mut erased = 0;
        let mut from = Some(Bytes::new());
        while let Some(start) = from {
            let shared_replica = Arc::clone(replica);
            let keys = self.scope(partition)?.keys(table);
            let page = self.rows().scan_with(move |meta| {
                let is_bucket_deleted =
                    |routing: &[u8]| shared_replica.is_bucket_deleted(table, routing);
                local::read_purgeable(meta, (&keys, table), &start, &is_bucket_deleted)
            });
            let (tombstones, next) = page.await?;
            let erasures = tombstones.into_iter().map(|(row, record)| async move {
                if replica.stamp_of(table, &record)?.time > watermark {
                    return Ok(false);
                }
                replica.erase(&row, partition, Some(digest_of(&record))).await
            });
            for outcome in futures_util::future::join_all(erasures).await {
                match outcome {
                    Ok(is_erased) => erased += u64::from(is_erased),
                    // One corrupt row must not block the purge of the others.
                    Err(ReplicationError::Damaged(reason)) => {
                        log::warn!(%partition, ?table, reason, "skipped a corrupt row during a purge");
                    }
                    Err(error) => return Err(error),
                }
            }
            from = next;
            self.pause_for(std::time::Duration::ZERO).await;
        }
        Ok(erased)
    }
}
