//! The comparison of current client latency with its usual level. This module performs no I/O.

use std::time::Duration;

use crate::env::Monotonic;

/// The number of samples over which latency is averaged.
const SMOOTHING: u32 = 16;
/// The increase that is always tolerated, however low the usual latency is.
const TOLERANCE_MIN: Duration = Duration::from_millis(10);
/// The time after the last sample at which the node counts as idle.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// The time under load over which a higher latency becomes the usual one.
const ADAPTATION: Duration = Duration::from_secs(3600);

/// The latency of one kind of request.
#[derive(Default)]
pub(super) struct Latency {
    current: Duration,
    /// The lowest recent value of `current`.
    usual: Duration,
    samples: u32,
    sampled_at: Option<Monotonic>,
}

impl Latency {
    pub(super) fn record(&mut self, took: Duration, now: Monotonic) {
        let elapsed = self.sampled_at.replace(now).map_or(Duration::ZERO, |at| now.since(at));
        let is_warm = self.samples == SMOOTHING;
        self.samples = SMOOTHING.min(self.samples + 1);
        // One request that waited for a timeout must not pause the workers for many later ones.
        let took = took.min(IDLE_AFTER);
        self.current = (self.current * (self.samples - 1) + took) / self.samples;
        self.usual = match self.current.checked_sub(self.usual).filter(|_| is_warm) {
            Some(rise) => {
                self.usual + rise.mul_f64(elapsed.min(IDLE_AFTER).div_duration_f64(ADAPTATION))
            }
            None => self.current,
        };
    }

    /// Returns the part of the latency that indicates overload. Twice the usual latency does not,
    /// because a write in a group commit first waits for the fsync of the previous group.
    pub(super) fn excess(&self, now: Monotonic) -> Duration {
        if self.sampled_at.is_none_or(|at| now.since(at) >= IDLE_AFTER) {
            return Duration::ZERO;
        }
        self.current.saturating_sub(self.usual + self.usual.max(TOLERANCE_MIN))
    }
}
