//! Exponential backoff: the delays between the attempts of a failing operation.
//!
//! This module reads no clock and draws no randomness. Each caller stores its own failure count or
//! previous delay, and adds its own jitter. The arithmetic saturates, so no input causes a panic.

use std::time::Duration;

/// A sequence of delays that doubles up to a maximum. A delay is a [`Duration`], or a `u32` in a
/// unit that the caller chooses.
#[derive(Clone, Copy, Debug)]
pub struct ExponentialBackoff<T = Duration> {
    initial: T,
    max: T,
}

impl<T: Copy + Ord> ExponentialBackoff<T> {
    /// Creates a sequence that starts at `initial` and never exceeds `max`.
    #[must_use]
    pub const fn new(initial: T, max: T) -> Self {
        Self { initial, max }
    }

    /// Returns the first delay.
    #[must_use]
    pub fn first(self) -> T {
        self.bounded(self.initial)
    }

    fn bounded(self, delay: T) -> T {
        delay.max(self.initial).min(self.max)
    }
}

impl ExponentialBackoff<Duration> {
    /// Creates a sequence without a maximum, for a caller that limits the number of attempts.
    #[must_use]
    pub const fn uncapped(initial: Duration) -> Self {
        Self::new(initial, Duration::MAX)
    }

    /// Returns the delay after `retries` earlier retries, so zero gives the first delay.
    /// The growth factor saturates at `u32::MAX`.
    #[must_use]
    pub fn delay(self, retries: u32) -> Duration {
        self.bounded(self.initial.saturating_mul(2_u32.saturating_pow(retries)))
    }

    /// Returns the delay that follows `previous`. Zero gives the first delay.
    #[must_use]
    pub fn after(self, previous: Duration) -> Duration {
        self.bounded(previous.saturating_mul(2))
    }
}

impl ExponentialBackoff<u32> {
    /// Returns the delay that follows `previous`. Zero gives the first delay.
    #[must_use]
    pub fn after(self, previous: u32) -> u32 {
        self.bounded(previous.saturating_mul(2))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::ExponentialBackoff;

    const BACKOFF: ExponentialBackoff =
        ExponentialBackoff::new(Duration::from_secs(2), Duration::from_secs(60));

    #[test]
    fn delay_doubles_up_to_the_maximum() {
        let delays = [0, 1, 2, 3, 4, 5, 6].map(|retries| BACKOFF.delay(retries).as_secs());
        assert_eq!(delays, [2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(BACKOFF.first(), BACKOFF.delay(0));
    }

    #[test]
    fn previous_delay_and_retry_count_give_the_same_sequence() {
        let mut delay = Duration::ZERO;
        for retries in 0..100 {
            delay = BACKOFF.after(delay);
            assert_eq!(delay, BACKOFF.delay(retries));
        }
    }

    #[test]
    fn extreme_inputs_saturate() {
        assert_eq!(BACKOFF.delay(u32::MAX).as_secs(), 60);
        assert_eq!(BACKOFF.after(Duration::MAX).as_secs(), 60);
        assert_eq!(ExponentialBackoff::uncapped(Duration::MAX / 2).delay(2), Duration::MAX);
    }

    #[test]
    fn maximum_takes_precedence_over_the_initial_delay() {
        assert_eq!(ExponentialBackoff::new(9_u32, 5).first(), 5);
    }

    #[test]
    fn integer_delay_doubles_within_its_bounds() {
        let backoff = ExponentialBackoff::new(6_u32, 360);
        let delays = [0, 1, 6, 192, u32::MAX].map(|previous| backoff.after(previous));
        assert_eq!(delays, [6, 6, 12, 360, 360]);
    }
}
