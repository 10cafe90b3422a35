//! The quorum watcher, which publishes whether this node can vote and keeps the quorum metrics
//! current.
//!
//! `quorate status`, `/health/cluster` and the metrics all use `LocalNode::quorum_availability`, so
//! they cannot disagree about a quorum.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;

use quorate_base::env::{Monotonic, NextStep, Step, Worker};
use quorate_cluster::membership::facts;

use crate::monitoring::metrics;
use crate::start::Node;
use crate::workers::IDLE_REFRESH_INTERVAL;
use quorate_admin::backend::NodeAbility;
use quorate_admin::backend::published::CONFIRMED;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Delay before the node publishes that its data directory is not confirmed yet. The confirmation
/// takes a short time after every restart, and requests wait for it.
const CONFIRMATION_GRACE: Duration = Duration::from_secs(5);

impl Node {
    pub(crate) fn quorum_watcher(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, Monotonic)> = |(node, started)| {
            async move {
                let node = node.upgrade()?;
                node.check_quorums(*started).await;
                Some(
                    node.idleness()
                        .rest_for(NextStep::after(CHECK_INTERVAL), IDLE_REFRESH_INTERVAL),
                )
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
        self.admin().survey_replicas().await;
        if let Some(layout) = self.membership.holder().current() {
            let (own, peers) =
                (if has_vote { NodeAbility::Up } else { NodeAbility::NonVoting }, self.peers());
            metrics::update_quorums(
                own,
                &layout,
                &self.admin().quorum_availability(&layout, &peers),
                &peers,
            );
        }
    }
}
