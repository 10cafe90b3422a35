//! Backoff for hints whose rows are corrupt, so that they are retried rarely and do not delay other
//! hints.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use quorate_base::env::Monotonic;
use quorate_base::types::{ExponentialBackoff, NodeId};

/// The delays between attempts to deliver a corrupt row.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(5), Duration::from_secs(3600));

#[derive(Clone, Copy, Debug)]
struct Attempts {
    failures: u32,
    not_before: Monotonic,
}

/// The hints with corrupt rows, by stored key. Each key starts with the ID of the target replica.
#[derive(Debug, Default)]
pub(super) struct CorruptHints {
    hints: BTreeMap<Bytes, Attempts>,
}

impl CorruptHints {
    /// Records that the row of a hint is corrupt.
    pub(super) fn record_failure(&mut self, key: Bytes, now: Monotonic) {
        let failures = self.hints.get(&key).map_or(0, |attempts| attempts.failures);
        let pause = BACKOFF.delay(failures);
        let attempts = Attempts { failures: failures.saturating_add(1), not_before: now + pause };
        self.hints.insert(key, attempts);
    }

    /// Clears the backoff of a hint that was deleted or whose row is readable again.
    pub(super) fn forget(&mut self, key: &[u8]) {
        self.hints.remove(key);
    }

    /// Returns whether a hint is still in its backoff period.
    pub(super) fn is_backing_off(&self, key: &[u8], now: Monotonic) -> bool {
        self.hints.get(key).is_some_and(|attempts| now < attempts.not_before)
    }

    /// Makes the hints for `target` due immediately. Writes stored while it was down may have
    /// replaced the corrupt rows.
    pub(super) fn wake(&mut self, target: NodeId) {
        for (key, attempts) in &mut self.hints {
            if key.starts_with(target.as_bytes()) {
                attempts.not_before = Monotonic(Duration::ZERO);
            }
        }
    }

    /// Returns whether any corrupt hint for `target` is due for a retry.
    pub(super) fn is_due(&self, target: NodeId, now: Monotonic) -> bool {
        let mut hints = self.hints.iter();
        hints
            .any(|(key, attempts)| key.starts_with(target.as_bytes()) && now >= attempts.not_before)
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

    use super::CorruptHints;
    use quorate_base::env::Monotonic;
    use quorate_base::types::NodeId;

    const TARGET: NodeId = NodeId::from_bytes([1; 16]);

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn key(index: u8) -> Bytes {
        [&TARGET.as_bytes()[..], &[index]].concat().into()
    }

    #[test]
    fn corrupt_row_is_retried_forever_with_backoff() {
        let mut corrupt = CorruptHints::default();
        let (mut now, mut pauses) = (0, Vec::new());
        for _ in 0..12 {
            corrupt.record_failure(key(1), at(now));
            let failed_at = now;
            while corrupt.is_backing_off(&key(1), at(now)) {
                now += 5;
            }
            pauses.push(now - failed_at);
        }

        assert_eq!(pauses, [5, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600]);
    }

    #[test]
    fn backoff_does_not_affect_other_hints_of_the_target() {
        let mut corrupt = CorruptHints::default();
        corrupt.record_failure(key(1), at(0));

        assert!(corrupt.is_backing_off(&key(1), at(1)) && !corrupt.is_backing_off(&key(2), at(1)));
        assert!(!corrupt.is_due(TARGET, at(1)) && corrupt.is_due(TARGET, at(5)));
        assert!(!corrupt.is_due(NodeId::from_bytes([2; 16]), at(5)));
        corrupt.wake(TARGET);
        assert!(corrupt.is_due(TARGET, at(1)) && !corrupt.is_backing_off(&key(1), at(1)));
        corrupt.forget(&key(1));
        assert!(!corrupt.is_due(TARGET, at(5)));
    }
}
