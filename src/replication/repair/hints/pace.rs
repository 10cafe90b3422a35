//! Backoff for hint delivery, so that a replica that rejects some rows is not sent all of them
//! again every second.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::env::Monotonic;
use crate::membership::Liveness;
use crate::types::NodeId;

/// The delay after the first incomplete pass. It doubles with each further incomplete pass.
const AGAIN: Duration = Duration::from_secs(2);
const AGAIN_MAX: Duration = Duration::from_secs(60);
/// The delay when all hints were delivered but none can be deleted.
const STUCK: Duration = Duration::from_secs(3600);

/// The outcome of one pass over a replica's hints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pass {
    /// All hints were delivered.
    Complete,
    /// All hints were delivered, but this node's disk has stopped, so no hint can be added or
    /// deleted.
    Stuck,
    /// Some hints were rejected or could not be sent.
    LeftUndone,
}

#[derive(Clone, Copy, Debug, Default)]
struct Attempts {
    under_way: bool,
    failures: u32,
    not_before: Option<Monotonic>,
}

/// The delivery attempts for each target replica. An entry is removed after a complete pass.
#[derive(Debug, Default)]
pub(super) struct Pace {
    owners: BTreeMap<NodeId, Attempts>,
    /// The last observed liveness of each target.
    seen: BTreeMap<NodeId, Liveness>,
}

impl Pace {
    /// Returns whether a delivery to `owner` may start now. If so, the delivery counts as in
    /// progress until [`Pace::ended`] is called.
    pub(super) fn begin(&mut self, owner: NodeId, now: Monotonic) -> bool {
        let attempts = self.owners.entry(owner).or_default();
        let early = attempts.not_before.is_some_and(|moment| now < moment);
        if attempts.under_way || early {
            return false;
        }
        attempts.under_way = true;
        true
    }

    /// Records the end of a pass over a replica's hints.
    pub(super) fn ended(&mut self, owner: NodeId, now: Monotonic, pass: Pass) {
        if pass == Pass::Complete {
            self.owners.remove(&owner);
            return;
        }
        let attempts = self.owners.entry(owner).or_default();
        let doubled = AGAIN.saturating_mul(1 << attempts.failures.min(5)).min(AGAIN_MAX);
        let pause = if pass == Pass::Stuck { STUCK } else { doubled };
        *attempts = Attempts {
            under_way: false,
            failures: attempts.failures.saturating_add(1),
            not_before: Some(now + pause),
        };
    }

    /// Records a replica's liveness and returns whether it has just come back up. A replica that is
    /// back is retried immediately.
    pub(super) fn see(&mut self, owner: NodeId, now: Liveness) -> bool {
        let before = self.seen.insert(owner, now);
        let is_back = now == Liveness::Up && before.is_some_and(|before| before != Liveness::Up);
        if is_back && self.owners.get(&owner).is_some_and(|attempts| !attempts.under_way) {
            self.owners.remove(&owner);
        }
        is_back
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Pace, Pass};
    use crate::env::Monotonic;
    use crate::membership::Liveness;
    use crate::types::NodeId;

    const OWNER: NodeId = NodeId::from_bytes([1; 16]);

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    /// Returns the delay before each of `passes` incomplete passes.
    fn pauses(pace: &mut Pace, mut now: u64, passes: usize) -> Vec<u64> {
        let mut pauses = Vec::new();
        for _ in 0..passes {
            let ended = now;
            while !pace.begin(OWNER, at(now)) {
                now += 1;
            }
            pauses.push(now - ended);
            pace.ended(OWNER, at(now), Pass::LeftUndone);
        }
        pauses
    }

    #[test]
    fn an_owner_that_leaves_its_rows_is_given_them_less_and_less_often() {
        let mut pace = Pace::default();

        assert_eq!(pauses(&mut pace, 0, 8), [0, 2, 4, 8, 16, 32, 60, 60]);
    }

    #[test]
    fn a_complete_pass_and_a_return_make_up_for_all_failures() {
        let mut pace = Pace::default();
        pauses(&mut pace, 0, 4);
        assert!(pace.begin(OWNER, at(100)));
        pace.ended(OWNER, at(100), Pass::Complete);
        assert_eq!(pauses(&mut pace, 100, 3), [0, 2, 4]);

        pace.see(OWNER, Liveness::Down);
        pace.see(OWNER, Liveness::Up);

        assert_eq!(pauses(&mut pace, 106, 2), [0, 2]);
    }

    #[test]
    fn an_owner_is_given_its_rows_once_at_a_time() {
        let mut pace = Pace::default();
        assert!(pace.begin(OWNER, at(0)));

        pace.see(OWNER, Liveness::Down);
        pace.see(OWNER, Liveness::Up);

        assert!(!pace.begin(OWNER, at(100)));
    }
}
