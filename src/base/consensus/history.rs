//! An acceptor's history of previously accepted values. A proposer uses it to determine whether an
//! interrupted write took effect (R3).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::causality::HybridTime;
use crate::types::OperationId;

use super::ballot::Ballot;
use super::cell::Lineage;

/// A query about an operation's earlier attempts, sent with a prepare.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AttemptQuery {
    /// The operation ID.
    #[serde(rename = "o")]
    pub operation: OperationId,
    /// The ballots at which the operation sent its write, oldest first.
    #[serde(rename = "b")]
    pub earlier: Vec<Ballot>,
}

/// An acceptor's evidence about an operation's earlier attempts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AttemptReport {
    /// The earlier ballots that the acceptor never accepted. It never will, because it has promised
    /// a later ballot.
    #[serde(rename = "d")]
    pub denied: BTreeSet<Ballot>,
    /// The ballots at which the acceptor accepted a value that includes the write, including the
    /// ballots of other operations.
    #[serde(rename = "c", default)]
    pub carried: BTreeSet<Ballot>,
    /// Whether `carried` is complete. If so, the acceptor accepted the write at no other ballot,
    /// and will never accept it at a ballot below the promised one.
    #[serde(rename = "w", default)]
    pub is_whole: bool,
}

/// Whether an acceptor's history covers everything that it accepted since an operation began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryCoverage {
    /// The history is complete.
    Whole,
    /// The history may have gaps.
    Partial,
}

/// The result of looking up one ballot in an acceptor's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BallotLookup {
    /// The ballot is the currently accepted one.
    pub present: bool,
    /// The ballot was accepted earlier.
    pub past: bool,
    /// The ballot is old enough that it may have been accepted and then dropped from the history.
    pub dropped: bool,
}

/// A bounded history of one acceptor's replaced values. `forgotten` is the highest ballot that was
/// dropped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AcceptHistory {
    #[serde(rename = "p")]
    past: Vec<(Ballot, Lineage)>,
    #[serde(rename = "f")]
    forgotten: Ballot,
}

impl Default for AcceptHistory {
    fn default() -> Self {
        Self { past: Vec::new(), forgotten: Ballot::NONE }
    }
}

impl AcceptHistory {
    /// Records that the value at `ballot` was replaced. Keeps at most `bound` entries, and drops
    /// the entries up to time `horizon`, which are older than any running operation.
    pub fn note(&mut self, ballot: Ballot, lineage: Lineage, bound: usize, horizon: HybridTime) {
        self.past.push((ballot, lineage));
        let old = self.past.iter().take_while(|(past, _)| past.time <= horizon).count();
        let surplus = self.past.len().saturating_sub(bound).max(old);
        for (dropped, _) in self.past.drain(..surplus) {
            self.forgotten = self.forgotten.max(dropped);
        }
    }

    /// Drops all entries, but records that the history is incomplete up to the latest of them.
    pub fn forget(&mut self) {
        let latest = self.past.drain(..).map(|(past, _)| past).max();
        self.forgotten = self.forgotten.max(latest.unwrap_or(Ballot::NONE));
    }

    /// Looks up `ballot`, given the currently accepted ballot `present` and the purge watermark
    /// `purged`.
    #[must_use]
    pub fn recollect(
        &self,
        ballot: Ballot,
        present: Option<Ballot>,
        purged: HybridTime,
    ) -> BallotLookup {
        BallotLookup {
            present: present == Some(ballot),
            past: self.past.iter().any(|(past, _)| *past == ballot),
            dropped: ballot <= self.forgotten || ballot.time <= purged,
        }
    }

    /// Returns the ballots at which this acceptor accepted a value that includes the operation's
    /// write, and whether that set is complete.
    #[must_use]
    pub fn carried(
        &self,
        query: &AttemptQuery,
        present: Option<(Ballot, &Lineage)>,
    ) -> (BTreeSet<Ballot>, HistoryCoverage) {
        let Some(&first) = query.earlier.first() else {
            return (BTreeSet::new(), HistoryCoverage::Whole);
        };
        let accepted = || self.ballots().chain(present);
        let carries = |lineage: &Lineage| lineage.contains(query.operation);
        let carried = accepted().filter(|(_, lineage)| carries(lineage));
        // No round before the operation's first ballot can include its write.
        let is_conclusive = |(ballot, lineage): (Ballot, &Lineage)| {
            ballot <= first || carries(lineage) || lineage.is_conclusive_for(first)
        };
        let is_complete = self.forgotten <= first && accepted().all(is_conclusive);
        let coverage = if is_complete { HistoryCoverage::Whole } else { HistoryCoverage::Partial };
        (carried.map(|(ballot, _)| ballot).collect(), coverage)
    }

    /// Iterates over the retained ballots and their lineages, oldest first.
    pub fn ballots(&self) -> impl Iterator<Item = (Ballot, &Lineage)> {
        self.past.iter().map(|(ballot, lineage)| (*ballot, lineage))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{AcceptHistory, AttemptQuery, HistoryCoverage};
    use crate::causality::HybridTime;
    use crate::consensus::rules::{ProductionRules, Rules};
    use crate::consensus::{Ballot, Lineage};
    use crate::types::OperationId;

    fn operation(name: u8) -> OperationId {
        OperationId::from_bytes([name; 16])
    }

    fn query_for(earlier: &[u64]) -> AttemptQuery {
        let earlier = earlier.iter().map(|time| Ballot::at(*time)).collect();
        AttemptQuery { operation: operation(1), earlier }
    }

    const NEVER: HybridTime = HybridTime(0);

    fn denies(history: &AcceptHistory, time: u64, present: Option<Ballot>, purged: u64) -> bool {
        ProductionRules.denies(history.recollect(Ballot::at(time), present, HybridTime(purged)))
    }

    #[test]
    fn dropped_ballot_is_not_denied() {
        let mut history = AcceptHistory::default();
        for time in 1..=4 {
            history.note(Ballot::at(time * 2), Lineage::EMPTY, 2, NEVER);
        }

        assert!(!denies(&history, 3, None, 0), "the ballot may have been dropped");
        assert!(denies(&history, 5, None, 0));
        assert!(!denies(&history, 6, None, 0), "the ballot is in the history");
        assert!(!denies(&history, 9, Some(Ballot::at(9)), 0), "the ballot is currently accepted");
        assert!(!denies(&history, 5, None, 5), "the ballot may have been purged");
    }

    #[test]
    fn rounds_that_include_a_write_are_reported_until_dropped() {
        let mut history = AcceptHistory::default();
        let own = Lineage::of_blind(operation(1), Ballot::at(5));
        history.note(Ballot::at(5), own.clone(), 3, NEVER);
        history.note(Ballot::at(6), own.extended(operation(3), Ballot::at(6), 8), 3, NEVER);
        let others = Lineage::of_blind(operation(2), Ballot::at(7));
        let carried = |history: &AcceptHistory| {
            history.carried(&query_for(&[5]), Some((Ballot::at(9), &others)))
        };

        let all = carried(&history);
        history.note(Ballot::at(7), others.clone(), 3, NEVER);
        history.note(Ballot::at(8), others.clone(), 3, NEVER);
        let first_gone = carried(&history);
        history.note(Ballot::at(9), others.clone(), 3, NEVER);

        assert_eq!(all, (BTreeSet::from([5, 6].map(Ballot::at)), HistoryCoverage::Whole));
        assert_eq!(
            first_gone,
            (BTreeSet::from([Ballot::at(6)]), HistoryCoverage::Whole),
            "the operation's first ballot is checked separately"
        );
        assert_eq!(carried(&history), (BTreeSet::new(), HistoryCoverage::Partial));
    }

    #[test]
    fn truncated_lineage_is_inconclusive() {
        let history = AcceptHistory::default();
        let blind = Lineage::of_blind(operation(1), Ballot::at(5));
        let short = blind.extended(operation(2), Ballot::at(6), 1);

        let coverage =
            |first| history.carried(&query_for(&[first]), Some((Ballot::at(6), &short))).1;
        assert_eq!(coverage(5), HistoryCoverage::Partial, "the operation may have been dropped");
        assert_eq!(coverage(7), HistoryCoverage::Whole);
    }

    #[test]
    fn cleared_ballot_is_neither_reported_nor_denied() {
        let mut history = AcceptHistory::default();
        history.note(Ballot::at(5), Lineage::of_blind(operation(1), Ballot::at(5)), 8, NEVER);

        history.forget();

        assert!(history.carried(&query_for(&[5]), None).0.is_empty());
        assert!(!denies(&history, 5, None, 0) && denies(&history, 6, None, 0));
    }

    #[test]
    fn entries_up_to_the_horizon_expire() {
        let mut history = AcceptHistory::default();

        history.note(Ballot::at(3), Lineage::EMPTY, 8, NEVER);
        history.note(Ballot::at(9), Lineage::EMPTY, 8, HybridTime(4));

        assert_eq!(
            history.ballots().map(|(ballot, _)| ballot).collect::<Vec<_>>(),
            [Ballot::at(9)]
        );
        assert!(!denies(&history, 3, None, 0) && denies(&history, 4, None, 0));
    }
}
