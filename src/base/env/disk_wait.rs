//! The time for which blocking work waits for its disk. Every judgement of a disk as slow or hung
//! rests on this time, because elapsed time also grows on a machine that lacks CPU time (I23).
//!
//! The wait is the time for which the work's thread sleeps. It excludes the queue for a thread, the
//! time on a CPU, and the waits for a CPU.
//!
//! # Failure handling
//! - *The thread sleeps on a lock whose holder lacks a CPU.* The kernel's counters do not show the cause
//!   of a sleep. While the work runs, [`OsThread::is_blocked`] recognizes the lock that all threads
//!   share. For finished work, [`DiskWait::lock_allowance`] is an estimate.
//! - *The process is paused.* The kernel does not record for how long. Work that ends after a pause
//!   adds nothing, and work that is still blocked adds at most [`PAUSED_WAIT_MAX`].
//! - *The kernel has no scheduler statistics.* All time on the thread counts.

use std::cell::Cell;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;

use super::clock::{Clock, Monotonic};
use super::os_thread::{OsThread, pause_count};
use super::real::OsClock;

/// The precision of a wait. Shorter work counts in full, and a thread reuses its counters for this
/// long, so that most work makes no system call to be measured.
const PRECISION: Duration = Duration::from_millis(10);
const PAUSED_WAIT_MAX: Duration = Duration::from_secs(1);
/// The number of lock holders behind which a thread may queue, each as short of CPU time as itself.
const LOCK_HOLDERS: u32 = 8;

static CLOCK: LazyLock<OsClock> = LazyLock::new(OsClock::new);

thread_local! {
    /// The last counters of this thread, and the instant before they were read.
    static RECENT: Cell<Option<(Monotonic, Counters)>> = const { Cell::new(None) };
}

/// The counters that explain elapsed time without a disk.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Counters {
    thread: OsThread,
    running: Duration,
    runnable: Duration,
    pauses: u64,
}

impl Counters {
    fn of(thread: OsThread) -> Self {
        let (pauses, [running, runnable]) = (pause_count(), thread.cpu_times());
        Self { thread, running, runnable, pauses }
    }

    fn of_current_thread() -> Self {
        let now = CLOCK.monotonic();
        let recent = RECENT.get().filter(|(read_at, _)| now.since(*read_at) < PRECISION);
        let (read_at, counters) = recent.unwrap_or_else(|| (now, Self::of(OsThread::current())));
        RECENT.set(Some((read_at, counters)));
        counters
    }

    /// Returns the part of `elapsed` for which the thread slept, until it had the `later` counters.
    fn sleep_until(self, later: Self, elapsed: Duration, paused_max: Duration) -> Duration {
        let busy = (later.running + later.runnable).saturating_sub(self.running + self.runnable);
        let slept = elapsed.saturating_sub(busy);
        if later.pauses == self.pauses { slept } else { slept.min(paused_max) }
    }
}

/// The state of a measurement. An interval starts after its first counters are read, and ends before
/// its last ones are, so that a delay of the measurement itself is never blamed on the disk.
#[derive(Clone, Copy, Default)]
struct Progress {
    waited: Duration,
    /// The time for which the thread has waited for a CPU.
    delayed: Duration,
    /// The start of the interval that `waited` does not cover yet, while work is running.
    running: Option<(Counters, Monotonic)>,
}

#[derive(Clone)]
enum Source {
    Threads(Arc<Mutex<Progress>>),
    /// A clock that started with the measurement.
    Simulated(OsClock),
}

/// The measurement of one operation on a disk. Its clones share the result.
#[derive(Clone)]
pub struct DiskWait(Source);

impl DiskWait {
    /// Creates a measurement of real threads. Code that the simulation runs must call
    /// [`Tasks::disk_wait`](super::Tasks::disk_wait) instead.
    #[must_use]
    pub fn of_threads() -> Self {
        Self(Source::Threads(Arc::default()))
    }

    /// Creates a measurement in which all further time on Tokio's clock counts, because simulated work
    /// takes time only for its disks.
    #[must_use]
    pub fn simulated() -> Self {
        Self(Source::Simulated(OsClock::new()))
    }

    /// Runs `work` on the calling thread, and adds its wait. Calls must not overlap.
    pub fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        self.begin();
        let result = work();
        self.end();
        result
    }

    fn begin(&self) {
        let Source::Threads(progress) = &self.0 else { return };
        let counters = Counters::of_current_thread();
        let mut progress = progress.lock();
        progress.running = Some((counters, CLOCK.monotonic()));
    }

    fn end(&self) {
        let Source::Threads(progress) = &self.0 else { return };
        let now = CLOCK.monotonic();
        let Some((counters, since)) = progress.lock().running.take() else { return };
        let elapsed = now.since(since);
        let later = if elapsed < PRECISION { counters } else { Counters::of(counters.thread) };
        let mut progress = progress.lock();
        progress.waited += counters.sleep_until(later, elapsed, Duration::ZERO);
        progress.delayed += later.runnable.saturating_sub(counters.runnable);
    }

    /// Returns the wait so far, including that of running work. This method does not block.
    #[must_use]
    pub fn total(&self) -> Duration {
        let progress = match &self.0 {
            Source::Threads(progress) => progress,
            Source::Simulated(clock) => return clock.monotonic().0,
        };
        let (Progress { waited, running, .. }, now) = (*progress.lock(), CLOCK.monotonic());
        let due = running.filter(|(_, since)| now.since(*since) >= PRECISION);
        let Some((counters, since)) = due else { return waited };
        // The thread's present state stands for the interval since the previous call.
        let elapsed = if counters.thread.is_blocked() { now.since(since) } else { Duration::ZERO };
        let later = Counters::of(counters.thread);
        let (next, mut progress) = ((later, CLOCK.monotonic()), progress.lock());
        if progress.running == running {
            progress.waited += counters.sleep_until(later, elapsed, PAUSED_WAIT_MAX);
            progress.delayed += later.runnable.saturating_sub(counters.runnable);
            progress.running = Some(next);
        }
        progress.waited
    }

    /// Returns the wait that a lack of CPU time may explain, by way of locks. It may exceed the total,
    /// because it is an estimate that holds only for the sum over many operations.
    #[must_use]
    pub fn lock_allowance(&self) -> Duration {
        match &self.0 {
            Source::Threads(progress) => progress.lock().delayed.saturating_mul(LOCK_HOLDERS),
            Source::Simulated(_) => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::{CLOCK, Clock, Counters, DiskWait, Duration, OsThread, PAUSED_WAIT_MAX};

    const WORK_TIME: Duration = Duration::from_millis(300);

    fn spin() {
        let end = CLOCK.monotonic() + WORK_TIME;
        while CLOCK.monotonic() < end {
            std::hint::spin_loop();
        }
    }

    #[test]
    fn work_that_is_queued_or_needs_a_cpu_does_not_wait_for_its_disk() {
        let wait = DiskWait::of_threads();
        spin();
        assert_eq!(wait.total(), Duration::ZERO);

        let meanwhile = wait.measure(|| {
            spin();
            let meanwhile = wait.total();
            spin();
            meanwhile
        });

        assert_eq!(meanwhile, Duration::ZERO);
        if OsThread::current().cpu_times() != [Duration::ZERO; 2] {
            assert!(wait.total() < WORK_TIME / 2, "{:?}", wait.total());
        }
    }

    #[test]
    fn blocked_work_waits_before_it_ends() {
        let (wait, (release, released)) = (DiskWait::of_threads(), mpsc::channel::<()>());
        let worker = wait.clone();
        thread::scope(|scope| {
            scope.spawn(move || worker.measure(|| released.recv().is_err()));
            let deadline = CLOCK.monotonic() + Duration::from_secs(60);
            while wait.total() < WORK_TIME && CLOCK.monotonic() < deadline {
                thread::park_timeout(Duration::from_millis(20));
            }
            drop(release);
        });

        assert!(wait.total() >= WORK_TIME, "{:?}", wait.total());
    }

    #[test]
    fn pause_of_the_process_is_not_a_wait() {
        let (seconds, thread) = (Duration::from_secs, OsThread::current());
        let after = |runnable, pauses| Counters {
            thread,
            running: seconds(1),
            runnable: seconds(runnable),
            pauses,
        };
        let slept = |later, paused_max| after(5, 1).sleep_until(later, seconds(60), paused_max);

        assert_eq!(slept(after(25, 1), Duration::ZERO), seconds(40));
        assert_eq!(slept(after(25, 3), Duration::ZERO), Duration::ZERO);
        assert_eq!(slept(after(25, 3), PAUSED_WAIT_MAX), PAUSED_WAIT_MAX);
    }
}
