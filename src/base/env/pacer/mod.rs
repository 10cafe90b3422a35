//! The pacer, which divides one node's time between clients and background work.
//!
//! A worker pauses after each page while client latency is above its usual level. The pause shrinks
//! as the worker's backlog ages. If garbage grows although its workers no longer pause, the node
//! delays the writes of its own clients.
//!
//! # Invariants
//! 1. The number of concurrent requests is not a signal, because group commit serves many at once.
//! 2. Only a worker that lacks time slows writers. A worker that waits for a peer does not (I17).
//! 3. Every signal expires, so an idle client or a stuck worker leaves no pause or delay behind.

mod backlog;
mod latency;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::clock::{Clock, Monotonic};
use crate::types::SortedMap;
use backlog::Trend;
pub use backlog::{Backlog, BacklogReport, BacklogStatus};
use latency::Latency;

/// The longest pause for clients after one page of background work.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The most excess latency of reads that counts. Cold data or a remote origin also slows reads, and no
/// pause would help them.
const READ_EXCESS_MAX: Duration = Duration::from_millis(25);

/// The pacer of one node.
pub struct Pacer {
    clock: Arc<dyn Clock>,
    reads: Mutex<Latency>,
    writes: Mutex<Latency>,
    backlogs: Mutex<SortedMap<Backlog, Trend>>,
    /// Whether any backlog may delay writes. It keeps the lock off the path of ordinary requests.
    is_throttling: AtomicBool,
}

impl Pacer {
    /// Creates a pacer that has observed nothing.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            reads: Mutex::default(),
            writes: Mutex::default(),
            backlogs: Mutex::default(),
            is_throttling: AtomicBool::new(false),
        }
    }

    /// Records the time until the response headers of a client's read.
    pub fn observe_read(&self, took: Duration) {
        Self::observe(&self.reads, took, self.clock.monotonic());
    }

    /// Records that a write, which reached this replica at `started`, has become durable.
    pub fn observe_write(&self, started: Monotonic) {
        let now = self.clock.monotonic();
        Self::observe(&self.writes, now.since(started), now);
    }

    fn observe(latency: &Mutex<Latency>, took: Duration, now: Monotonic) {
        // A sample is dropped rather than making a request wait for another thread.
        if let Some(mut latency) = latency.try_lock() {
            latency.record(took, now);
        }
    }

    /// Returns the pause after one page of work that clients do not add to, such as scrubbing.
    #[must_use]
    pub fn pause(&self) -> Duration {
        let now = self.clock.monotonic();
        let reads = self.reads.lock().excess(now).min(READ_EXCESS_MAX);
        reads.max(self.writes.lock().excess(now)).saturating_mul(2).min(PAUSE_MAX)
    }

    /// Returns the pause after one page of `backlog`. It is zero once the backlog is late.
    #[must_use]
    pub fn pause_for(&self, backlog: Backlog) -> Duration {
        let slack = self.backlogs.lock().get(&backlog).map_or(1.0, Trend::slack);
        self.pause().mul_f64(slack)
    }

    /// Records the state of a backlog. A worker calls this after each page and after each pass.
    pub fn report(&self, backlog: Backlog, report: BacklogReport) {
        let (now, mut backlogs) = (self.clock.monotonic(), self.backlogs.lock());
        backlogs.entry(backlog).or_insert_with(|| Trend::new(backlog, now)).record(report, now);
        let is_throttling = backlogs.values().any(|it| !it.write_delay(now).is_zero());
        self.is_throttling.store(is_throttling, Ordering::Relaxed);
    }

    /// Returns how long a client's write must wait before it starts.
    #[must_use]
    pub fn write_delay(&self) -> Duration {
        if !self.is_throttling.load(Ordering::Relaxed) {
            return Duration::ZERO;
        }
        let now = self.clock.monotonic();
        self.backlogs.lock().values().map(|it| it.write_delay(now)).max().unwrap_or_default()
    }

    /// Waits for the current [`Pacer::write_delay`].
    pub async fn delay_write(&self) {
        let delay = self.write_delay();
        if !delay.is_zero() {
            self.clock.sleep(delay).await;
        }
    }

    /// Returns the status of each backlog that has been reported.
    #[must_use]
    pub fn backlogs(&self) -> Vec<BacklogStatus> {
        let now = self.clock.monotonic();
        self.backlogs.lock().values().map(|it| it.status(now)).collect()
    }
}
