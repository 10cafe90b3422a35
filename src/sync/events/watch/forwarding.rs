//! The gateway's side of the watch hub: the leases that it has granted, and the queue of changes
//! for each leaseholder.
//!
//! A leaseholder has at most one batch in flight. This keeps its changes in order, and lets the
//! batches grow with the load.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::Monotonic;
use quorate_base::types::{NodeId, SortedMap};

use super::change::{Change, Topic};
use super::hub::{HubState, Request, TOPICS_MAX};
use super::metrics;

/// Time for which a lease stays valid without a renewal.
const LEASE_DURATION: Duration = Duration::from_secs(15);
/// Maximum size of the changes that are queued for one leaseholder, in bytes.
const QUEUE_BYTES_MAX: usize = 8 << 20;
/// Size at which a batch is complete, in bytes.
const BATCH_BYTES: usize = 128 << 10;
/// Delay after a failed batch.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The queue of changes for one leaseholder.
#[derive(Default)]
struct PeerQueue {
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
    is_sending: bool,
    /// Whether a change was dropped since the leaseholder's last renewal.
    has_dropped: bool,
}

/// The leases that this node has granted.
#[derive(Default)]
pub(super) struct Leaseholders {
    /// The expiry of each lease, by topic and leaseholder.
    leases: BTreeMap<Topic, BTreeMap<NodeId, Monotonic>>,
    lease_counts: SortedMap<NodeId, usize>,
    queues: SortedMap<NodeId, PeerQueue>,
}

impl Leaseholders {
    pub(super) fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.leases.keys()
    }

    pub(super) fn contains(&self, topic: &Topic) -> bool {
        self.leases.contains_key(topic)
    }

    /// Grants or extends leases, and returns the topics that `peer` did not hold. A topic beyond
    /// the peer's limit is not granted, so every renewal returns it again.
    pub(super) fn grant(&mut self, peer: NodeId, topics: Vec<Topic>, now: Monotonic) -> Vec<Topic> {
        let count = self.lease_counts.entry(peer).or_default();
        let mut interrupted = Vec::new();
        for topic in topics {
            match self.leases.get_mut(&topic).and_then(|holders| holders.get_mut(&peer)) {
                Some(expiry) => *expiry = now + LEASE_DURATION,
                // Leases that the peer has abandoned count until they expire.
                None if *count >= 2 * TOPICS_MAX => interrupted.push(topic),
                None => {
                    *count += 1;
                    self.leases
                        .entry(topic.clone())
                        .or_default()
                        .insert(peer, now + LEASE_DURATION);
                    interrupted.push(topic);
                }
            }
        }
        interrupted
    }

    /// Returns whether a change for `peer` was dropped since the last call.
    pub(super) fn take_dropped(&mut self, peer: NodeId) -> bool {
        self.queues.get_mut(&peer).is_some_and(|queue| std::mem::take(&mut queue.has_dropped))
    }

    /// Removes the expired leases, and the queues of nodes that have no lease left.
    pub(super) fn expire(&mut self, now: Monotonic) {
        self.leases.retain(|_, holders| {
            holders.retain(|_, expiry| *expiry > now);
            !holders.is_empty()
        });
        self.lease_counts.clear();
        for peer in self.leases.values().flat_map(BTreeMap::keys) {
            *self.lease_counts.entry(*peer).or_default() += 1;
        }
        self.queues.retain(|peer, queue| queue.is_sending || self.lease_counts.contains_key(peer));
    }

    /// Queues `change` for the holders of `topics`, and returns the holders for which the caller
    /// must start a sending task.
    pub(super) fn enqueue(&mut self, topics: &[Topic], change: &Arc<Change>) -> Vec<NodeId> {
        let leases = topics.iter().filter_map(|topic| self.leases.get(topic));
        let holders: BTreeSet<NodeId> = leases.flat_map(BTreeMap::keys).copied().collect();
        let (mut idle, weight) = (Vec::new(), change.weight());
        for peer in holders {
            let queue = self.queues.entry(peer).or_default();
            if queue.bytes + weight > QUEUE_BYTES_MAX {
                queue.has_dropped = true;
                metrics::DROPPED.inc();
                continue;
            }
            queue.bytes += weight;
            queue.changes.push_back(Arc::clone(change));
            if !std::mem::replace(&mut queue.is_sending, true) {
                idle.push(peer);
            }
        }
        idle
    }

    /// Removes the next batch from the queue of `peer`. `None` ends the sending task.
    fn next_batch(&mut self, peer: NodeId) -> Option<Vec<Arc<Change>>> {
        let queue = self.queues.get_mut(&peer)?;
        let (mut batch, before) = (Vec::new(), queue.bytes);
        while before - queue.bytes < BATCH_BYTES
            && let Some(change) = queue.changes.pop_front()
        {
            queue.bytes -= change.weight();
            batch.push(change);
        }
        queue.is_sending = !batch.is_empty();
        queue.is_sending.then_some(batch)
    }
}

impl HubState {
    /// Sends the queued changes to `peer` until its queue is empty. A failed batch is not repeated,
    /// because it may have arrived.
    pub(super) async fn forward(self: Arc<Self>, peer: NodeId) {
        loop {
            let Some(changes) = self.leaseholders.lock().next_batch(peer) else { return };
            let count = changes.len() as u64;
            if self.call(peer, &Request::Deliver { changes }).await.is_some() {
                metrics::FORWARDED.inc_by(count);
                continue;
            }
            metrics::DROPPED.inc_by(count);
            self.leaseholders.lock().queues.entry(peer).or_default().has_dropped = true;
            self.clock().sleep(RETRY_DELAY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::Feed;

    const PEER: NodeId = NodeId::from_bytes([1; 16]);

    #[test]
    fn a_renewal_reports_a_lease_that_had_expired() {
        let (mut holders, start) = (Leaseholders::default(), Monotonic(Duration::ZERO));
        let topics = Topic::covering(Feed::Values, "b").to_vec();
        assert_eq!(holders.grant(PEER, topics.clone(), start), topics);
        assert_eq!(holders.grant(PEER, topics.clone(), start), []);
        holders.expire(start + LEASE_DURATION);
        assert_eq!(holders.topics().count(), 0);
        assert_eq!(holders.grant(PEER, topics.clone(), start + LEASE_DURATION), topics);
    }

    #[test]
    fn a_full_queue_drops_changes_and_reports_the_loss() {
        let (mut holders, topics) = (Leaseholders::default(), Topic::covering(Feed::Values, "b"));
        holders.grant(PEER, topics.to_vec(), Monotonic(Duration::ZERO));
        let key = "k".repeat(1024);
        let change = Arc::new(Change { feed: Feed::Values, bucket: "b".into(), key, detail: None });
        let started: usize = (0..10_000).map(|_| holders.enqueue(&topics, &change).len()).sum();
        assert_eq!(started, 1);
        assert!(holders.take_dropped(PEER) && !holders.take_dropped(PEER));
        let sent: usize = std::iter::from_fn(|| holders.next_batch(PEER)).map(|it| it.len()).sum();
        assert_eq!(sent, QUEUE_BYTES_MAX / change.weight());
    }
}
