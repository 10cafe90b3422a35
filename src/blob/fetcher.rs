//! The fetcher: brings bytes here that this node should hold and does not.
//!
//! # What can go wrong, and what answers it
//! - *The node that sends dies, or its chunk is damaged.* The next one goes on at the same chunk;
//!   what is good here already is read here.
//! - *Nobody has the bytes now.* The fetch stays queued, durable, and is tried again later and
//!   later, up to [`BACKOFF_MAX`]. It is retried at once when a node returns or the partition is reassigned.
//! - *No object refers to the bytes.* They stay queued and do not count as missing: see `stranded`.
//! - *Nobody ever will*: the only node that had them lost its disks, or its copy rotted before
//!   another was made. They stay queued until the collector frees them, and keep nobody from
//!   being rebuilt ([`ExtentFetcher::has_recoverable_backlog`]).
//! - *This node dies in the middle.* Chunks without a seal are nothing; the fetch begins anew.
//! - *The extent goes meanwhile.* Its row says so when the bytes are sealed, and they are
//!   forgotten again.
//! - *A disk of terabytes is refilled.* A few extents at once, each through a bounded window that
//!   this node empties at the pace of its disk, with pauses that grow with what clients wait for.
//! - *A damaged extent turns out to be good* (a cable, a lie of the disk's cache). All chunks are
//!   read first; what is good is not fetched.
//! - *This disk is nearly full.* Fetches may use half of the room that is kept from clients; then
//!   they wait until compactions gave some back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::codec::{decode_format, encode_format};
use crate::env::{Clock, Monotonic, Next, Step, Worker, deadline_in, metrics, probe, timeout_at};
use crate::membership::Liveness;
use crate::replication::{BytesHere, Keepers, ReplicationError, Want};
use crate::ring::{Epoch, Partition};
use crate::store::{Batch, Family, KeyRange, StoreError, Visit, lacks_unflagged};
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
    metrics::gauge("quorate_extents_missing", "Extents that this node should hold and does not.")
});

static UNREFERENCED: std::sync::LazyLock<prometheus::IntGauge> = std::sync::LazyLock::new(|| {
    metrics::gauge(
        "quorate_extents_unreferenced",
        "Extents that this node failed to fetch and that no object refers to, such as those of failed PUTs.",
    )
});

static FETCHED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter("quorate_extents_fetched_total", "Extents whose bytes were fetched.")
});

static FETCHED_BYTES: std::sync::LazyLock<prometheus::IntCounter> =
    std::sync::LazyLock::new(|| {
        metrics::counter("quorate_fetched_bytes_total", "Bytes of extents that were fetched.")
    });

static FAILED: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter("quorate_fetches_failed_total", "Fetches that found no good copy.")
});

/// Extents fetched at once.
const AT_ONCE: usize = 4;

/// Queued extents looked at in one go.
const PAGE: usize = 256;

/// Between two looks through the queue.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

/// A pause in which what was just queued becomes durable, or what is on its way here comes.
const GATHER: Duration = Duration::from_millis(500);

/// Before a fetch is tried again, at first and at most.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// Bytes that nobody has are worth a warning once their fetch waits so long. Before, they have mostly just been freed,
/// and the row that says so is on its way here.
const OVERDUE: Duration = Duration::from_secs(60);

/// The longest that one extent may take.
const FETCH_MAX: Duration = Duration::from_secs(300);

/// When an extent is to be tried next.
#[derive(Clone, Copy)]
struct Later {
    at: Monotonic,
    wait: Duration,
    /// The state of the cluster before the fetch failed. The backoff holds only while it is unchanged.
    sources: Sources,
}

/// The state that decides which nodes can provide an extent.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Sources {
    epoch: Epoch,
    /// One bit for each node of the partition's preference list that is up.
    live: u64,
}

/// When each extent that could not be fetched is to be tried next.
type Laters = BTreeMap<ExtentId, Later>;

/// What became of one fetch.
enum Fetched {
    /// The bytes are here, or are not wanted any more.
    Settled(u64),
    Not(Unfetched),
}

/// How fetching goes on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fetches {
    /// Extents that it should hold and does not.
    pub missing: u64,
    /// Bytes that came since it was started.
    pub bytes: u64,
}

/// Repairs the extents in the fetch queue from other nodes. Cloning is cheap.
#[derive(Clone)]
pub struct ExtentFetcher {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
    reader: BlobReader,
    rebuilder: FragmentRebuilder,
    fetch_rate: Option<ByteCount>,
    /// Shared by the fetches that are under way.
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

    /// How fetching goes.
    #[must_use]
    pub fn stats(&self) -> Fetches {
        let missing = u64::try_from(MISSING.get()).unwrap_or(0);
        Fetches { missing, bytes: FETCHED_BYTES.get() }
    }

    /// How long this node takes at least to fetch so many bytes while the cluster has clients.
    #[must_use]
    pub fn min_fetch_time(&self, bytes: ByteCount) -> Duration {
        FetchPace { limit: self.fetch_rate, has_clients: true }.least_time(bytes)
    }

    /// Fetches what is queued.
    pub(super) fn worker(&self) -> Worker {
        let step: Step<(Self, Laters)> =
            |(fetcher, later)| fetcher.fetch_what_is_due(later).map(Some).boxed();
        let state = (self.clone(), Laters::new());
        Worker::new("extent fetcher", self.once_something_is_queued(), state, step)
            .counting("extents", || FETCHED.get())
    }

    fn once_something_is_queued(&self) -> Next {
        Next::called(self.context.companion.queued()).within(LOOK_AGAIN).gathering(GATHER)
    }

    async fn fetch_what_is_due(&self, later: &mut Laters) -> Next {
        let fetched = self.fetch_queued(&self.context.clock(), later).await;
        if let Err(error) = &fetched {
            tracing::error!(%error, "the queue of fetches cannot be worked on");
        }
        self.once_something_is_queued().telling(&fetched)
    }

    /// Goes once through the queue.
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
        let nodes = Keepers::of(&layout, wanted.partition);
        let is_up = |node| self.context.coordinator.peers().liveness(node) == Liveness::Up;
        let live = nodes.all().iter().fold(0, |bits, node| (bits << 1) | u64::from(is_up(*node)));
        Sources { epoch: nodes.epoch(), live }
    }

    /// Counts what is queued, and lets the metric say so.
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
        // More may have been queued since the count: only the next one can say that none is left.
        MISSING.set((MISSING.get() - 1).max(1));
        self.context.unfetched.lock().remove(&extent);
    }

    /// Notes why an extent did not come after it had `waited` so long, and says how long it waits now.
    fn note_unfetched(&self, extent: ExtentId, why: Unfetched, waited: Duration) -> Duration {
        FAILED.inc();
        let is_news = self.context.unfetched.lock().insert(extent, why) != Some(why);
        let wait = (waited * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        let is_lost =
            why == Unfetched::Nowhere && !self.context.companion.stranded.is_unreferenced(extent);
        if is_lost && wait >= OVERDUE && (is_news || waited < OVERDUE) {
            tracing::warn!(%extent, "no node that may have an extent's bytes has a good copy");
        }
        wait
    }

    /// Whether this node lacks bytes of a partition that somebody may have.
    ///
    /// # Errors
    /// If the queue cannot be read.
    pub async fn has_recoverable_backlog(
        &self,
        partition: Partition,
    ) -> Result<bool, ReplicationError> {
        self.recoverable_backlog_exceeds(partition, 0).await
    }

    /// As [`ExtentFetcher::has_recoverable_backlog`], if so `few` are no matter.
    ///
    /// # Errors
    /// If storage fails.
    pub async fn recoverable_backlog_exceeds(
        &self,
        partition: Partition,
        few: usize,
    ) -> Result<bool, ReplicationError> {
        self.lacks(partition, few, |why| why != Some(Unfetched::Nowhere)).await
    }

    /// Whether bytes of a partition are queued that this node has not even tried to fetch.
    ///
    /// # Errors
    /// If storage fails.
    pub async fn has_untried_fetches(
        &self,
        partition: Partition,
    ) -> Result<bool, ReplicationError> {
        self.lacks(partition, 0, |why| why.is_none()).await
    }

    /// Whether more than `few` queued extents of a partition count, by what became of their last fetch.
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
            Ok(lacking > few || lacks_unflagged(meta)?)
        });
        Ok(lacks.await?)
    }

    /// Fetches these, a few at once, and notes in `seen` which to try again.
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

    /// Fetches one extent, then pauses so that clients do not feel it.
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
                tracing::warn!(extent = %wanted.extent, %error, "an extent cannot be fetched");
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
            // Each of those that fetch at once has its part of the rate.
            let rest =
                pace.rest_after(ByteCount(bytes * AT_ONCE as u64), clock.monotonic().since(begun));
            clock.sleep(rest + self.context.pause_after(0, 1)).await;
        }
        Ok(fetched)
    }

    /// Waits for the fetches that are under way, and registers what they brought.
    ///
    /// # Errors
    /// As [`ExtentRegistrar::register_pending`].
    pub async fn finish_and_register(&self) -> Result<(), ReplicationError> {
        drop(self.fetching.write().await);
        self.registrar.register_pending().await
    }

    async fn fetch(&self, wanted: &Wanted) -> Result<Fetched, ReplicationError> {
        let _fetching = self.fetching.read().await;
        let replica = self.context.coordinator.replica();
        let held = replica.fetch(&wanted.row, wanted.partition, Want::Record).await?;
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
        if wanted_still && self.check_here(wanted.extent, length).await? == BytesHere::Missing {
            let extent = row.named(wanted.extent);
            let placed = Placed { extent, routing: wanted.row.routing.clone() };
            if let Err(error) = self.bring(&placed, &row).await {
                tracing::debug!(extent = %wanted.extent, %error, "no good copy within reach");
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
            probe::crash_point("extent fetched, row not refreshed");
            FETCHED_BYTES.inc_by(self.rebuilder.length_here(wanted.extent, &row));
        }
        self.context.companion.trust(wanted.extent);
        replica.refresh(&wanted.row, wanted.partition).await?;
        Ok(Fetched::Settled(row.length))
    }

    /// Whether all chunks of an extent are here and good.
    async fn check_here(&self, extent: ExtentId, length: u64) -> Result<BytesHere, StoreError> {
        match self.context.segments.verify(extent, SHARE).await {
            Ok(Some(verified)) if verified.verified_bytes == length => Ok(BytesHere::All),
            Ok(_) | Err(StoreError::Damaged { .. }) => Ok(BytesHere::Missing),
            Err(error) => Err(error),
        }
    }

    /// Brings an extent's bytes here, from whoever has a good copy, and seals them.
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
                // Nobody need send what would be refused.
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

    /// How long background work should rest after copying `bytes` in the time that it `took`. The limits are those
    /// of repair.
    #[must_use]
    pub fn pause_after_copy(&self, bytes: ByteCount, took: Duration) -> Duration {
        let has_clients = !self.context.coordinator.peers().are_idle();
        FetchPace { limit: self.fetch_rate, has_clients }.rest_after(bytes, took)
    }
}
