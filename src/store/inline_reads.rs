//! The limit on row reads that miss the cache on an async thread.
//!
//! Each such read occupies a thread until the disk responds. Reads above the limit wait while the
//! disk makes progress, and fail once it makes none, so a hung disk cannot take all threads.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::descriptors::thread_share;
use quorate_base::env::{is_async_thread, leave_runtime};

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
    running: usize,
    is_stalled: bool,
}

struct Permit<'a>(&'a InlineReads);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        *state = State { running: state.running - 1, is_stalled: false };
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
        let mut state = self.state.lock();
        while state.running >= thread_share(READS_MAX) {
            if state.is_stalled {
                return None;
            }
            let wait = self.completed.wait_for(&mut state, PROGRESS_TIMEOUT);
            state.is_stalled |= wait.timed_out();
        }
        state.running += 1;
        Some(Permit(self))
    }
}

#[cfg(test)]
mod tests {
    use super::{InlineReads, READS_MAX};

    #[test]
    fn reads_above_the_limit_fail_until_the_disk_responds() {
        let reads = InlineReads::default();
        let mut hung: Vec<_> = (0..READS_MAX).map(|_| reads.acquire().unwrap()).collect();

        assert!(reads.acquire().is_none());
        hung.pop();
        assert!(reads.acquire().is_some());
    }
}
