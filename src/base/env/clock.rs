//! The clock trait and its time types.

use std::future::Future;
use std::ops::Add;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use serde::{Deserialize, Serialize};

/// An instant on a node's monotonic clock, measured from the start of that clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Monotonic(pub Duration);

impl Monotonic {
    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Monotonic {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

/// Wall-clock time in milliseconds since 1970-01-01 UTC. It may jump, and may differ between nodes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct UnixMillis(pub u64);

/// A node's monotonic clock and wall clock.
pub trait Clock: Send + Sync + 'static {
    /// Returns the monotonic time, for deadlines and measurements.
    fn monotonic(&self) -> Monotonic;

    /// Returns the wall-clock time, for HLC timestamps and display. Inside a running node, this is
    /// cluster time.
    fn wall(&self) -> UnixMillis;

    /// Returns the total time for which the machine has been suspended, which the monotonic time omits.
    fn suspended(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns the monotonic time including suspensions, for the lifetimes of credentials.
    fn uptime(&self) -> Monotonic {
        self.monotonic() + self.suspended()
    }

    /// Returns the most time that can have passed since a time service synchronized the wall clock,
    /// or `None` if the kernel does not report that clock as synchronized.
    fn sync_age(&self) -> Option<Duration> {
        None
    }

    /// Sleeps until `deadline`. Completes immediately if that time has passed.
    fn sleep_until(&self, deadline: Monotonic) -> BoxFuture<'static, ()>;

    /// Sleeps for `duration`.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.sleep_until(self.monotonic() + duration)
    }
}

/// Returns the instant that is `duration` from now.
pub fn deadline_in(clock: &dyn Clock, duration: Duration) -> Monotonic {
    clock.monotonic() + duration
}

/// Awaits `future`. Returns `None` if `deadline` passes first.
pub async fn timeout_at<F: Future>(
    clock: &dyn Clock,
    deadline: Monotonic,
    future: F,
) -> Option<F::Output> {
    let future = std::pin::pin!(future);
    // Poll the future first, so that a ready value is never discarded.
    match select(future, clock.sleep_until(deadline)).await {
        Either::Left((value, _)) => Some(value),
        Either::Right(((), _)) => None,
    }
}
