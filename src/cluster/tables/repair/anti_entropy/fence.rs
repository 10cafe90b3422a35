//! The first step of a purge, which raises the fences and decides how far each table may be purged.
//!
//! Allowing only a few fallback nodes would let a purge ignore the other members, but it would
//! reject sloppy writes on the small side of a network partition.
//!
//! # Which nodes a purge needs
//! A purge up to time T is safe if the replicas hold every write from before T that was or will be
//! acknowledged. A row that arrives later and is older than T is then either superseded or was
//! never acknowledged, so the replicas can drop it without losing a write (I2) and without
//! resurrecting one (I4). The replicas are therefore always fenced and verified in sync. Any other
//! member matters only because it may hold a hint, which can be the only copy of its write.
//!
//! The replicas cannot judge such a hint after the purge. If they have no record of the key, the
//! key was either deleted or never reached them, and the two cases need opposite decisions. Nor can
//! they tell a dead member from one that is cut off and acknowledges sloppy writes. Tombstones must
//! therefore outlive every hint that may exist. Two rules limit the cost:
//!
//! 1. **A member holds back only the tables for which it may hold hints.** Only a sloppy write
//!    creates a hint. A key with siblings can be written at a sloppy level in any bucket. All other
//!    rows have hints only if their bucket is sloppy, or has not completed its transition from a
//!    sloppy level. The extents of such a bucket can be in any partition, and its other rows are in
//!    the partitions of its index shards. For all remaining rows, a write needs a majority of the
//!    replicas, so the replicas' fences also stop a slow write on a member that was not fenced.
//! 2. **Members need not be up at the same time.** A member *confirms* a fence by storing it and
//!    reporting that it has no older hint. A confirmation never expires, because the stored fence
//!    rejects older writes. The *hint horizon* is the lowest of the members' latest confirmations.
//!    No older hint exists or can be created, so the tables with hints are purged up to it.
//!
//! All members count for the horizon, and not only those in the preference list, because a member
//! keeps its hints when a layout removes it from the list.
//!
//! # Failure handling
//! - *A member stays down.* The horizon stays at its last confirmation until the member returns or
//!   is removed. Its hints are above the watermarks of their tables, so the replicas accept them,
//!   and still have the tombstones that supersede them.
//! - *The driver restarts, another replica takes over, or the epoch changes.* The driver holds the
//!   confirmations of one epoch in memory. The tables with hints wait for new confirmations.
//! - *The driver has not learned of a sloppy bucket.* It applies rule 1 only if it has synchronized
//!   the registry with a majority of the metadata voters since the fence time. A bucket that
//!   becomes sloppy later has only later hints, because a write that began at another level stays
//!   strict when it is retried.
//! - *A member crashed after it acknowledged an extent, but before it wrote the extent's row.* It
//!   writes the row before it stores a fence. After the purge, the row would be dropped as too old,
//!   and the extent would never be repaired.
//! - *A former replica is down.* It may be assigned the partition again with its old rows, so the
//!   partition purges nothing until that node has handed off its rows or is removed.
//! - *A former replica is written off.* It will delete its rows before it gets an assignment. Until
//!   then, its sloppy writes are treated like hints, so it confirms no fence even if it is up.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::node_context::CLOCK_DRIFT_MAX;
use crate::tables::replica::purge_watermarks::PurgeWatermarks;
use quorate_base::causality::HybridTime;
use quorate_base::env::{Monotonic, deadline_in, probe};
use quorate_base::ring::{Epoch, Partition};
use quorate_base::types::{NodeId, SortSmall, SortedMap, invariant};

use super::bucket_view::SloppyBuckets;
use super::message::{RepairOperation, RepairReply};
use super::metrics;
use super::service::{PartitionScope, Repair, unavailable, unexpected};

/// The state that the driver of a partition retains between purges.
#[derive(Default)]
pub(super) struct FenceState {
    /// The latest fence that each member has confirmed, and the epoch of those confirmations. In
    /// another epoch, the same partition number may stand for other keys.
    confirmed: BTreeMap<Partition, (Epoch, SortedMap<NodeId, HybridTime>)>,
    /// The partitions whose last purge left tombstones behind.
    blocked: BTreeMap<Partition, BlockedPurge>,
}

/// The report of a purge that left tombstones behind.
struct BlockedPurge {
    reason: String,
    /// Reports expire because another node may take over the partition.
    expiry: Monotonic,
    /// The members that were down or being rebuilt. The report lapses when all of them have returned, because the
    /// partition's next round may be a whole repair interval away.
    down: Vec<NodeId>,
}

impl FenceState {
    /// Records the members that have confirmed `fence`, and returns the hint horizon.
    fn confirm(
        &mut self,
        (partition, epoch): (Partition, Epoch),
        members: &[NodeId],
        (fence, confirming): (HybridTime, &[NodeId]),
    ) -> HybridTime {
        let earlier = self.confirmed.remove(&partition).filter(|(earlier, _)| *earlier == epoch);
        let earlier = earlier.map(|(_, confirmed)| confirmed).unwrap_or_default();
        let latest = |member: &NodeId| match confirming.contains(member) {
            true => (*member, fence),
            false => (*member, earlier.get(member).copied().unwrap_or_default()),
        };
        let confirmed: SortedMap<NodeId, HybridTime> = members.iter().map(latest).collect();
        let horizon = confirmed.values().copied().fold(fence, HybridTime::min);
        self.confirmed.insert(partition, (epoch, confirmed));
        horizon
    }

    /// Returns the reason why one of the partitions cannot be purged, if there is one.
    fn blocked(&self, now: Monotonic, is_up: &dyn Fn(NodeId) -> bool) -> Option<String> {
        let has_lapsed = |report: &BlockedPurge| {
            now >= report.expiry
                || (!report.down.is_empty() && report.down.iter().all(|node| is_up(*node)))
        };
        self.blocked.values().find(|it| !has_lapsed(it)).map(|it| it.reason.clone())
    }
}

/// The responses to a fence.
#[derive(Default)]
struct FenceResponses {
    /// The members that stored the fence and have no older hint.
    confirming: Vec<NodeId>,
    /// The reason why one of the other members did not confirm the fence.
    obstacle: Option<String>,
}

/// A purge whose fence is in place on all replicas.
struct FencedPurge {
    watermarks: PurgeWatermarks,
    /// The reason why the purge leaves tombstones behind, if it does.
    obstacle: Option<String>,
}

/// Returns the watermarks for a purge. Tables that may have hints stop at the hint horizon.
fn watermarks_for(
    fence: HybridTime,
    horizon: HybridTime,
    sloppy_buckets: SloppyBuckets,
) -> PurgeWatermarks {
    invariant!(horizon <= fence, "a purge watermark would pass the fence");
    let (records, extents) = match sloppy_buckets {
        SloppyBuckets::None => (fence, fence),
        SloppyBuckets::Elsewhere => (fence, horizon),
        SloppyBuckets::InPartition => (horizon, horizon),
    };
    PurgeWatermarks { records, extents, siblings: horizon }
}

/// Returns the latest time that a clock with the maximum drift shows at `time`.
fn plus_drift(time: HybridTime) -> HybridTime {
    HybridTime::from_millis(time.millis().saturating_add(millis(CLOCK_DRIFT_MAX)))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Repair {
    /// Raises the local fence. Returns the start time of the oldest hinted write in the partition.
    pub(super) async fn fence(
        &self,
        partition: Partition,
        fence: HybridTime,
    ) -> Result<Option<HybridTime>, ReplicationError> {
        // The HLC is no bound here. It follows the last timestamp of an idle peer with a fast clock
        // as soon as that timestamp is within the permitted drift.
        if self.context().clock.wall().0 < fence.millis() {
            let reason = "this node's wall clock is behind the partition's write fence";
            return Err(ReplicationError::ClockSkew(reason.to_owned()));
        }
        self.hints
            .pusher
            .register_until(partition, plus_drift(fence))
            .await
            .map_err(unavailable)?;
        self.local_status().watermarks.raise_fence(partition, fence).await?;
        self.hints.oldest(partition).await
    }

    /// Raises the fence on the replicas and on all other members that are up. Returns the
    /// watermarks for the purge, or `None` if no purge is due or a replica cannot be fenced.
    pub(super) async fn raise_fences(
        &self,
        scope: &PartitionScope,
        replicas: &[NodeId],
    ) -> Option<PurgeWatermarks> {
        let (watermarks, obstacle) = match self.try_raise_fences(scope, replicas).await {
            Ok(Some(FencedPurge { watermarks, obstacle })) => (Some(watermarks), obstacle),
            Ok(None) => (None, None),
            Err(ReplicationError::Unavailable { reason, .. }) => (None, Some(reason)),
            Err(error) => (None, Some(error.to_string())),
        };
        let (partition, clock) = (scope.partition, &*self.context().clock);
        let members = scope.layout.members().iter().map(|member| member.node);
        let report = obstacle.map(|obstacle| BlockedPurge {
            reason: format!("partition {}: {obstacle}", partition.as_u32()),
            expiry: deadline_in(clock, self.settings.fresh()),
            down: members.filter(|node| !self.is_in_service(*node)).collect(),
        });
        let mut state = self.fence_state.lock();
        state.blocked.remove(&partition);
        state.blocked.extend(report.map(|report| (partition, report)));
        drop(state);
        self.update_purge_gauge();
        watermarks
    }

    /// Returns the reason why tombstone purging is blocked, if it is.
    pub(super) fn purge_obstacle(&self) -> Option<String> {
        let now = self.context().clock.monotonic();
        self.fence_state.lock().blocked(now, &|node| self.is_in_service(node))
    }

    /// Returns whether `node` is up, and has finished any rebuild.
    fn is_in_service(&self, node: NodeId) -> bool {
        self.is_up(node) && self.coordinator.peers().has_vote(node)
    }

    pub(super) fn update_purge_gauge(&self) {
        metrics::PURGE_BLOCKED.set(i64::from(self.purge_obstacle().is_some()));
    }

    async fn try_raise_fences(
        &self,
        scope: &PartitionScope,
        replicas: &[NodeId],
    ) -> Result<Option<FencedPurge>, ReplicationError> {
        let (partition, peers) = (scope.partition, self.coordinator.peers());
        let reassignment = scope.layout.reassignment(partition);
        let mut leaving = reassignment.iter().flat_map(|reassignment| &reassignment.leaving);
        if let Some(down) = leaving.find(|node| !self.is_up(**node)) {
            let name = peers.name_of(*down);
            return Err(unavailable(format!("node {name} is down and is a former replica")));
        }
        let Some(fence) = self.purge_fence_if_due(partition).await? else { return Ok(None) };
        if self.coordinator.is_rebuilding(partition) {
            return Err(unavailable("this node is being rebuilt".to_owned()));
        }
        if let Some(down) = replicas.iter().find(|replica| !self.is_up(**replica)) {
            let name = peers.name_of(*down);
            return Err(unavailable(format!("node {name} is down and is a replica")));
        }
        let members: Vec<NodeId> = scope.layout.members().iter().map(|it| it.node).collect();
        let FenceResponses { confirming, obstacle } =
            self.fence_members(scope, (&members, replicas), fence).await?;
        let key = (partition, scope.epoch());
        let horizon = self.fence_state.lock().confirm(key, &members, (fence, &confirming));
        if obstacle.is_none() {
            return Ok(Some(FencedPurge { watermarks: fence.into(), obstacle }));
        }
        probe::sometimes("a purge proceeds without a member's confirmation");
        let watermarks = match self.buckets.get() {
            Some(buckets) => {
                let sloppy = buckets.sloppy_buckets(&scope.layout, partition, plus_drift(fence));
                watermarks_for(fence, horizon, sloppy.await)
            }
            None => horizon.into(),
        };
        let trees = self.tree_summary(partition).await?;
        let is_held_back =
            trees.tables_with_tombstones.iter().any(|table| watermarks.of(*table) < fence);
        Ok(Some(FencedPurge { watermarks, obstacle: obstacle.filter(|_| is_held_back) }))
    }

    /// Sends the fence to the members that are up.
    ///
    /// The member with the slowest clock goes first and this node goes last. If some clocks are
    /// ahead, the first member rejects the fence. No member then ends up with a fence in the
    /// future, which would make it reject all writes.
    ///
    /// # Errors
    /// Returns an error if a replica or the first member does not store the fence.
    async fn fence_members(
        &self,
        scope: &PartitionScope,
        (members, replicas): (&[NodeId], &[NodeId]),
        fence: HybridTime,
    ) -> Result<FenceResponses, ReplicationError> {
        let (me, peers) = (self.me(), self.coordinator.peers());
        let can_store = |node: &NodeId| {
            let is_written_off = scope.layout.absences().written_off.contains(node);
            replicas.contains(node)
                || (self.is_up(*node) && peers.takes_writes(*node) && !is_written_off)
        };
        let (mut first, absent): (Vec<NodeId>, Vec<NodeId>) =
            members.iter().copied().filter(|node| *node != me).partition(can_store);
        let obstacle = absent.first().map(|node| {
            format!("node {} is down or cannot write, and may hold hints", peers.name_of(*node))
        });
        let mut responses = FenceResponses { confirming: Vec::new(), obstacle };
        first.sort_small_by_key(|member| self.context().peer_clock_lead(*member));
        let rest = first.split_off(first.len().min(1));
        for group in [&first[..], &rest[..], &[me][..]] {
            let fencing = group.iter().map(|member| self.fence_at(scope, *member, fence));
            for (member, oldest) in group.iter().zip(join_all(fencing).await) {
                let name = || peers.name_of(*member);
                let failure = |error| format!("cannot fence node {}: {error}", name());
                match oldest {
                    Ok(Some(oldest)) if oldest <= plus_drift(fence) => {
                        let reason = format!("node {} still holds an older hint", name());
                        responses.obstacle = Some(reason);
                    }
                    Ok(_) => responses.confirming.push(*member),
                    Err(error) if replicas.contains(member) || first.contains(member) => {
                        return Err(unavailable(failure(error)));
                    }
                    Err(error) => responses.obstacle = Some(failure(error)),
                }
            }
        }
        Ok(responses)
    }

    async fn fence_at(
        &self,
        scope: &PartitionScope,
        member: NodeId,
        fence: HybridTime,
    ) -> Result<Option<HybridTime>, ReplicationError> {
        if member == self.me() {
            return self.fence(scope.partition, fence).await;
        }
        match self.call(scope, member, RepairOperation::Fence { fence }, Bytes::new()).await? {
            (RepairReply::Fenced { oldest }, _) => Ok(oldest),
            (other, _) => Err(unexpected(&other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BlockedPurge, Duration, Monotonic};
    use super::{Epoch, FenceState, HybridTime, NodeId, Partition, SloppyBuckets, watermarks_for};
    use crate::tables::replica::table::TableId;

    #[test]
    fn horizon_is_the_lowest_of_the_latest_confirmations() {
        let [a, b, c] = [1, 2, 3].map(|number| NodeId::from_bytes([number; 16]));
        let mut state = FenceState::default();
        let mut confirm = |members: &[NodeId], fence, confirming: &[NodeId]| {
            state.confirm((Partition(1), Epoch(1)), members, (HybridTime(fence), confirming)).0
        };

        assert_eq!(confirm(&[a, b], 10, &[a]), 0, "b has never confirmed a fence");
        assert_eq!(confirm(&[a, b], 20, &[b]), 10);
        assert_eq!(confirm(&[a, b], 30, &[b]), 10);
        assert_eq!(confirm(&[a, b], 40, &[a]), 30);
        assert_eq!(confirm(&[a, b, c], 50, &[a, b]), 0, "c is a new member");
        assert_eq!(confirm(&[a, b], 60, &[a]), 50, "c was removed");
        let in_next_epoch =
            state.confirm((Partition(1), Epoch(2)), &[a, b], (HybridTime(70), &[a]));
        assert_eq!(in_next_epoch, HybridTime(0));
    }

    #[test]
    fn a_blocked_purge_is_reported_until_it_expires_or_the_down_members_return() {
        let [a, b] = [1, 2].map(|number| NodeId::from_bytes([number; 16]));
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let is_reported = |down: &[NodeId], up: &[NodeId], now| {
            let report = BlockedPurge { reason: String::new(), expiry: at(9), down: down.to_vec() };
            let state = FenceState { blocked: [(Partition(1), report)].into(), ..<_>::default() };
            state.blocked(at(now), &|node| up.contains(&node)).is_some()
        };

        assert!(is_reported(&[], &[a, b], 8));
        assert!(is_reported(&[a, b], &[a], 8));
        assert!(!is_reported(&[a, b], &[a, b], 8));
        assert!(!is_reported(&[a, b], &[], 9));
    }

    #[test]
    fn only_tables_that_may_have_hints_stop_at_the_horizon() {
        let (fence, horizon) = (HybridTime(9), HybridTime(4));
        let held_back = |sloppy_buckets| -> Vec<TableId> {
            let watermarks = watermarks_for(fence, horizon, sloppy_buckets);
            TableId::SHARDED.into_iter().filter(|table| watermarks.of(*table) == horizon).collect()
        };

        assert_eq!(held_back(SloppyBuckets::None), [TableId::Kv]);
        assert_eq!(held_back(SloppyBuckets::Elsewhere), [TableId::Kv, TableId::Extents]);
        assert_eq!(held_back(SloppyBuckets::InPartition), TableId::SHARDED);
    }
}
