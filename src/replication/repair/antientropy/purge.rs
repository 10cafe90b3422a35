//! Tombstone purging: the final step of a purge, which each replica runs once all replicas are
//! known to have the tombstones.
//!
//! The remaining rows of deleted buckets, such as open or completed uploads, are treated as
//! tombstones and purged too.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::causality::HybridTime;
use crate::env::probe;
use crate::replication::copy::digest::digest_of;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::table::TableId;
use crate::ring::Partition;
use crate::seats::{Agreement, Seats, may_purge_tombstones};
use crate::types::NodeId;

use super::service::{Repair, Scope};
use super::{figures, local};

impl Scope {
    /// Returns whether a repair round may purge tombstones after every pair of the replicas in
    /// `in_sync` has completed an exchange.
    ///
    /// The caller must have raised the fence on all members first. A replica that does not count
    /// toward quorums rejects the fence, and every exchange checks the epoch.
    pub(super) fn may_purge(&self, replication_factor: usize, in_sync: &[NodeId]) -> bool {
        let assignments = Seats::of(&self.layout, self.partition, replication_factor);
        let owners = in_sync.iter().copied().collect();
        may_purge_tombstones(&assignments, &Agreement { epoch: self.epoch(), owners })
    }
}

impl Repair {
    /// Raises the purge watermark durably to `floor`, and then erases the local tombstones at or
    /// below it. This is safe only if every pair of replicas has completed an exchange since all of
    /// them raised their fences to `floor`.
    pub(super) async fn purge(
        &self,
        partition: Partition,
        floor: HybridTime,
    ) -> Result<u64, ReplicationError> {
        self.standings().floors.raise_purged(partition, floor).await?;
        probe::crash_point("purge watermark raised, nothing erased yet");
        let mut erased = 0;
        for table in TableId::SHARDED {
            erased += self.purge_table(partition, table, floor).await?;
        }
        let replica = self.coordinator.replica();
        if replica.forget_idle_promises(partition, floor).await? > 0 {
            probe::sometimes("promises of keys without a record were purged");
        }
        if erased > 0 {
            probe::sometimes("tombstones were purged");
        }
        figures::PURGED.inc_by(erased);
        self.tallies.purged.fetch_add(erased, Ordering::Relaxed);
        Ok(erased)
    }

    async fn purge_table(
        &self,
        partition: Partition,
        table: TableId,
        floor: HybridTime,
    ) -> Result<u64, ReplicationError> {
        let replica = self.coordinator.replica();
        let mut erased = 0;
        let mut from = Some(Bytes::new());
        while let Some(start) = from {
            let owned = Arc::clone(replica);
            let page = self.rows().scan_with(move |meta| {
                let are_abandoned = |routing: &[u8]| owned.are_abandoned(table, routing);
                local::read_gone(meta, (partition, table), &start, &are_abandoned)
            });
            let (graves, next) = page.await?;
            let erasing = graves.into_iter().map(|(row, record)| async move {
                if replica.stamp_of(table, &record)?.time > floor {
                    return Ok(false);
                }
                replica.erase(&row, partition, Some(digest_of(&record))).await
            });
            for outcome in futures_util::future::join_all(erasing).await {
                match outcome {
                    Ok(is_erased) => erased += u64::from(is_erased),
                    // One corrupt row must not block the purge of the others.
                    Err(ReplicationError::Damaged(reason)) => {
                        tracing::warn!(%partition, ?table, reason, "skipped a corrupt row during a purge");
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
