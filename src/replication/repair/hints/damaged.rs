//! Backoff for hints whose rows are corrupt, so that they are retried rarely and do not delay other
//! hints.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::env::Monotonic;
use crate::types::NodeId;

/// The delay after a row is first found corrupt. It doubles with each further failure.
const AGAIN: Duration = Duration::from_secs(5);
const AGAIN_MAX: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug)]
struct Attempts {
    failures: u32,
    not_before: Monotonic,
}

/// The hints with corrupt rows, by stored key. Each key starts with the ID of the target replica.
#[derive(Debug, Default)]
pub(super) struct DamagedHints {
    hints: BTreeMap<Bytes, Attempts>,
}

impl DamagedHints {
    /// Records that the row of a hint is corrupt.
    pub(super) fn note(&mut self, key: Bytes, now: Monotonic) {
        let failures = self.hints.get(&key).map_or(0, |attempts| attempts.failures);
        let pause = AGAIN.saturating_mul(1 << failures.min(10)).min(AGAIN_MAX);
        let attempts = Attempts { failures: failures.saturating_add(1), not_before: now + pause };
        self.hints.insert(key, attempts);
    }

    /// Clears the backoff of a hint that was deleted or whose row is readable again.
    pub(super) fn forget(&mut self, key: &[u8]) {
        self.hints.remove(key);
    }

    /// Returns whether a hint is still in its backoff period.
    pub(super) fn rests(&self, key: &[u8], now: Monotonic) -> bool {
        self.hints.get(key).is_some_and(|attempts| now < attempts.not_before)
    }

    /// Makes the hints for `owner` due immediately. Writes stored while it was down may have
    /// replaced the corrupt rows.
    pub(super) fn wake(&mut self, owner: NodeId) {
        for (key, attempts) in &mut self.hints {
            if key.starts_with(owner.as_bytes()) {
                attempts.not_before = Monotonic(Duration::ZERO);
            }
        }
    }

    /// Returns whether any corrupt hint for `owner` is due for a retry.
    pub(super) fn is_due(&self, owner: NodeId, now: Monotonic) -> bool {
        let mut hints = self.hints.iter();
        hints.any(|(key, attempts)| key.starts_with(owner.as_bytes()) && now >= attempts.not_before)
    }

    /// Returns the keys of all corrupt hints.
    pub(super) fn keys(&self) -> BTreeSet<Bytes> {
        self.hints.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::DamagedHints;
    use crate::env::Monotonic;
    use crate::types::NodeId;

    const OWNER: NodeId = NodeId::from_bytes([1; 16]);

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn key(place: u8) -> Bytes {
        [&OWNER.as_bytes()[..], &[place]].concat().into()
    }

    #[test]
    fn a_damaged_row_is_looked_at_less_and_less_often_and_never_given_up() {
        let mut damaged = DamagedHints::default();
        let (mut now, mut pauses) = (0, Vec::new());
        for _ in 0..12 {
            damaged.note(key(1), at(now));
            let noted = now;
            while damaged.rests(&key(1), at(now)) {
                now += 5;
            }
            pauses.push(now - noted);
        }

        assert_eq!(pauses, [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600]);
    }

    #[test]
    fn other_hints_of_its_owner_do_not_rest_with_it() {
        let mut damaged = DamagedHints::default();
        damaged.note(key(1), at(0));

        assert!(damaged.rests(&key(1), at(1)) && !damaged.rests(&key(2), at(1)));
        assert!(!damaged.is_due(OWNER, at(1)) && damaged.is_due(OWNER, at(5)));
        assert!(!damaged.is_due(NodeId::from_bytes([2; 16]), at(5)));
        damaged.wake(OWNER);
        assert!(damaged.is_due(OWNER, at(1)) && !damaged.rests(&key(1), at(1)));
        damaged.forget(&key(1));
        assert!(!damaged.is_due(OWNER, at(5)));
    }
}
