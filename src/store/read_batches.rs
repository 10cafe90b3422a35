//! The batching of row reads that miss the block cache.
//!
//! If the page cache has the block, waking a blocking thread costs more than the read. Concurrent
//! reads then share one thread. Reads that wait for a drive each keep their own thread, because the
//! drive serves them in parallel.
//!
//! # Failure handling
//! - *The disk becomes slow or hangs.* One read delays at most the other reads of its batch.
//! - *A reader is cancelled or no longer polled.* No other reader depends on it, because each one
//!   starts whatever is waiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::{Clock, OsClock, Tasks};

pub(super) const READS_PER_BATCH: usize = 8;
/// The longest mean duration of reads that are batched. A read from an SSD takes longer.
const FAST_READ: Duration = Duration::from_micros(100);
/// The weight of the newest read in the mean is one divided by this number.
const MEAN_DIVISOR: u32 = 16;
/// A read counts as at most this long, because a preempted thread says nothing about the disk.
const READ_COUNTED_MAX: Duration = Duration::from_micros(500);

type Read = Box<dyn FnOnce() + Send>;

/// The recent duration of a store's uncached reads.
#[derive(Default)]
pub(super) struct ReadTimer {
    clock: OsClock,
    mean_nanos: AtomicU32,
}

impl ReadTimer {
    pub(super) fn measure<T>(&self, read: impl FnOnce() -> T) -> T {
        let started = self.clock.monotonic();
        let result = read();
        self.record(self.clock.monotonic().since(started));
        result
    }

    /// Updates the mean. A concurrent update may be lost, which only drops a sample.
    fn record(&self, took: Duration) {
        let mean = self.mean_nanos.load(Ordering::Relaxed);
        let added = took.min(READ_COUNTED_MAX).subsec_nanos() / MEAN_DIVISOR;
        self.mean_nanos.store(mean - mean / MEAN_DIVISOR + added, Ordering::Relaxed);
    }

    pub(super) fn is_fast(&self) -> bool {
        self.mean_nanos.load(Ordering::Relaxed) < FAST_READ.subsec_nanos()
    }
}

/// The reads that have not been handed to a blocking thread yet.
#[derive(Default)]
pub(super) struct ReadBatches(Mutex<Vec<Read>>);

/// A guard that starts the waiting reads when it is dropped.
struct Dispatch<'a>(&'a ReadBatches, &'a Arc<dyn Tasks>);

impl Drop for Dispatch<'_> {
    fn drop(&mut self) {
        let reads = std::mem::take(&mut *self.0.0.lock());
        if !reads.is_empty() {
            self.1.run_blocking(Box::new(move || reads.into_iter().for_each(|read| read())));
        }
    }
}

impl ReadBatches {
    /// Runs `read` on a blocking thread, together with the reads of other tasks that are ready.
    pub(super) async fn submit(&self, tasks: &Arc<dyn Tasks>, read: Read) {
        let count = {
            let mut waiting = self.0.lock();
            waiting.push(read);
            waiting.len()
        };
        let _dispatch = Dispatch(self, tasks);
        if count < READS_PER_BATCH {
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures_util::FutureExt;
    use futures_util::future::{BoxFuture, join_all};

    use super::{READS_PER_BATCH, Read, ReadBatches, ReadTimer};
    use quorate_base::env::{TaskHandle, Tasks};

    /// A spawner that runs blocking work inline, and counts the handoffs and the reads.
    #[derive(Default)]
    struct Counts {
        handoffs: AtomicUsize,
        reads: AtomicUsize,
    }

    impl Tasks for Counts {
        fn spawn(&self, _name: &'static str, _task: BoxFuture<'static, ()>) -> TaskHandle {
            TaskHandle::new(|| ())
        }

        fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
            self.handoffs.fetch_add(1, Ordering::Relaxed);
            work();
        }
    }

    impl Counts {
        fn read(self: &Arc<Self>) -> Read {
            let counts = Arc::clone(self);
            Box::new(move || {
                counts.reads.fetch_add(1, Ordering::Relaxed);
            })
        }

        fn get(&self) -> [usize; 2] {
            [&self.handoffs, &self.reads].map(|count| count.load(Ordering::Relaxed))
        }
    }

    #[tokio::test]
    async fn concurrent_reads_share_their_handoffs() {
        let (counts, batches) = (Arc::new(Counts::default()), ReadBatches::default());
        let (tasks, reads) = (Arc::clone(&counts) as Arc<dyn Tasks>, 2 * READS_PER_BATCH + 1);

        join_all((0..reads).map(|_| batches.submit(&tasks, counts.read()))).await;

        assert_eq!(counts.get(), [3, reads]);
    }

    #[tokio::test]
    async fn reader_does_not_depend_on_a_suspended_reader() {
        let (counts, batches) = (Arc::new(Counts::default()), ReadBatches::default());
        let tasks = Arc::clone(&counts) as Arc<dyn Tasks>;
        let mut first = Box::pin(batches.submit(&tasks, counts.read()));
        assert!(first.as_mut().now_or_never().is_none());

        batches.submit(&tasks, counts.read()).await;

        assert_eq!(counts.get(), [1, 2]);
    }

    #[test]
    fn only_repeated_slow_reads_end_the_batching() {
        let timer = ReadTimer::default();
        (0..100).for_each(|_| timer.record(Duration::from_micros(20)));

        timer.record(Duration::from_secs(1));
        assert!(timer.is_fast());

        (0..3).for_each(|_| timer.record(Duration::from_millis(8)));
        assert!(!timer.is_fast());
    }
}
