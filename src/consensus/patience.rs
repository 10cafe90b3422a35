//! Backoff between the attempts of a rejected Paxos operation.

use std::time::Duration;

/// The maximum number of retries for one operation.
const TRIES_MAX: u32 = 60;
/// The mean delay after the first rejection, which is a few round trips within a data centre.
const PAUSE_FIRST: Duration = Duration::from_millis(4);
/// The cap on the mean delay. It is low because each node runs only one operation per key at a
/// time, so few proposers compete. After a long delay, the acceptors may also have dropped the
/// evidence about earlier attempts.
const PAUSE_MAX: Duration = Duration::from_millis(64);

/// Randomized exponential backoff, which keeps competing proposers from preempting each other
/// repeatedly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Patience {
    tries: u32,
}

impl Patience {
    /// Returns the delay before the next attempt, or `None` if no retries remain. `random` must be
    /// uniform over `u64`. The delay is uniform between zero and twice its mean, so one of two
    /// competing proposers soon gets far ahead.
    pub fn pause(&mut self, random: u64) -> Option<Duration> {
        if self.tries >= TRIES_MAX {
            return None;
        }
        let mean = PAUSE_FIRST.saturating_mul(1 << self.tries.min(16)).min(PAUSE_MAX);
        self.tries += 1;
        let most = u64::try_from(mean.as_nanos()).unwrap_or(u64::MAX).saturating_mul(2);
        Some(Duration::from_nanos(random % most.max(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::{PAUSE_FIRST, PAUSE_MAX, Patience, TRIES_MAX};

    #[test]
    fn pauses_grow_up_to_a_bound_and_tries_end() {
        let mut patience = Patience::default();
        // This input yields the longest possible delay at every step.
        let random = PAUSE_FIRST.as_nanos() as u64 * 32 - 1;

        let pauses: Vec<_> = std::iter::from_fn(|| patience.pause(random)).collect();

        assert_eq!(pauses.len(), TRIES_MAX as usize);
        assert!(pauses[0] < PAUSE_FIRST * 2);
        assert!(pauses[..5].is_sorted_by(|one, next| one < next), "{pauses:?}");
        assert!(pauses.iter().all(|pause| *pause < PAUSE_MAX * 2));
    }

    #[test]
    fn two_rivals_do_not_wait_alike() {
        let (mut one, mut other) = (Patience::default(), Patience::default());

        assert_ne!(one.pause(1_000_000), other.pause(3_000_000));
    }
}
