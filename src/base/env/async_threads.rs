//! The rule that no async thread waits for a disk, and the means to follow it.
//!
//! Disk I/O belongs in [`blocking`](super::blocking). The exception is a row lookup inside an atomic
//! update, which cannot await and almost always hits the cache. After a miss, it calls
//! [`leave_runtime`].

use std::cell::Cell;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use prometheus::IntCounter;

use super::node_slot::PerNode;
use super::{bulk_runtime, log, metrics};

/// The longest wait of an async thread for a lock whose holder may be waiting for a disk.
pub const LOCK_WAIT_MAX: Duration = Duration::from_millis(5);

/// The size of each runtime's blocking pool. [`leave_runtime`] needs a free thread, so the size
/// exceeds the threads that hung disks can hold: about 800 for a sole node, and about 250 for each
/// node of a server with four or more disks. Threads start only on demand.
pub const BLOCKING_THREADS_MAX: usize = 8_192;

static VIOLATIONS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_async_disk_calls_total",
        "Number of disk operations that ran on a request thread. A value above 0 indicates a bug.",
    )
});

thread_local! {
    static IS_ASYNC: Cell<bool> = const { Cell::new(false) };
}

/// Subjects the calling thread to the rule. A multi-threaded runtime calls this on each new thread.
pub fn mark_async_thread() {
    PerNode::force(&VIOLATIONS);
    IS_ASYNC.set(true);
}

/// Returns whether blocking the calling thread would delay unrelated tasks.
#[must_use]
pub fn is_async_thread() -> bool {
    IS_ASYNC.get()
}

/// Reports a violation of the rule if an async thread is about to perform the disk operation `call`.
pub fn note_disk_call(call: &'static str) {
    if is_async_thread() {
        VIOLATIONS.inc();
        log::debug!(call, "accessed a disk on an async thread");
    }
}

/// Runs `work` on a thread that currently drives no other task.
pub(super) fn allow_blocking<T>(work: impl FnOnce() -> T) -> T {
    struct Restore(bool);

    impl Drop for Restore {
        fn drop(&mut self) {
            IS_ASYNC.set(self.0);
        }
    }

    let _restore = Restore(IS_ASYNC.replace(false));
    work()
}

/// Runs `work`, which may block. An async thread first hands its other tasks to another thread, so
/// only the calling task waits. The caller must bound the number of such tasks.
pub fn leave_runtime<T>(work: impl FnOnce() -> T) -> T {
    if !is_async_thread() {
        return work();
    }
    bulk_runtime::in_own_runtime(|| tokio::task::block_in_place(|| allow_blocking(work)))
}

/// A mutex that may be held during disk I/O, because its waiters [leave the runtime](leave_runtime).
#[derive(Default)]
pub struct IoMutex<T>(Mutex<T>);

impl<T> IoMutex<T> {
    /// Creates an unlocked mutex.
    pub const fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    /// Locks the mutex.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.try_lock_for(LOCK_WAIT_MAX).unwrap_or_else(|| leave_runtime(|| self.0.lock()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    use super::{IoMutex, is_async_thread, mark_async_thread};

    #[test]
    fn tasks_that_wait_for_a_lock_do_not_block_the_only_async_thread() {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).on_thread_start(mark_async_thread).build().unwrap();
        let (mutex, (started, starts)) = (Arc::new(IoMutex::new(())), mpsc::channel());
        let _held = mutex.lock();

        for _ in 0..3 {
            let (mutex, started) = (Arc::clone(&mutex), started.clone());
            runtime.spawn(async move {
                started.send(is_async_thread()).unwrap();
                drop(mutex.lock());
            });
            assert_eq!(starts.recv_timeout(Duration::from_secs(60)), Ok(true));
        }
    }
}
