//! The way back of a node that lost its folder: a partition counts again once enough of its other
//! owners have exchanged it with this node since it came back, bytes included: all
//! that anybody has. What nobody has keeps no partition from counting, and is told in `status`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;

use crate::consensus::may_miss;
use crate::env::{Monotonic, Next, Step, Worker, deadline_in};
use crate::membership::{Liveness, facts};
use crate::replication::{Keepers, Outcome, Progress, ReplicaStanding, ReplicationError};
use crate::ring::{Layout, Partition};
use crate::store::StoreError;
use crate::types::NodeId;

use super::start::{COPIES, Node};

/// How often it is looked which partitions are back.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// How long a node that is to vote again waits for the others to be compared with, for each partition;
/// then it begins anew.
const VOTES_WAIT: Duration = Duration::from_secs(600);

/// Partitions that such a node compares at once.
const COMPARED_AT_ONCE: usize = 8;

/// What came of an attempt to vote again.
enum Regained {
    Yes,
    /// All members vote in a later electorate than the one that was begun for it.
    Overtaken,
}

/// How many of the other owners hold, together with any majority, everything that a majority
/// ever acknowledged.
const fn enough(owners: usize) -> usize {
    may_miss(owners) + 1
}

/// Whether enough other owners were met for rows of every number of copies that `node` owns.
fn met_enough(
    owners: &[NodeId],
    node: NodeId,
    copies: &BTreeSet<usize>,
    met: &BTreeMap<NodeId, ReplicaStanding>,
) -> bool {
    copies.iter().all(|&n| {
        let owners = &owners[..n.min(owners.len())];
        let others = || owners.iter().filter(|owner| **owner != node);
        let counted = others().filter_map(|owner| met.get(owner));
        let counted = counted.filter(|standing| **standing == ReplicaStanding::Counted).count();
        // Once all others were met there is nobody left to be asked, though some of them lost
        // their folders too; and rows that this node alone owned are gone.
        let all_met = others().all(|owner| met.contains_key(owner));
        !owners.contains(&node) || counted >= enough(owners.len()) || all_met
    })
}

/// Whether `node`, which is being rebuilt, is a replica of the partition's rows with replication factor `n`, and no
/// other node retained those rows.
fn has_lost_all_replicas(
    layout: &Layout,
    (partition, n): (Partition, usize),
    node: NodeId,
    met: &BTreeMap<NodeId, ReplicaStanding>,
) -> bool {
    let keepers = Keepers::of(layout, partition);
    let is_intact = |replica: &NodeId| met.get(replica) == Some(&ReplicaStanding::Counted);
    // During a reassignment the former replica still has the rows, unless it was removed while it was down.
    let former = layout.shift(partition).into_iter().flat_map(|shift| shift.before.iter().take(n));
    let mut former = former.map(|tenure| tenure.node).filter(|it| !keepers.is_owner(*it, n));
    keepers.is_owner(node, n)
        && !keepers.owners(n).iter().any(is_intact)
        && former.all(|former| layout.course().lost.contains(&former))
}

impl Node {
    /// Marks partitions that are back, until all are.
    pub(super) fn rebuilder(self: &Arc<Self>) -> Worker {
        let step: Step<Weak<Self>> = |node| {
            async move {
                let node = node.upgrade()?;
                if !node.coordinator.replica().standings().rebuilt.is_under_way() {
                    return None;
                }
                let looked = node.look_what_is_back().await;
                if let Err(error) = &looked {
                    tracing::warn!(%error, "it cannot be told what is rebuilt");
                }
                Some(Next::after(LOOK_EVERY).telling(&looked))
            }
            .boxed()
        };
        Worker::new("rebuilding", Next::now(), Arc::downgrade(self), step)
    }

    /// Once everything is back: begins an electorate in which this node may vote, and votes in it
    /// when it has merged what the other owners held after that (rule 9 of the strong level).
    pub(super) fn voter(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, u32)> = |(node, overtaken)| {
            async move { node.upgrade()?.look_after_votes(overtaken).await }.boxed()
        };
        Worker::new("votes", Next::now(), (Arc::downgrade(self), 0), step)
    }

    async fn look_after_votes(&self, overtaken: &mut u32) -> Option<Next> {
        let standings = self.coordinator.replica().standings();
        if standings.electorates.has_vote() {
            return None;
        }
        if standings.rebuilt.is_under_way() {
            return Some(Next::after(LOOK_EVERY));
        }
        let regained = self.try_to_regain_votes().await;
        match &regained {
            Ok(Regained::Yes) => return None,
            // Another emptied node began a later electorate. Two that try again at once would go on
            // overtaking one another.
            Ok(Regained::Overtaken) => *overtaken = overtaken.saturating_add(1),
            Err(error) => tracing::debug!(%error, "this node has no vote in strong buckets yet"),
        }
        Some(Next::after(LOOK_EVERY.saturating_mul((*overtaken).max(1))).telling(&regained))
    }

    async fn try_to_regain_votes(&self) -> Result<Regained, ReplicationError> {
        // It closes its own past: a clock that is ahead would close what is still to come.
        self.coordinator.site().check_clock()?;
        let layout = self.coordinator.layout()?;
        let number = self.coordinator.begin_electorate().await?;
        // First, for buckets tell which partitions this node owns.
        self.agree_on_buckets(&layout).await?;
        let copies = self.copies();
        let owned = self.owned(&layout, &copies);
        // What the others have closed is closed here, too: no less than that.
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
        tracing::info!(electorate = number.0, "this node votes again in strong buckets");
        Ok(Regained::Yes)
    }

    /// Fetches buckets and credentials until this node holds the same as each other member that votes on
    /// them: the last change may be with one of them only, if this node was needed for its majority.
    async fn agree_on_buckets(&self, layout: &Layout) -> Result<(), ReplicationError> {
        let node = self.coordinator.site().node;
        let deadline = deadline_in(&*self.seams.clock, VOTES_WAIT);
        for &peer in Keepers::of_everybody(layout).all() {
            while peer != node && !self.directory.agrees_with(peer).await.unwrap_or(false) {
                let what = format!("buckets are not yet the same as those of {}", peer.short());
                self.wait_a_little(deadline, what).await?;
            }
        }
        Ok(())
    }

    /// Exchanges a partition with its other owners until enough of them were met. This node drives: what
    /// they hold from now on is seen.
    async fn meet(
        &self,
        layout: &Layout,
        copies: &BTreeSet<usize>,
        partition: Partition,
    ) -> Result<(), ReplicationError> {
        let node = self.coordinator.site().node;
        let deadline = deadline_in(&*self.seams.clock, VOTES_WAIT);
        let keepers = Keepers::of(layout, partition);
        let most = copies.last().copied().unwrap_or(COPIES);
        let mut missing = keepers.owners(most).to_vec();
        missing.retain(|owner| *owner != node);
        let mut met = BTreeMap::new();
        loop {
            for &owner in &missing {
                match self.repair.meet(partition, owner).await {
                    Ok(other) => met.extend(other.map(|other| (owner, other.standing))),
                    Err(error) => tracing::debug!(%partition, %owner, %error, "it was not met"),
                }
            }
            if met_enough(keepers.all(), node, copies, &met) {
                return Ok(());
            }
            missing.retain(|owner| !met.contains_key(owner));
            let what = format!("partition {} was not compared", partition.as_u32());
            self.wait_a_little(deadline, what).await?;
        }
    }

    /// Waits for what keeps this node from voting, until `deadline`.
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

    /// The numbers of copies that rows have, and of fragments.
    fn copies(&self) -> BTreeSet<usize> {
        self.directory.copies_ever().into_iter().map(usize::from).chain([COPIES]).collect()
    }

    /// Fetches the buckets of the nodes that this one is rebuilt from, and returns those that need no further fetch.
    /// Empty nodes can form a majority that knows no bucket, and a loss is recorded only for known buckets.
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
        // Before the buckets are known, so is not how many copies their rows have.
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
            let keepers = Keepers::of(&layout, partition);
            let met = self.repair.exchanged(partition);
            let node = self.coordinator.site().node;
            if !met_enough(keepers.all(), node, &copies, &met)
                || !met.keys().all(|source| synced.contains(source))
                || self.blobs.lacks_to_be_had(partition).await?
            {
                continue;
            }
            let is_lost = |n| has_lost_all_replicas(&layout, (partition, n), node, &met);
            self.directory.record_lost_partition(&layout, partition, is_lost).await?;
            rebuilt.note(partition).await?;
        }
        Ok(self.follow_rebuilding(&owned).await?)
    }

    /// Tells peers how far this node has been rebuilt, and ends the rebuilding once all of the
    /// partitions are back that it owns in the layout in force. A gateway owns none, and has none to
    /// wait for.
    async fn follow_rebuilding(&self, owned: &[Partition]) -> Result<(), StoreError> {
        let rebuilt = &self.coordinator.replica().standings().rebuilt;
        let gossip = self.membership.gossip();
        let Some(Progress { done, total }) = rebuilt.progress(owned) else { return Ok(()) };
        if done < total {
            gossip.publish(facts::REBUILDING, format!("{done}/{total}"));
            return Ok(());
        }
        self.membership.note_rebuilt().await?;
        rebuilt.end().await?;
        gossip.publish(facts::REBUILDING, String::new());
        tracing::info!(partitions = total, "this node is rebuilt and counts for quorums again");
        Ok(())
    }

    /// The partitions that this node owns for some bucket.
    fn owned(&self, layout: &Layout, copies: &BTreeSet<usize>) -> Vec<Partition> {
        let node = self.coordinator.site().node;
        let most = copies.last().copied().unwrap_or(COPIES);
        Keepers::partitions_of(layout, node, most).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{enough, met_enough};
    use crate::consensus::majority;
    use crate::replication::ReplicaStanding;
    use crate::types::NodeId;

    fn node(id: u8) -> NodeId {
        NodeId::from_bytes([id; 16])
    }

    fn met(ids: &[u8]) -> BTreeMap<NodeId, ReplicaStanding> {
        met_as(ids, ReplicaStanding::Counted)
    }

    fn met_as(ids: &[u8], standing: ReplicaStanding) -> BTreeMap<NodeId, ReplicaStanding> {
        ids.iter().map(|id| (node(*id), standing)).collect()
    }

    #[test]
    fn enough_others_meet_every_majority_that_acknowledged_without_this_node() {
        for owners in 1..16 {
            // The lost node may have been one of the majority: the rest of it must be met.
            assert!(enough(owners) + majority(owners) > owners, "{owners}");
        }
        assert_eq!((enough(3), enough(4), enough(5)), (2, 2, 3));
    }

    #[test]
    fn who_lost_its_folder_too_does_not_count_unless_all_others_were_met() {
        let owners: Vec<NodeId> = (1..=5).map(node).collect();
        let five = BTreeSet::from([5]);
        let mut met = met(&[3, 4]);
        met.extend(met_as(&[2], ReplicaStanding::Rebuilding));

        assert!(!met_enough(&owners, node(1), &five, &met));
        met.extend(self::met(&[5]));
        assert!(met_enough(&owners, node(1), &five, &met));
        let emptied = met_as(&[2, 3], ReplicaStanding::Rebuilding);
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
        // What it owns only as one of five asks for no owner of three copies.
        assert!(met_enough(&owners, node(4), &both, &met(&[1, 2, 5])));
    }
}
