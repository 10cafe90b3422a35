//! The rules that classify a disk as stalled, hung or slow. This module performs no I/O.

use std::time::Duration;

use quorate_admin::backend::published::{HUNG_AFTER, SLOW_PROBE};
use quorate_base::env::Monotonic;

/// The interval at which waiting times are updated.
pub(super) const TICK: Duration = Duration::from_secs(1);

/// The wait after which new extents avoid a disk. A false suspicion is harmless.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(2);

/// The wait after which one of several data disks is given up, and its data is restored.
pub(super) const FAILED_AFTER: Duration = Duration::from_secs(60);

/// A disk is slow if all of its probes were slow for this long. A burst of writes is shorter, or
/// lets some probes through.
const SLOW_PERIOD: Duration = Duration::from_secs(20);

/// The number of slow probes that distinguishes a slow disk from a single hang.
const SLOW_PROBES_MIN: u32 = 4;

/// The pause between two probes after which a hard disk may have spun down.
const SPIN_DOWN_AFTER: Duration = Duration::from_secs(300);

/// The time that such a disk has in addition to [`HUNG_AFTER`], until its first probe ends.
const SPIN_UP_TIME: Duration = Duration::from_secs(20);

/// The number of times that one probe may wait for a lock whose holder waits for a CPU. The kernel
/// reports such a wait like one for the disk.
const CPU_WAITS_PER_PROBE: u32 = 4;

/// The delay of a tick from which the process was stopped, and not merely short of CPU time.
const CPU_WAIT_MAX: Duration = Duration::from_secs(10);

/// The recent time for which this node's tasks wait for a CPU, according to the delays of its ticks.
#[derive(Clone, Copy, Default)]
pub(super) struct CpuWait(Duration);

impl CpuWait {
    pub(super) fn observe_tick(&mut self, since_last_tick: Duration) {
        let delay = Some(since_last_tick.saturating_sub(TICK)).filter(|it| *it < CPU_WAIT_MAX);
        self.0 = (self.0 * 3 / 4).max(delay.unwrap_or_default());
    }
}

/// The recent responsiveness of one disk.
#[derive(Clone, Copy, Default)]
pub(super) struct ProbeHistory {
    /// The time for which the oldest unfinished operation has been seen waiting.
    pub(super) waited: Duration,
    /// The time for which the last probe waited for the disk.
    pub(super) latency: Duration,
    pub(super) is_slow: bool,
    /// The end of the first of the consecutive slow probes, and their number.
    slow_run: Option<(Monotonic, u32)>,
    /// The part of `waited` that spinning up may explain.
    spin_up: Duration,
}

impl ProbeHistory {
    /// Records that the oldest unfinished operation has waited for `oldest`. One call adds at most one
    /// tick, so that a paused process is not mistaken for a hung disk.
    pub(super) fn observe_wait(&mut self, oldest: Duration, since_last_call: Duration) {
        self.waited = oldest.min(self.waited + since_last_call.min(TICK));
    }

    /// Records that a probe starts after `pause` without one.
    pub(super) fn begin_probe(&mut self, pause: Duration) {
        self.spin_up = if pause >= SPIN_DOWN_AFTER { SPIN_UP_TIME } else { Duration::ZERO };
    }

    pub(super) fn record_probe(&mut self, wait: Duration, now: Monotonic, cpu: CpuWait) {
        self.waited = self.overdue();
        self.spin_up = Duration::ZERO;
        self.latency = wait.saturating_sub(cpu.0 * CPU_WAITS_PER_PROBE);
        if self.latency < SLOW_PROBE {
            // The second fast probe in a row clears the state.
            self.is_slow &= self.slow_run.take().is_some();
            return;
        }
        let (since, probes) = self.slow_run.get_or_insert((now, 0));
        *probes = probes.saturating_add(1);
        self.is_slow |= *probes >= SLOW_PROBES_MIN && now.since(*since) >= SLOW_PERIOD;
    }

    /// Returns the wait for which the disk is to blame.
    pub(super) const fn overdue(&self) -> Duration {
        self.waited.saturating_sub(self.spin_up)
    }

    /// Forgets the wait beyond the one that makes the disk count as hung.
    pub(super) fn cap_wait(&mut self) {
        self.waited = self.waited.min(HUNG_AFTER + self.spin_up);
    }

    pub(super) fn is_hung(&self) -> bool {
        self.overdue() >= HUNG_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::{CpuWait, Duration, Monotonic, ProbeHistory, TICK};

    #[test]
    fn slow_probes_are_not_blamed_on_the_disk_while_the_ticks_are_late_too() {
        let is_slow = |tick_delay, probe| {
            let (mut history, mut cpu) = (ProbeHistory::default(), CpuWait::default());
            for second in 0..30 {
                let now = Monotonic(Duration::from_secs(second));
                cpu.observe_tick(TICK + Duration::from_millis(tick_delay));
                history.record_probe(Duration::from_millis(probe), now, cpu);
            }
            history.is_slow
        };

        assert!(is_slow(0, 600));
        assert!(!is_slow(150, 600));
        assert!(is_slow(150, 2_000));
    }
}
