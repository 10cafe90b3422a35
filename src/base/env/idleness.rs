//! The judgment of whether a node is idle, and the daily window in which an idle node uses its disks.
//!
//! # Invariants
//! 1. A node is idle only after [`IDLE_AFTER`] without [activity](Activity). An event is dated when
//!    this module first sees it, which errs toward a busy node.
//! 2. Maintenance waits for the window for at most one day.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use parking_lot::Mutex;

use quorate_macros::boxed;

use super::activity::Activity;
use super::clock::{Clock, Monotonic};
use super::daily_window::{DAY, DailyWindow};
use super::workers::NextStep;

/// The time without activity after which a node is idle.
const IDLE_AFTER: Duration = Duration::from_secs(90);

/// The pause between two checks for a client while the node is active for other reasons.
const RECHECK_PAUSE: Duration = Duration::from_secs(1);

/// The last value of a counter, and the time at which it was first seen.
#[derive(Default)]
struct Sighting(Option<(u64, Monotonic)>);

impl Sighting {
    /// Records `count`, and returns whether it has been the same for [`IDLE_AFTER`].
    fn is_old(&mut self, count: u64, now: Monotonic) -> bool {
        self.0.take_if(|(seen, _)| *seen != count);
        now.since(self.0.get_or_insert((count, now)).1) >= IDLE_AFTER
    }
}

#[derive(Default)]
struct State {
    window: DailyWindow,
    event: Sighting,
    request: Sighting,
}

/// The idleness of one node. A node that has just started is busy.
pub struct Idleness {
    activity: Arc<Activity>,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

impl Idleness {
    /// Creates the state of a node that has the default window.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { activity: Arc::default(), clock, state: Mutex::default() }
    }

    /// Returns the signal that ends the idleness.
    #[must_use]
    pub const fn activity(&self) -> &Arc<Activity> {
        &self.activity
    }

    /// Replaces the maintenance window.
    pub fn set_window(&self, window: DailyWindow) {
        self.state.lock().window = window;
        self.activity.note();
    }

    /// Returns whether the node is idle, and whether the cluster has no clients. Both counters are
    /// read together, so that the frequent callers date the requests for the rare ones.
    fn observe(&self) -> (bool, bool) {
        let (now, mut state) = (self.clock.monotonic(), self.state.lock());
        (
            state.event.is_old(self.activity.count(), now),
            state.request.is_old(self.activity.requests(), now),
        )
    }

    /// Returns whether nothing has happened on this node for a while.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.observe().0
    }

    /// Returns `next`, which on an idle node also waits for activity.
    #[must_use]
    pub fn rest(&self, next: NextStep) -> NextStep {
        if self.is_idle() { next.unless_idle() } else { next }
    }

    /// Works like [`Self::rest`], but waits no longer than `due`.
    #[must_use]
    pub fn rest_for(&self, next: NextStep, due: Duration) -> NextStep {
        if self.is_idle() { next.unless_idle_for(due) } else { next }
    }

    /// Returns the time until the window opens, which is zero while it is open.
    #[must_use]
    pub fn until_window(&self) -> Duration {
        let window = self.state.lock().window;
        window.opens_in(self.clock.wall())
    }

    /// Returns whether routine work must leave the disks alone, so that they can spin down.
    #[must_use]
    pub fn do_disks_rest(&self) -> bool {
        self.is_idle() && !self.until_window().is_zero()
    }

    /// Returns the time until maintenance may use the disks, which is zero while the cluster has
    /// clients. Other activity does not count, because maintenance causes some itself.
    #[must_use]
    pub fn until_maintenance(&self) -> Duration {
        if self.observe().1 { self.until_window() } else { Duration::ZERO }
    }

    /// Returns the longest wait for the window of a job that repeats every `interval`. A frequent
    /// job cannot wait at all.
    #[must_use]
    pub fn postponement_max(interval: Duration) -> Duration {
        if interval >= DAY * 2 { DAY } else { Duration::ZERO }
    }

    /// Waits until maintenance may use the disks, or until `deadline`.
    #[boxed]
    pub async fn await_maintenance(&self, deadline: Monotonic) {
        loop {
            let seen = self.activity.count();
            let delay = self.until_maintenance().min(deadline.since(self.clock.monotonic()));
            if delay.is_zero() {
                return;
            }
            select(pin!(self.activity.exceeds(seen)), self.clock.sleep(delay)).await;
            self.clock.sleep(RECHECK_PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::{IDLE_AFTER, Idleness};
    use crate::env::{Clock, OsClock, deadline_in, timeout_at};

    const HOUR: Duration = Duration::from_secs(3_600);

    #[tokio::test(start_paused = true)]
    async fn maintenance_waits_for_a_client_but_not_for_other_activity() {
        let clock = Arc::new(OsClock::new());
        let idleness = Idleness::new(clock.clone());
        let hour = (clock.wall().0 / 3_600_000 + 12) % 24;
        idleness.set_window(format!("{hour}-{}", hour + 1).parse().unwrap());
        assert!(!idleness.is_idle());
        clock.sleep(IDLE_AFTER).await;
        assert!(idleness.do_disks_rest());
        let may_run = async |deadline| {
            let waiting = idleness.await_maintenance(deadline_in(&*clock, deadline));
            timeout_at(&*clock, deadline_in(&*clock, HOUR), waiting).await.is_some()
        };

        idleness.activity().note();
        assert!(!idleness.is_idle());
        assert!(!may_run(2 * HOUR).await);
        assert!(may_run(HOUR / 2).await);

        idleness.activity().note_request();
        assert!(may_run(2 * HOUR).await);
    }
}
