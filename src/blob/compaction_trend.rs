//! The history of each disk's compaction backlog, which decides when compaction waits and when it
//! hurries. This module performs no I/O.
//!
//! Overwritten data tends to die in the order in which it was written. A segment that has just become
//! half dead is then wholly dead seconds later, and copying its other half would be wasted.
//!
//! # Invariants
//! 1. Waiting holds back at most [`SLACK_SEGMENTS`] segments of dead bytes, for at most [`WAIT_MAX`].
//! 2. Writers are slowed only while the files grow despite compaction. A mass deletion creates a
//!    large backlog too, but fewer writes would not be needed to bound it.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_base::env::{BacklogReport, Monotonic};
use quorate_store::CompactionBacklog;

/// The backlog, and the growth of the files, that need no reaction. The unit is full segments.
const SLACK_SEGMENTS: u64 = 4;
/// Segments are dying quickly while the backlog grows by this fraction of a segment per period.
const DYING_DIVISOR: u64 = 16;
const DYING_PERIOD: Duration = Duration::from_secs(5);
/// The longest wait for a due segment to die.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The age at which the backlog is late.
const TOLERATED_AGE: Duration = Duration::from_secs(60);
/// The time without a completed step after which a disk counts as stuck, and slows no writer.
const STUCK_AFTER: Duration = Duration::from_secs(15);

/// The direction in which a disk's backlog is moving.
#[derive(Clone, Copy, Default)]
pub(super) struct Outlook {
    /// Whether the due segments are likely to die without being copied.
    pub(super) is_dying: bool,
    /// Whether the files have grown since the backlog exceeded its slack.
    pub(super) is_falling_behind: bool,
}

/// The history of one disk.
#[derive(Default)]
pub(super) struct DiskTrend {
    /// The time since which each segment has been due.
    due_since: BTreeMap<u32, Monotonic>,
    oldest: Option<Monotonic>,
    dead_bytes: u64,
    /// The time of the last marked growth of `dead_bytes`, and their lowest value since.
    grown_at: Option<Monotonic>,
    dead_bytes_min: u64,
    /// The lowest size of the files since the backlog exceeded its slack.
    file_bytes_min: Option<u64>,
    progressed_at: Option<Monotonic>,
    outlook: Outlook,
}

impl DiskTrend {
    /// Records the backlog before a compaction step.
    pub(super) fn observe(&mut self, backlog: &CompactionBacklog, now: Monotonic) -> Outlook {
        let &CompactionBacklog { ref due, file_bytes, segment_size, .. } = backlog;
        let since = |number: &u32| (*number, self.due_since.get(number).copied().unwrap_or(now));
        self.due_since = due.keys().map(since).collect();
        self.oldest = self.due_since.values().copied().min();
        self.dead_bytes = due.values().copied().fold(0, u64::saturating_add);
        self.dead_bytes_min = self.dead_bytes_min.min(self.dead_bytes);
        if self.dead_bytes - self.dead_bytes_min > segment_size / DYING_DIVISOR {
            (self.grown_at, self.dead_bytes_min) = (Some(now), self.dead_bytes);
        }
        let slack = segment_size.saturating_mul(SLACK_SEGMENTS);
        let lowest = self.file_bytes_min.unwrap_or(u64::MAX).min(file_bytes);
        self.file_bytes_min = (self.dead_bytes > slack).then_some(lowest);
        self.outlook = Outlook {
            is_dying: self.dead_bytes <= slack
                && self.age(now) < WAIT_MAX
                && self.grown_at.is_some_and(|at| now.since(at) < DYING_PERIOD),
            is_falling_behind: self.dead_bytes > slack && file_bytes - lowest > slack,
        };
        self.outlook
    }

    /// Records that a step has copied or freed bytes.
    pub(super) const fn note_progress(&mut self, now: Monotonic) {
        self.progressed_at = Some(now);
    }

    fn age(&self, now: Monotonic) -> Duration {
        self.oldest.map_or(Duration::ZERO, |since| now.since(since))
    }
}

/// Returns the backlog of all disks.
pub(super) fn combined_report<'a>(
    disks: impl IntoIterator<Item = &'a DiskTrend>,
    now: Monotonic,
) -> BacklogReport {
    let mut report = BacklogReport { tolerated_age: TOLERATED_AGE, ..BacklogReport::default() };
    for disk in disks {
        report.size = report.size.saturating_add(disk.dead_bytes);
        report.age = report.age.max(disk.age(now));
        report.is_saturated |= disk.outlook.is_falling_behind
            && disk.age(now) > TOLERATED_AGE
            && disk.progressed_at.is_some_and(|at| now.since(at) < STUCK_AFTER);
    }
    report
}

#[cfg(test)]
mod tests {
    use super::{CompactionBacklog, DiskTrend, Duration, Monotonic, Outlook, combined_report};
    use quorate_store::DiskSpace;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn observe(trend: &mut DiskTrend, seconds: u64, dead: u64, file_bytes: u64) -> Outlook {
        let (due, space) = ([(1, dead)].into(), DiskSpace { free: 0, total: 0 });
        trend.observe(&CompactionBacklog { due, file_bytes, segment_size: 100, space }, at(seconds))
    }

    #[test]
    fn waiting_ends_when_the_backlog_is_steady_large_or_old() {
        for (seconds, dead, waits) in
            [(5, 70, true), (5, 52, false), (5, 401, false), (30, 70, false)]
        {
            let mut trend = DiskTrend::default();
            assert!(observe(&mut trend, 0, 50, 1_000).is_dying);
            assert_eq!(
                observe(&mut trend, seconds, dead, 1_000).is_dying,
                waits,
                "{seconds} s, {dead}"
            );
        }
    }

    #[test]
    fn only_a_working_disk_with_growing_files_slows_writers() {
        for (file_bytes, progress, slows) in
            [(6_000, 99, true), (4_000, 99, false), (6_000, 1, false)]
        {
            let mut trend = DiskTrend::default();
            observe(&mut trend, 0, 1_000, 5_000);
            trend.note_progress(at(progress));
            observe(&mut trend, 100, 2_000, file_bytes);

            let report = combined_report([&trend], at(100));
            assert_eq!(
                (report.size, report.age.as_secs(), report.is_saturated),
                (2_000, 100, slows)
            );
        }
    }
}
