//! The interface of the watch hub: publishing, subscribing, and the requests between nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, OnceCell};

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{Clock, NodeSlot, deadline_in, log};
use quorate_base::types::NodeId;
use quorate_cluster::tables::Coordinator;
use quorate_macros::boxed;
use quorate_network::net::{HandlerError, Message, ServiceId};

use super::change::{Change, Feed, KeySelector, Topic};
use super::forwarding::Leaseholders;
use super::metrics;
use super::subscribers::{Mailbox, Notice, Subscribers};

/// The id of the RPC service of the watch hub.
pub const WATCH_SERVICE: ServiceId = ServiceId(15);

/// Maximum number of topics that one node subscribes to.
pub(super) const TOPICS_MAX: usize = 2048;
/// Maximum number of subscribers on one node.
const SUBSCRIBERS_MAX: usize = 65_536;
/// Queue size of a waiting key-value read, in bytes. The reader reads again after any notice, so an
/// overflow loses nothing.
const VALUE_QUEUE_BYTES: usize = 2048;
/// Timeout for a peer's response.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// The cell that is set once a topic has been leased from all reachable members.
type LeaseCell = Arc<OnceCell<()>>;

/// Error from subscribing. The client may retry, preferably on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// The node has reached its limit of subscribers or of watched buckets.
    #[error(
        "cannot watch for changes: this node has too many watchers or watched buckets; retry \
         later or use another node"
    )]
    Full,
    /// The node is shutting down.
    #[error("cannot watch for changes: this node is shutting down; use another node")]
    Closed,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Leases a topic that has its first subscriber.
    Acquire { topic: Topic },
    /// Extends all leases of the sender, and asks what was lost since the last renewal.
    Renew { topics: Vec<Topic> },
    /// Passes changes to a leaseholder.
    Deliver { changes: Vec<Arc<Change>> },
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Response {
    /// The renewed topics on which the sender held no lease.
    pub(super) interrupted: Vec<Topic>,
    /// Whether a change for the sender was dropped.
    pub(super) has_dropped: bool,
}

/// The state of a hub. Code that takes both locks takes `subscribers` first.
pub(super) struct HubState {
    pub(super) coordinator: Coordinator,
    /// The set of feeds that have a local subscriber or a leaseholder.
    active_feeds: AtomicU8,
    pub(super) subscribers: Mutex<Subscribers>,
    pub(super) leaseholders: Mutex<Leaseholders>,
    /// Signal that wakes the worker when the first lease appears.
    pub(super) wake: Arc<Notify>,
}

/// A node's access to the cluster-wide feed of changes. It is cheap to clone.
#[derive(Clone)]
pub struct WatchHub {
    pub(super) state: Arc<HubState>,
}

impl WatchHub {
    /// Creates a hub. The caller must start [`WatchHub::worker`], and route [`WATCH_SERVICE`] to
    /// [`WatchHub::serve`].
    #[must_use]
    pub fn new(coordinator: Coordinator) -> Self {
        let (active_feeds, subscribers, leaseholders, wake) = <_>::default();
        Self {
            state: Arc::new(HubState {
                coordinator,
                active_feeds,
                subscribers,
                leaseholders,
                wake,
            }),
        }
    }

    /// Returns whether any node subscribes to `feed` in any bucket. This is one atomic load.
    #[must_use]
    pub fn is_active(&self, feed: Feed) -> bool {
        self.state.active_feeds.load(Ordering::SeqCst) & feed.bit() != 0
    }

    /// Returns whether any node subscribes to `feed` in `bucket`. Call this after the operation has
    /// taken effect, because a subscriber may arrive while the operation runs.
    #[must_use]
    pub fn is_watched(&self, feed: Feed, bucket: &str) -> bool {
        self.is_active(feed)
            && Topic::covering(feed, bucket).iter().any(|topic| {
                let is_local = self.state.subscribers.lock().topics.contains_key(topic);
                is_local || self.state.leaseholders.lock().contains(topic)
            })
    }

    /// Publishes that a key-value write to `key` has taken effect, or may have.
    pub fn publish_value(&self, bucket: &str, key: &str) {
        if self.is_active(Feed::Values) {
            let (bucket, key) = (bucket.to_owned(), key.to_owned());
            self.publish(Change { feed: Feed::Values, bucket, key, detail: None });
        }
    }

    /// Passes `change` to its subscribers on all nodes, without waiting.
    pub fn publish(&self, change: Change) {
        let topics = Topic::covering(change.feed, &change.bucket);
        let change = Arc::new(change);
        self.state.subscribers.lock().deliver(&topics, &change);
        let idle = self.state.leaseholders.lock().enqueue(&topics, &change);
        for peer in idle {
            let task = Arc::clone(&self.state).forward(peer).boxed();
            self.state.coordinator.context().tasks.spawn("watch forwarding", task).detach();
        }
    }

    /// Subscribes to the key-value writes of `keys` in `bucket`.
    ///
    /// # Errors
    /// Returns the errors of [`WatchHub::subscribe`].
    pub async fn watch_values(&self, bucket: &str, keys: KeySelector) -> Result<Watch, WatchError> {
        let topic = Topic { feed: Feed::Values, bucket: Some(bucket.to_owned()) };
        self.subscribe(vec![topic], keys, VALUE_QUEUE_BYTES).await
    }

    /// Subscribes to `keys` in `topics`, with a queue of at most `queue_bytes`. The call returns
    /// once all reachable members forward these topics.
    ///
    /// # Errors
    /// Returns a [`WatchError`] if the node has too many subscribers or is shutting down.
    #[boxed]
    pub async fn subscribe(
        &self,
        topics: Vec<Topic>,
        keys: KeySelector,
        queue_bytes: usize,
    ) -> Result<Watch, WatchError> {
        let (watch, cells) = self.register(topics, keys, queue_bytes)?;
        for (topic, leased) in watch.topics.iter().zip(cells) {
            if !leased.initialized() {
                Box::pin(leased.get_or_init(|| self.state.acquire(topic))).await;
            }
        }
        Ok(watch)
    }

    /// Adds a subscriber to the index, and returns it with the lease cell of each of its topics.
    fn register(
        &self,
        topics: Vec<Topic>,
        keys: KeySelector,
        queue_bytes: usize,
    ) -> Result<(Watch, Vec<LeaseCell>), WatchError> {
        let mut subscribers = self.state.subscribers.lock();
        if subscribers.is_closed {
            return Err(WatchError::Closed);
        }
        let new = topics.iter().filter(|topic| !subscribers.topics.contains_key(*topic)).count();
        if subscribers.count >= SUBSCRIBERS_MAX || subscribers.topics.len() + new > TOPICS_MAX {
            return Err(WatchError::Full);
        }
        let (id, mailbox) = (subscribers.next_id, Mailbox::new(queue_bytes));
        subscribers.next_id += 1;
        subscribers.count += 1;
        metrics::SUBSCRIBERS.inc();
        let mut cells = Vec::with_capacity(topics.len());
        for topic in &topics {
            let entry = subscribers.topics.entry(topic.clone()).or_default();
            entry.insert(id, &keys, Arc::clone(&mailbox));
            cells.push(Arc::clone(&entry.leased));
            self.state.activate(topic.feed);
        }
        drop(subscribers);
        let (hub, slot) = (Arc::clone(&self.state), NodeSlot::current());
        Ok((Watch { hub, id, topics, keys, mailbox, slot }, cells))
    }

    /// Ends all subscriptions and rejects new ones, so that their requests do not delay a shutdown.
    /// Publishing continues to work.
    pub fn close(&self) {
        let mut subscribers = self.state.subscribers.lock();
        subscribers.is_closed = true;
        subscribers.topics.values().for_each(|topic| topic.close());
    }

    /// Returns whether the node is shutting down, so that other endless responses can end too.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.state.subscribers.lock().is_closed
    }

    /// Serves a peer's request.
    ///
    /// # Errors
    /// Returns a [`HandlerError`] if the request is malformed.
    pub fn serve(&self, peer: NodeId, request: &Message) -> Result<Message, HandlerError> {
        let request = decode_message(&request.body)
            .map_err(|error| HandlerError::Refused(error.to_string()))?;
        let mut response = Response::default();
        match request {
            Request::Acquire { topic } => drop(self.state.grant(peer, vec![topic])),
            Request::Renew { topics } => {
                response.interrupted = self.state.grant(peer, topics);
                response.has_dropped = self.state.leaseholders.lock().take_dropped(peer);
            }
            Request::Deliver { changes } => {
                for change in changes {
                    let topics = Topic::covering(change.feed, &change.bucket);
                    self.state.subscribers.lock().deliver(&topics, &change);
                }
            }
        }
        let encoded = encode_message(&response).map(Message::from);
        encoded.map_err(|error| HandlerError::Failed(error.to_string()))
    }
}

impl HubState {
    pub(super) fn clock(&self) -> &dyn Clock {
        &*self.coordinator.context().clock
    }

    /// Marks `feed` as active. The caller holds one of the two locks, which orders this call with
    /// [`HubState::update_active_feeds`].
    fn activate(&self, feed: Feed) {
        if self.active_feeds.fetch_or(feed.bit(), Ordering::SeqCst) == 0 {
            self.wake.notify_one();
        }
    }

    /// Recomputes the set of active feeds, and returns it.
    pub(super) fn update_active_feeds(&self) -> u8 {
        let (subscribers, leaseholders) = (self.subscribers.lock(), self.leaseholders.lock());
        let topics = subscribers.topics.keys().chain(leaseholders.topics());
        let feeds = topics.fold(0, |feeds, topic| feeds | topic.feed.bit());
        self.active_feeds.store(feeds, Ordering::SeqCst);
        feeds
    }

    fn grant(&self, peer: NodeId, topics: Vec<Topic>) -> Vec<Topic> {
        let mut leaseholders = self.leaseholders.lock();
        topics.iter().for_each(|topic| self.activate(topic.feed));
        leaseholders.grant(peer, topics, self.clock().monotonic())
    }

    /// Sends `request` to `peer`. Returns `None` after any failure, including the rejection by a
    /// release that does not have this service.
    pub(super) async fn call(&self, peer: NodeId, request: &Request) -> Option<Response> {
        let message = Message::from(encode_message(request).ok()?);
        let deadline = deadline_in(self.clock(), PEER_TIMEOUT);
        let response = self.coordinator.transport().call(peer, WATCH_SERVICE, message, deadline);
        let response =
            response.await.inspect_err(|error| log::debug!(%peer, %error, "watch request failed"));
        decode_message(&response.ok()?.body).ok()
    }
}

/// A subscription to the feed. Dropping it unsubscribes.
pub struct Watch {
    hub: Arc<HubState>,
    id: u64,
    topics: Vec<Topic>,
    keys: KeySelector,
    mailbox: Arc<Mailbox>,
    /// The slot whose gauge counts this watch, which may be dropped outside the node's tasks.
    slot: NodeSlot,
}

impl Watch {
    /// Waits for the next notice. Cancelling the call loses no notice.
    pub async fn next(&self) -> Notice {
        self.mailbox.next().await
    }

    /// Returns the next notice if one is queued.
    #[must_use]
    pub fn try_next(&self) -> Option<Notice> {
        self.mailbox.pop()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut subscribers = self.hub.subscribers.lock();
        subscribers.count -= 1;
        self.slot.enter(|| metrics::SUBSCRIBERS.dec());
        for topic in &self.topics {
            if let Some(topic) = subscribers.topics.get_mut(topic) {
                topic.remove(self.id, &self.keys);
            }
        }
    }
}
