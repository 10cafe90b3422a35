//! The limit on row reads that miss the cache on an async thread.
//!
//! Each such read occupies a thread until the disk responds. Reads above the limit wait while the
//! disk makes progress, and fail once it makes none, so a hung disk cannot take all threads. A read
//! that only lacks a CPU is no sign of a hung disk.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::descriptors::thread_share;
use quorate_base::env::{OsThread, is_async_thread, leave_runtime};

const READS_MAX: usize = 128;

/// The time without a completed read after which the reads above the limit fail.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct InlineReads {
    state: Mutex<State>,
    completed: Condvar,
}

#[derive(Default)]
struct State {
    /// The threads of the running reads, oldest first.
    running: Vec<OsThread>,
    is_stalled: bool,
}

struct Permit<'a>(&'a InlineReads, OsThread);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if let Some(index) = state.running.iter().position(|thread| *thread == self.1) {
            state.running.remove(index);
        }
        state.is_stalled = false;
        self.0.completed.notify_all();
    }
}

impl InlineReads {
    /// Runs `read` without blocking other tasks. Returns `None` if the disk has stalled.
    pub(super) fn run<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        if !is_async_thread() {
            return Some(read());
        }
        leave_runtime(|| self.acquire().map(|_permit| read()))
    }

    fn acquire(&self) -> Option<Permit<'_>> {
        let (thread, mut state) = (OsThread::current(), self.state.lock());
        while state.running.len() >= thread_share(READS_MAX) {
            if state.is_stalled {
                return None;
            }
            let wait = self.completed.wait_for(&mut state, PROGRESS_TIMEOUT);
            if wait.timed_out() && !state.is_stalled {
                state.is_stalled = state.running.first().is_some_and(|oldest| oldest.is_blocked());
            }
        }
        state.running.push(thread);
        Some(Permit(self, thread))
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::{InlineReads, PROGRESS_TIMEOUT, READS_MAX};
    use quorate_base::env::{Clock, OsClock};

    #[test]
    fn reads_above_the_limit_fail_until_the_disk_responds() {
        let reads = InlineReads::default();
        let mut hung: Vec<_> = (0..READS_MAX).map(|_| reads.acquire().unwrap()).collect();

        // The thread of the running reads blocks until the other one has ended.
        assert!(thread::scope(|scope| scope.spawn(|| reads.acquire().is_none()).join().unwrap()));
        hung.pop();
        assert!(reads.acquire().is_some());
    }

    #[test]
    fn reads_above_the_limit_wait_for_reads_that_need_a_cpu() {
        let (reads, clock) = (InlineReads::default(), OsClock::new());
        let running: Vec<_> = (0..READS_MAX).map(|_| reads.acquire().unwrap()).collect();

        thread::scope(|scope| {
            let waiting = scope.spawn(|| reads.acquire().is_some());
            while clock.monotonic().0 < PROGRESS_TIMEOUT * 3 / 2 {
                thread::yield_now();
            }
            drop(running);
            assert!(waiting.join().unwrap());
        });
    }
}
