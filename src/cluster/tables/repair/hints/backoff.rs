//! Backoff for hint delivery. It keeps this node from resending all rows every second to a replica
//! that rejects some of them.

use std::time::Duration;

use crate::membership::Liveness;
use quorate_base::env::Monotonic;
use quorate_base::types::{ExponentialBackoff, NodeId, SortedMap};

/// The delays after consecutive incomplete passes.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// The delay when all hints were delivered but none can be deleted.
const STOPPED_DISK_DELAY: Duration = Duration::from_secs(3600);

/// The outcome of one pass over a replica's hints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PassOutcome {
    /// All hints were delivered.
    Complete,
    /// All hints were delivered, but this node's disk has stopped, so no hint can be added or
    /// deleted.
    DiskStopped,
    /// Some hints were rejected or could not be sent.
    Incomplete,
}

#[derive(Clone, Copy, Debug, Default)]
struct Attempts {
    in_progress: bool,
    failures: u32,
    not_before: Option<Monotonic>,
}

/// The delivery attempts for each target replica. An entry is removed after a complete pass.
#[derive(Debug, Default)]
pub(super) struct DeliveryBackoff {
    by_target: SortedMap<NodeId, Attempts>,
    /// The last observed liveness of each target.
    last_liveness: SortedMap<NodeId, Liveness>,
}

impl DeliveryBackoff {
    /// Returns whether a delivery to `target` may start now. If so, the delivery counts as in
    /// progress until [`DeliveryBackoff::record_outcome`] is called.
    pub(super) fn try_start(&mut self, target: NodeId, now: Monotonic) -> bool {
        let attempts = self.by_target.entry(target).or_default();
        let early = attempts.not_before.is_some_and(|moment| now < moment);
        if attempts.in_progress || early {
            return false;
        }
        attempts.in_progress = true;
        true
    }

    /// Records the end of a pass over a replica's hints.
    pub(super) fn record_outcome(&mut self, target: NodeId, now: Monotonic, pass: PassOutcome) {
        if pass == PassOutcome::Complete {
            self.by_target.remove(&target);
            return;
        }
        let attempts = self.by_target.entry(target).or_default();
        let doubled = BACKOFF.delay(attempts.failures);
        let pause = if pass == PassOutcome::DiskStopped { STOPPED_DISK_DELAY } else { doubled };
        *attempts = Attempts {
            in_progress: false,
            failures: attempts.failures.saturating_add(1),
            not_before: Some(now + pause),
        };
    }

    /// Records a replica's liveness and returns whether it has just come back up. A replica that is
    /// back is retried immediately.
    pub(super) fn observe_liveness(&mut self, target: NodeId, liveness: Liveness) -> bool {
        let before = self.last_liveness.insert(target, liveness);
        let is_back =
            liveness == Liveness::Up && before.is_some_and(|before| before != Liveness::Up);
        if is_back && self.by_target.get(&target).is_some_and(|attempts| !attempts.in_progress) {
            self.by_target.remove(&target);
        }
        is_back
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{DeliveryBackoff, PassOutcome};
    use crate::membership::Liveness;
    use quorate_base::env::Monotonic;
    use quorate_base::types::NodeId;

    const TARGET: NodeId = NodeId::from_bytes([1; 16]);

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    /// Returns the delay before each of `passes` incomplete passes.
    fn pauses(backoff: &mut DeliveryBackoff, mut now: u64, passes: usize) -> Vec<u64> {
        let mut pauses = Vec::new();
        for _ in 0..passes {
            let ended_at = now;
            while !backoff.try_start(TARGET, at(now)) {
                now += 1;
            }
            pauses.push(now - ended_at);
            backoff.record_outcome(TARGET, at(now), PassOutcome::Incomplete);
        }
        pauses
    }

    #[test]
    fn incomplete_passes_back_off_exponentially() {
        let mut backoff = DeliveryBackoff::default();

        assert_eq!(pauses(&mut backoff, 0, 8), [0, 2, 4, 8, 16, 32, 60, 60]);
    }

    #[test]
    fn complete_pass_or_replica_return_resets_the_backoff() {
        let mut backoff = DeliveryBackoff::default();
        pauses(&mut backoff, 0, 4);
        assert!(backoff.try_start(TARGET, at(100)));
        backoff.record_outcome(TARGET, at(100), PassOutcome::Complete);
        assert_eq!(pauses(&mut backoff, 100, 3), [0, 2, 4]);

        backoff.observe_liveness(TARGET, Liveness::Down);
        backoff.observe_liveness(TARGET, Liveness::Up);

        assert_eq!(pauses(&mut backoff, 106, 2), [0, 2]);
    }

    #[test]
    fn replica_has_one_delivery_at_a_time() {
        let mut backoff = DeliveryBackoff::default();
        assert!(backoff.try_start(TARGET, at(0)));

        backoff.observe_liveness(TARGET, Liveness::Down);
        backoff.observe_liveness(TARGET, Liveness::Up);

        assert!(!backoff.try_start(TARGET, at(100)));
    }
}
