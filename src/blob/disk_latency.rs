//! Read latency of this node's disks, and the detection of a disk that is persistently slow.
//!
//! # Failure handling
//!
//! - *A hedge overtakes a read.* The read is still timed until the disk completes it.
//! - *A read hangs.* Its waiting time counts while it is in flight.
//! - *The process is paused, or a disk spins up.* One slow period is not reported.
//! - *All disks are equally busy.* They are reported only at [`ALWAYS_SLOW`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::{Clock, Monotonic};
use quorate_base::types::{DiskId, SortSmall, SortedMap};

/// The shortest measuring period. A period lasts until it has [`READS_MIN`] reads.
const PERIOD: Duration = Duration::from_secs(20);
const READS_MIN: u32 = 3;

/// The number of consecutive slow periods after which a disk is reported.
const SLOW_PERIODS_MIN: u32 = 3;

/// The mean latency from which a period is slow, if it is also [`SLOW_FACTOR`] times the median of
/// the node's other disks.
const SLOW: Duration = Duration::from_millis(100);
const SLOW_FACTOR: u32 = 3;

/// The mean latency from which a period is slow regardless of the other disks.
const ALWAYS_SLOW: Duration = Duration::from_millis(500);

/// The age at which the measurement of a disk without further reads is discarded.
const MEASUREMENT_LIFETIME: Duration = Duration::from_secs(600);

/// The recent read latency of one disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskLatency {
    /// The mean duration of a read in the last measuring period.
    pub mean: Duration,
    /// Whether reads have been slow for at least a minute.
    pub is_slow: bool,
}

impl DiskLatency {
    /// Returns whether the disk is slow even in comparison with disks whose latency is `usual`.
    #[must_use]
    pub fn stands_out(&self, usual: Duration) -> bool {
        self.is_slow && self.mean >= slow_threshold(usual)
    }
}

fn slow_threshold(usual: Duration) -> Duration {
    usual.saturating_mul(SLOW_FACTOR).clamp(SLOW, ALWAYS_SLOW)
}

struct DiskReads {
    period_start: Monotonic,
    in_flight: u32,
    completed: u32,
    /// The time that all reads together have spent in flight, from `period_start` to `updated`.
    waited: Duration,
    updated: Monotonic,
    /// The mean latency in the previous period.
    mean: Option<Duration>,
    slow_periods: u32,
}

impl DiskReads {
    const fn new(now: Monotonic) -> Self {
        Self {
            period_start: now,
            in_flight: 0,
            completed: 0,
            waited: Duration::ZERO,
            updated: now,
            mean: None,
            slow_periods: 0,
        }
    }

    fn advance(&mut self, now: Monotonic) {
        self.waited += now.since(self.updated) * self.in_flight;
        self.updated = now;
    }

    /// Ends the period if it is complete. `usual` is the median latency of the other disks.
    fn end_period(&mut self, now: Monotonic, usual: Duration) {
        self.advance(now);
        let has_enough = self.completed >= READS_MIN || self.waited >= PERIOD;
        if !has_enough || now.since(self.period_start) < PERIOD {
            return;
        }
        let mean = self.waited / self.completed.max(self.in_flight).max(1);
        let is_slow = mean >= slow_threshold(usual);
        let slow_periods = if is_slow { self.slow_periods.saturating_add(1) } else { 0 };
        *self =
            Self { in_flight: self.in_flight, mean: Some(mean), slow_periods, ..Self::new(now) };
    }
}

/// The timer of the reads from this node's disks.
pub(super) struct LatencyMonitor {
    clock: Arc<dyn Clock>,
    disks: Mutex<SortedMap<DiskId, DiskReads>>,
}

/// A read in flight, which ends when this guard is dropped.
pub(super) struct TimedRead {
    monitor: Arc<LatencyMonitor>,
    disk: DiskId,
}

impl LatencyMonitor {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { clock, disks: Mutex::default() })
    }

    /// Starts timing a read from `disk`.
    pub(super) fn begin(self: &Arc<Self>, disk: DiskId) -> TimedRead {
        self.update(disk, |reads| reads.in_flight += 1);
        TimedRead { monitor: Arc::clone(self), disk }
    }

    fn update(&self, disk: DiskId, change: impl FnOnce(&mut DiskReads)) {
        let mut disks = self.disks.lock();
        let now = self.clock.monotonic();
        let reads = disks.entry(disk).or_insert_with(|| DiskReads::new(now));
        reads.advance(now);
        change(reads);
    }

    /// Ends the periods that are complete, and returns the latency of each recently read disk.
    pub(super) fn latencies(&self) -> BTreeMap<DiskId, DiskLatency> {
        let mut disks = self.disks.lock();
        let now = self.clock.monotonic();
        let mut means: Vec<_> =
            disks.iter().filter_map(|(disk, it)| Some((it.mean?, *disk))).collect();
        means.sort_small();
        disks.retain(|disk, reads| {
            let others: Vec<_> = means.iter().filter(|(_, other)| other != disk).collect();
            reads.end_period(now, others.get(others.len() / 2).map_or(Duration::ZERO, |it| it.0));
            reads.in_flight > 0 || now.since(reads.period_start) < MEASUREMENT_LIFETIME
        });
        let latency = |(disk, reads): (&DiskId, &DiskReads)| {
            let is_slow = reads.slow_periods >= SLOW_PERIODS_MIN;
            Some((*disk, DiskLatency { mean: reads.mean?, is_slow }))
        };
        disks.iter().filter_map(latency).collect()
    }
}

impl Drop for TimedRead {
    fn drop(&mut self) {
        self.monitor.update(self.disk, |reads| {
            reads.in_flight -= 1;
            reads.completed = reads.completed.saturating_add(1);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{DiskReads, Duration, Monotonic, PERIOD};

    /// Returns the count of slow periods after periods with these mean latencies in milliseconds.
    fn slow_periods(means: &[u64], usual: u64) -> u32 {
        let mut reads = DiskReads::new(Monotonic(Duration::ZERO));
        for mean in means {
            (reads.completed, reads.waited) = (10, Duration::from_millis(10 * mean));
            reads.end_period(reads.period_start + PERIOD, Duration::from_millis(usual));
        }
        reads.slow_periods
    }

    #[test]
    fn disk_is_compared_with_the_other_disks() {
        assert_eq!(slow_periods(&[150; 3], 10), 3);
        assert_eq!(slow_periods(&[150; 3], 120), 0, "all disks are busy");
        assert_eq!(slow_periods(&[30; 3], 0), 0, "a hard disk among SSDs");
        assert_eq!(slow_periods(&[600; 3], 600), 3);
        assert_eq!(slow_periods(&[9_000, 9_000, 10, 9_000], 10), 1);
    }

    #[test]
    fn read_that_never_ends_counts_in_every_period() {
        let mut reads = DiskReads { in_flight: 1, ..DiskReads::new(Monotonic(Duration::ZERO)) };

        (1..=3).for_each(|period| reads.end_period(Monotonic(PERIOD * period), Duration::ZERO));

        assert_eq!((reads.slow_periods, reads.mean), (3, Some(PERIOD)));
    }
}
