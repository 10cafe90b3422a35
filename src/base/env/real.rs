//! Production implementations of the clock, entropy and task traits, based on the operating system
//! and Tokio.
#![expect(
    clippy::disallowed_methods,
    reason = "this file wraps the APIs that all other modules must not call directly"
)]

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use rand::RngCore as _;
use rustix::time::{ClockId, clock_gettime};

use super::clock::{Clock, Monotonic, UnixMillis};
use super::entropy::Entropy;
use super::tasks::{TaskHandle, Tasks};

/// The system clocks, with Tokio's timer.
#[derive(Clone)]
pub struct OsClock {
    started: tokio::time::Instant,
}

impl OsClock {
    /// Creates a clock whose monotonic time starts at zero.
    #[must_use]
    pub fn new() -> Self {
        Self { started: tokio::time::Instant::now() }
    }
}

impl Default for OsClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for OsClock {
    fn monotonic(&self) -> Monotonic {
        Monotonic(self.started.elapsed())
    }

    fn wall(&self) -> UnixMillis {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        UnixMillis(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
    }

    fn suspended(&self) -> Duration {
        let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
        // In this order, a pause between the two readings cannot look like a suspension.
        let since_boot = read(ClockId::Boottime);
        since_boot.saturating_sub(read(ClockId::Monotonic))
    }

    fn sync_age(&self) -> Option<Duration> {
        super::time_sync::sync_age(self.wall())
    }

    fn sleep_until(&self, deadline: Monotonic) -> BoxFuture<'static, ()> {
        // Cap the deadline at a century, which is effectively never but does not overflow in Tokio.
        let horizon = Duration::from_secs(100 * 365 * 86_400);
        let target = self.started + deadline.0.min(horizon);
        Box::pin(async move { tokio::time::sleep_until(target).await })
    }
}

/// A cryptographic random number generator seeded by the operating system. Each thread has its own
/// state, so requests share no lock.
pub struct OsEntropy {}

impl OsEntropy {
    /// Creates a generator.
    #[must_use]
    pub fn new() -> Self {
        Self {}
    }
}

impl Default for OsEntropy {
    fn default() -> Self {
        Self::new()
    }
}

impl Entropy for OsEntropy {
    fn next_u64(&self) -> u64 {
        rand::rng().next_u64()
    }

    fn fork(&self, _label: &str) -> Arc<dyn Entropy> {
        Arc::new(Self::new())
    }
}

/// Task spawner for a Tokio runtime.
pub struct TokioTasks {
    pub(super) runtime: tokio::runtime::Handle,
}

impl TokioTasks {
    /// Creates a spawner for the caller's runtime.
    ///
    /// # Panics
    /// Panics if called outside a Tokio runtime.
    #[must_use]
    pub fn current() -> Self {
        Self { runtime: tokio::runtime::Handle::current() }
    }
}

impl Tasks for TokioTasks {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        let handle = self.runtime.spawn(super::timeline::inherit(task)).abort_handle();
        TaskHandle::new(move || handle.abort())
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        drop(self.runtime.spawn_blocking(|| super::async_threads::allow_blocking(work)));
    }
}
