//! The extent fetcher. It copies extents that this node should store but lacks from other nodes.
//!
//! # Failure handling
//! - *The source node crashes or has a corrupt chunk.* The fetch resumes at the same chunk on the
//!   next node. Chunks that are intact locally are read locally.
//! - *No node can provide the bytes now.* The fetch stays in the durable queue and is retried with
//!   exponential backoff, up to [`BACKOFF_MAX`]. It is retried immediately when a node returns or
//!   the partition is reassigned.
//! - *No object refers to the bytes.* The extent stays queued but does not count as missing (see
//!   `stranded`).
//! - *The bytes are permanently lost*, because the only node that had them lost its disks, or its
//!   copy was corrupted before another was made. The extent stays queued until garbage collection
//!   frees it, and does not block the rebuild of a node
//!   ([`ExtentFetcher::has_recoverable_backlog`]).
//! - *This node crashes during a fetch.* Unsealed chunks are discarded, and the fetch restarts.
//! - *The extent is deleted during the fetch.* Its row is checked after the seal, and the bytes are
//!   deleted again.
//! - *A multi-terabyte disk must be refilled.* A few extents are fetched at a time, each through a
//!   bounded window that drains at the speed of the local disk. The pauses between fetches grow
//!   with client load.
//! - *A suspect extent turns out to be intact*, for example after a cable or disk cache fault. All
//!   local chunks are verified first, and an intact extent is not fetched.
//! - *The local disk is nearly full.* Fetches may use up to half of the free space reserve. They
//!   then wait until compaction frees space.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::codec::{decode_format, encode_format};
use crate::env::{
    Clock, Monotonic, NextStep, Step, Worker, deadline_in, metrics, probe, timeout_at,
};
use crate::membership::Liveness;
use crate::replication::{DataPresence, ReadDetail, ReplicaSet, ReplicationError};
use crate::ring::{Epoch, Partition};
use crate::store::{Batch, Family, KeyRange, StoreError, Visit, has_unflagged_missing_extents};
use crate::types::{ByteCount, ExtentId};

use super::coded::FragmentRebuilder;
use super::context::{BlobContext, Unfetched};
use super::error::BlobError;
use super::extent::{SHARE, chunks_of};
use super::extent_row::{ExtentRow, ExtentState};
use super::fetch_pace::FetchPace;
use super::reader::BlobReader;
use super::registrar::ExtentRegistrar;
use super::sink::{Placed, Sink};
use super::stranded::Blocked;
use super::wanted::{Wanted, queue_from};

static MISSING: std::sync::LazyLock<prometheus::IntGauge> = std::sync::LazyLock::new(|| {
    metrics::gauge(
        "quorate_extents_missing",
        "Number of extents that this node should store but that are missing or corrupt.",
    )
});

static UNREFERENCED: std::sync::LazyLock<prometheus::IntGauge> = std::sync::LazyLock::new(|| {
    metrics::gauge(
        "quorate_extents_unreferenced",
        "Number of extents that this node failed to fetch and that no object refers to, such as \
         those of failed PUTs.",
    )
});

static FETCHED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_extents_fetched_total",
        "Number of extents that this node fetched for repair or rebalancing.",
    )
});

static FETCHED_BYTES: std::sync::LazyLock<prometheus::IntCounter> =
    std::sync::LazyLock::new(|| {
        metrics::counter(
            "quorate_fetched_bytes_total",
            "Bytes of extents that this node fetched for repair or rebalancing.",
        )
    });

static FAILED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter(
        "quorate_fetches_failed_total",
        "Number of extent fetches that failed, for example because no intact copy was reachable.",
    )
});

/// Maximum number of concurrent fetches.
const AT_ONCE: usize = 4;

/// Number of queue entries read per scan.
const PAGE: usize = 256;

/// Polling interval of the fetch queue.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

/// Delay after a wake-up, which lets new queue entries become durable and in-flight writes arrive.
const GATHER: Duration = Duration::from_millis(500);

/// Initial backoff after a failed fetch. It doubles up to `BACKOFF_MAX`.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// The backoff at which an extent without any intact copy is logged as a warning. Before that, the
/// extent has usually just been freed and its tombstone has not arrived yet.
const OVERDUE: Duration = Duration::from_secs(60);

/// Timeout for fetching one extent.
const FETCH_MAX: Duration = Duration::from_secs(300);

/// The retry state of a failed fetch.
#[derive(Clone, Copy)]
struct Later {
    at: Monotonic,
    wait: Duration,
    /// The state of the cluster before the fetch failed. The backoff holds only while it is unchanged.
    sources: Sources,
}

/// The cluster state that determines the nodes that can provide an extent.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Sources {
    epoch: Epoch,
    /// One bit for each node of the partition's preference list that is up.
    live: u64,
}

/// The retry state of each extent whose fetch failed.
type Laters = BTreeMap<ExtentId, Later>;

/// The outcome of one fetch.
enum Fetched {
    /// The extent is now stored locally or is no longer needed. The value is the byte count for
    /// throttling.
    Settled(u64),
    Not(Unfetched),
}

/// Fetch statistics of this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fetches {
    /// Number of extents that the node should store but lacks.
    pub missing: u64,
    /// Bytes fetched since the node started.
    pub bytes: u64,
}

/// The component that repairs the extents in the fetch queue from other nodes. Cloning is cheap.
#[derive(Clone)]
pub struct ExtentFetcher {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
    reader: BlobReader,
    rebuilder: FragmentRebuilder,
    fetch_rate: Option<ByteCount>,
    /// A lock that every fetch in progress holds in shared mode.
    fetching: Arc<tokio::sync::RwLock<()>>,
}

impl ExtentFetcher {
    pub(super) fn new(
        context: &Arc<BlobContext>,
        registrar: &ExtentRegistrar,
        reader: &BlobReader,
        rebuilder: &FragmentRebuilder,
        fetch_rate: Option<ByteCount>,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            registrar: registrar.clone(),
            reader: reader.clone(),
            rebuilder: rebuilder.clone(),
            fetch_rate,
            fetching: Arc::default(),
        }
    }

    /// Returns the fetch statistics.
    #[must_use]
    pub fn stats(&self) -> Fetches {
        let missing = u64::try_from(MISSING.get()).unwrap_or(0);
        Fetches { missing, bytes: FETCHED_BYTES.get() }
    }

    /// Returns the minimum time for fetching `bytes` while the cluster is serving clients.
    #[must_use]
    pub fn min_fetch_time(&self, bytes: ByteCount) -> Duration {
        FetchPace { limit: self.fetch_rate, has_clients: true }.least_time(bytes)
    }

    /// Returns the worker that processes the fetch queue.
    pub(super) fn worker(&self) -> Worker {
        let step: Step<(Self, Laters)> =
            |(fetcher, later)| fetcher.fetch_what_is_due(later).map(Some).boxed();
        let state = (self.clone(), Laters::new());
        Worker::new("extent fetcher", self.once_something_is_queued(), state, step)
            .counting("extents", || FETCHED.get())
    }

    fn once_something_is_queued(&self) -> NextStep {
        NextStep::called(self.context.companion.queued()).within(LOOK_AGAIN).gathering(GATHER)
    }

    async fn fetch_what_is_due(&self, later: &mut Laters) -> NextStep {
        let fetched = self.fetch_queued(&self.context.clock(), later).await;
        if let Err(error) = &fetched {
            tracing::error!(%error, "failed to process the fetch queue");
        }
        self.once_something_is_queued().telling(&fetched)
    }

    /// Makes one pass over the fetch queue.
    async fn fetch_queued(
        &self,
        clock: &Arc<dyn Clock>,
        later: &mut Laters,
    ) -> Result<(), ReplicationError> {
        let is_any = self.count_missing().await? > 0;
        let mut from = is_any.then(Vec::new);
        let mut seen = BTreeMap::new();
        while let Some(start) = from {
            let rows = self.context.coordinator.replica().rows();
            let page = rows.scan_with(move |meta| queue_from(meta, start, PAGE)).await?;
            let now = clock.monotonic();
            let mut due = Vec::new();
            for wanted in page.0 {
                match later.get(&wanted.extent) {
                    Some(waits) if waits.at > now && waits.sources == self.sources_of(&wanted) => {
                        seen.insert(wanted.extent, *waits);
                    }
                    _ => due.push(wanted),
                }
            }
            self.fetch_all(due, later, &mut seen).await?;
            from = page.1;
        }
        if is_any {
            self.count_missing().await?;
        }
        self.context.unfetched.lock().retain(|extent, _| seen.contains_key(extent));
        *later = seen;
        self.rebuilder.settle_fragments().await;
        Ok(())
    }

    fn sources_of(&self, wanted: &Wanted) -> Sources {
        let Ok(layout) = self.context.coordinator.layout() else {
            return Sources { epoch: Epoch::FIRST, live: 0 };
        };
        let nodes = ReplicaSet::of(&layout, wanted.partition);
        let is_up = |node| self.context.coordinator.peers().liveness(node) == Liveness::Up;
        let live = nodes.all().iter().fold(0, |bits, node| (bits << 1) | u64::from(is_up(*node)));
        Sources { epoch: nodes.epoch(), live }
    }

    /// Counts the queued extents and updates the gauges.
    async fn count_missing(&self) -> Result<i64, StoreError> {
        let counted = self.context.coordinator.replica().rows().scan_with(|meta| {
            let mut queued = 0;
            meta.scan(Family::Fetches, &KeyRange::prefix([]), &mut |_, _| {
                queued += 1;
                Visit::Next
            })?;
            Ok(queued)
        });
        let unreferenced =
            i64::try_from(self.context.companion.stranded.unreferenced()).unwrap_or(0);
        UNREFERENCED.set(unreferenced);
        counted.await.inspect(|queued: &i64| MISSING.set((*queued - unreferenced).max(0)))
    }

    fn note_settled(&self, extent: ExtentId) {
        // More extents may have been queued since the last count, so only a new count may set the
        // gauge to zero.
        MISSING.set((MISSING.get() - 1).max(1));
        self.context.unfetched.lock().remove(&extent);
    }

    /// Records a failed fetch whose previous backoff was `waited`, and returns the new backoff.
    fn note_unfetched(&self, extent: ExtentId, why: Unfetched, waited: Duration) -> Duration {
        FAILED.inc();
        let is_news = self.context.unfetched.lock().insert(extent, why) != Some(why);
        let wait = (waited * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        let is_lost =
            why == Unfetched::Nowhere && !self.context.companion.stranded.is_unreferenced(extent);
        if is_lost && wait >= OVERDUE && (is_news || waited < OVERDUE) {
            tracing::warn!(%extent, "found no intact copy of an extent on any node");
        }
        wait
    }

    /// Returns whether this node lacks extents of `partition` that another node may still have.
    ///
    /// # Errors
    /// Returns an error if the fetch queue cannot be read.
    pub async fn has_recoverable_backlog(
        &self,
        partition: Partition,
    ) -> Result<bool, ReplicationError> {
        self.recoverable_backlog_exceeds(partition, 0).await
    }

    /// Behaves like [`ExtentFetcher::has_recoverable_backlog`], but tolerates up to `few` missing
    /// extents.
    ///
    /// # Errors
    /// Returns an error if the fetch queue cannot be read.
    pub async fn recoverable_backlog_exceeds(
        &self,
        partition: Partition,
        few: usize,
    ) -> Result<bool, ReplicationError> {
        self.lacks(partition, few, |why| why != Some(Unfetched::Nowhere)).await
    }

    /// Returns whether `partition` has queued extents that this node has not yet tried to fetch.
    ///
    /// # Errors
    /// Returns an error if the fetch queue cannot be read.
    pub async fn has_untried_fetches(
        &self,
        partition: Partition,
    ) -> Result<bool, ReplicationError> {
        self.lacks(partition, 0, |why| why.is_none()).await
    }

    /// Returns whether `counts` accepts more than `few` queued extents of `partition`, given the
    /// result of each extent's last fetch.
    async fn lacks(
        &self,
        partition: Partition,
        few: usize,
        counts: fn(Option<Unfetched>) -> bool,
    ) -> Result<bool, ReplicationError> {
        let context = Arc::clone(&self.context);
        let rows = self.context.coordinator.replica().rows();
        let lacks = rows.scan_with(move |meta| {
            let mut lacking = 0;
            let range = KeyRange::prefix(partition.to_be_bytes().to_vec());
            meta.scan(Family::Fetches, &range, &mut |key, _| {
                let wanted = Wanted::parse(key).map(|wanted| wanted.extent);
                let last = |extent| context.unfetched.lock().get(&extent).copied();
                let is_garbage =
                    wanted.is_some_and(|it| context.companion.stranded.is_unreferenced(it));
                lacking += usize::from(!is_garbage && counts(wanted.and_then(last)));
                if lacking > few { Visit::Stop } else { Visit::Next }
            })?;
            Ok(lacking > few || has_unflagged_missing_extents(meta)?)
        });
        Ok(lacks.await?)
    }

    /// Fetches the `due` extents with bounded concurrency, and records the retry state of failed
    /// fetches in `seen`.
    async fn fetch_all(
        &self,
        due: Vec<Wanted>,
        later: &Laters,
        seen: &mut Laters,
    ) -> Result<(), ReplicationError> {
        let clock = &*self.context.coordinator.site().clock;
        let mut due = due.into_iter();
        let mut under_way = FuturesUnordered::new();
        loop {
            while under_way.len() < AT_ONCE
                && let Some(wanted) = due.next()
            {
                let sources = self.sources_of(&wanted);
                let fetch =
                    async move { (wanted.extent, sources, self.fetch_paced(&wanted).await) };
                under_way.push(fetch);
            }
            let Some((extent, sources, fetched)) = under_way.next().await else { return Ok(()) };
            let Fetched::Not(why) = fetched? else {
                self.note_settled(extent);
                continue;
            };
            let waited = later.get(&extent).map_or(Duration::ZERO, |later| later.wait);
            let wait = self.note_unfetched(extent, why, waited);
            seen.insert(extent, Later { at: deadline_in(clock, wait), wait, sources });
        }
    }

    /// Fetches one extent and then pauses to limit the impact on clients.
    async fn fetch_paced(&self, wanted: &Wanted) -> Result<Fetched, ReplicationError> {
        let clock = &*self.context.coordinator.site().clock;
        let (begun, deadline) = (clock.monotonic(), deadline_in(clock, FETCH_MAX));
        let fetched = timeout_at(clock, deadline, self.fetch(wanted)).await;
        let fetched = match fetched {
            Some(Ok(fetched)) => fetched,
            Some(Err(error @ ReplicationError::Store(StoreError::Stopped { .. }))) => {
                return Err(error);
            }
            Some(Err(error)) => {
                tracing::warn!(extent = %wanted.extent, %error, "failed to fetch an extent");
                Fetched::Not(Unfetched::Failed)
            }
            None => {
                self.context.segments.abandon(wanted.extent, SHARE);
                Fetched::Not(Unfetched::Failed)
            }
        };
        if let Fetched::Settled(bytes) = fetched {
            let has_clients = !self.context.coordinator.peers().are_idle();
            let pace = FetchPace { limit: self.fetch_rate, has_clients };
            // The concurrent fetches share the rate limit equally.
            let rest =
                pace.rest_after(ByteCount(bytes * AT_ONCE as u64), clock.monotonic().since(begun));
            clock.sleep(rest + self.context.pause_after(0, 1)).await;
        }
        Ok(fetched)
    }

    /// Waits for the fetches in progress and registers the fetched extents.
    ///
    /// # Errors
    /// Returns the errors of [`ExtentRegistrar::register_pending`].
    pub async fn finish_and_register(&self) -> Result<(), ReplicationError> {
        drop(self.fetching.write().await);
        self.registrar.register_pending().await
    }

    async fn fetch(&self, wanted: &Wanted) -> Result<Fetched, ReplicationError> {
        let _fetching = self.fetching.read().await;
        let replica = self.context.coordinator.replica();
        let held = replica.fetch(&wanted.row, wanted.partition, ReadDetail::Record).await?;
        let Some(record) = held.record else {
            let mut batch = Batch::new();
            self.context.companion.stranded.remove(wanted.extent);
            batch.delete(Family::Fetches, wanted.row.stored(wanted.partition));
            replica.rows().commit(batch).await?;
            return Ok(Fetched::Settled(0));
        };
        let row = decode_format::<ExtentRow>(&record)?;
        let wanted_still = row.state == ExtentState::Live;
        let length = self.rebuilder.length_here(wanted.extent, &row);
        if wanted_still && self.check_here(wanted.extent, length).await? == DataPresence::Missing {
            let extent = row.named(wanted.extent);
            let placed = Placed { extent, routing: wanted.row.routing.clone() };
            if let Err(error) = self.bring(&placed, &row).await {
                tracing::debug!(extent = %wanted.extent, %error, "found no reachable intact copy of an extent");
                self.context.companion.stranded.track(
                    (&wanted.row, wanted.partition),
                    &row,
                    Blocked::Fetch,
                );
                let nowhere = matches!(error, BlobError::Nowhere { .. });
                return Ok(Fetched::Not(if nowhere {
                    Unfetched::Nowhere
                } else {
                    Unfetched::Failed
                }));
            }
            FETCHED.inc();
            probe::sometimes("an extent is fetched");
            probe::crash_point("extent fetched but row not yet refreshed");
            FETCHED_BYTES.inc_by(self.rebuilder.length_here(wanted.extent, &row));
        }
        self.context.companion.trust(wanted.extent);
        replica.refresh(&wanted.row, wanted.partition).await?;
        Ok(Fetched::Settled(row.length))
    }

    /// Verifies that all chunks of an extent are stored locally and intact.
    async fn check_here(&self, extent: ExtentId, length: u64) -> Result<DataPresence, StoreError> {
        match self.context.segments.verify(extent, SHARE).await {
            Ok(Some(verified)) if verified.verified_bytes == length => Ok(DataPresence::All),
            Ok(_) | Err(StoreError::Damaged { .. }) => Ok(DataPresence::Missing),
            Err(error) => Err(error),
        }
    }

    /// Copies an extent from nodes that have intact chunks, and seals it locally.
    async fn bring(&self, placed: &Placed, row: &ExtentRow) -> Result<(), BlobError> {
        if let Some(coded) = &row.coded {
            return self.rebuilder.bring_fragment(placed, row, coded).await;
        }
        let (extent, length) = (placed.extent.id, row.length);
        let unreadable = |reason: String| BlobError::Unreadable { extent, reason };
        let record = encode_format(&row.record(&placed.routing))
            .map_err(|error| unreadable(error.to_string()))?;
        let brought = async {
            if length > 0 {
                let segments = self.context.segments.for_repairs();
                // Check for free space first, to avoid transferring data that would be rejected.
                let room = segments.check_headroom(0);
                room.map_err(|error| BlobError::Replication(error.into()))?;
                let mut sink = Sink::log(&segments, extent);
                let n = usize::from(row.n);
                let whole = self.reader.deliver_extent(placed, n, 0..length, &mut sink).await?;
                if !whole {
                    return Err(unreadable(sink.failure()));
                }
            }
            let sealed =
                self.context.segments.seal(extent, SHARE, chunks_of(length), record.into()).await;
            sealed.map_err(|error| BlobError::Replication(error.into()))
        }
        .await;
        if brought.is_err() {
            self.context.segments.abandon(extent, SHARE);
        }
        brought
    }

    /// Returns how long background work should pause after copying `bytes` in the time `took`. The
    /// limits are the same as for repair.
    #[must_use]
    pub fn pause_after_copy(&self, bytes: ByteCount, took: Duration) -> Duration {
        let has_clients = !self.context.coordinator.peers().are_idle();
        FetchPace { limit: self.fetch_rate, has_clients }.rest_after(bytes, took)
    }
}
