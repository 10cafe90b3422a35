//! Simulated clocks: Tokio's paused clock provides monotonic time, and each machine has a wall
//! clock that can be skewed.
#![expect(
    clippy::disallowed_methods,
    reason = "this file implements the clock that other code must use"
)]

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_base::env::{Clock, Monotonic, UnixMillis};

/// An effectively infinite duration that does not overflow Tokio's time arithmetic.
const NEVER: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The wall-clock time at which every simulation starts: 2026-01-01 00:00:00 UTC.
const START_TIME: UnixMillis = UnixMillis(1_767_225_600_000);

std::thread_local! {
    static CURRENT_TIME: Cell<Option<WorldTime>> = const { Cell::new(None) };
}

/// The true simulated time, shared by all components of one world.
#[derive(Clone, Copy, Debug)]
pub struct WorldTime {
    started: tokio::time::Instant,
}

impl WorldTime {
    /// Starts a new timeline on the paused clock of the current runtime.
    #[must_use]
    pub fn begin() -> Self {
        let time = Self { started: tokio::time::Instant::now() };
        CURRENT_TIME.set(Some(time));
        time
    }

    /// Returns the timeline that this thread started most recently. The log formatter uses it
    /// because it has no reference to a world.
    #[must_use]
    pub fn of_this_thread() -> Option<Self> {
        CURRENT_TIME.get()
    }

    /// Returns the simulated time since the world started.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Sleeps for `duration`, rounded up to the timer resolution of one millisecond.
    pub async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration.min(NEVER)).await;
    }
}

#[derive(Debug)]
struct Skew {
    /// The offset from true time at `since`.
    offset_millis: i64,
    /// The drift rate in parts per million.
    drift: i32,
    /// The time at which the offset and drift were set.
    since: Duration,
}

impl Skew {
    fn at(&self, now: Duration) -> i64 {
        let span = i64::try_from(now.saturating_sub(self.since).as_millis()).unwrap_or(i64::MAX);
        let gained = span.saturating_mul(i64::from(self.drift)) / 1_000_000;
        self.offset_millis.saturating_add(gained)
    }
}

/// A machine's wall clock: true time plus an offset and a drift. It persists across node restarts.
#[derive(Debug)]
pub struct WallClock {
    time: WorldTime,
    skew: Mutex<Skew>,
    suspended: Mutex<Duration>,
    /// The true time at which a time service last vouched for the clock.
    synchronized: Mutex<Option<Duration>>,
}

impl WallClock {
    /// Creates a wall clock without skew.
    #[must_use]
    pub fn new(time: WorldTime) -> Self {
        let skew = Skew { offset_millis: 0, drift: 0, since: Duration::ZERO };
        Self {
            time,
            skew: Mutex::new(skew),
            suspended: Mutex::default(),
            synchronized: Mutex::default(),
        }
    }

    /// Returns the current time, including this machine's skew.
    #[must_use]
    pub fn now(&self) -> UnixMillis {
        let elapsed = self.time.elapsed();
        let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let true_millis = START_TIME.0.saturating_add(millis);
        UnixMillis(true_millis.saturating_add_signed(self.skew.lock().at(elapsed)))
    }

    /// Steps the clock by `millis`. A negative value moves it backward.
    pub fn jump(&self, millis: i64) {
        let now = self.time.elapsed();
        let mut skew = self.skew.lock();
        skew.offset_millis = skew.at(now).saturating_add(millis);
        skew.since = now;
    }

    /// Lets `duration` pass on this clock alone, as a suspension does, and reports it to the node.
    pub fn suspend(&self, duration: Duration) {
        self.jump(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX));
        *self.suspended.lock() += duration;
    }

    /// Reports the clock as synchronized from now on, whether or not it is right.
    pub fn mark_synchronized(&self) {
        *self.synchronized.lock() = Some(self.time.elapsed());
    }

    /// Sets the drift rate in parts per million. A negative value makes the clock run slow.
    pub fn set_drift(&self, drift: i32) {
        let now = self.time.elapsed();
        let mut skew = self.skew.lock();
        skew.offset_millis = skew.at(now);
        skew.since = now;
        skew.drift = drift;
    }

    /// Removes the offset and drift, as an NTP synchronization would.
    pub fn set_right(&self) {
        *self.skew.lock() = Skew { offset_millis: 0, drift: 0, since: self.time.elapsed() };
    }
}

/// The clocks of one running node. Monotonic time restarts at zero on each boot.
#[derive(Clone, Debug)]
pub struct SimClock {
    started: tokio::time::Instant,
    wall: Arc<WallClock>,
}

impl SimClock {
    /// Creates the clocks for a node that boots now on a machine with the given wall clock.
    #[must_use]
    pub fn boot(wall: Arc<WallClock>) -> Self {
        Self { started: tokio::time::Instant::now(), wall }
    }
}

impl Clock for SimClock {
    fn monotonic(&self) -> Monotonic {
        Monotonic(self.started.elapsed())
    }

    fn wall(&self) -> UnixMillis {
        self.wall.now()
    }

    fn suspended(&self) -> Duration {
        *self.wall.suspended.lock()
    }

    fn sync_age(&self) -> Option<Duration> {
        self.wall.synchronized.lock().map(|at| self.wall.time.elapsed().saturating_sub(at))
    }

    fn sleep_until(&self, moment: Monotonic) -> BoxFuture<'static, ()> {
        let target = self.started + moment.0.min(NEVER);
        Box::pin(tokio::time::sleep_until(target))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use quorate_base::env::Clock;

    use super::{SimClock, WallClock, WorldTime};

    #[tokio::test(start_paused = true)]
    async fn wall_clock_drift_does_not_affect_monotonic_time() {
        let time = WorldTime::begin();
        let wall = Arc::new(WallClock::new(time));
        let clock = SimClock::boot(Arc::clone(&wall));
        let before = clock.wall();

        wall.set_drift(1_000);
        clock.sleep(Duration::from_secs(1_000)).await;
        wall.jump(-250);

        assert_eq!(clock.monotonic().0, Duration::from_secs(1_000));
        assert_eq!(clock.wall().0 - before.0, 1_000_000 + 1_000 - 250);
        wall.set_right();
        assert_eq!(clock.wall().0 - before.0, 1_000_000);
    }
}
