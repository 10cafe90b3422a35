//! Read latency of this node's disks, and the detection of a disk that is persistently slow.
//!
//! # Failure handling
//!
//! - *A hedge overtakes a read.* The read is still timed until the disk completes it.
//! - *A read hangs.* Its waiting time counts while it is in flight.
//! - *The machine lacks CPU time.* Only the [`DiskWait`] of the reads counts, less its allowance for locks.
//! - *A disk spins up.* One slow period is not reported.
//! - *All disks are equally busy.* They are reported only at [`ALWAYS_SLOW`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::{Clock, DiskWait, Monotonic};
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

/// A read with a smaller lock allowance has met ordinary load, which must not excuse a slow disk.
const ALLOWANCE_MIN: Duration = Duration::from_millis(500);

/// The age at which the measurement of a disk without further reads is discarded.
const MEASUREMENT_LIFETIME: Duration = Duration::from_secs(600);

/// The recent read latency of one disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskLatency {
    /// The mean wait of a read in the last measuring period.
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

fn allowance_of(wait: &DiskWait) -> Duration {
    Some(wait.lock_allowance()).filter(|it| *it >= ALLOWANCE_MIN).unwrap_or_default()
}

struct DiskReads {
    period_start: Monotonic,
    /// The unfinished reads by number, each with the part of its wait that has been counted.
    in_flight: SortedMap<u64, (DiskWait, Duration)>,
    next_number: u64,
    completed: u32,
    /// The time for which all reads together have waited since `period_start`.
    waited: Duration,
    /// The lock allowance of the reads that have completed since `period_start`.
    allowance: Duration,
    /// The mean latency in the previous period.
    mean: Option<Duration>,
    slow_periods: u32,
}

impl DiskReads {
    const fn new(now: Monotonic) -> Self {
        Self {
            period_start: now,
            in_flight: SortedMap::new(),
            next_number: 0,
            completed: 0,
            waited: Duration::ZERO,
            allowance: Duration::ZERO,
            mean: None,
            slow_periods: 0,
        }
    }

    /// Ends the period if it is complete. `usual` is the median latency of the other disks.
    fn end_period(&mut self, now: Monotonic, usual: Duration) {
        if now.since(self.period_start) < PERIOD {
            return;
        }
        for (wait, counted) in self.in_flight.values_mut() {
            let total = wait.total();
            self.waited += total.saturating_sub(std::mem::replace(counted, total));
        }
        if self.completed < READS_MIN && self.waited < PERIOD {
            return;
        }
        let in_flight = u32::try_from(self.in_flight.len()).unwrap_or(u32::MAX);
        let unfinished = self.in_flight.values().map(|(wait, _)| allowance_of(wait));
        let allowance =
            unfinished.fold(std::mem::take(&mut self.allowance), Duration::saturating_add);
        let mean = self.waited.saturating_sub(allowance) / self.completed.max(in_flight).max(1);
        let is_slow = mean >= slow_threshold(usual);
        self.slow_periods = if is_slow { self.slow_periods.saturating_add(1) } else { 0 };
        self.mean = Some(mean);
        (self.period_start, self.completed, self.waited) = (now, 0, Duration::ZERO);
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
    number: u64,
}

impl LatencyMonitor {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { clock, disks: Mutex::default() })
    }

    /// Starts counting the `wait` of a read from `disk`.
    pub(super) fn begin(self: &Arc<Self>, disk: DiskId, wait: DiskWait) -> TimedRead {
        let mut disks = self.disks.lock();
        let reads = disks.entry(disk).or_insert_with(|| DiskReads::new(self.clock.monotonic()));
        reads.next_number += 1;
        reads.in_flight.insert(reads.next_number, (wait, Duration::ZERO));
        TimedRead { monitor: Arc::clone(self), disk, number: reads.next_number }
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
            !reads.in_flight.is_empty() || now.since(reads.period_start) < MEASUREMENT_LIFETIME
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
        let mut disks = self.monitor.disks.lock();
        let Some(reads) = disks.get_mut(&self.disk) else { return };
        let Some((wait, counted)) = reads.in_flight.remove(&self.number) else { return };
        reads.waited += wait.total().saturating_sub(counted);
        reads.allowance = reads.allowance.saturating_add(allowance_of(&wait));
        reads.completed = reads.completed.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::{DiskReads, DiskWait, Duration, Monotonic, PERIOD};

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
    fn waits_that_a_lack_of_cpu_time_explains_are_not_slow() {
        let mut reads = DiskReads::new(Monotonic(Duration::ZERO));
        (reads.completed, reads.waited, reads.allowance) = (10, PERIOD, PERIOD);

        reads.end_period(Monotonic(PERIOD), Duration::ZERO);

        assert_eq!((reads.slow_periods, reads.allowance), (0, Duration::ZERO));
    }

    /// Returns the slow periods and the mean after three periods with one unfinished read.
    async fn with_unfinished_read(wait: DiskWait) -> (u32, Option<Duration>) {
        let mut reads = DiskReads::new(Monotonic(Duration::ZERO));
        reads.in_flight.insert(0, (wait, Duration::ZERO));
        for period in 1..=3 {
            tokio::time::advance(PERIOD).await;
            reads.end_period(Monotonic(PERIOD * period), Duration::ZERO);
        }
        (reads.slow_periods, reads.mean)
    }

    #[tokio::test(start_paused = true)]
    async fn read_that_never_ends_counts_in_every_period() {
        assert_eq!(with_unfinished_read(DiskWait::simulated()).await, (3, Some(PERIOD)));
    }

    #[tokio::test(start_paused = true)]
    async fn read_that_waits_for_a_thread_is_not_slow() {
        assert_eq!(with_unfinished_read(DiskWait::of_threads()).await, (0, None));
    }
}
