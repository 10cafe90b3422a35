//! The counter of failed sign-ins, which limits password guessing through this node.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_base::env::Monotonic;

/// Number of failures after which a user is locked out.
pub(super) const FAILURES_MAX: u32 = 10;
/// Time after the last failure at which a user's failures are forgotten.
pub(super) const LOCKOUT: Duration = Duration::from_secs(300);
/// Maximum number of tracked users. A further user replaces the one with the fewest failures.
const USERS_MAX: usize = 4_096;

/// The number of consecutive failures and the time of the last failure, for each user.
#[derive(Default)]
pub(super) struct Failures(BTreeMap<String, (u32, Monotonic)>);

impl Failures {
    pub(super) fn is_locked(&self, user: &str, now: Monotonic) -> bool {
        let failures = self.0.get(user);
        failures.is_some_and(|(count, last)| *count >= FAILURES_MAX && now.since(*last) < LOCKOUT)
    }

    pub(super) fn record(&mut self, user: &str, now: Monotonic) {
        self.0.retain(|_, (_, last)| now.since(*last) < LOCKOUT);
        let count = self.0.remove(user).map_or(0, |(count, _)| count);
        if self.0.len() >= USERS_MAX {
            let fewest = self.0.iter().min_by_key(|(_, failures)| **failures);
            if let Some(evicted) = fewest.map(|(name, _)| name.clone()) {
                self.0.remove(&evicted);
            }
        }
        self.0.insert(user.to_owned(), (count.saturating_add(1), now));
    }

    pub(super) fn clear(&mut self, user: &str) {
        self.0.remove(user);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{FAILURES_MAX, Failures, LOCKOUT, Monotonic, USERS_MAX};

    const START: Monotonic = Monotonic(Duration::ZERO);

    #[test]
    fn lockout_survives_failures_of_other_users_and_then_expires() {
        let mut failures = Failures::default();
        for _ in 0..FAILURES_MAX {
            assert!(!failures.is_locked("ada", START));
            failures.record("ada", START);
        }

        for number in 0..USERS_MAX + 8 {
            failures.record(&number.to_string(), START);
        }

        assert_eq!(failures.0.len(), USERS_MAX);
        assert!(failures.is_locked("ada", START));
        assert!(!failures.is_locked("ada", START + LOCKOUT));
    }
}
