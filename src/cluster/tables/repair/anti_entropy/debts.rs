//! The comparisons that this node owes other replicas, and the decision when a mismatch needs a
//! repair round. [`super::comparison`] sends the messages.
//!
//! Digests are sums, so a missed write shows as the same difference in every comparison, even under
//! load. A difference that keeps changing is usually work in progress, and gets more time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_base::env::Monotonic;
use quorate_base::ring::{Epoch, Partition};
use quorate_base::types::{ExponentialBackoff, NodeId};

/// The duration after which a constant difference needs a round, by the number of rounds that were
/// requested since the last match.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The duration after which any mismatch needs a round.
const MISMATCH_MAX: Duration = Duration::from_secs(60);

/// A partition and another of its replicas.
pub(super) type Pair = (Partition, NodeId);

/// The state of the local replica. A debt is settled for one such state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReplicaState {
    pub(super) epoch: Epoch,
    pub(super) generation: u64,
}

/// The result of one comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// The local digest minus the peer's, which is 0 for a match.
    Difference {
        amount: u128,
        /// Whether the local digest omitted no write.
        is_complete: bool,
    },
    /// The peer has no digest, and now owes the comparison itself.
    Declined,
    /// This node has no digest, or the peer did not respond.
    Unknown,
}

impl Finding {
    const fn amount(self) -> Option<u128> {
        match self {
            Self::Difference { amount, .. } => Some(amount),
            Self::Declined | Self::Unknown => None,
        }
    }
}

#[derive(Default)]
struct Debt {
    settled: Option<ReplicaState>,
    /// The start of the current mismatch, and its latest difference.
    mismatch: Option<(Monotonic, Option<u128>)>,
    /// The difference for which the last round was requested. The driver retries that round until
    /// it succeeds, and another round could not remove a difference that survives it.
    delegated: Option<u128>,
    /// The number of rounds requested since the last match.
    requests: u32,
}

/// The debts of this node. A pair without an entry is owed.
#[derive(Default)]
pub(super) struct Debts(BTreeMap<Pair, Debt>);

impl Debts {
    pub(super) fn is_owed(&self, pair: Pair, state: ReplicaState) -> bool {
        self.0.get(&pair).is_none_or(|debt| debt.settled != Some(state))
    }

    pub(super) fn retain(&mut self, is_needed: impl Fn(&Pair) -> bool) {
        self.0.retain(|pair, _| is_needed(pair));
    }

    /// Records a comparison that began in `state`, and returns whether the pair needs a round.
    pub(super) fn record_finding(
        &mut self,
        (pair, state): (Pair, ReplicaState),
        finding: Finding,
        now: Monotonic,
    ) -> bool {
        let debt = self.0.entry(pair).or_default();
        let is_settled = match finding {
            Finding::Difference { amount: 0, is_complete } => {
                (debt.delegated, debt.requests) = (None, 0);
                is_complete
            }
            Finding::Difference { amount, is_complete } if debt.delegated == Some(amount) => {
                is_complete
            }
            Finding::Declined => true,
            Finding::Difference { .. } | Finding::Unknown => {
                let (since, previous) = debt.mismatch.unwrap_or((now, None));
                debt.mismatch = Some((since, finding.amount()));
                let is_constant = previous.is_some() && previous == finding.amount();
                let limit = if is_constant { BACKOFF.delay(debt.requests) } else { MISMATCH_MAX };
                return now.since(since) >= limit;
            }
        };
        debt.mismatch = None;
        debt.settled = is_settled.then_some(state);
        false
    }

    /// Records that the driver has scheduled a round, which covers everything in `state`.
    pub(super) fn record_request(&mut self, (pair, state): (Pair, ReplicaState), finding: Finding) {
        let debt = self.0.entry(pair).or_default();
        let (delegated, requests) = (finding.amount(), debt.requests.saturating_add(1));
        *debt = Debt { settled: Some(state), mismatch: None, delegated, requests };
    }

    /// Records a complete exchange. `state` is the local state before it, if that is known.
    pub(super) fn record_exchange(&mut self, pair: Pair, state: Option<ReplicaState>) {
        let debt = self.0.entry(pair).or_default();
        (debt.settled, debt.mismatch) = (state.or(debt.settled), None);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Debts, Finding, Pair, ReplicaState};
    use quorate_base::env::Monotonic;
    use quorate_base::ring::{Epoch, Partition};
    use quorate_base::types::NodeId;

    fn at(generation: u64) -> (Pair, ReplicaState) {
        let pair = (Partition(0), NodeId::from_bytes([1; 16]));
        (pair, ReplicaState { epoch: Epoch::FIRST, generation })
    }

    fn is_owed(debts: &Debts, generation: u64) -> bool {
        debts.is_owed(at(generation).0, at(generation).1)
    }

    /// Compares every 2 s for five minutes of writes, and returns the times of the requested rounds.
    fn rounds(finding: impl Fn(u64) -> Finding) -> Vec<u64> {
        let (mut debts, mut rounds) = (Debts::default(), Vec::new());
        for second in (0..300).step_by(2) {
            let now = Monotonic(Duration::from_secs(second));
            if debts.record_finding(at(second), finding(second), now) {
                debts.record_request(at(second), finding(second));
                rounds.push(second);
            }
        }
        rounds
    }

    fn difference(amount: u64) -> Finding {
        Finding::Difference { amount: amount.into(), is_complete: false }
    }

    #[test]
    fn only_a_complete_match_settles_and_only_until_the_next_change() {
        let (mut debts, now) = (Debts::default(), Monotonic(Duration::ZERO));
        debts.record_finding(at(1), difference(0), now);
        assert!(is_owed(&debts, 1));

        debts.record_finding(at(1), Finding::Difference { amount: 0, is_complete: true }, now);

        assert!(!is_owed(&debts, 1) && is_owed(&debts, 2));
    }

    #[test]
    fn constant_difference_gets_one_prompt_round() {
        assert_eq!(rounds(|_| difference(7)), [2]);
    }

    #[test]
    fn changing_or_unknown_difference_gets_a_round_each_minute() {
        assert_eq!(rounds(|second| difference(second + 1)), [60, 122, 184, 246]);
        assert_eq!(rounds(|_| Finding::Unknown), [60, 122, 184, 246]);
    }

    #[test]
    fn replica_that_keeps_missing_writes_is_repaired_with_backoff() {
        let rounds = rounds(|second| difference(second / 4 + 1));

        assert!(rounds[0] == 2 && rounds.len() < 15, "{rounds:?}");
    }

    #[test]
    fn occasional_match_prevents_rounds() {
        assert_eq!(rounds(|second| difference(second % 20)), [0; 0]);
    }
}
