//! Bytes that many clients ask for at once are read once for all of them.
//!
//! What is kept is named by its extents, which never change, and every request has read the object's head before it
//! comes here. So nothing that is kept can be stale, at any level.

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

use crate::env::{Monotonic, metrics};
use crate::types::{ByteCount, ExtentId};

use super::error::BlobError;
use super::extent::{CHUNK_BYTES, ExtentRef};

/// What is asked for so often within [`PERIOD`] is hot.
const HOT_FROM: u32 = 8;

/// The first read after this time begins to count anew, and lets go what was not hot in it.
const PERIOD: Duration = Duration::from_secs(1);

/// Ranges that are counted in one period.
const COUNTED_MAX: usize = 4_096;

static SHARED: LazyLock<prometheus::IntCounter> = LazyLock::new(|| {
    metrics::counter(
        "quorate_reads_shared_total",
        "Downloads served from what was read for another.",
    )
});

type Chunks = BoxStream<'static, Result<Bytes, BlobError>>;

/// Some bytes of a body.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    extents: Vec<ExtentId>,
    start: u64,
    end: u64,
}

/// Bytes that were read, and the memory that they take as long as any client has not got all of them.
struct Kept {
    chunks: Vec<Bytes>,
    _room: OwnedSemaphorePermit,
}

type Reading = Shared<BoxFuture<'static, Result<Arc<Kept>, BlobError>>>;

/// The ranges that this node is asked for most.
pub(super) struct HotRanges {
    /// No range takes more than half of it.
    memory: ByteCount,
    /// In KiB.
    room: Arc<Semaphore>,
    asked: Mutex<Asked>,
}

#[derive(Default)]
struct Asked {
    since: Option<Monotonic>,
    ranges: BTreeMap<Name, Demand>,
}

#[derive(Default)]
struct Demand {
    times: u32,
    reading: Option<Reading>,
}

impl HotRanges {
    /// They take `memory` at most.
    pub(super) fn new(memory: ByteCount) -> Self {
        let room = Arc::new(Semaphore::new(memory.as_usize() >> 10));
        Self { memory, room, asked: Mutex::default() }
    }

    /// The bytes of `range` in `extents`: those that `read` brings now, or brought for another client.
    pub(super) fn read(
        &self,
        extents: &[ExtentRef],
        range: &Range<u64>,
        now: Monotonic,
        read: impl FnOnce() -> Chunks,
    ) -> Chunks {
        // Both ends of a range may keep a whole chunk.
        let bytes = range.end.saturating_sub(range.start).saturating_add(2 * CHUNK_BYTES as u64);
        let bytes = bytes.min(extents.iter().map(|extent| extent.length).sum());
        let mut asked = self.asked.lock();
        asked.cool(now);
        let extents = extents.iter().map(|extent| extent.id);
        let name = || Name { extents: extents.collect(), start: range.start, end: range.end };
        let Some(demand) =
            (bytes <= self.memory.0 / 2).then(name).and_then(|name| asked.count(name))
        else {
            drop(asked);
            return read();
        };
        let has_failed = |reading: &&Reading| reading.peek().is_some_and(Result::is_err);
        if let Some(reading) = demand.reading.as_ref().filter(|reading| !has_failed(reading)) {
            SHARED.inc();
            return chunks_of(reading.clone());
        }
        let kib = u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX);
        let room =
            (demand.times >= HOT_FROM).then(|| Arc::clone(&self.room).try_acquire_many_owned(kib));
        let Some(Ok(room)) = room else {
            drop(asked);
            return read();
        };
        let reading = read().try_collect().map_ok(|chunks| Arc::new(Kept { chunks, _room: room }));
        chunks_of(demand.reading.insert(reading.boxed().shared()).clone())
    }
}

impl Asked {
    /// Begins another period, if it is time.
    fn cool(&mut self, now: Monotonic) {
        let age = now.since(*self.since.get_or_insert(now));
        if age >= PERIOD {
            self.since = Some(now);
            let is_hot = |demand: &mut Demand| std::mem::take(&mut demand.times) >= HOT_FROM;
            self.ranges.retain(|_, demand| is_hot(demand) && age < PERIOD * 2);
        }
    }

    /// Counts a request; `None` if too many others are counted.
    fn count(&mut self, name: Name) -> Option<&mut Demand> {
        if self.ranges.len() >= COUNTED_MAX && !self.ranges.contains_key(&name) {
            return None;
        }
        let demand = self.ranges.entry(name).or_default();
        demand.times = demand.times.saturating_add(1);
        Some(demand)
    }
}

fn chunks_of(reading: Reading) -> Chunks {
    let one_by_one = |kept: Arc<Kept>| {
        stream::iter((0..).map_while(move |place| kept.chunks.get(place).cloned().map(Ok)))
    };
    reading.map_ok(one_by_one).try_flatten_stream().boxed()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::ops::Range;

    use bytes::Bytes;
    use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};

    use super::{BlobError, Chunks, ExtentRef, HOT_FROM, HotRanges, PERIOD};
    use crate::env::{Clock, Monotonic, OsClock};
    use crate::types::{ByteCount, ExtentId};

    /// A node that may keep two bodies of 1 MiB, and counts how often it reads one.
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

        /// How often a body is read for so many requests, which all get it.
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
    fn what_is_hot_is_read_no_more_until_it_has_cooled() {
        let gateway = Gateway::new();

        assert_eq!(gateway.reads_for(1, 100), HOT_FROM);
        assert_eq!(gateway.get(1, 0..5).unwrap(), ["1 0..5"], "another range");
        gateway.wait();
        assert_eq!(gateway.reads_for(1, 1), 0);
        gateway.wait();
        assert_eq!(gateway.reads_for(1, 1), 1);
    }

    #[test]
    fn what_a_slow_client_has_not_got_yet_counts_as_kept() {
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
    fn a_failure_is_not_kept() {
        let gateway = Gateway::new();
        gateway.fails.set(true);
        (0..2 * HOT_FROM).for_each(|_| assert_eq!(gateway.get(1, 0..1 << 20), None));

        gateway.fails.set(false);

        assert_eq!(gateway.reads_for(1, 100), 1);
    }
}
