//! The subscribing node's side of the watch hub: acquiring leases, renewing them, and detecting
//! that a member may have failed to forward a change.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use quorate_base::env::{Monotonic, NextStep, Step, Worker};
use quorate_base::types::NodeId;
use quorate_cluster::membership::Liveness;

use super::change::Topic;
use super::hub::{HubState, Request, Response, WatchHub};

/// Interval between renewals. It bounds the time until subscribers learn of a lost change.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which subscribers are told of possible losses while a member stays unreachable.
const UNREACHABLE_NOTICE_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a topic stays leased after its last subscriber has left. A client that polls
/// again within this time causes no request to the other members.
const LINGER: Duration = Duration::from_secs(20);

/// The state of the worker that renews this node's leases and expires those of other nodes.
struct Renewer {
    hub: Weak<HubState>,
    /// The members that did not respond to the last renewal.
    unreachable: BTreeSet<NodeId>,
    /// The time at which all subscribers were last told of possible losses.
    last_notice: Monotonic,
}

impl WatchHub {
    /// Returns the worker that maintains the leases. It sleeps while there are none.
    #[must_use]
    pub fn worker(&self) -> Worker {
        let renewer = Renewer {
            hub: Arc::downgrade(&self.state),
            unreachable: BTreeSet::new(),
            last_notice: self.state.clock().monotonic(),
        };
        let step: Step<Renewer> = |renewer| renewer.step().boxed();
        Worker::new("watch leases", NextStep::called(&self.state.wake), renewer, step)
    }
}

impl Renewer {
    async fn step(&mut self) -> Option<NextStep> {
        let hub = self.hub.upgrade()?;
        let now = hub.clock().monotonic();
        hub.leaseholders.lock().expire(now);
        let topics = hub.retain_topics(now);
        if !topics.is_empty() {
            self.renew(&hub, topics).await;
        }
        Some(match hub.update_active_feeds() {
            0 => NextStep::called(&hub.wake),
            _ => NextStep::after(RENEWAL_INTERVAL),
        })
    }

    async fn renew(&mut self, hub: &HubState, topics: Vec<Topic>) {
        let (mut unreachable, mut interrupted) = (BTreeSet::new(), BTreeSet::new());
        let mut has_dropped = false;
        let request = Request::Renew { topics: topics.clone() };
        for (peer, response) in hub.call_members(&request).await {
            match response {
                Some(response) => {
                    interrupted.extend(response.interrupted);
                    has_dropped |= response.has_dropped;
                }
                None => unreachable.extend([peer]),
            }
        }
        let now = hub.clock().monotonic();
        let is_reminder_due =
            !unreachable.is_empty() && now.since(self.last_notice) >= UNREACHABLE_NOTICE_INTERVAL;
        // A member that responds again may have reported a loss in a response that never arrived.
        let affects_all = has_dropped || is_reminder_due || unreachable != self.unreachable;
        self.unreachable = unreachable;
        if affects_all {
            self.last_notice = now;
        }
        let mut all = hub.subscribers.lock();
        for topic in &topics {
            let Some(subscribers) = all.topics.get_mut(topic) else { continue };
            let was_unconfirmed = std::mem::take(&mut subscribers.is_unconfirmed);
            if affects_all || was_unconfirmed || interrupted.contains(topic) {
                subscribers.report_missed();
            }
        }
    }
}

impl HubState {
    /// Leases a new topic from all members. If a member does not confirm the lease, the next
    /// renewal notifies the subscribers.
    pub(super) async fn acquire(&self, topic: &Topic) {
        let responses = self.call_members(&Request::Acquire { topic: topic.clone() }).await;
        if let Some(subscribers) = self.subscribers.lock().topics.get_mut(topic) {
            subscribers.is_unconfirmed = responses.iter().any(|(_, response)| response.is_none());
        }
    }

    /// Sends `request` to the other members. The response is `None` if the member is down or the
    /// request failed.
    async fn call_members(&self, request: &Request) -> Vec<(NodeId, Option<Response>)> {
        let Ok(layout) = self.coordinator.layout() else { return Vec::new() };
        let local = self.coordinator.context().node;
        let peers: Vec<NodeId> =
            layout.members().iter().map(|it| it.node).filter(|it| *it != local).collect();
        let call = |peer: NodeId| async move {
            match self.coordinator.peers().liveness(peer) {
                Liveness::Up => (peer, self.call(peer, request).await),
                Liveness::Down => (peer, None),
            }
        };
        join_all(peers.into_iter().map(call)).await
    }

    /// Forgets the topics that have been idle for [`LINGER`], and returns the topics to renew.
    fn retain_topics(&self, now: Monotonic) -> Vec<Topic> {
        let mut subscribers = self.subscribers.lock();
        subscribers.topics.retain(|_, topic| {
            !topic.is_empty() || now.since(*topic.idle_since.get_or_insert(now)) < LINGER
        });
        let leased = subscribers.topics.iter().filter(|(_, topic)| topic.leased.initialized());
        leased.map(|(topic, _)| topic.clone()).collect()
    }
}
