//! Rebuild of a node that lost its data directory, and recovery of its Paxos vote.
//!
//! A partition counts toward quorums again once enough of its other replicas have completed an
//! exchange with this node since the rebuild began, and this node has fetched all object data that
//! any replica still has. Data that no replica has does not block the partition; `quorate status`
//! reports it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;

use crate::consensus::tolerated_failures;
use crate::env::{Monotonic, NextStep, Step, Worker, deadline_in};
use crate::membership::{Liveness, facts};
use crate::replication::{Outcome, QuorumStatus, RebuildProgress, ReplicaSet, ReplicationError};
use crate::ring::{Layout, Partition};
use crate::store::StoreError;
use crate::types::NodeId;

use super::start::{COPIES, Node};

/// Interval between checks of the rebuild's progress.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Maximum wait, per partition, for exchanges with the other replicas while the node regains its
/// vote. After a timeout, the attempt starts over.
const VOTES_WAIT: Duration = Duration::from_secs(600);

/// Number of partitions exchanged concurrently while the node regains its vote.
const COMPARED_AT_ONCE: usize = 8;

/// The outcome of an attempt to regain the vote.
enum Regained {
    Yes,
    /// All members already use a later voter configuration than the one that was created for this
    /// node.
    Overtaken,
}

/// Returns how many other replicas must be consulted so that they intersect every majority, and
/// therefore hold every write that a majority acknowledged.
const fn enough(owners: usize) -> usize {
    tolerated_failures(owners) + 1
}

/// Returns whether `node` has completed exchanges with enough other replicas for every replication
/// factor at which it is a replica.
fn met_enough(
    owners: &[NodeId],
    node: NodeId,
    copies: &BTreeSet<usize>,
    met: &BTreeMap<NodeId, QuorumStatus>,
) -> bool {
    copies.iter().all(|&n| {
        let owners = &owners[..n.min(owners.len())];
        let others = || owners.iter().filter(|owner| **owner != node);
        let counted = others().filter_map(|owner| met.get(owner));
        let counted = counted.filter(|standing| **standing == QuorumStatus::Counted).count();
        // After an exchange with every other replica, no source remains, even if some of them also
        // lost their data. Rows whose only replica was this node are lost.
        let all_met = others().all(|owner| met.contains_key(owner));
        !owners.contains(&node) || counted >= enough(owners.len()) || all_met
    })
}

/// Returns whether the rebuilding `node` is a replica of the partition at replication factor `n`,
/// and no other node retained the rows with that factor.
fn has_lost_all_replicas(
    layout: &Layout,
    (partition, n): (Partition, usize),
    node: NodeId,
    met: &BTreeMap<NodeId, QuorumStatus>,
) -> bool {
    let keepers = ReplicaSet::of(layout, partition);
    let is_intact = |replica: &NodeId| met.get(replica) == Some(&QuorumStatus::Counted);
    // During a reassignment the former replica still has the rows, unless it was removed while it was down.
    let former = layout.shift(partition).into_iter().flat_map(|shift| shift.before.iter().take(n));
    let mut former = former.map(|tenure| tenure.node).filter(|it| !keepers.is_owner(*it, n));
    keepers.is_owner(node, n)
        && !keepers.owners(n).iter().any(is_intact)
        && former.all(|former| layout.course().lost.contains(&former))
}

impl Node {
    /// Returns the worker that marks restored partitions until the rebuild is complete.
    pub(super) fn rebuilder(self: &Arc<Self>) -> Worker {
        let step: Step<Weak<Self>> = |node| {
            async move {
                let node = node.upgrade()?;
                if !node.coordinator.replica().standings().rebuilt.is_under_way() {
                    return None;
                }
                let looked = node.look_what_is_back().await;
                if let Err(error) = &looked {
                    tracing::warn!(%error, "failed to check the progress of the rebuild");
                }
                Some(NextStep::after(LOOK_EVERY).telling(&looked))
            }
            .boxed()
        };
        Worker::new("rebuilding", NextStep::now(), Arc::downgrade(self), step)
    }

    /// Returns the worker that regains this node's vote after a rebuild. The worker creates a voter
    /// configuration that includes this node, merges the state that the other replicas hold from
    /// that point on, and then enables voting (rule 9 of the strong level).
    pub(super) fn voter(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, u32)> = |(node, overtaken)| {
            async move { node.upgrade()?.look_after_votes(overtaken).await }.boxed()
        };
        Worker::new("votes", NextStep::now(), (Arc::downgrade(self), 0), step)
    }

    async fn look_after_votes(&self, overtaken: &mut u32) -> Option<NextStep> {
        let standings = self.coordinator.replica().standings();
        if standings.electorates.has_vote() {
            return None;
        }
        if standings.rebuilt.is_under_way() {
            return Some(NextStep::after(LOOK_EVERY));
        }
        let regained = self.try_to_regain_votes().await;
        match &regained {
            Ok(Regained::Yes) => return None,
            // Another rebuilt node created a later voter configuration. Back off, because two nodes
            // that retry immediately would keep superseding each other.
            Ok(Regained::Overtaken) => *overtaken = overtaken.saturating_add(1),
            Err(error) => {
                tracing::debug!(%error, "failed to regain the vote for strong buckets; retrying")
            }
        }
        Some(NextStep::after(LOOK_EVERY.saturating_mul((*overtaken).max(1))).telling(&regained))
    }

    async fn try_to_regain_votes(&self) -> Result<Regained, ReplicationError> {
        // This node fences its partitions at its current time. A clock that runs ahead would fence
        // off future writes.
        self.coordinator.site().check_clock()?;
        let layout = self.coordinator.layout()?;
        let number = self.coordinator.begin_electorate().await?;
        // The buckets come first, because their replication factors determine which partitions this
        // node replicates.
        self.agree_on_buckets(&layout).await?;
        let copies = self.copies();
        let owned = self.owned(&layout, &copies);
        // This node's fences must be at least as recent as those of the other replicas.
        self.repair.fence_own(&owned, self.repair.present()).await?;
        for some in owned.chunks(COMPARED_AT_ONCE) {
            let meeting = some.iter().map(|partition| self.meet(&layout, &copies, *partition));
            try_join_all(meeting).await?;
        }
        let electorates = self.coordinator.replica().electorates();
        electorates.regain(number).await?;
        if !electorates.has_vote() {
            return Ok(Regained::Overtaken);
        }
        tracing::info!(electorate = number.0, "regained the vote for strong buckets");
        Ok(Regained::Yes)
    }

    /// Synchronizes buckets and credentials until this node agrees with every other metadata voter.
    /// If this node was part of the majority for the last change, only one other voter may hold
    /// that change.
    async fn agree_on_buckets(&self, layout: &Layout) -> Result<(), ReplicationError> {
        let node = self.coordinator.site().node;
        let deadline = deadline_in(&*self.seams.clock, VOTES_WAIT);
        for &peer in ReplicaSet::of_everybody(layout).all() {
            while peer != node && !self.directory.agrees_with(peer).await.unwrap_or(false) {
                let name = self.coordinator.peers().name_of(peer);
                let what = format!("the buckets are not in sync with node {name} yet");
                self.wait_a_little(deadline, what).await?;
            }
        }
        Ok(())
    }

    /// Runs exchanges for `partition` until enough other replicas have taken part. This node
    /// initiates each exchange, so it sees everything that those replicas hold from now on.
    async fn meet(
        &self,
        layout: &Layout,
        copies: &BTreeSet<usize>,
        partition: Partition,
    ) -> Result<(), ReplicationError> {
        let node = self.coordinator.site().node;
        let deadline = deadline_in(&*self.seams.clock, VOTES_WAIT);
        let keepers = ReplicaSet::of(layout, partition);
        let most = copies.last().copied().unwrap_or(COPIES);
        let mut missing = keepers.owners(most).to_vec();
        missing.retain(|owner| *owner != node);
        let mut met = BTreeMap::new();
        loop {
            for &owner in &missing {
                match self.repair.meet(partition, owner).await {
                    Ok(other) => met.extend(other.map(|other| (owner, other.standing))),
                    Err(error) => {
                        tracing::debug!(%partition, %owner, %error, "exchange with a replica failed")
                    }
                }
            }
            if met_enough(keepers.all(), node, copies, &met) {
                return Ok(());
            }
            missing.retain(|owner| !met.contains_key(owner));
            let what = format!(
                "too few replicas completed an exchange for partition {}",
                partition.as_u32()
            );
            self.wait_a_little(deadline, what).await?;
        }
    }

    /// Sleeps for one check interval, or returns an error with `reason` if `deadline` has passed.
    async fn wait_a_little(
        &self,
        deadline: Monotonic,
        reason: String,
    ) -> Result<(), ReplicationError> {
        if self.seams.clock.monotonic() < deadline {
            self.seams.clock.sleep(LOOK_EVERY).await;
            return Ok(());
        }
        let (answered, needed, outcome) = (0, 1, Outcome::None);
        Err(ReplicationError::Unavailable { answered, needed, outcome, reason })
    }

    /// Returns every replication factor and fragment count that rows may have.
    fn copies(&self) -> BTreeSet<usize> {
        self.directory.copies_ever().into_iter().map(usize::from).chain([COPIES]).collect()
    }

    /// Fetches the buckets from the nodes that this node is rebuilt from, and returns the nodes
    /// that need no further fetch. Empty nodes can form a majority that knows no bucket, and a loss
    /// is recorded only for known buckets.
    async fn sync_buckets_with_sources(&self, layout: &Layout) -> BTreeSet<NodeId> {
        let rebuilt = &self.coordinator.replica().standings().rebuilt;
        let mut sources = BTreeSet::new();
        for partition in layout.partitions().iter() {
            if !rebuilt.has(partition) {
                sources.extend(self.repair.exchanged(partition).into_keys());
            }
        }
        let mut synced = BTreeSet::new();
        for source in sources {
            // A source that was removed or has failed since the exchange must not block the rebuild.
            let is_gone = layout.member(source).is_none()
                || self.coordinator.peers().liveness(source) != Liveness::Up;
            if is_gone || self.directory.agrees_with(source).await.is_ok() {
                synced.insert(source);
            }
        }
        synced
    }

    async fn look_what_is_back(&self) -> Result<(), ReplicationError> {
        let Some(layout) = self.membership.holder().current() else { return Ok(()) };
        // The replication factors are unknown until the buckets are known.
        if self.directory.unready().is_some() {
            return Ok(());
        }
        let synced = self.sync_buckets_with_sources(&layout).await;
        let copies = self.copies();
        let owned = self.owned(&layout, &copies);
        let rebuilt = &self.coordinator.replica().standings().rebuilt;
        for &partition in &owned {
            if rebuilt.has(partition) {
                continue;
            }
            let keepers = ReplicaSet::of(&layout, partition);
            let met = self.repair.exchanged(partition);
            let node = self.coordinator.site().node;
            if !met_enough(keepers.all(), node, &copies, &met)
                || !met.keys().all(|source| synced.contains(source))
                || self.blobs.fetcher().has_recoverable_backlog(partition).await?
            {
                continue;
            }
            let is_lost = |n| has_lost_all_replicas(&layout, (partition, n), node, &met);
            self.directory.record_lost_partition(&layout, partition, is_lost).await?;
            rebuilt.note(partition).await?;
        }
        Ok(self.follow_rebuilding(&owned).await?)
    }

    /// Publishes the rebuild's progress, and ends the rebuild once every partition that this node
    /// replicates in the current layout is restored. A gateway replicates no partition, so its
    /// rebuild ends at once.
    async fn follow_rebuilding(&self, owned: &[Partition]) -> Result<(), StoreError> {
        let rebuilt = &self.coordinator.replica().standings().rebuilt;
        let gossip = self.membership.gossip();
        let Some(RebuildProgress { done, total }) = rebuilt.progress(owned) else { return Ok(()) };
        if done < total {
            gossip.publish(facts::REBUILDING, format!("{done}/{total}"));
            return Ok(());
        }
        self.membership.note_rebuilt().await?;
        rebuilt.end().await?;
        gossip.publish(facts::REBUILDING, String::new());
        tracing::info!(
            partitions = total,
            "rebuild finished; this node counts toward quorums again"
        );
        Ok(())
    }

    /// Returns the partitions that this node replicates for at least one bucket.
    fn owned(&self, layout: &Layout, copies: &BTreeSet<usize>) -> Vec<Partition> {
        let node = self.coordinator.site().node;
        let most = copies.last().copied().unwrap_or(COPIES);
        ReplicaSet::partitions_of(layout, node, most).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{enough, met_enough};
    use crate::consensus::majority;
    use crate::replication::QuorumStatus;
    use crate::types::NodeId;

    fn node(id: u8) -> NodeId {
        NodeId::from_bytes([id; 16])
    }

    fn met(ids: &[u8]) -> BTreeMap<NodeId, QuorumStatus> {
        met_as(ids, QuorumStatus::Counted)
    }

    fn met_as(ids: &[u8], standing: QuorumStatus) -> BTreeMap<NodeId, QuorumStatus> {
        ids.iter().map(|id| (node(*id), standing)).collect()
    }

    #[test]
    fn enough_others_meet_every_majority_that_acknowledged_without_this_node() {
        for owners in 1..16 {
            // The lost node may have been part of the majority, so the sources must include another
            // node of that majority.
            assert!(enough(owners) + majority(owners) > owners, "{owners}");
        }
        assert_eq!((enough(3), enough(4), enough(5)), (2, 2, 3));
    }

    #[test]
    fn who_lost_its_folder_too_does_not_count_unless_all_others_were_met() {
        let owners: Vec<NodeId> = (1..=5).map(node).collect();
        let five = BTreeSet::from([5]);
        let mut met = met(&[3, 4]);
        met.extend(met_as(&[2], QuorumStatus::Rebuilding));

        assert!(!met_enough(&owners, node(1), &five, &met));
        met.extend(self::met(&[5]));
        assert!(met_enough(&owners, node(1), &five, &met));
        let emptied = met_as(&[2, 3], QuorumStatus::Rebuilding);
        assert!(met_enough(&owners[..3], node(1), &BTreeSet::from([3]), &emptied));
    }

    #[test]
    fn each_number_of_copies_needs_its_own_owners() {
        let owners: Vec<NodeId> = (1..=5).map(node).collect();
        let (three, both) = (BTreeSet::from([3]), BTreeSet::from([3, 5]));

        assert!(met_enough(&owners, node(1), &three, &met(&[2, 3])));
        assert!(!met_enough(&owners, node(1), &three, &met(&[2])));
        assert!(!met_enough(&owners, node(1), &both, &met(&[2, 3])));
        assert!(!met_enough(&owners, node(1), &both, &met(&[3, 4, 5])));
        assert!(met_enough(&owners, node(1), &both, &met(&[2, 3, 4])));
        // A node that is a replica only at factor 5 needs no quorum at factor 3.
        assert!(met_enough(&owners, node(4), &both, &met(&[1, 2, 5])));
    }
}
