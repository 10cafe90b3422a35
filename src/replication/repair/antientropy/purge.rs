//! Purges tombstones: the second and last step on each owner, once all owners are known to have their deletes.
//!
//! What is left of a deleted bucket goes with them (uploads that were open, or are remembered): its rows are as good
//! as tombstones.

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
    /// Raises the purge floor durably, then erases this node's tombstones that are not above it.
    /// Right only when every two owners exchanged their rows since all were fenced at the floor.
    pub(super) async fn purge(
        &self,
        partition: Partition,
        floor: HybridTime,
    ) -> Result<u64, ReplicationError> {
        self.standings().floors.raise_purged(partition, floor).await?;
        probe::crash_point("floor raised, nothing purged yet");
        let mut erased = 0;
        for table in TableId::SHARDED {
            erased += self.purge_table(partition, table, floor).await?;
        }
        let replica = self.coordinator.replica();
        if replica.forget_idle_promises(partition, floor).await? > 0 {
            probe::sometimes("promises of keys without a record are purged");
        }
        if erased > 0 {
            probe::sometimes("tombstones are purged");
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
                    // One that cannot be read must not keep the others.
                    Err(ReplicationError::Damaged(reason)) => {
                        tracing::warn!(%partition, ?table, reason, "a row is not purged");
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
