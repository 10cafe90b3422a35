//! The extent fetcher. When this node lacks an extent that it should store, the fetcher copies that
//! extent from another node.
//!
//! # Failure handling
//! - *The source node crashes or has a corrupt chunk.* The fetch resumes at the same chunk on the
//!   next node. Chunks that are intact locally are read locally.
//! - *No node can provide the bytes now.* The fetch stays in the durable queue and is retried with
//!   exponential backoff (see [`BACKOFF`]). It is retried immediately when a node returns or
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
//! - *A multi-terabyte disk must be refilled.* A few extents per disk are fetched at a time, each
//!   through a bounded window that drains at the speed of the local disk. The pauses between
//!   fetches grow with client load.
//! - *A suspect extent turns out to be intact*, for example after a cable or disk cache fault. All
//!   local chunks are verified first, and an intact extent is not fetched.
//! - *The local disk is nearly full.* Fetches may use one segment of the free space reserve. They
//!   then wait until compaction frees space.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::Semaphore;

use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::{
    Monotonic, NextStep, PerNode, Step, Worker, deadline_in, log, metrics, probe, timeout_at,
};
use quorate_base::ring::{Epoch, Partition};
use quorate_base::types::{ByteCount, ExponentialBackoff, ExtentId};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{
    DataPresence, KeyIntervals, ReadDetail, ReplicaSet, ReplicationError, TableId, scan_ranges,
};
use quorate_macros::boxed;
use quorate_store::{
    Batch, Family, FamilyVersion, KeyRange, StoreError, Visit, has_unflagged_missing_extents,
};

use super::context::{BlobContext, FetchFailure};
use super::erasure::FragmentRebuilder;
use super::error::BlobError;
use super::extent::{LOCAL_SLOT, chunk_count};
use super::extent_row::{ExtentRow, ExtentState};
use super::fetch_order::RepairOrder;
use super::fetch_queue::{FetchEntry, read_queue_page};
use super::fetch_stats::{FetchCounters, FetchStats};
use super::fetch_throttle::FetchThrottle;
use super::reader::BlobReader;
use super::registrar::ExtentRegistrar;
use super::sink::{PlacedExtent, Sink};
use super::stranded::BlockedOperation;

static UNREFERENCED: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_extents_unreferenced",
        "Number of extents that this node failed to fetch and that no object refers to, such as \
         those of failed PUTs.",
    )
});

static FETCHED: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_extents_fetched_total",
        "Number of extents that this node fetched for repair or rebalancing.",
    )
});

static FAILED: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_fetches_failed_total",
        "Number of extent fetches that failed, for example because no intact copy was reachable.",
    )
});

/// Maximum total size of the concurrent fetches, in KiB.
const IN_FLIGHT_KIB_MAX: u32 = 512 << 10;

/// Number of queue entries read per scan, for each concurrent fetch.
const PAGE_ENTRIES_PER_FETCH: usize = 64;

/// Polling interval of the fetch queue.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Delay after a wake-up, which lets new queue entries become durable and in-flight writes arrive.
const BATCH_DELAY: Duration = Duration::from_millis(500);

/// Delays after failed fetches of an extent.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(2), Duration::from_secs(600));

/// The backoff at which the fetcher warns that an extent has no intact copy. At shorter backoffs,
/// the extent has usually just been freed and its tombstone has not arrived yet.
const LOSS_WARNING_DELAY: Duration = Duration::from_secs(60);

/// Timeout for fetching one extent.
const FETCH_TIMEOUT: Duration = Duration::from_secs(300);

/// The retry state of a failed fetch.
#[derive(Clone)]
struct Backoff {
    entry: FetchEntry,
    at: Monotonic,
    wait: Duration,
    /// The state of the cluster before the fetch failed. The backoff applies only while that state
    /// is unchanged.
    sources: Sources,
}

/// The cluster state that determines which nodes can provide an extent.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Sources {
    epoch: Epoch,
    /// One bit for each node in the partition's preference list. The bit is set if the node is up.
    live: u64,
}

/// The retry state of each extent whose fetch failed.
type Backoffs = BTreeMap<ExtentId, Backoff>;

/// The result of the last pass over the fetch queue.
#[derive(Default)]
struct LastPass {
    backoffs: Backoffs,
    /// The version of the queue, if that version held only the extents in `backoffs`.
    settled: Option<FamilyVersion>,
}

/// The outcome of one fetch.
enum FetchOutcome {
    /// The extent is now stored locally or is no longer needed. The value is the byte count for
    /// throttling.
    Done(u64),
    Failed(FetchFailure),
}

/// The component that repairs queued extents by copying them from other nodes. Cloning is cheap.
#[derive(Clone)]
pub struct ExtentFetcher {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
    reader: BlobReader,
    rebuilder: FragmentRebuilder,
    /// A lock that every fetch in progress holds in shared mode.
    fetching: Arc<tokio::sync::RwLock<()>>,
    stats: Arc<FetchCounters>,
}

impl ExtentFetcher {
    pub(super) fn new(
        context: &Arc<BlobContext>,
        registrar: &ExtentRegistrar,
        reader: &BlobReader,
        rebuilder: &FragmentRebuilder,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            registrar: registrar.clone(),
            reader: reader.clone(),
            rebuilder: rebuilder.clone(),
            fetching: Arc::default(),
            stats: Arc::default(),
        }
    }

    /// Returns the fetch statistics.
    #[must_use]
    pub fn stats(&self) -> FetchStats {
        self.stats.get()
    }

    /// Returns the minimum time for fetching `bytes` while the cluster is serving clients.
    #[must_use]
    pub fn min_fetch_time(&self, bytes: ByteCount) -> Duration {
        FetchThrottle { has_clients: true, ..self.context.fetch_throttle() }.min_duration(bytes)
    }

    /// Returns the worker that processes the fetch queue.
    pub(super) fn worker(&self) -> Worker {
        let step: Step<(Self, LastPass)> =
            |(fetcher, last)| fetcher.run_step(last).map(Some).boxed();
        let state = (self.clone(), LastPass::default());
        Worker::new("extent fetcher", self.when_queued(), state, step)
            .counting("extents", || FETCHED.get())
    }

    fn when_queued(&self) -> NextStep {
        NextStep::called(self.context.hook.queued()).within(POLL_INTERVAL).gathering(BATCH_DELAY)
    }

    async fn run_step(&self, last: &mut LastPass) -> NextStep {
        let version = self.context.coordinator.replica().rows().edition(Family::Fetches);
        let is_unchanged = version.is_some() && version == last.settled;
        let queued = match is_unchanged && last.backoffs.values().all(|it| self.is_waiting(it)) {
            true => Ok(last.backoffs.len()),
            false => self.fetch_queued(&mut last.backoffs).await,
        };
        last.settled =
            version.filter(|_| queued.as_ref().is_ok_and(|it| *it == last.backoffs.len()));
        match &queued {
            Ok(queued) => self.update_gauges(*queued),
            Err(error) => log::error!(%error, "failed to process the fetch queue"),
        }
        match (&queued, self.rebuilder.recheck_unconfirmed().await) {
            (Ok(0), 0) => self.when_queued().unless_idle(),
            _ => self.when_queued().with_error_of(&queued),
        }
    }

    fn is_waiting(&self, backoff: &Backoff) -> bool {
        backoff.at > self.context.clock().monotonic()
            && backoff.sources == self.sources_of(&backoff.entry)
    }

    fn concurrency(&self) -> usize {
        self.context.fetch_throttle().concurrency(self.context.segments.logs().len())
    }

    /// Makes one pass over the fetch queue, starting with the least redundant partitions.
    /// Returns the number of entries that remain.
    async fn fetch_queued(&self, backoffs: &mut Backoffs) -> Result<usize, ReplicationError> {
        let has_queued = self.count_missing().await? > 0;
        let is_up = |node| !self.context.live_nodes(&[node]).is_empty();
        let layout = self.context.coordinator.layout().ok().filter(|_| has_queued);
        let order = layout.as_deref().map(|it| RepairOrder::of(it, is_up)).unwrap_or_default();
        let urgency_of = |entry: &FetchEntry| {
            let partition =
                layout.as_deref().map(|it| entry.row.partition_near(it, entry.partition));
            order.urgency(partition.unwrap_or(entry.partition))
        };
        let mut next_backoffs = BTreeMap::new();
        for urgency in order.levels() {
            let mut from = has_queued.then(Vec::new);
            while let Some(start) = from {
                let rows = self.context.coordinator.replica().rows();
                let size = PAGE_ENTRIES_PER_FETCH * self.concurrency();
                let page = rows.scan_with(move |meta| read_queue_page(meta, start, size));
                let (mut entries, next) = page.await?;
                entries.retain(|entry| urgency_of(entry) == urgency);
                let is_waiting = |it: &FetchEntry| {
                    backoffs.get(&it.extent).is_some_and(|it| self.is_waiting(it))
                };
                let (waiting, due): (Vec<_>, Vec<_>) = entries.into_iter().partition(is_waiting);
                let waiting = waiting.iter().filter_map(|it| backoffs.get_key_value(&it.extent));
                next_backoffs.extend(waiting.map(|(extent, backoff)| (*extent, backoff.clone())));
                self.fetch_all(due, backoffs, &mut next_backoffs).await?;
                from = next;
            }
        }

        self.context.fetch_failures.lock().retain(|extent, _| next_backoffs.contains_key(extent));
        *backoffs = next_backoffs;
        Ok(if has_queued { self.count_missing().await? } else { 0 })
    }

    fn sources_of(&self, entry: &FetchEntry) -> Sources {
        let Ok(layout) = self.context.coordinator.layout() else {
            return Sources { epoch: Epoch::FIRST, live: 0 };
        };
        let nodes = ReplicaSet::of(&layout, entry.row.partition_near(&layout, entry.partition));
        let is_up = |node| self.context.coordinator.peers().liveness(node) == Liveness::Up;
        let live = nodes.all().iter().fold(0, |bits, node| (bits << 1) | u64::from(is_up(*node)));
        Sources { epoch: nodes.epoch(), live }
    }

    /// Counts the queued extents and updates the gauges.
    async fn count_missing(&self) -> Result<usize, StoreError> {
        let counted = self.context.coordinator.replica().rows().scan_with(|meta| {
            let mut queued = 0;
            meta.scan(Family::Fetches, &KeyRange::prefix([]), &mut |_, _| {
                queued += 1;
                Visit::Next
            })?;
            Ok(queued)
        });
        counted.await.inspect(|queued| self.update_gauges(*queued))
    }

    fn update_gauges(&self, queued: usize) {
        let unreferenced = self.context.hook.stranded.unreferenced();
        UNREFERENCED.set(i64::try_from(unreferenced).unwrap_or(i64::MAX));
        self.stats.update_missing(|_| (queued as u64).saturating_sub(unreferenced));
    }

    fn record_success(&self, extent: ExtentId) {
        // More extents may have been queued since the last count, so only a new count may set the
        // gauge to zero.
        self.stats.update_missing(|missing| missing.saturating_sub(1).max(1));
        self.context.fetch_failures.lock().remove(&extent);
    }

    /// Records a failed fetch whose previous backoff was `waited`, and returns the new backoff.
    fn record_failure(
        &self,
        extent: ExtentId,
        failure: FetchFailure,
        waited: Duration,
    ) -> Duration {
        FAILED.inc();
        let is_new_failure =
            self.context.fetch_failures.lock().insert(extent, failure) != Some(failure);
        let wait = BACKOFF.after(waited);
        let is_lost = failure == FetchFailure::NoIntactCopy
            && !self.context.hook.stranded.is_unreferenced(extent);
        if is_lost && wait >= LOSS_WARNING_DELAY && (is_new_failure || waited < LOSS_WARNING_DELAY)
        {
            log::warn!(%extent, "found no intact copy of an extent on any node");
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

    /// Behaves like [`ExtentFetcher::has_recoverable_backlog`], but tolerates up to `tolerated`
    /// missing extents.
    ///
    /// # Errors
    /// Returns an error if the fetch queue cannot be read.
    #[boxed]
    pub async fn recoverable_backlog_exceeds(
        &self,
        partition: Partition,
        tolerated: usize,
    ) -> Result<bool, ReplicationError> {
        self.backlog_exceeds(partition, tolerated, |failure| {
            failure != Some(FetchFailure::NoIntactCopy)
        })
        .await
    }

    /// Returns whether `partition` has queued extents that this node has not yet tried to fetch.
    ///
    /// # Errors
    /// Returns an error if the fetch queue cannot be read.
    pub async fn has_untried_fetches(
        &self,
        partition: Partition,
    ) -> Result<bool, ReplicationError> {
        self.backlog_exceeds(partition, 0, |failure| failure.is_none()).await
    }

    /// Returns whether more than `tolerated` queued extents of `partition` satisfy the predicate
    /// `counts`. The predicate receives the reason why the extent's last fetch failed, if it
    /// failed.
    #[boxed]
    async fn backlog_exceeds(
        &self,
        partition: Partition,
        tolerated: usize,
        counts: fn(Option<FetchFailure>) -> bool,
    ) -> Result<bool, ReplicationError> {
        let context = Arc::clone(&self.context);
        let rows = self.context.coordinator.replica().rows();
        let layout = self.context.coordinator.layout()?;
        let ranges = KeyIntervals::of(&layout, partition, TableId::Extents).stored_ranges(b"");
        let exceeded = rows.scan_with(move |meta| {
            let mut count = 0;
            scan_ranges(meta, Family::Fetches, &ranges, &mut |key, _| {
                let entry = FetchEntry::parse(key).map(|entry| entry.extent);
                let last = |extent| context.fetch_failures.lock().get(&extent).copied();
                let is_garbage = entry.is_some_and(|it| context.hook.stranded.is_unreferenced(it));
                count += usize::from(!is_garbage && counts(entry.and_then(last)));
                if count > tolerated { Visit::Stop } else { Visit::Next }
            })?;
            Ok(count > tolerated || has_unflagged_missing_extents(meta)?)
        });
        Ok(exceeded.await?)
    }

    /// Fetches the `due` extents with bounded concurrency, and records the retry state of failed
    /// fetches in `next_backoffs`.
    async fn fetch_all(
        &self,
        due: Vec<FetchEntry>,
        backoffs: &Backoffs,
        next_backoffs: &mut Backoffs,
    ) -> Result<(), ReplicationError> {
        let clock = &*self.context.coordinator.context().clock;
        let (mut due, concurrency) = (due.into_iter(), self.concurrency());
        let window = &Semaphore::new(IN_FLIGHT_KIB_MAX as usize);
        let mut in_flight = FuturesUnordered::new();
        loop {
            while in_flight.len() < concurrency
                && let Some(entry) = due.next()
            {
                let sources = self.sources_of(&entry);
                let fetch = async move {
                    let _permit = window.acquire_many(self.expected_kib(&entry).await).await;
                    (self.fetch_throttled(&entry).await, entry, sources)
                };
                in_flight.push(fetch);
            }
            let Some((fetched, entry, sources)) = in_flight.next().await else { return Ok(()) };
            let extent = entry.extent;
            let FetchOutcome::Failed(failure) = fetched? else {
                self.record_success(extent);
                continue;
            };
            let waited = backoffs.get(&extent).map_or(Duration::ZERO, |backoffs| backoffs.wait);
            let wait = self.record_failure(extent, failure, waited);
            next_backoffs
                .insert(extent, Backoff { entry, at: deadline_in(clock, wait), wait, sources });
        }
    }

    /// Returns the size of this node's part of an extent. An unreadable row counts as empty, because
    /// its fetch fails at once.
    async fn expected_kib(&self, entry: &FetchEntry) -> u32 {
        let replica = self.context.coordinator.replica();
        let stored = replica.fetch(&entry.row, entry.partition, ReadDetail::Record).await;
        let row = stored.ok().and_then(|it| decode_format::<ExtentRow>(&it.record?).ok());
        let bytes =
            row.map_or(0, |row| row.length / row.coded.map_or(1, |it| it.code.data() as u64));
        u32::try_from(bytes >> 10).unwrap_or(u32::MAX).min(IN_FLIGHT_KIB_MAX)
    }

    /// Fetches one extent and then pauses to limit the impact on clients.
    async fn fetch_throttled(&self, entry: &FetchEntry) -> Result<FetchOutcome, ReplicationError> {
        let clock = &*self.context.coordinator.context().clock;
        let (started, deadline) = (clock.monotonic(), deadline_in(clock, FETCH_TIMEOUT));
        let fetched = timeout_at(clock, deadline, Box::pin(self.fetch(entry))).await;
        let fetched = match fetched {
            Some(Ok(fetched)) => fetched,
            Some(Err(error @ ReplicationError::Store(StoreError::Stopped { .. }))) => {
                return Err(error);
            }
            Some(Err(error)) => {
                log::warn!(extent = %entry.extent, %error, "failed to fetch an extent");
                FetchOutcome::Failed(FetchFailure::Failed)
            }
            None => {
                self.context.segments.abandon(entry.extent, LOCAL_SLOT);
                FetchOutcome::Failed(FetchFailure::Failed)
            }
        };
        if let FetchOutcome::Done(bytes) = fetched {
            let (throttle, now) = (self.context.fetch_throttle(), clock.monotonic());
            let paced =
                self.context.fetch_pacer.charge(started, throttle.min_duration(ByteCount(bytes)));
            let pause = throttle.pause_for_clients(now.since(started)).max(paced.since(now));
            clock.sleep(pause + self.context.pause_after(0, 1)).await;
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

    async fn fetch(&self, entry: &FetchEntry) -> Result<FetchOutcome, ReplicationError> {
        let _fetching = self.fetching.read().await;
        let replica = self.context.coordinator.replica();
        let stored = replica.fetch(&entry.row, entry.partition, ReadDetail::Record).await?;
        let Some(record) = stored.record else {
            let mut batch = Batch::new();
            self.context.hook.stranded.remove(entry.extent);
            batch.delete(Family::Fetches, entry.row.stored(entry.partition));
            replica.rows().commit(batch).await?;
            return Ok(FetchOutcome::Done(0));
        };
        let row = decode_format::<ExtentRow>(&record)?;
        let is_live = row.state == ExtentState::Live;
        let length = self.rebuilder.local_length(entry.extent, &row).await;
        let mut bytes = row.length;
        if is_live && self.verify_local(entry.extent, length).await? == DataPresence::Missing {
            // Anti-entropy can deliver the row while the PUT is still sending the bytes.
            let Some(_write_guard) = self.context.begin_write(entry.extent) else {
                return Ok(FetchOutcome::Failed(FetchFailure::Failed));
            };
            let extent = row.named(entry.extent);
            let placed = PlacedExtent { extent, routing: entry.row.routing.clone() };
            if let Err(error) = self.copy_extent(&placed, &row).await.map(|copied| bytes = copied) {
                log::debug!(extent = %entry.extent, %error, "found no reachable intact copy of an extent");
                self.context.hook.stranded.track(
                    (&entry.row, entry.row.partition(&*self.context.coordinator.layout()?)),
                    &row,
                    BlockedOperation::Fetch,
                );
                let is_lost = matches!(error, BlobError::Nowhere { .. });
                return Ok(FetchOutcome::Failed(if is_lost {
                    FetchFailure::NoIntactCopy
                } else {
                    FetchFailure::Failed
                }));
            }
            FETCHED.inc();
            probe::sometimes("an extent is fetched");
            probe::crash_point("extent fetched but row not yet refreshed");
            let bytes = self.rebuilder.local_length(entry.extent, &row).await;
            // The fragment may already have been removed again, and then has no length.
            self.stats.add_bytes(if bytes == u64::MAX { 0 } else { bytes });
        }
        self.context.hook.clear_suspect(entry.extent);
        replica.refresh(&entry.row, entry.partition).await?;
        Ok(FetchOutcome::Done(bytes))
    }

    /// Verifies that all chunks of an extent are stored locally and intact.
    async fn verify_local(
        &self,
        extent: ExtentId,
        length: u64,
    ) -> Result<DataPresence, StoreError> {
        match self.context.segments.verify(extent, LOCAL_SLOT).await {
            Ok(Some(verified)) if verified.verified_bytes == length => Ok(DataPresence::All),
            Ok(_) | Err(StoreError::Damaged { .. }) => Ok(DataPresence::Missing),
            Err(error) => Err(error),
        }
    }

    /// Copies an extent from nodes that have intact chunks, and seals it locally. Returns the
    /// number of bytes that count toward the fetch rate.
    async fn copy_extent(&self, placed: &PlacedExtent, row: &ExtentRow) -> Result<u64, BlobError> {
        if let Some(coded) = &row.coded {
            return self.rebuilder.rebuild_fragment(placed, row, coded).await;
        }
        let (extent, length) = (placed.extent.id, row.length);
        let unreadable = |reason: String| BlobError::Unreadable { extent, reason };
        let record = encode_format(&row.record(&placed.routing))
            .map_err(|error| unreadable(error.to_string()))?;
        let result = async {
            if length > 0 {
                let segments = self.context.segments.for_repairs();
                // Check for free space first, to avoid transferring data that would be rejected.
                let headroom = segments.check_headroom(0);
                headroom.map_err(|error| BlobError::Replication(error.into()))?;
                let mut sink = Sink::log(&segments, extent);
                let n = usize::from(row.n);
                let is_complete =
                    self.reader.deliver_extent(placed, n, 0..length, &mut sink).await?;
                if !is_complete {
                    return Err(unreadable(sink.failure()));
                }
            }
            let sealed = self
                .context
                .segments
                .seal(extent, LOCAL_SLOT, chunk_count(length), record.into())
                .await;
            sealed.map_err(|error| BlobError::Replication(error.into()))
        }
        .await;
        if result.is_err() {
            self.context.segments.abandon(extent, LOCAL_SLOT);
        }
        result.map(|()| length)
    }

    /// Returns how long background work should pause after a copy of `bytes` that lasted `elapsed`.
    /// The limits are the same as for repair.
    #[must_use]
    pub fn pause_after_copy(&self, bytes: ByteCount, elapsed: Duration) -> Duration {
        self.context.fetch_throttle().pause_after(bytes, elapsed)
    }
}
