//! Rebuild of a node that lost its data directory, and recovery of its Paxos vote.
//!
//! A partition counts toward quorums again once two conditions hold. First, enough of its other
//! replicas have completed an anti-entropy exchange with this node since the rebuild began. Second,
//! this node has fetched all object data that any replica still has. Data that no replica has does
//! not block the partition, and `quorate status` reports such data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;

use quorate_base::consensus::{VoterConfigNumber, tolerated_failures};
use quorate_base::env::{Monotonic, NextStep, Step, Worker, deadline_in, log};
use quorate_base::reconfiguration::{ReplicaAssignments, SourceRule};
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::NodeId;
use quorate_cluster::membership::{Liveness, facts};
use quorate_cluster::tables::{
    Outcome, QuorumStatus, RebuildProgress, ReplicaSet, ReplicationError,
};
use quorate_store::StoreError;

use crate::start::Node;
use quorate_admin::backend::DEFAULT_REPLICATION_FACTOR;

/// Interval between checks of the rebuild's progress.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum wait, per partition, for exchanges with the other replicas while the node regains its
/// vote. After a timeout, the attempt starts over.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(600);

/// Number of partitions exchanged concurrently while the node regains its vote.
const EXCHANGE_CONCURRENCY: usize = 8;

/// The number of checks without progress after which a rebuild runs its missing exchanges itself.
const STALLED_CHECKS: u32 = 5;

/// The number of restored partitions, and the number of checks for which it has not changed.
#[derive(Default)]
struct Stall {
    done: usize,
    checks: u32,
}

/// The outcome of an attempt to regain the vote.
enum VoteRecovery {
    Recovered,
    /// All members already use a voter configuration that is newer than the configuration created
    /// for this node.
    Superseded,
}

/// Returns how many other replicas must be consulted. A set of that size intersects every majority,
/// and therefore holds every write that a majority acknowledged.
const fn sources_needed(replicas: usize) -> usize {
    tolerated_failures(replicas) + 1
}

/// Returns whether `node` has completed exchanges with enough other replicas. The check covers
/// every replication factor at which `node` replicates the partition.
fn has_enough_sources(
    replicas: &[NodeId],
    node: NodeId,
    replication_factors: &BTreeSet<usize>,
    exchanged: &BTreeMap<NodeId, QuorumStatus>,
) -> bool {
    replication_factors.iter().all(|&n| {
        let replicas = &replicas[..n.min(replicas.len())];
        let others = || replicas.iter().filter(|replica| **replica != node);
        let counted = others().filter_map(|replica| exchanged.get(replica));
        let counted = counted.filter(|status| **status == QuorumStatus::Counted).count();
        // After an exchange with every other replica, there is nothing left to wait for, even if
        // some of those replicas also lost their data. Rows whose only replica was this node are
        // lost.
        let has_all_sources = others().all(|replica| exchanged.contains_key(replica));
        !replicas.contains(&node) || counted >= sources_needed(replicas.len()) || has_all_sources
    })
}

/// Returns the replication factors for which a rebuilding node needs enough sources, after it has had
/// these exchanges.
fn factors_to_read(
    rule: &SourceRule,
    (layout, partition): (&Layout, Partition),
    exchanged: &BTreeMap<NodeId, QuorumStatus>,
) -> BTreeSet<usize> {
    let replica_set = ReplicaSet::of(layout, partition);
    let all = replica_set.owners(rule.factors.last().copied().unwrap_or_default());
    let unread = all.iter().filter(|it| exchanged.get(*it) != Some(&QuorumStatus::Counted));
    let factors = rule.factors_for(partition, unread.count(), replica_set.all().len());
    factors.iter().map(|n| replica_set.owners(*n).len()).collect()
}

/// Returns whether the rebuild of a partition must wait for a previous replica that is marked out.
/// That replica may hold writes that only it and the rebuilding `node` acknowledged, so exchanges
/// with all current replicas are not enough unless enough of these replicas count.
fn needs_out_member(
    layout: &Layout,
    (partition, node): (Partition, NodeId),
    replication_factors: &BTreeSet<usize>,
    exchanged: &BTreeMap<NodeId, QuorumStatus>,
) -> bool {
    let mut before = layout.reassignment(partition).into_iter().flat_map(|it| &it.before);
    let mut counted = exchanged.clone();
    counted.retain(|_, status| *status == QuorumStatus::Counted);
    let replica_set = ReplicaSet::of(layout, partition);
    before.any(|assignment| layout.rebalance().is_out(assignment.node))
        && !has_enough_sources(replica_set.all(), node, replication_factors, &counted)
}

/// Returns the nodes that may hold writes that the rebuilding `node` has not seen, if too few of
/// its sources counted. A write that only `node` and a leaving replica acknowledged is on that
/// `previous` replica, and reaches a joining replica only by the time that the latter counts.
fn unread_sources(
    (replicas, previous): (&[NodeId], &[NodeId]),
    node: NodeId,
    replication_factors: &BTreeSet<usize>,
    exchanged: &BTreeMap<NodeId, QuorumStatus>,
) -> BTreeSet<NodeId> {
    let mut counted = exchanged.clone();
    counted.retain(|_, status| *status == QuorumStatus::Counted);
    if has_enough_sources(replicas, node, replication_factors, &counted) {
        return BTreeSet::new();
    }
    let uncounted = replicas.iter().filter(|it| exchanged.contains_key(*it));
    let sources = previous.iter().chain(uncounted).copied();
    sources.filter(|it| *it != node && !counted.contains_key(it)).collect()
}

/// Returns whether the partition's rows with replication factor `n` are lost. They are lost if the
/// rebuilding `node` is one of their replicas and no other node retained them.
fn has_lost_all_replicas(
    layout: &Layout,
    (partition, n): (Partition, usize),
    node: NodeId,
    exchanged: &BTreeMap<NodeId, QuorumStatus>,
) -> bool {
    let replica_set = ReplicaSet::of(layout, partition);
    let is_intact = |replica: &NodeId| exchanged.get(replica) == Some(&QuorumStatus::Counted);
    // During a reassignment, the former replica still has the rows, unless it was removed while it
    // was down.
    let former = ReplicaAssignments::of(layout, partition, n).before.into_iter();
    let mut former =
        former.map(|assignment| assignment.node).filter(|it| !replica_set.is_owner(*it, n));
    replica_set.is_owner(node, n)
        && !replica_set.owners(n).iter().any(is_intact)
        && former.all(|former| layout.rebalance().lost.contains(&former))
        && (n > 1 || layout.absences().sole_holders_of(partition).next().is_none())
}

impl Node {
    /// Returns the worker that marks restored partitions until the rebuild is complete.
    pub(crate) fn rebuild_worker(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, Stall)> = |(node, stall)| {
            async move {
                let node = node.upgrade()?;
                if !node.coordinator.replica().local_status().rebuilt.is_under_way() {
                    return None;
                }
                let result = node.mark_restored_partitions(stall).await;
                if let Err(error) = &result {
                    log::warn!(%error, "failed to check the progress of the rebuild");
                }
                Some(NextStep::after(CHECK_INTERVAL).with_error_of(&result))
            }
            .boxed()
        };
        Worker::new("rebuilding", NextStep::now(), (Arc::downgrade(self), Stall::default()), step)
    }

    /// Returns the worker that regains this node's Paxos vote after a rebuild. The worker first
    /// creates a voter configuration that includes this node. It then merges the state of the other
    /// replicas, read after that configuration was created. Finally, it enables voting (rule 9 of
    /// the strong level).
    pub(crate) fn vote_recovery_worker(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, Option<VoterConfigNumber>)> = |(node, last_voted)| {
            async move { node.upgrade()?.vote_recovery_step(last_voted).await }.boxed()
        };
        Worker::new("votes", NextStep::now(), (Arc::downgrade(self), None), step)
    }

    /// `last_voted` is the latest configuration in which this node may have voted, once that is known.
    async fn vote_recovery_step(
        &self,
        last_voted: &mut Option<VoterConfigNumber>,
    ) -> Option<NextStep> {
        let local_status = self.coordinator.replica().local_status();
        if local_status.voter_state.has_vote() {
            return None;
        }
        // The earlier this is known, the more rebuilt nodes can share one new configuration.
        let known = match *last_voted {
            Some(number) => Ok(number),
            None => self.coordinator.highest_voter_config().await,
        };
        *last_voted = known.as_ref().ok().copied();
        if local_status.rebuilt.is_under_way() {
            return Some(NextStep::after(CHECK_INTERVAL));
        }
        let regained = match known {
            Ok(number) => self.try_to_regain_vote(number).await,
            Err(error) => Err(error),
        };
        match &regained {
            Ok(VoteRecovery::Recovered) => return None,
            // The next attempt joins the later configuration, and starts none of its own.
            Ok(VoteRecovery::Superseded) => {}
            Err(error) => {
                log::debug!(%error, "failed to regain the vote for strong buckets; retrying")
            }
        }
        Some(NextStep::after(CHECK_INTERVAL).with_error_of(&regained))
    }

    async fn try_to_regain_vote(
        &self,
        last_voted: VoterConfigNumber,
    ) -> Result<VoteRecovery, ReplicationError> {
        // This node fences its partitions at its current time, which makes them reject older
        // writes. If its clock runs ahead, the fences would also reject writes that have not been
        // made yet.
        self.coordinator.context().check_clock()?;
        let layout = self.coordinator.layout()?;
        let number = self.coordinator.enter_voter_config_after(last_voted).await?;
        // The buckets come first, because their replication factors determine which partitions this
        // node replicates.
        self.sync_buckets_with_voters(&layout).await?;
        let rule = self.topology.source_rule(&layout);
        let replicated_partitions = self.replicated_partitions(&layout, &rule.factors);
        // This node's fences must be at least as recent as those of the other replicas.
        self.repair.fence_own(&replicated_partitions, self.repair.present()).await?;
        for batch in replicated_partitions.chunks(EXCHANGE_CONCURRENCY) {
            let exchanges = batch.iter().map(|it| self.exchange_partition(&layout, &rule, *it));
            try_join_all(exchanges).await?;
        }
        let voter_configs = self.coordinator.replica().voter_state();
        voter_configs.regain(number).await?;
        if !voter_configs.has_vote() {
            return Ok(VoteRecovery::Superseded);
        }
        log::info!(electorate = number.0, "regained the vote for strong buckets");
        Ok(VoteRecovery::Recovered)
    }

    /// Synchronizes buckets and credentials until this node agrees with every other metadata voter.
    /// If this node was part of the majority for the last change, only one other voter may hold
    /// that change.
    async fn sync_buckets_with_voters(&self, layout: &Layout) -> Result<(), ReplicationError> {
        let node = self.coordinator.context().node;
        let deadline = deadline_in(&*self.environment().clock, EXCHANGE_TIMEOUT);
        for &peer in ReplicaSet::of_metadata_voters(layout).all() {
            while peer != node && !self.registry().agrees_with(peer).await.unwrap_or(false) {
                let name = self.coordinator.peers().name_of(peer);
                let reason = format!("the buckets are not in sync with node {name} yet");
                self.sleep_or_time_out(deadline, reason).await?;
            }
        }
        Ok(())
    }

    /// Runs exchanges for `partition` until enough other replicas have taken part. This node
    /// initiates each exchange, so it sees everything that those replicas hold from now on.
    async fn exchange_partition(
        &self,
        layout: &Layout,
        rule: &SourceRule,
        partition: Partition,
    ) -> Result<(), ReplicationError> {
        let node = self.coordinator.context().node;
        let deadline = deadline_in(&*self.environment().clock, EXCHANGE_TIMEOUT);
        let replica_set = ReplicaSet::of(layout, partition);
        let largest_factor = rule.factors.last().copied().unwrap_or(DEFAULT_REPLICATION_FACTOR);
        let mut missing = replica_set.owners(largest_factor).to_vec();
        missing.retain(|replica| *replica != node);
        let mut exchanged = BTreeMap::new();
        loop {
            for &replica in &missing {
                match self.repair.meet(partition, replica).await {
                    Ok(other) => exchanged.extend(other.map(|other| (replica, other.standing))),
                    Err(error) => {
                        log::debug!(%partition, %replica, %error, "exchange with a replica failed")
                    }
                }
            }
            let factors = factors_to_read(rule, (layout, partition), &exchanged);
            if has_enough_sources(replica_set.all(), node, &factors, &exchanged)
                && self.read_previous_voters(partition, &factors, &exchanged).await?
            {
                return Ok(());
            }
            // The former replicas may never respond again, so the attempt starts over.
            if self.coordinator.layout()?.epoch(partition) != layout.epoch(partition) {
                return Err(ReplicationError::Moved);
            }
            missing.retain(|replica| !exchanged.contains_key(replica));
            let reason = format!(
                "too few replicas completed an exchange for partition {}",
                partition.as_u32()
            );
            self.sleep_or_time_out(deadline, reason).await?;
        }
    }

    /// Returns whether this node has read the leaving replicas for which a joining source cannot
    /// stand in yet. One of them may have completed a majority with this node's lost vote.
    async fn read_previous_voters(
        &self,
        partition: Partition,
        factors: &BTreeSet<usize>,
        exchanged: &BTreeMap<NodeId, QuorumStatus>,
    ) -> Result<bool, ReplicationError> {
        let layout = self.coordinator.layout()?;
        let node = self.coordinator.context().node;
        if !ReplicaSet::of(&layout, partition).may_hold(node) {
            return Ok(true);
        }
        let unread = Box::pin(self.read_remaining_sources(&layout, partition, factors, exchanged));
        let is_gone = |node: &NodeId| {
            let rebalance = layout.rebalance();
            layout.member(*node).is_none()
                || rebalance.is_out(*node)
                || rebalance.lost.contains(node)
        };
        Ok(unread.await.is_some_and(|down| down.iter().all(is_gone)))
    }

    /// Sleeps for one check interval, or returns an error with `reason` if `deadline` has passed.
    async fn sleep_or_time_out(
        &self,
        deadline: Monotonic,
        reason: String,
    ) -> Result<(), ReplicationError> {
        if self.environment().clock.monotonic() < deadline {
            self.environment().clock.sleep(CHECK_INTERVAL).await;
            return Ok(());
        }
        let (answered, needed, outcome) = (0, 1, Outcome::None);
        Err(ReplicationError::Unavailable { answered, needed, outcome, reason })
    }

    /// Fetches the buckets from the nodes that this node is being rebuilt from (the sources).
    /// Returns the sources that need no further fetch.
    ///
    /// A quorum read is not enough, because nodes that lost their data can form a majority that
    /// knows no bucket. Data loss is recorded only for known buckets, so the loss would then go
    /// unreported.
    async fn sync_buckets_with_sources(&self, layout: &Layout) -> BTreeSet<NodeId> {
        let rebuild_state = &self.coordinator.replica().local_status().rebuilt;
        let mut sources = BTreeSet::new();
        for partition in layout.all_partitions() {
            if !rebuild_state.has(partition) {
                sources.extend(self.repair.exchanged(partition).into_keys());
            }
        }
        let mut synced = BTreeSet::new();
        for source in sources {
            // A source that was removed or has failed since the exchange must not block the
            // rebuild.
            let is_gone = layout.member(source).is_none()
                || self.coordinator.peers().liveness(source) != Liveness::Up;
            if is_gone || self.registry().agrees_with(source).await.is_ok() {
                synced.insert(source);
            }
        }
        synced
    }

    /// Records the loss of the rows with replication factor 1 that were waiting for this node to
    /// return. The rebuild must not end earlier, because their new replicas then merge this node.
    async fn record_lost_sole_copies(&self, layout: &Layout) -> Result<(), ReplicationError> {
        let node = self.coordinator.context().node;
        let is_awaited = |partition: &Partition| {
            let assignments = ReplicaAssignments::of(layout, *partition, 1);
            let is_only_source = matches!(assignments.before[..], [only] if only.node == node);
            layout.absences().is_sole_holder(*partition, node)
                || (is_only_source
                    && assignments.assignment(node).is_none()
                    && layout.rebalance().is_out(node))
        };
        let awaited: Vec<Partition> = layout.all_partitions().filter(is_awaited).collect();
        for partition in awaited {
            self.registry().record_lost_partition(layout, partition, |n| n == 1).await?;
        }
        Ok(())
    }

    /// Exchanges a partition with the `replicas` that a catch-up did not need, or that were down during
    /// its repair round. Otherwise, the rebuild would wait for the next periodic round.
    async fn complete_exchanges(&self, partition: Partition, replicas: &[NodeId]) {
        let (node, exchanged) = (self.coordinator.context().node, self.repair.exchanged(partition));
        if self.repair.progress().paused {
            return;
        }
        for &replica in replicas {
            if replica != node
                && !exchanged.contains_key(&replica)
                && self.coordinator.is_live(replica)
                && let Err(error) = self.repair.meet(partition, replica).await
            {
                log::debug!(%partition, %replica, %error, "exchange with a replica failed");
            }
        }
    }

    /// Returns whether `replica` did not count toward quorums only because a plan had just assigned
    /// it. A wiped replica has no vote until it has finished its rebuild and recorded any loss.
    fn was_joining(&self, layout: &Layout, partition: Partition, replica: NodeId) -> bool {
        layout.reassignment(partition).is_some()
            && self.membership.gossip().peers().iter().any(|peer| {
                (peer.node, peer.liveness) == (replica, Liveness::Up)
                    && peer.facts.get(facts::VOTES).is_some_and(|it| it == "yes")
            })
    }

    /// Exchanges a reassigned partition with its live [`unread_sources`]. Returns the previous
    /// replicas that stay unread because they are down, or `None` if the caller must retry.
    /// Waiting for a joining replica to count could deadlock, because it may need this node.
    async fn read_remaining_sources(
        &self,
        layout: &Layout,
        partition: Partition,
        factors: &BTreeSet<usize>,
        exchanged: &BTreeMap<NodeId, QuorumStatus>,
    ) -> Option<Vec<NodeId>> {
        let Some(shift) = layout.reassignment(partition) else { return Some(Vec::new()) };
        let previous: Vec<NodeId> = shift.before.iter().map(|it| it.node).collect();
        let node = self.coordinator.context().node;
        let replica_set = ReplicaSet::of(layout, partition);
        let replicas = replica_set.owners(factors.last().copied().unwrap_or_default());
        let mut down = Vec::new();
        for source in unread_sources((replicas, previous.as_slice()), node, factors, exchanged) {
            // The caller treats such a source as destroyed.
            if exchanged.contains_key(&source) && !self.was_joining(layout, partition, source) {
                continue;
            }
            if !self.coordinator.is_live(source) {
                down.push(source);
                continue;
            }
            if self.repair.progress().paused {
                return None;
            }
            match self.repair.meet(partition, source).await {
                Ok(Some(_)) => {}
                Ok(None) => return None,
                Err(error) => {
                    log::debug!(%partition, %source, %error, "exchange with a replica failed");
                    return None;
                }
            }
        }
        Some(down)
    }

    async fn mark_restored_partitions(&self, stall: &mut Stall) -> Result<(), ReplicationError> {
        let Some(layout) = self.membership.holder().current() else { return Ok(()) };
        // The replication factors are unknown until the buckets are known.
        if self.registry().unready().is_some() {
            return Ok(());
        }
        let synced = self.sync_buckets_with_sources(&layout).await;
        self.record_lost_sole_copies(&layout).await?;
        let rule = self.topology.source_rule(&layout);
        let replicated_partitions = self.replicated_partitions(&layout, &rule.factors);
        let rebuild_state = &self.coordinator.replica().local_status().rebuilt;
        let done = replicated_partitions.iter().filter(|it| rebuild_state.has(**it)).count();
        let checks = if done == stall.done { stall.checks.saturating_add(1) } else { 0 };
        *stall = Stall { done, checks };
        for &partition in &replicated_partitions {
            if rebuild_state.has(partition) {
                continue;
            }
            let replica_set = ReplicaSet::of(&layout, partition);
            let exchanged = self.repair.exchanged(partition);
            let node = self.coordinator.context().node;
            let factors = factors_to_read(&rule, (&layout, partition), &exchanged);
            if !has_enough_sources(replica_set.all(), node, &factors, &exchanged) {
                let replicas = replica_set.owners(rule.factors.last().copied().unwrap_or_default());
                let is_moving =
                    layout.reassignment(partition).is_some_and(|it| !it.before.is_empty());
                // The first exchange transfers the rows, and is left to the paced repair rounds.
                if !exchanged.is_empty() && (is_moving || checks >= STALLED_CHECKS) {
                    Box::pin(self.complete_exchanges(partition, replicas)).await;
                }
                continue;
            }
            if needs_out_member(&layout, (partition, node), &factors, &exchanged) {
                continue;
            }
            let unread = self.read_remaining_sources(&layout, partition, &factors, &exchanged);
            let Some(unread) = Box::pin(unread).await else { continue };
            let exchanged = self.repair.exchanged(partition);
            if !exchanged.keys().all(|source| synced.contains(source))
                || self.blobs.fetcher().has_recoverable_backlog(partition).await?
            {
                continue;
            }
            let is_lost = |n| has_lost_all_replicas(&layout, (partition, n), node, &exchanged);
            self.registry().record_lost_partition(&layout, partition, is_lost).await?;
            let mut destroyed = self.topology.destroyed_members(&layout, partition);
            let uncounted = exchanged.iter().filter(|it| *it.1 != QuorumStatus::Counted);
            let uncounted = uncounted.map(|it| *it.0);
            destroyed.extend(uncounted.filter(|it| !self.was_joining(&layout, partition, *it)));
            self.registry().record_lost_majority(&layout, partition, &destroyed).await?;
            // This is a separate step, because a list of all replicas records nothing.
            if !unread.is_empty() {
                destroyed.extend(unread);
                self.registry().record_lost_majority(&layout, partition, &destroyed).await?;
            }
            rebuild_state.note(partition).await?;
        }
        Ok(self.publish_rebuild_progress(&replicated_partitions).await?)
    }

    /// Publishes the rebuild's progress. Ends the rebuild once this node has restored every
    /// partition that the current layout assigns to it. A gateway replicates no partition, so its
    /// rebuild ends at once.
    async fn publish_rebuild_progress(
        &self,
        replicated_partitions: &[Partition],
    ) -> Result<(), StoreError> {
        let rebuild_state = &self.coordinator.replica().local_status().rebuilt;
        let gossip = self.membership.gossip();
        let Some(RebuildProgress { done, total }) = rebuild_state.progress(replicated_partitions)
        else {
            return Ok(());
        };
        if done < total {
            gossip.publish(facts::REBUILDING, format!("{done}/{total}"));
            return Ok(());
        }
        self.membership.note_rebuilt().await?;
        rebuild_state.end().await?;
        gossip.publish(facts::REBUILDING, String::new());
        log::info!(partitions = total, "rebuild finished; this node counts toward quorums again");
        Ok(())
    }

    /// Returns the partitions that this node replicates for at least one bucket.
    fn replicated_partitions(
        &self,
        layout: &Layout,
        replication_factors: &BTreeSet<usize>,
    ) -> Vec<Partition> {
        let node = self.coordinator.context().node;
        let largest_factor =
            replication_factors.last().copied().unwrap_or(DEFAULT_REPLICATION_FACTOR);
        ReplicaSet::partitions_of(layout, node, largest_factor).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{has_enough_sources, sources_needed, unread_sources};
    use quorate_base::consensus::majority;
    use quorate_base::types::NodeId;
    use quorate_cluster::tables::QuorumStatus;

    fn node(id: u8) -> NodeId {
        NodeId::from_bytes([id; 16])
    }

    fn exchanged(ids: &[u8]) -> BTreeMap<NodeId, QuorumStatus> {
        exchanged_as(ids, QuorumStatus::Counted)
    }

    fn exchanged_as(ids: &[u8], status: QuorumStatus) -> BTreeMap<NodeId, QuorumStatus> {
        ids.iter().map(|id| (node(*id), status)).collect()
    }

    #[test]
    fn sources_intersect_every_majority() {
        for replicas in 1..16 {
            // The lost node may have been part of the majority, so the sources must include another
            // node of that majority.
            assert!(sources_needed(replicas) + majority(replicas) > replicas, "{replicas}");
        }
        assert_eq!((sources_needed(3), sources_needed(4), sources_needed(5)), (2, 2, 3));
    }

    #[test]
    fn rebuilding_source_counts_only_after_exchanges_with_all_replicas() {
        let replicas: Vec<NodeId> = (1..=5).map(node).collect();
        let five = BTreeSet::from([5]);
        let mut exchanged = exchanged(&[3, 4]);
        exchanged.extend(exchanged_as(&[2], QuorumStatus::Rebuilding));

        assert!(!has_enough_sources(&replicas, node(1), &five, &exchanged));
        exchanged.extend(self::exchanged(&[5]));
        assert!(has_enough_sources(&replicas, node(1), &five, &exchanged));
        let emptied = exchanged_as(&[2, 3], QuorumStatus::Rebuilding);
        assert!(has_enough_sources(&replicas[..3], node(1), &BTreeSet::from([3]), &emptied));
    }

    #[test]
    fn joining_source_does_not_stand_in_for_the_leaving_replica() {
        let (replicas, previous) = ([1, 2, 4].map(node), [1, 2, 3].map(node));
        let unread = |previous: &[NodeId], counted: &[u8]| {
            let mut sources = exchanged_as(&[4], QuorumStatus::Rebuilding);
            sources.extend(exchanged(counted));
            unread_sources((replicas.as_slice(), previous), node(1), &BTreeSet::from([3]), &sources)
        };

        assert_eq!(unread(&previous, &[2]), BTreeSet::from([node(3), node(4)]));
        assert_eq!(unread(&previous, &[2, 3]), BTreeSet::from([node(4)]));
        // The move has ended since the exchange with the joining replica.
        assert_eq!(unread(&[], &[2]), BTreeSet::from([node(4)]));
        assert!(unread(&previous, &[2, 4]).is_empty());
    }

    #[test]
    fn each_replication_factor_needs_its_own_sources() {
        let replicas: Vec<NodeId> = (1..=5).map(node).collect();
        let (three, both) = (BTreeSet::from([3]), BTreeSet::from([3, 5]));

        assert!(has_enough_sources(&replicas, node(1), &three, &exchanged(&[2, 3])));
        assert!(!has_enough_sources(&replicas, node(1), &three, &exchanged(&[2])));
        assert!(!has_enough_sources(&replicas, node(1), &both, &exchanged(&[2, 3])));
        assert!(!has_enough_sources(&replicas, node(1), &both, &exchanged(&[3, 4, 5])));
        assert!(has_enough_sources(&replicas, node(1), &both, &exchanged(&[2, 3, 4])));
        // A node that is a replica only at factor 5 needs no quorum at factor 3.
        assert!(has_enough_sources(&replicas, node(4), &both, &exchanged(&[1, 2, 5])));
    }
}
