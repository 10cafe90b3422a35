//! Backoff between the attempts of a rejected Paxos operation.

use std::time::Duration;

use crate::types::ExponentialBackoff;

/// The maximum number of retries for one operation.
const RETRIES_MAX: u32 = 60;
/// The mean delay after the first rejection, which is a few round trips within a data centre.
const INITIAL_DELAY: Duration = Duration::from_millis(4);
/// The cap on the mean delay. It is low because each node runs only one operation per key at a
/// time, so few proposers compete. After a long delay, the acceptors may also have dropped the
/// evidence about earlier attempts.
const MEAN_DELAY_MAX: Duration = Duration::from_millis(64);

/// Randomized exponential backoff, which keeps competing proposers from preempting each other
/// repeatedly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Backoff {
    retries: u32,
}

impl Backoff {
    /// Returns the delay before the next attempt, or `None` if no retries remain. `random` must be
    /// uniform over `u64`. The delay is uniform between zero and twice its mean, so one of two
    /// competing proposers soon gets far ahead.
    pub fn pause(&mut self, random: u64) -> Option<Duration> {
        if self.retries >= RETRIES_MAX {
            return None;
        }
        let mean = ExponentialBackoff::new(INITIAL_DELAY, MEAN_DELAY_MAX).delay(self.retries);
        self.retries += 1;
        let range_nanos = u64::try_from(mean.as_nanos()).unwrap_or(u64::MAX).saturating_mul(2);
        Some(Duration::from_nanos(random % range_nanos.max(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Backoff, INITIAL_DELAY, MEAN_DELAY_MAX, RETRIES_MAX};

    #[test]
    fn delays_grow_to_a_cap_and_retries_are_limited() {
        let mut backoff = Backoff::default();
        // This input yields the longest possible delay at every step.
        let random = INITIAL_DELAY.as_nanos() as u64 * 32 - 1;

        let delays: Vec<_> = std::iter::from_fn(|| backoff.pause(random)).collect();

        assert_eq!(delays.len(), RETRIES_MAX as usize);
        assert!(delays[0] < INITIAL_DELAY * 2);
        assert!(delays[..5].is_sorted_by(|one, next| one < next), "{delays:?}");
        assert!(delays.iter().all(|pause| *pause < MEAN_DELAY_MAX * 2));
    }

    #[test]
    fn competing_proposers_get_different_delays() {
        let (mut one, mut other) = (Backoff::default(), Backoff::default());

        assert_ne!(one.pause(1_000_000), other.pause(3_000_000));
    }
}
