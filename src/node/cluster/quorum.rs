//! The quorum watcher, which publishes whether this node can vote and keeps the quorum metrics
//! current.
//!
//! `quorate status`, `/health/cluster` and the metrics all use [`Node::quorum_availability`], so
//! they cannot disagree about a quorum.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;

use quorate_base::env::{Monotonic, NextStep, Step, Worker};
use quorate_base::ring::Layout;
use quorate_base::types::NodeId;
use quorate_cluster::membership::{Liveness, PeerState, facts};

use crate::admin::health::availability::{NodeAbility, QuorumAvailability, availability};
use crate::monitoring::metrics;
use crate::start::Node;
use crate::storage::disk_watcher;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The gossip key that tells peers whether this node can vote. After a restart, the value is `no`
/// until a majority of the members has confirmed that the node's data directory is current.
const CONFIRMED: &str = "confirmed";

/// Delay before the node publishes that its data directory is not confirmed yet. The confirmation
/// takes a short time after every restart, and requests wait for it.
const CONFIRMATION_GRACE: Duration = Duration::from_secs(5);

/// Returns the operations that node `id` can perform for its partitions, according to gossip.
pub(crate) fn ability(peers: &[PeerState], id: NodeId) -> NodeAbility {
    let denies = |peer: &PeerState, fact: &str| peer.facts.get(fact).is_some_and(|it| it == "no");
    match peers.iter().find(|peer| peer.node == id && peer.liveness == Liveness::Up) {
        None => NodeAbility::Down,
        Some(peer) if !disk_watcher::published_disk_state(peer).takes_writes() => {
            NodeAbility::ReadOnly
        }
        Some(peer) if denies(peer, facts::VOTES) || denies(peer, CONFIRMED) => {
            NodeAbility::NonVoting
        }
        Some(_) => NodeAbility::Up,
    }
}

impl Node {
    /// Returns the partitions that lack a quorum. Joining and rebuilding replicas are known from
    /// the last call of [`Self::survey_replicas`].
    pub(crate) fn quorum_availability(
        &self,
        layout: &Layout,
        peers: &[PeerState],
    ) -> QuorumAvailability {
        let stopped = self.stopped_disk().map(|_| self.coordinator.context().node);
        let ability_of =
            |node| if stopped == Some(node) { NodeAbility::ReadOnly } else { ability(peers, node) };
        let uncounted = self.topology.uncounted(layout);
        // A healthy cluster need not visit its buckets.
        if uncounted.is_empty()
            && layout.absences().sole_holders.is_empty()
            && layout.members().iter().all(|member| ability_of(member.node) == NodeAbility::Up)
        {
            return QuorumAvailability::default();
        }
        availability(layout, &self.quorum_requirements(layout), &ability_of, &uncounted)
    }

    /// Refreshes the list of joining and rebuilding replicas, which do not count toward quorums.
    pub(crate) async fn survey_replicas(&self) {
        if let Some(layout) = self.membership.holder().current() {
            self.topology.survey_uncounted(&layout).await;
        }
    }

    pub(crate) fn quorum_watcher(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, Monotonic)> = |(node, started)| {
            async move {
                node.upgrade()?.check_quorums(*started).await;
                Some(NextStep::after(CHECK_INTERVAL))
            }
            .boxed()
        };
        let state = (Arc::downgrade(self), self.environment().clock.monotonic());
        Worker::new("quorums", NextStep::now(), state, step)
    }

    async fn check_quorums(&self, started: Monotonic) {
        let (voter_configs, gossip) =
            (self.coordinator.replica().voter_state(), self.membership.gossip());
        let has_vote = voter_configs.has_vote();
        let is_starting = self.environment().clock.monotonic().since(started) < CONFIRMATION_GRACE;
        let fact = |is_true: bool| if is_true { "yes" } else { "no" }.to_owned();
        gossip.publish(facts::VOTES, fact(has_vote));
        gossip.publish(CONFIRMED, fact(is_starting || voter_configs.is_trusted()));
        self.survey_replicas().await;
        if let Some(layout) = self.membership.holder().current() {
            let (own, peers) =
                (if has_vote { NodeAbility::Up } else { NodeAbility::NonVoting }, self.peers());
            metrics::update_quorums(
                own,
                &layout,
                &self.quorum_availability(&layout, &peers),
                &peers,
            );
        }
    }
}
