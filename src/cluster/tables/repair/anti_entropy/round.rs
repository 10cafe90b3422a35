//! A repair round for one partition. The round raises the fence, synchronizes the replicas, records
//! the verification, and purges old tombstones.

use bytes::Bytes;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::node_context::CLOCK_DRIFT_MAX;
use crate::tables::replica::purge_watermarks::PurgeWatermarks;
use quorate_base::causality::HybridTime;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{log, probe};
use quorate_base::ring::{Partition, Reassignment};
use quorate_base::types::NodeId;

use super::message::RepairOperation;
use super::metrics;
use super::priority::RoundOutcome;
use super::service::{PartitionScope, Repair};
use super::verification::{Verification, all_pairs_exchanged, in_sync_replicas};

impl Repair {
    /// Returns whether `time` is in the future, which means that it came from a clock that was
    /// ahead. Always returns false unless this node's clock is known to be correct.
    pub(super) fn is_in_future(&self, time: HybridTime) -> bool {
        let ahead = time.millis().saturating_sub(self.context().clock.wall().0);
        u128::from(ahead) > CLOCK_DRIFT_MAX.as_millis() && self.context().is_clock_in_sync()
    }

    /// Returns the current time for verifications and fences. The HLC stays ahead after a fast wall
    /// clock is corrected, and a verification with such a time would look recent for hours. In that
    /// case, this function returns the wall-clock time instead.
    pub fn present(&self) -> HybridTime {
        let now = self.context().now();
        match self.is_in_future(now) {
            true => HybridTime::from_millis(self.context().clock.wall().0),
            false => now,
        }
    }

    /// Runs a repair round among the live replicas of a partition. If all replicas are up, also
    /// purges old tombstones.
    pub(super) async fn run_round(
        &self,
        partition: Partition,
    ) -> Result<RoundOutcome, ReplicationError> {
        let scope = self.scope(partition)?;
        let mut replicas = self.replicas(&scope);
        if has_bug("fallback-in-proof") {
            let replica_set = scope.replica_set();
            let up = replica_set.all().iter().copied().filter(|node| self.is_up(*node));
            replicas = up.take(replicas.len()).collect();
        }
        let live: Vec<NodeId> =
            replicas.iter().copied().filter(|replica| self.is_up(*replica)).collect();
        let by_age = has_bug("purge-by-age");
        let watermarks = match by_age {
            true => self.purge_fence_if_due(partition).await?.map(PurgeWatermarks::from),
            false => self.sync_and_fence(&scope, &live, &replicas).await?,
        };
        probe::crash_point("fence raised, partition not verified yet");
        // All writes admitted below the fences are durable, and every exchange starts after this
        // point.
        let requested_at = self.requested_at.lock().unwrap_or_default();
        // The verification must not predate the operator's request, regardless of clock skew.
        let at = self.present().max(requested_at);
        let changes = self.coordinator.replica().change_count(partition);
        let exchanges = self.sync_replicas(&scope, &live).await?;
        let in_sync = in_sync_replicas(&live, &exchanges.complete, &exchanges.missing);
        let verification = Verification {
            at,
            copies: in_sync,
            owners: replicas.iter().copied().collect(),
            missing: exchanges.missing.values().sum(),
        };
        let (full, agreed) = (verification.is_full(), verification.copies.len() == live.len());
        self.publish_verification(&scope, verification, changes).await?;
        probe::crash_point("partition verified, tombstones not purged yet");
        // A purge requires equal rows but not complete object data. Some data may be permanently
        // lost, and orphaned extents are freed only when the watermark rises.
        let may_purge = all_pairs_exchanged(&live, &exchanges.complete)
            && scope.may_purge(replicas.len(), &live);
        if let (true, Some(watermarks)) = (may_purge || by_age, watermarks) {
            self.purge_all(&scope, &replicas, watermarks).await;
        }
        // A rebuilt node learns the replication factors of the buckets only after its first rounds began.
        let is_current = self.replicas(&scope).len() == replicas.len();
        let outcome = if agreed && !exchanges.failed && is_current {
            RoundOutcome::Verified
        } else {
            RoundOutcome::Incomplete
        };
        let label = match (outcome, full) {
            (RoundOutcome::Verified, true) => "proven",
            (RoundOutcome::Verified, false) => "owners away",
            (RoundOutcome::Incomplete, _) => "left undone",
        };
        metrics::ROUNDS.with_label_values(&[label]).inc();
        Ok(outcome)
    }

    /// Returns whether all replicas were verified after `time`, and none has been down since.
    fn is_verified_after(&self, partition: Partition, time: HybridTime) -> bool {
        let full = self
            .verifications
            .inspect(partition, |state| state.filter(|it| it.last.is_full())?.full);
        full > Some(time) && !self.schedule.lock().had_outage(partition)
    }

    /// Raises the fence if a purge is due, which is the first step of the purge. If a replica may
    /// lack rows below the fence, the replicas are synchronized first, because each Paxos-decided
    /// row below the fence can be repaired only by a separate Paxos round.
    async fn sync_and_fence(
        &self,
        scope: &PartitionScope,
        live: &[NodeId],
        replicas: &[NodeId],
    ) -> Result<Option<PurgeWatermarks>, ReplicationError> {
        if live == replicas
            && let Some(fence) = self.purge_fence_if_due(scope.partition).await?
            && !self.is_verified_after(scope.partition, fence)
        {
            let exchanges = self.sync_replicas(scope, live).await?;
            if !all_pairs_exchanged(live, &exchanges.complete) {
                probe::sometimes("diverged replicas delay the fence");
                return Ok(None);
            }
        }
        Ok(self.raise_fences(scope, replicas).await)
    }

    /// Stores a verification locally and on the other live replicas. Remote failures are ignored,
    /// because a later round sends a new verification. `changes` is the partition's change count before
    /// the exchanges.
    async fn publish_verification(
        &self,
        scope: &PartitionScope,
        verification: Verification,
        changes: u64,
    ) -> Result<(), ReplicationError> {
        let others = verification.owners.iter().copied().filter(|replica| *replica != self.me());
        let others: Vec<NodeId> = others.filter(|replica| self.is_up(*replica)).collect();
        let requests = others.into_iter().map(|replica| {
            self.call(
                scope,
                replica,
                RepairOperation::RecordVerification { verification: verification.clone() },
                Bytes::new(),
            )
        });
        let responses = futures_util::future::join_all(requests);
        let (stored, _) = futures_util::future::join(
            self.verifications.record(scope.partition, verification.clone(), changes),
            responses,
        )
        .await;
        stored
    }

    /// Returns the fence for a purge if one is worthwhile now. That is the case if a tombstone
    /// is old enough, or if a replica [waits for it](super::purge_demand) and the watermark is old or
    /// has to rise for tombstones anyway.
    pub(super) async fn purge_fence_if_due(
        &self,
        partition: Partition,
    ) -> Result<Option<HybridTime>, ReplicationError> {
        let layout = self.coordinator.layout()?;
        let is_moving = !layout.reassignment(partition).is_none_or(Reassignment::is_over);
        if is_moving {
            // An outgoing or incoming replica may not have received the deletes.
            return Ok(None);
        }
        let are_all_settled = self.are_all_settled(&PartitionScope { layout, partition }).await?;
        let lag = u64::try_from(self.settings.purge_lag.as_millis()).unwrap_or(u64::MAX);
        let now = self.present().millis().min(self.context().confirmed_time().get().0);
        let fence = HybridTime::from_millis(now.saturating_sub(lag));
        let limits = self.local_status().of(partition).ground;
        // Do not delay the first verification with a purge.
        let first = self.verifications.inspect(partition, |state| state.is_none());
        if first || fence <= limits.purged || fence <= limits.fence {
            return Ok(None);
        }
        let old = fence.millis().saturating_sub(limits.purged.millis()) > lag;
        // Under writes, a summary is never cached, and reads all leaves.
        let counts = &self.coordinator.replica().tombstones;
        let is_due = ((old || counts.rows(partition) > 0) && !are_all_settled)
            || counts.has_due(partition, fence)
            || (counts.rows(partition) == 0
                && !self.tree_summary(partition).await?.tables_with_tombstones.is_empty());
        Ok(is_due.then_some(fence))
    }

    /// Makes every replica raise its watermark and erase the tombstones below it, which is the last
    /// step of a purge. A replica that fails adopts the watermark in its next exchange.
    async fn purge_all(
        &self,
        scope: &PartitionScope,
        replicas: &[NodeId],
        watermarks: PurgeWatermarks,
    ) {
        let timeout = self.purge_timeout(scope.partition);
        let purging = replicas.iter().map(|replica| async move {
            if *replica == self.me() {
                // The other replicas make the same check when they receive the request.
                let is_reassigned = self.scope(scope.partition)?.epoch() != scope.epoch();
                if is_reassigned {
                    return Err(ReplicationError::Moved);
                }
                return self.purge(scope.partition, watermarks).await.map(drop);
            }
            let purge = RepairOperation::Purge { purge: watermarks };
            self.call_with_timeout(scope, *replica, purge, Bytes::new(), timeout).await.map(drop)
        });
        for purged in futures_util::future::join_all(purging).await {
            if let Err(error) = purged {
                let partition = scope.partition;
                log::warn!(
                    %partition,
                    %error,
                    "purge failed on a replica; it will catch up in its next exchange"
                );
            }
        }
    }
}
