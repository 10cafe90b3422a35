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

use parking_lot::Mutex;

use quorate_base::env::Tasks;

pub(super) const READS_PER_BATCH: usize = 8;

type Read = Box<dyn FnOnce() + Send>;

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

    use futures_util::FutureExt;
    use futures_util::future::{BoxFuture, join_all};

    use super::{READS_PER_BATCH, Read, ReadBatches};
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
}
