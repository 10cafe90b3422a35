//! The backlogs of background work, and the rules that detect their growth. This module performs no
//! I/O.

use std::time::Duration;

use crate::env::Monotonic;

/// A late backlog counts as growing once it has grown over two of these periods in a row.
const GROWTH_PERIOD: Duration = Duration::from_secs(150);
/// The shortest interval between two adjustments of the write delay.
const ADJUSTMENT_INTERVAL: Duration = Duration::from_secs(1);
/// The bounds of a write delay that is not zero.
const DELAY_MIN: Duration = Duration::from_millis(2);
const DELAY_MAX: Duration = Duration::from_secs(2);
/// The time after a worker's last report at which its write delay ends.
const DELAY_LIFETIME: Duration = Duration::from_secs(15);

/// A kind of background work that client requests add to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Backlog {
    /// Entries of the garbage collection queue.
    Garbage,
    /// Tombstones that await their purge.
    Tombstones,
    /// Small objects that await packing.
    Packing,
    /// Dead bytes in the segments that await compaction.
    Compaction,
    /// Keys that await a lifecycle action.
    Lifecycle,
    /// Changes that await delivery.
    Outbox,
    /// Sealed extents that have no row yet.
    Registration,
}

impl Backlog {
    /// Returns the name, which is also the metric label.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Garbage => "garbage",
            Self::Tombstones => "tombstones",
            Self::Packing => "packing",
            Self::Compaction => "compaction",
            Self::Lifecycle => "lifecycle",
            Self::Outbox => "outbox",
            Self::Registration => "registration",
        }
    }

    /// Returns the unit of the size.
    #[must_use]
    pub const fn unit(self) -> &'static str {
        match self {
            Self::Garbage => "entries",
            Self::Tombstones => "rows",
            Self::Packing => "objects",
            Self::Compaction => "bytes",
            Self::Lifecycle => "keys",
            Self::Outbox => "changes",
            Self::Registration => "extents",
        }
    }
}

/// The state of a backlog, as its worker sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogReport {
    /// The amount of queued work, in the unit of the backlog. It may include work that is not due.
    pub size: u64,
    /// The time for which the oldest work has been due, or zero if no work is due.
    pub age: Duration,
    /// The highest age that the worker's own schedule explains. An older backlog is *late*.
    pub tolerated_age: Duration,
    /// Whether the worker is making progress and lacks only time, so that fewer writes would help.
    pub is_saturated: bool,
}

/// The status of a backlog, for display.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BacklogStatus {
    /// The kind of work.
    pub backlog: Backlog,
    /// The amount of queued work, in the unit of the backlog.
    pub size: u64,
    /// The time for which the oldest work has been due.
    pub age: Duration,
    /// Whether the backlog is late and has grown for five minutes.
    pub is_growing: bool,
    /// The delay that the backlog adds to each write of this node's clients.
    pub write_delay: Duration,
}

/// The size of a backlog at one time.
#[derive(Clone, Copy)]
struct Sample {
    size: u64,
    at: Monotonic,
}

impl Sample {
    /// Moves to `next` once `period` has passed, and returns the previous size.
    fn advance(&mut self, next: Self, period: Duration) -> Option<u64> {
        (next.at.since(self.at) >= period).then(|| std::mem::replace(self, next).size)
    }
}

/// The recent history of one backlog.
pub(super) struct Trend {
    backlog: Backlog,
    report: BacklogReport,
    reported_at: Monotonic,
    period_start: Sample,
    periods_grown: u32,
    last_adjustment: Sample,
    /// The lowest size since the backlog became late. The write delay steers toward it.
    target_size: u64,
    delay: Duration,
}

impl Trend {
    pub(super) fn new(backlog: Backlog, now: Monotonic) -> Self {
        let unknown = Sample { size: u64::MAX, at: now };
        Self {
            backlog,
            report: BacklogReport::default(),
            reported_at: now,
            period_start: unknown,
            periods_grown: 0,
            last_adjustment: unknown,
            target_size: u64::MAX,
            delay: Duration::ZERO,
        }
    }

    pub(super) fn record(&mut self, report: BacklogReport, now: Monotonic) {
        self.delay = self.write_delay(now);
        (self.report, self.reported_at) = (report, now);
        let (size, is_late) = (report.size, report.age > report.tolerated_age);
        let sample = Sample { size, at: now };
        if !is_late {
            (self.period_start, self.periods_grown) = (sample, 0);
        } else if let Some(before) = self.period_start.advance(sample, GROWTH_PERIOD) {
            let has_grown = size > before.saturating_add(before / 1000);
            self.periods_grown = if has_grown { self.periods_grown.saturating_add(1) } else { 0 };
        }
        let is_overloaded = is_late && report.is_saturated;
        // A short wait for a peer must not raise the target of a delay that is still in effect.
        let keeps_target = is_overloaded || (is_late && !self.delay.is_zero());
        self.target_size = if keeps_target { self.target_size.min(size) } else { size };
        if let Some(before) = self.last_adjustment.advance(sample, ADJUSTMENT_INTERVAL) {
            if !is_overloaded || size <= self.target_size {
                self.delay = Some(self.delay / 2).filter(|it| *it >= DELAY_MIN).unwrap_or_default();
            } else if size > before {
                self.delay = (self.delay * 3 / 2).clamp(DELAY_MIN, DELAY_MAX);
            } else {
                self.delay = self.delay * 19 / 20;
            }
        }
    }

    /// Returns the share of the tolerated age that is left, from 0 to 1.
    pub(super) fn slack(&self) -> f64 {
        let BacklogReport { age, tolerated_age, .. } = self.report;
        if age.is_zero() { 1.0 } else { (1.0 - age.div_duration_f64(tolerated_age)).max(0.0) }
    }

    pub(super) fn write_delay(&self, now: Monotonic) -> Duration {
        if now.since(self.reported_at) < DELAY_LIFETIME { self.delay } else { Duration::ZERO }
    }

    pub(super) fn status(&self, now: Monotonic) -> BacklogStatus {
        let BacklogReport { size, age, .. } = self.report;
        BacklogStatus {
            backlog: self.backlog,
            size,
            // Due work keeps aging while its worker is stuck.
            age: if age.is_zero() { age } else { age.saturating_add(now.since(self.reported_at)) },
            is_growing: self.periods_grown >= 2,
            write_delay: self.write_delay(now),
        }
    }
}
