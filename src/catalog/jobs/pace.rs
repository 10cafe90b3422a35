//! The pacing of background jobs, which pause after each page in proportion to its duration and to
//! the load from clients.

use std::time::Duration;

use crate::service::Catalog;
use quorate_base::env::{Backlog, BacklogStatus, Monotonic, Pacer};

/// The longest proportional pause, so that one stalled read does not suspend a job.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The share of the time for which a job works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    pause_factor: u32,
    backlog: Option<Backlog>,
    deadline: Option<Monotonic>,
}

impl Pace {
    /// The pace of a job that pauses only for clients.
    pub const FULL: Self = Self { pause_factor: 0, backlog: None, deadline: None };
    /// The pace of a job that works for half of the time.
    pub const HALF: Self = Self { pause_factor: 1, ..Self::FULL };
    /// The pace of a job that can wait.
    pub const TENTH: Self = Self { pause_factor: 9, ..Self::FULL };

    /// Returns the pace of a job that pauses for clients only while its backlog is not late.
    pub const fn of(backlog: Backlog) -> Self {
        Self { backlog: Some(backlog), ..Self::FULL }
    }

    /// Returns this pace without any pause after `deadline`.
    pub const fn until(self, deadline: Monotonic) -> Self {
        Self { deadline: Some(deadline), ..self }
    }
}

impl Catalog {
    /// Returns this node's pacer.
    #[must_use]
    pub fn pacer(&self) -> &Pacer {
        self.coordinator.replica().pacer()
    }

    /// Returns the status of this node's backlogs.
    #[must_use]
    pub fn backlog_statuses(&self) -> Vec<BacklogStatus> {
        let mut backlogs = self.pacer().backlogs();
        // Minutes can pass between the collector's reports, but its agenda counts every change.
        for garbage in backlogs.iter_mut().filter(|it| it.backlog == Backlog::Garbage) {
            garbage.size = self.jobs.garbage.gauge().unsigned_abs();
        }
        backlogs
    }

    /// Returns the pause that client requests currently need after one page of work.
    pub(crate) fn pause_for_clients(&self) -> Duration {
        self.pacer().pause()
    }

    /// Sleeps while this node is busy with client requests.
    pub async fn yield_to_clients(&self) {
        self.coordinator.context().clock.sleep(self.pause_for_clients()).await;
    }

    /// Returns the monotonic time, from which a page is measured.
    pub fn monotonic(&self) -> Monotonic {
        self.coordinator.context().clock.monotonic()
    }

    /// Returns the pause after a page that began at `started`.
    #[must_use]
    pub fn pause_after(&self, pace: Pace, started: Monotonic) -> Duration {
        if pace.deadline.is_some_and(|deadline| self.monotonic() >= deadline) {
            return Duration::ZERO;
        }
        let took = self.monotonic().since(started);
        let pacer = self.pacer();
        let for_clients = pace.backlog.map_or_else(|| pacer.pause(), |it| pacer.pause_for(it));
        took.saturating_mul(pace.pause_factor).min(PAUSE_MAX) + for_clients
    }

    /// Sleeps for the pause after a page that began at `started`.
    pub async fn rest(&self, pace: Pace, started: Monotonic) {
        self.coordinator.context().clock.sleep(self.pause_after(pace, started)).await;
    }
}
