//! The hot range cache. A byte range that many clients request concurrently is read once and
//! shared.
//!
//! Entries are keyed by extent ids, and extents are immutable. Every request reads the object
//! record before it reaches this cache, so a cached entry is never stale at any consistency level.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, Shared};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use quorate_base::env::{Monotonic, metrics};
use quorate_base::types::{ByteCount, ExtentId};

use super::error::BlobError;
use super::extent::{CHUNK_BYTES, ExtentRef};

/// Number of requests within [`PERIOD`] at which a range becomes hot.
const HOT_REQUESTS_MIN: u32 = 8;

/// Length of a counting period. The first read after a period resets the counts and evicts the
/// ranges that were not hot.
const PERIOD: Duration = Duration::from_secs(1);

/// Maximum number of ranges tracked in one period.
const TRACKED_RANGES_MAX: usize = 4_096;

static SHARED: LazyLock<prometheus::IntCounter> = LazyLock::new(|| {
    metrics::counter(
        "quorate_reads_shared_total",
        "Number of downloads served from the hot range cache, which shares one read among \
         several requests.",
    )
});

type Chunks = BoxStream<'static, Result<Bytes, BlobError>>;

/// The cache key, which is a byte range of a body.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RangeKey {
    extents: Vec<ExtentId>,
    start: u64,
    end: u64,
}

/// The chunks of a cached range. They count against the memory limit until the last client has
/// received them.
struct CachedRange {
    chunks: Vec<Bytes>,
    _permit: OwnedSemaphorePermit,
}

type SharedRead = Shared<BoxFuture<'static, Result<Arc<CachedRange>, BlobError>>>;

/// The cache of this node's most requested ranges.
pub(super) struct HotRanges {
    /// The memory limit. A single range may use at most half of it.
    memory: ByteCount,
    /// The available memory, with one permit per KiB.
    permits: Arc<Semaphore>,
    counts: Mutex<RequestCounts>,
}

#[derive(Default)]
struct RequestCounts {
    since: Option<Monotonic>,
    ranges: BTreeMap<RangeKey, Demand>,
}

#[derive(Default)]
struct Demand {
    requests: u32,
    shared_read: Option<SharedRead>,
}

impl HotRanges {
    /// Creates a cache that uses at most `memory`.
    pub(super) fn new(memory: ByteCount) -> Self {
        let permits = Arc::new(Semaphore::new(memory.as_usize() >> 10));
        Self { memory, permits, counts: Mutex::default() }
    }

    /// Returns the bytes of `range` in `extents`, either from the cache or by calling `read`.
    pub(super) fn read(
        &self,
        extents: &[ExtentRef],
        range: &Range<u64>,
        now: Monotonic,
        read: impl FnOnce() -> Chunks,
    ) -> Chunks {
        // Each end of the range may be a slice that keeps a whole chunk in memory.
        let bytes = range.end.saturating_sub(range.start).saturating_add(2 * CHUNK_BYTES as u64);
        let bytes = bytes.min(extents.iter().map(|extent| extent.length).sum());
        let mut counts = self.counts.lock();
        counts.advance_period(now);
        let extents = extents.iter().map(|extent| extent.id);
        let key = || RangeKey { extents: extents.collect(), start: range.start, end: range.end };
        let Some(demand) = (bytes <= self.memory.0 / 2).then(key).and_then(|key| counts.count(key))
        else {
            drop(counts);
            return read();
        };
        let has_failed = |shared_read: &&SharedRead| shared_read.peek().is_some_and(Result::is_err);
        if let Some(shared_read) =
            demand.shared_read.as_ref().filter(|shared_read| !has_failed(shared_read))
        {
            SHARED.inc();
            return stream_chunks(shared_read.clone());
        }
        let kib = u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX);
        let permit = (demand.requests >= HOT_REQUESTS_MIN)
            .then(|| Arc::clone(&self.permits).try_acquire_many_owned(kib));
        let Some(Ok(permit)) = permit else {
            drop(counts);
            return read();
        };
        let shared_read =
            read().try_collect().map_ok(|chunks| Arc::new(CachedRange { chunks, _permit: permit }));
        stream_chunks(demand.shared_read.insert(shared_read.boxed().shared()).clone())
    }
}

impl RequestCounts {
    /// Starts a new counting period if the current one has ended.
    fn advance_period(&mut self, now: Monotonic) {
        let age = now.since(*self.since.get_or_insert(now));
        if age >= PERIOD {
            self.since = Some(now);
            let is_hot =
                |demand: &mut Demand| std::mem::take(&mut demand.requests) >= HOT_REQUESTS_MIN;
            self.ranges.retain(|_, demand| is_hot(demand) && age < PERIOD * 2);
        }
    }

    /// Counts a request. Returns `None` if too many other ranges are being tracked.
    fn count(&mut self, key: RangeKey) -> Option<&mut Demand> {
        if self.ranges.len() >= TRACKED_RANGES_MAX && !self.ranges.contains_key(&key) {
            return None;
        }
        let demand = self.ranges.entry(key).or_default();
        demand.requests = demand.requests.saturating_add(1);
        Some(demand)
    }
}

fn stream_chunks(shared_read: SharedRead) -> Chunks {
    let one_by_one = |cached: Arc<CachedRange>| {
        stream::iter((0..).map_while(move |index| cached.chunks.get(index).cloned().map(Ok)))
    };
    shared_read.map_ok(one_by_one).try_flatten_stream().boxed()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::ops::Range;

    use bytes::Bytes;
    use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};

    use super::{BlobError, Chunks, ExtentRef, HOT_REQUESTS_MIN, HotRanges, PERIOD};
    use quorate_base::env::{Clock, Monotonic, OsClock};
    use quorate_base::types::{ByteCount, ExtentId};

    /// A gateway whose cache holds two 1 MiB bodies, and which counts its reads.
    struct Gateway {
        hot: HotRanges,
        now: Cell<Monotonic>,
        reads: Cell<u32>,
        fails: Cell<bool>,
    }

    impl Gateway {
        fn new() -> Self {
            let (hot, now) = (HotRanges::new(ByteCount::mib(2)), OsClock::new().monotonic());
            Self { hot, now: now.into(), reads: 0.into(), fails: false.into() }
        }

        fn begin(&self, body: u8, range: Range<u64>) -> Chunks {
            let extent =
                ExtentRef { id: ExtentId::from_bytes([body; 16]), length: 1 << 20, code: None };
            self.hot.read(&[extent], &range, self.now.get(), || {
                self.reads.set(self.reads.get() + 1);
                let chunk = match self.fails.get() {
                    true => Err(BlobError::Full(String::new())),
                    false => Ok(Bytes::from(format!("{body} {range:?}"))),
                };
                stream::iter([chunk]).boxed()
            })
        }

        fn get(&self, body: u8, range: Range<u64>) -> Option<Vec<Bytes>> {
            self.begin(body, range).try_collect().now_or_never().unwrap().ok()
        }

        /// Sends `requests` requests for a body, checks each response and returns the number of
        /// reads.
        fn reads_for(&self, body: u8, requests: u32) -> u32 {
            self.reads.set(0);
            for _ in 0..requests {
                assert_eq!(self.get(body, 0..1 << 20).unwrap(), [format!("{body} 0..1048576")]);
            }
            self.reads.get()
        }

        fn wait(&self) {
            self.now.set(self.now.get() + PERIOD);
        }
    }

    #[test]
    fn hot_range_is_cached_until_demand_drops() {
        let gateway = Gateway::new();

        assert_eq!(gateway.reads_for(1, 100), HOT_REQUESTS_MIN);
        assert_eq!(
            gateway.get(1, 0..5).unwrap(),
            ["1 0..5"],
            "a different range must not be served from the cache"
        );
        gateway.wait();
        assert_eq!(gateway.reads_for(1, 1), 0);
        gateway.wait();
        assert_eq!(gateway.reads_for(1, 1), 1);
    }

    #[test]
    fn range_held_by_a_slow_client_counts_against_the_limit() {
        let gateway = Gateway::new();
        let slow =
            [1, 2].map(|body| (gateway.reads_for(body, 100), gateway.begin(body, 0..1 << 20)));
        gateway.wait();
        gateway.wait();

        assert_eq!(gateway.reads_for(3, 100), 100);
        drop(slow);
        assert_eq!(gateway.reads_for(3, 100), 1);
    }

    #[test]
    fn failed_read_is_not_cached() {
        let gateway = Gateway::new();
        gateway.fails.set(true);
        (0..2 * HOT_REQUESTS_MIN).for_each(|_| assert_eq!(gateway.get(1, 0..1 << 20), None));

        gateway.fails.set(false);

        assert_eq!(gateway.reads_for(1, 100), 1);
    }
}
