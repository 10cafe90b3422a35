//! The worker that finds missed writes by comparing digests, the running sums of the Merkle leaves.
//!
//! Replicas that were equal can differ only if one of them has changed. A replica therefore owes a
//! comparison until the digests have matched in its current state. It owes one after each change,
//! after a start, and in each new epoch. A [lasting mismatch](super::debts) passes the debt to the
//! partition's driver as a request for a repair round.
//!
//! The driver stores every row that two live replicas share. It compares with each of them, and they
//! compare only with the driver.
//!
//! # Invariants
//! 1. The state is read before the comparison or exchange that settles it.
//! 2. A node without debts sends no message and reads no disk, and its worker rests.
//!
//! # Failure handling
//! - *The coordinator of a write crashes.* Each replica that stored the write owes a comparison.
//! - *A replica is down.* It is compared again when it returns.
//! - *The driver crashes after it has accepted a request.* The other replicas owe the next driver a
//!   comparison, and so does the old driver after its start.
//! - *The peer has no digest,* because it is joining or has not read its leaves. It takes over the debt.
//! - *Writes never pause for long enough to read the leaves.* The partition gets a round each minute.
//! - *The peer runs the previous release.* Every change then counts as a difference.
//! - *Repair is paused.* The debts wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use serde_bytes::ByteArray;

use crate::membership::Feature;
use crate::tables::replica::replica_set::ReplicaSet;
use crate::tables::replica::running_sums::{DigestScope, PartitionDigest};
use quorate_base::env::{NextStep, Step, Worker, log};
use quorate_base::ring::{Epoch, Layout, LayoutVersion, Partition};
use quorate_base::types::NodeId;

use super::backlog::ROUND_REQUESTS_MAX;
use super::debts::{Finding, Pair, ReplicaState};
use super::message::{DigestQuery, RepairOperation, RepairReply};
use super::metrics;
use super::service::{PartitionScope, Repair};

/// The pause between two messages to one peer.
const PERIOD: Duration = Duration::from_secs(2);

/// The time that a write has to reach all replicas before digests include it, in whole seconds.
const FLIGHT_SECONDS: u64 = 1;

/// The timeout of a comparison, which also delays the next comparisons with other peers.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum number of partitions whose leaves one step reads.
const SEEDS_MAX: usize = 8;

/// Everything that determines with whom this node compares.
#[derive(PartialEq, Eq)]
struct Membership {
    version: LayoutVersion,
    replication_factor: usize,
    /// The live members, each with whether it can report digests.
    live: Vec<(NodeId, bool)>,
}

/// The state of the worker.
#[derive(Default)]
struct Plan {
    membership: Option<Membership>,
    /// The partitions that this node compares with each peer.
    by_peer: BTreeMap<NodeId, Vec<DigestQuery>>,
    /// The partition whose leaves were read last. A busy partition must not starve the others.
    last_seeded: Option<Partition>,
}

impl Repair {
    /// Returns the worker, which stops when this service is dropped.
    pub(super) fn comparison_worker(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, Plan)> = |(repair, plan)| {
            async move { Some(repair.upgrade()?.compare_owed(plan).await) }.boxed()
        };
        let state = (Arc::downgrade(self), Plan::default());
        Worker::new("replica comparison", NextStep::after(PERIOD), state, step)
    }

    async fn compare_owed(&self, plan: &mut Plan) -> NextStep {
        let next = NextStep::after(PERIOD);
        let may_run = self.built.load(Ordering::Acquire) && !self.paused.load(Ordering::Acquire);
        let (Ok(layout), true) = (self.coordinator.layout(), may_run) else {
            return next.unless_idle();
        };
        self.update_plan(&layout, plan);
        self.coordinator.replica().observe_failed_commits();
        let owed = self.owed(plan);
        if owed.is_empty() {
            return next.unless_idle();
        }
        self.seed_sums(&layout, &owed, plan).await;
        join_all(owed.iter().map(|(peer, queries)| self.settle(&layout, *peer, queries))).await;
        next
    }

    fn has_digests(&self, peer: NodeId) -> bool {
        self.coordinator.peer_supports(peer, Feature::DigestComparison)
    }

    fn update_plan(&self, layout: &Layout, plan: &mut Plan) {
        let (me, replication_factor) = (self.me(), self.max_replication_factor());
        let live = layout.members().iter().map(|member| member.node).filter(|it| self.is_up(*it));
        let live = live.map(|node| (node, self.has_digests(node))).collect();
        let membership = Some(Membership { version: layout.version(), replication_factor, live });
        if plan.membership == membership {
            return;
        }
        let (mut by_peer, mut pairs) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::<Pair>::new());
        for partition in ReplicaSet::partitions_of(layout, me, replication_factor) {
            let replica_set = ReplicaSet::of(layout, partition);
            let replicas = replica_set.owners(replication_factor);
            let driver = self.coordinator.first_live(replicas);
            // Without digests, each step of a move would cause a round. One follows its last step.
            let is_moving =
                layout.reassignment(partition).is_some_and(|it| layout.rebalance().waits_for(it));
            for &peer in replicas.iter().filter(|it| **it != me && self.is_up(**it)) {
                if (driver == Some(me) || driver == Some(peer))
                    && (!is_moving || self.has_digests(peer))
                    && let Some(Ok(min_factor)) =
                        replica_set.shared_from(me, peer).map(u8::try_from)
                {
                    let epoch = replica_set.epoch().0;
                    by_peer.entry(peer).or_default().push(DigestQuery {
                        partition,
                        epoch,
                        min_factor,
                    });
                    pairs.insert((partition, peer));
                }
            }
        }
        self.debts.lock().retain(|pair| pairs.contains(pair));
        (plan.membership, plan.by_peer) = (membership, by_peer);
    }

    /// Returns the state of the local replica.
    pub(super) fn replica_state(&self, partition: Partition, epoch: Epoch) -> ReplicaState {
        ReplicaState {
            epoch,
            generation: self.coordinator.replica().activity.generation(partition),
        }
    }

    /// Returns the comparisons that are due. Those of a joining replica wait until it has caught up.
    fn owed(&self, plan: &Plan) -> Vec<(NodeId, Vec<DigestQuery>)> {
        let mut owed = Vec::new();
        for (&peer, queries) in &plan.by_peer {
            let is_due = |query: &DigestQuery| {
                let state = self.replica_state(query.partition, Epoch(query.epoch));
                let is_owed = self.debts.lock().is_owed((query.partition, peer), state);
                is_owed && !self.coordinator.is_rebuilding(query.partition)
            };
            let due: Vec<DigestQuery> = queries.iter().copied().filter(is_due).collect();
            owed.extend((!due.is_empty()).then_some((peer, due)));
        }
        owed
    }

    /// Reads the leaves of a few owed partitions whose sums are unknown. Rounds supply most sums.
    async fn seed_sums(
        &self,
        layout: &Arc<Layout>,
        owed: &[(NodeId, Vec<DigestQuery>)],
        plan: &mut Plan,
    ) {
        let activity = &self.coordinator.replica().activity;
        let mut unknown = BTreeSet::new();
        for (_, queries) in owed.iter().filter(|(peer, _)| self.has_digests(*peer)) {
            unknown
                .extend(queries.iter().map(|it| it.partition).filter(|it| !activity.has_sums(*it)));
        }
        let (earlier, mut later): (Vec<Partition>, Vec<Partition>) =
            unknown.into_iter().partition(|it| Some(*it) <= plan.last_seeded);
        later.extend(earlier);
        later.truncate(SEEDS_MAX);
        for partition in later {
            plan.last_seeded = Some(partition);
            let scope = PartitionScope { layout: Arc::clone(layout), partition };
            if let Err(error) = self.read_trees(&scope).await {
                log::debug!(%partition, %error, "failed to read the leaves for a comparison");
            }
        }
    }

    /// Compares partitions with one peer, and requests the rounds that they need.
    async fn settle(&self, layout: &Arc<Layout>, peer: NodeId, queries: &[DigestQuery]) {
        let states: Vec<ReplicaState> =
            queries.iter().map(|it| self.replica_state(it.partition, Epoch(it.epoch))).collect();
        let findings = if self.has_digests(peer) {
            self.compare_digests(layout, peer, queries).await
        } else {
            // This difference is never 0, and is constant while the local replica does not change.
            let amount = |state: &ReplicaState| u128::from(state.generation) + 1;
            states
                .iter()
                .map(|it| Finding::Difference { amount: amount(it), is_complete: true })
                .collect()
        };
        let (now, mut due) = (self.context().clock.monotonic(), Vec::new());
        for ((query, state), finding) in queries.iter().zip(states).zip(findings) {
            let debt = ((query.partition, peer), state);
            if self.debts.lock().record_finding(debt, finding, now) {
                due.push((debt, finding));
            }
        }
        due.truncate(ROUND_REQUESTS_MAX);
        join_all(due.into_iter().map(|(debt, finding)| self.delegate(layout, debt, finding))).await;
    }

    /// Passes a debt to the partition's driver. The next step repeats a failed request.
    async fn delegate(&self, layout: &Arc<Layout>, debt: (Pair, ReplicaState), finding: Finding) {
        let ((partition, peer), _) = debt;
        if self.request_round(layout, partition).await {
            log::debug!(%partition, %peer, ?finding, "requested a repair round after a comparison");
            self.debts.lock().record_request(debt, finding);
        }
    }

    /// Returns one finding for each query. The peer gets one message.
    async fn compare_digests(
        &self,
        layout: &Arc<Layout>,
        peer: NodeId,
        queries: &[DigestQuery],
    ) -> Vec<Finding> {
        let cutoff = (self.context().clock.wall().0 / 1_000).saturating_sub(FLIGHT_SECONDS);
        let local: Vec<Option<PartitionDigest>> =
            queries.iter().map(|query| self.local_digest(query, cutoff)).collect();
        let known = queries.iter().zip(&local).filter_map(|(query, it)| it.map(|_| *query));
        let known: Vec<DigestQuery> = known.collect();
        let mut remote = Vec::new().into_iter();
        if !known.is_empty() {
            let scope = PartitionScope { layout: Arc::clone(layout), partition: Partition(0) };
            let operation = RepairOperation::Digests { cutoff, queries: known };
            match self.call_with_timeout(&scope, peer, operation, Bytes::new(), TIMEOUT).await {
                Ok((RepairReply::Digests { sums }, _)) => remote = sums.into_iter(),
                result => log::debug!(%peer, ?result, "failed to compare digests with a peer"),
            }
        }
        let finding = |local: Option<PartitionDigest>| {
            let (finding, outcome) = match local.and_then(|it| Some((it, remote.next()?))) {
                Some((PartitionDigest { sum, is_complete }, Some(remote))) => {
                    let amount = sum.wrapping_sub(u128::from_le_bytes(remote.into_array()));
                    let outcome = if amount == 0 { "equal" } else { "different" };
                    (Finding::Difference { amount, is_complete }, outcome)
                }
                Some((_, None)) => (Finding::Declined, "unknown"),
                None => (Finding::Unknown, "unknown"),
            };
            metrics::COMPARISONS.with_label_values(&[outcome]).inc();
            finding
        };
        local.into_iter().map(finding).collect()
    }

    fn local_digest(&self, query: &DigestQuery, cutoff: u64) -> Option<PartitionDigest> {
        let DigestQuery { partition, min_factor, .. } = *query;
        let is_comparable = self.built.load(Ordering::Acquire)
            && !self.local_status().stale_leaves.contains(partition)
            && !self.coordinator.is_rebuilding(partition);
        let scope = DigestScope { min_factor, cutoff };
        self.coordinator.replica().activity.digest(partition, scope).filter(|_| is_comparable)
    }

    /// Handles [`RepairOperation::Digests`].
    pub(super) fn report_digests(
        &self,
        layout: &Layout,
        cutoff: u64,
        queries: &[DigestQuery],
    ) -> RepairReply {
        let replica = self.coordinator.replica();
        replica.observe_failed_commits();
        let sum = |query: &DigestQuery| {
            let DigestQuery { partition, epoch, .. } = *query;
            if !layout.has_partition(partition) || layout.epoch(partition) != Epoch(epoch) {
                // The node that is behind owes the comparison once it has the new epoch.
                self.coordinator.observe_epoch(Epoch(epoch));
                return None;
            }
            let digest = self.local_digest(query, cutoff);
            if digest.is_none() {
                replica.activity.owe_comparisons(partition);
                self.context().activity().note();
            }
            digest.map(|digest| ByteArray::new(digest.sum.to_le_bytes()))
        };
        RepairReply::Digests { sums: queries.iter().map(sum).collect() }
    }
}
