//! Reads that wait for a change of a key or of a range (long polling).
//!
//! Readers that send the same request form a group. One task per group subscribes to the watch hub,
//! reads whenever something may have changed, and passes one shared response to the readers.
//!
//! # Invariants
//! 1. A reader is answered only from reads that started after it arrived, and after the subscription.
//! 2. A reader holds no value while it waits. The responses that are being sent have a byte limit.
//! 3. A group runs one read at a time, and the node runs at most [`READS_MAX`].
//! 4. The response after a timeout comes from a read that started after the timeout.
//!
//! # Failure cases
//! - *A notification is lost.* Each group also polls, at a rate that the whole node shares.
//! - *A read fails.* All readers receive the error, because they could miss a change. If the node
//!   is only busy, the readers that have had their first read keep waiting.
//! - *The node is cut off.* Reads at a low level still succeed, but no change can arrive. Readers
//!   that would have to wait receive an error.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};

use quorate_base::env::{Clock, Monotonic, NodeSlot, UnixMillis, deadline_in, timeout_at};
use quorate_base::types::{BucketId, Key};
use quorate_catalog::{Catalog, CatalogError, KvTag};
use quorate_cluster::tables::{Level, Outcome};
use quorate_network::http::admission::{Permit, PermitPool};
use quorate_registry::{BucketRecord, OwnerId};
use quorate_sync::events::{KeySelector, Notice, Watch, WatchError, WatchHub};
use quorate_values::{KvTags, Values};

use super::error::{Kind, KvError};
use super::headers::Accepted;
use super::response::{self, KvResponse};
use super::scan::{self, ScanQuery};
use super::{metrics, value};

/// The longest wait, in seconds.
pub(super) const WAIT_SECONDS_MAX: u64 = 300;
/// The maximum number of concurrent reads for waiting readers.
const READS_MAX: usize = 64;
/// The longest time that a read waits for its turn.
const READ_QUEUE_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval at which a group polls without a notification.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The delay of the first poll after a notification that the read did not confirm. A read at a low
/// consistency level can overtake the write.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(250);
/// The minimum time between two polls on one node.
const POLL_SPACING: Duration = Duration::from_millis(10);
/// The maximum total size of the shared response bodies, in bytes.
const BODY_BYTES_MAX: usize = 256 << 20;

/// The request that the readers of a group share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Key(Key, Accepted),
    Range(Box<ScanQuery>),
}

/// The result of reading a key or a range.
pub(super) struct Observation {
    pub(super) tag: Option<KvTag>,
    /// Whether the key exists, or the range has an entry.
    pub(super) exists: bool,
    /// The time at which an expiry will change the tag.
    pub(super) next_expiry: Option<UnixMillis>,
    pub(super) response: Result<KvResponse, KvError>,
}

impl Observation {
    /// Returns whether a reader with this `If-None-Match` has to wait.
    pub(super) fn is_unchanged(&self, if_none_match: Option<&KvTags>) -> bool {
        match if_none_match {
            None => !self.exists,
            Some(KvTags::Any) => self.exists,
            Some(tags) => tags.matches(self.tag),
        }
    }
}

type GroupKey = (BucketId, Level, Subject);
type SharedResponse = Arc<Result<KvResponse, KvError>>;

struct Reader {
    if_none_match: Option<KvTags>,
    /// The channel for the response to send after the timeout. The first read closes it.
    unchanged: Option<oneshot::Sender<SharedResponse>>,
    changed: oneshot::Sender<SharedResponse>,
}

#[derive(Default)]
struct Group {
    /// The readers in the order of their arrival.
    readers: BTreeMap<u64, Reader>,
    /// The signal that a reader has arrived, or that the last one has left.
    wake: Arc<Notify>,
}

#[derive(Default)]
struct Groups {
    by_key: BTreeMap<Arc<GroupKey>, Group>,
    next_id: u64,
}

/// The waiting readers of one node.
pub(super) struct WaitingReads {
    catalog: Catalog,
    groups: Mutex<Groups>,
    limits: Arc<WaitingLimits>,
    reads: Semaphore,
    poll_turn: tokio::sync::Mutex<()>,
}

/// The limits on the waiting readers of a node or a server, and on the bytes of their responses.
struct WaitingLimits {
    readers: Arc<PermitPool<OwnerId>>,
    bodies: Arc<PermitPool<OwnerId>>,
}

/// A reader's place in its group. Dropping it removes the reader.
struct Registration<'a> {
    reads: &'a WaitingReads,
    key: Arc<GroupKey>,
    id: u64,
    /// The slot whose gauge counts this reader, which may be dropped outside the node's tasks.
    slot: NodeSlot,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.slot.enter(|| metrics::WAITERS.dec());
        if let Some(group) = self.reads.groups.lock().by_key.get_mut(&self.key)
            && group.readers.remove(&self.id).is_some()
            && group.readers.is_empty()
        {
            group.wake.notify_one();
        }
    }
}

/// A response body that counts toward [`BODY_BYTES_MAX`] until its last reader has received it.
struct CountedBody {
    bytes: Bytes,
    _permit: Permit<OwnerId>,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn slow_down(message: impl Into<String>) -> KvError {
    KvError::new(Kind::SlowDown, message.into()).outcome(Outcome::None)
}

fn unavailable(message: &'static str) -> KvError {
    KvError::new(Kind::Unavailable, message).outcome(Outcome::None)
}

/// The event that makes a group read its subject.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadCause {
    Request,
    Change,
    Expiry,
    Poll,
}

impl ReadCause {
    /// Returns the value of the metric label `cause`.
    const fn label(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Change => "change",
            Self::Expiry => "expiry",
            Self::Poll => "poll",
        }
    }
}

impl WaitingReads {
    /// Creates the state for a node that accepts `readers_max` waiting readers.
    pub(super) fn new(catalog: Catalog, readers_max: usize) -> Arc<Self> {
        let pool = |total: usize| PermitPool::new(total - total / 4, total);
        let limits = catalog.pools().get_or_create(|| WaitingLimits {
            readers: pool(readers_max),
            bodies: pool(BODY_BYTES_MAX),
        });
        Arc::new(Self {
            catalog,
            groups: Mutex::default(),
            limits,
            reads: Semaphore::new(READS_MAX),
            poll_turn: tokio::sync::Mutex::default(),
        })
    }

    /// Changes the number of waiting readers that the node accepts.
    pub(super) fn set_readers_max(&self, total: usize) {
        self.limits.readers.set_limits(total - total / 4, total);
    }

    fn clock(&self) -> &dyn Clock {
        &*self.catalog.coordinator().context().clock
    }

    /// Waits for at most `wait` until the subject differs from `if_none_match`, and returns the
    /// response.
    ///
    /// # Errors
    /// Returns the error of a read, or `slow_down` if the node has too many readers.
    pub(super) async fn wait(
        self: &Arc<Self>,
        (hub, account): (&WatchHub, &OwnerId),
        key: GroupKey,
        (if_none_match, wait): (Option<KvTags>, Duration),
    ) -> Result<KvResponse, KvError> {
        let _permit = self.limits.readers.try_acquire(account.clone(), 1).map_err(|usage| {
            slow_down(format!(
                "too many waiting readers ({} in total, {} for this account); use another node",
                usage.total_usage, usage.caller_usage
            ))
        })?;
        let (deadline, mut registration) = (deadline_in(self.clock(), wait), None);
        loop {
            let is_last_read = self.clock().monotonic() >= deadline;
            let ((unchanged, first_read), (changed, change)) =
                (oneshot::channel(), oneshot::channel());
            let reader = Reader {
                if_none_match: if_none_match.clone(),
                unchanged: Some(unchanged),
                changed,
            };
            // The earlier registration keeps the group and its subscription alive until here.
            drop(registration.replace(self.register(hub, key.clone(), reader)));
            let response = match first_read.await {
                Ok(unchanged) => match timeout_at(self.clock(), deadline, change).await {
                    Some(response) => response,
                    None if is_last_read => Ok(unchanged),
                    None => continue,
                },
                Err(_) => change.await,
            };
            let response = response.map_err(|_| slow_down(WatchError::Closed.to_string()))?;
            return Arc::unwrap_or_clone(response);
        }
    }

    /// Returns whether at least half of the members appear to be down.
    fn is_cut_off(&self) -> bool {
        let coordinator = self.catalog.coordinator();
        coordinator.layout().is_ok_and(|layout| {
            let members = layout.members().iter().filter(|it| !layout.rebalance().is_out(it.node));
            2 * members.clone().filter(|it| coordinator.is_live(it.node)).count() <= members.count()
        })
    }

    fn register(
        self: &Arc<Self>,
        hub: &WatchHub,
        key: GroupKey,
        reader: Reader,
    ) -> Registration<'_> {
        let mut groups = self.groups.lock();
        let id = groups.next_id;
        groups.next_id += 1;
        let existing = groups.by_key.get_key_value(&key).map(|(key, _)| Arc::clone(key));
        let is_new = existing.is_none();
        let key = existing.unwrap_or_else(|| Arc::new(key));
        let group = groups.by_key.entry(Arc::clone(&key)).or_default();
        group.readers.insert(id, reader);
        let wake = Arc::clone(&group.wake);
        drop(groups);
        if is_new {
            let task = Arc::clone(self).serve(hub.clone(), Arc::clone(&key), wake).boxed();
            self.catalog.coordinator().context().tasks.spawn("waiting reads", task).detach();
        } else {
            wake.notify_one();
        }
        metrics::WAITERS.inc();
        Registration { reads: self, key, id, slot: NodeSlot::current() }
    }

    /// Serves a group until it has no readers.
    async fn serve(self: Arc<Self>, hub: WatchHub, key: Arc<GroupKey>, wake: Arc<Notify>) {
        let Err(error) = self.follow(&hub, &key, &wake).await else { return };
        let (group, error) = (self.groups.lock().by_key.remove(&key), Arc::new(Err(error)));
        for reader in group.into_iter().flat_map(|group| group.readers.into_values()) {
            drop(reader.changed.send(Arc::clone(&error)));
        }
    }

    async fn follow(&self, hub: &WatchHub, key: &GroupKey, wake: &Notify) -> Result<(), KvError> {
        let current_bucket =
            || self.catalog.registry().bucket_by_id(key.0).ok_or(CatalogError::NoSuchBucket);
        let selector = match &key.2 {
            Subject::Key(key, _) => KeySelector::Exact(key.as_str().to_owned()),
            Subject::Range(query) => KeySelector::Prefix(query.prefix_text()),
        };
        let watch = hub.watch_values(current_bucket()?.name.as_str(), selector).await;
        let watch = watch.map_err(|error| slow_down(error.to_string()))?;
        let (mut cause, mut last_tag) = (ReadCause::Request, None);
        loop {
            // The read below covers all notices so far.
            while let Some(notice) = watch.try_next() {
                if notice == Notice::Closed {
                    return Err(slow_down(WatchError::Closed.to_string()));
                }
            }
            if self.remove_if_empty(key) {
                return Ok(());
            }
            let bucket = current_bucket()?;
            if !bucket.settings.is_home() {
                return Err(unavailable("the bucket has moved to another site; retry the request"));
            }
            metrics::WAIT_READS.with_label_values(&[cause.label()]).inc();
            let started = self.clock().monotonic();
            let (arrived_before, observation) = self.observe(&bucket, key).await;
            let finished = self.clock().monotonic();
            let (tag, next_expiry) = match &observation {
                Ok(observation) => (observation.tag, observation.next_expiry),
                Err(_) => (last_tag, None),
            };
            let is_unconfirmed = cause == ReadCause::Change && tag == last_tag;
            last_tag = tag;
            self.answer((key, &bucket.owner), arrived_before, observation);
            if self.remove_if_empty(key) {
                return Ok(());
            }
            // Changes that do not affect the response may use a third of the time at most.
            let rest = finished + finished.since(started).saturating_mul(2).min(POLL_INTERVAL);
            let poll = if is_unconfirmed { CONFIRMATION_DELAY } else { POLL_INTERVAL };
            cause = tokio::select! {
                biased;
                () = wake.notified() => ReadCause::Request,
                cause = self.next_notice(&watch, rest) => cause,
                () = self.expiry(next_expiry) => ReadCause::Expiry,
                () = self.poll_after(poll) => ReadCause::Poll,
            };
        }
    }

    /// Removes a group that has no readers, and returns whether it did.
    fn remove_if_empty(&self, key: &GroupKey) -> bool {
        let mut groups = self.groups.lock();
        let is_empty = groups.by_key.get(key).is_none_or(|group| group.readers.is_empty());
        if is_empty {
            groups.by_key.remove(key);
        }
        is_empty
    }

    /// Reads the subject. Also returns the ID below which readers had arrived before the read.
    async fn observe(
        &self,
        bucket: &BucketRecord,
        (_, level, subject): &GroupKey,
    ) -> (u64, Result<Observation, KvError>) {
        let deadline = deadline_in(self.clock(), READ_QUEUE_TIMEOUT);
        let permit = timeout_at(self.clock(), deadline, self.reads.acquire()).await;
        let arrived_before = self.groups.lock().next_id;
        let Some(Ok(_permit)) = permit else {
            return (
                arrived_before,
                Err(slow_down("too many reads are queued for waiting readers")),
            );
        };
        // The futures are boxed, so that an idle group does not hold their memory.
        let target = (&self.catalog, bucket, *level);
        let observation = match subject {
            Subject::Key(key, accepted) => Box::pin(value::observe(target, key, accepted)).await,
            Subject::Range(query) => Box::pin(scan::observe_range(target, query)).await,
        };
        (arrived_before, observation)
    }

    /// Passes the result of a read to the readers that arrived before it.
    fn answer(
        &self,
        (key, owner): (&GroupKey, &OwnerId),
        arrived_before: u64,
        observation: Result<Observation, KvError>,
    ) {
        let (response, not_modified) = match &observation {
            Ok(observation) => (
                observation.response.clone().and_then(|it| self.count_body(owner, it)),
                observation.response.as_ref().map(response::not_modified).map_err(Clone::clone),
            ),
            Err(error) => (Err(error.clone()), Err(error.clone())),
        };
        let (response, not_modified) = (Arc::new(response), Arc::new(not_modified));
        let isolation = (key.1.is_sloppy() && self.is_cut_off()).then(|| {
            Arc::new(Err(unavailable(
                "cannot wait for a change, because this node does not reach a majority of the \
                 cluster; use another node",
            )))
        });
        let mut groups = self.groups.lock();
        let Some(group) = groups.by_key.get_mut(key) else { return };
        let mut finished = Vec::new();
        for (id, reader) in group.readers.range_mut(..arrived_before) {
            let condition = reader.if_none_match.as_ref();
            let is_waiting = match &observation {
                Ok(observation) => observation.is_unchanged(condition),
                Err(error) => reader.unchanged.is_none() && error.kind == Kind::SlowDown,
            };
            if !is_waiting {
                finished.push((*id, &response));
            } else if let Some(error) = &isolation {
                finished.push((*id, error));
            } else if let Some(unchanged) = reader.unchanged.take() {
                let fallback = if condition.is_some() { &not_modified } else { &response };
                drop(unchanged.send(Arc::clone(fallback)));
            }
        }
        let finished: Vec<_> =
            finished.iter().filter_map(|(id, it)| Some((group.readers.remove(id)?, *it))).collect();
        drop(groups);
        for (reader, response) in finished {
            drop(reader.changed.send(Arc::clone(response)));
        }
    }

    fn count_body(&self, owner: &OwnerId, response: KvResponse) -> Result<KvResponse, KvError> {
        let permit = self.limits.bodies.try_acquire(owner.clone(), response.body().len());
        let permit = permit.map_err(|_| slow_down("too many responses are being sent"))?;
        Ok(response.map(|bytes| Bytes::from_owner(CountedBody { bytes, _permit: permit })))
    }

    /// Waits until a notice calls for a read, but at least until `earliest`.
    async fn next_notice(&self, watch: &Watch, earliest: Monotonic) -> ReadCause {
        loop {
            match watch.next().await {
                // All groups receive this notice at once, so they leave it to their paced polls.
                Notice::Missed => {}
                Notice::Closed => return ReadCause::Change,
                Notice::Change(_) | Notice::Overflowed => break,
            }
        }
        self.clock().sleep_until(earliest).await;
        ReadCause::Change
    }

    async fn expiry(&self, expires: Option<UnixMillis>) {
        let Some(expires) = expires else { return std::future::pending().await };
        let millis = expires.0.saturating_sub(self.catalog.kv().now().0);
        self.clock().sleep(Duration::from_millis(millis.saturating_add(1))).await;
        // A value outlives its expiry time while deletions are paused, and must not be read in a loop.
        if self.catalog.coordinator().context().time().confirmed().is_err() {
            self.clock().sleep(Duration::from_secs(1)).await;
        }
    }

    /// Waits for `delay`, and then for a turn among the polls of this node.
    async fn poll_after(&self, delay: Duration) {
        self.clock().sleep(delay).await;
        // The readers must learn this promptly, however many groups wait for a turn.
        if self.is_cut_off() {
            return;
        }
        let _turn = self.poll_turn.lock().await;
        self.clock().sleep(POLL_SPACING).await;
    }
}
