//! The promises collected in the prepare phase. They determine the base value, and provide evidence
//! about earlier attempts.

use std::collections::BTreeSet;

use crate::causality::HybridTime;
use crate::types::{NodeId, SortedMap};

use super::acceptor::Accepted;
use super::ballot::Ballot;
use super::cell::RegisterValue;
use super::history::AttemptReport;
use super::operation::ObservedValue;
use super::rules::{AttemptEvidence, Rules, Verdict};
use super::voter_config::VoterConfig;

/// The accepted value that each node reported with its promise.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct AcceptedValues<V> {
    by_node: SortedMap<NodeId, Option<Accepted<V>>>,
}

impl<V: Clone> AcceptedValues<V> {
    /// Returns the nodes that promised.
    pub(super) fn nodes(&self) -> BTreeSet<NodeId> {
        self.by_node.keys().copied().collect()
    }

    /// Returns the value with the highest ballot, on which the round must build.
    pub(super) fn highest(&self, rules: &impl Rules) -> ObservedValue<V> {
        let mut highest: Option<&Accepted<V>> = None;
        for accepted in self.by_node.values().map(Option::as_ref) {
            if rules.outranks(ballot_of(accepted), ballot_of(highest)) {
                highest = accepted;
            }
        }
        match highest {
            None => ObservedValue { ballot: None, cell: RegisterValue::NOTHING },
            Some(Accepted { ballot, cell }) => {
                ObservedValue { ballot: Some(*ballot), cell: cell.clone() }
            }
        }
    }

    /// Returns the nodes whose accepted ballot is `ballot`. `None` selects the nodes without a
    /// value.
    pub(super) fn holders(&self, ballot: Option<Ballot>) -> BTreeSet<NodeId> {
        let same = |accepted: &Option<Accepted<V>>| ballot_of(accepted.as_ref()) == ballot;
        let same = self.by_node.iter().filter(|(_, accepted)| same(accepted));
        same.map(|(node, _)| *node).collect()
    }
}

fn ballot_of<V>(accepted: Option<&Accepted<V>>) -> Option<Ballot> {
    accepted.map(|accepted| accepted.ballot)
}

/// Returns a ballot from whose time onward nothing had been chosen when a majority promised
/// `promised`. `base` is the highest ballot that this majority had accepted.
pub(super) fn horizon(promised: Ballot, base: Option<Ballot>) -> Ballot {
    let is_tied = base.is_some_and(|base| base.time == promised.time);
    Ballot { time: HybridTime(promised.time.0.saturating_add(u64::from(is_tied))), ..promised }
}

/// One accept request that carried the operation's write, and the responses to it. This is the
/// evidence for R2 and R3.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Attempt {
    pub(super) ballot: Ballot,
    /// The nodes that accepted the request.
    pub(super) accepted: BTreeSet<NodeId>,
    /// The nodes that never accepted the request and never will.
    pub(super) denied: BTreeSet<NodeId>,
    /// The nodes that did not store the request. The proposer sends each request only once.
    /// Anti-entropy may still copy the value to them if another node stored it.
    pub(super) untouched: BTreeSet<NodeId>,
    /// The node whose acceptance no longer counts, because no other operation observed it (R13).
    pub(super) withdrawn: Option<NodeId>,
    /// Whether the request went to a superseded voter configuration. If so, the denials and
    /// acceptances of the current voters prove nothing.
    pub(super) is_from_old_config: bool,
}

impl Attempt {
    pub(super) fn new(ballot: Ballot) -> Self {
        let empty = BTreeSet::new;
        let (accepted, denied, untouched) = (empty(), empty(), empty());
        Self { ballot, accepted, denied, untouched, withdrawn: None, is_from_old_config: false }
    }

    /// Creates an attempt that was sent to a superseded voter configuration.
    pub(super) fn from_old_config(ballot: Ballot) -> Self {
        Self { is_from_old_config: true, ..Self::new(ballot) }
    }

    /// Returns the nodes through which no operation has observed the attempt, or ever will.
    fn excluded(&self) -> BTreeSet<NodeId> {
        self.denied.iter().copied().chain(self.withdrawn).collect()
    }
}

/// The promises of one round.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Promises<V> {
    pub(super) accepted: AcceptedValues<V>,
    /// Each node's evidence about the operation's earlier attempts.
    evidence_by_node: SortedMap<NodeId, AttemptReport>,
    /// A node that showed the first attempt to no other operation.
    pub(super) unobserved: Option<NodeId>,
}

impl<V: Clone> Promises<V> {
    pub(super) fn none() -> Self {
        let accepted = AcceptedValues { by_node: SortedMap::new() };
        Self { accepted, evidence_by_node: SortedMap::new(), unobserved: None }
    }

    /// Records a promise, ignoring duplicates from the same node. A promise without the requested
    /// evidence proves nothing about earlier attempts.
    pub(super) fn record(
        &mut self,
        node: NodeId,
        accepted: Option<Accepted<V>>,
        evidence: Option<AttemptReport>,
    ) {
        self.accepted.by_node.entry(node).or_insert(accepted);
        if let Some(evidence) = evidence {
            self.evidence_by_node.entry(node).or_insert(evidence);
        }
    }

    /// Summarizes the evidence about an operation's earlier attempts, given the round's base value
    /// `base`.
    ///
    /// The write took effect if a majority accepted it in a single round. That round may be the
    /// operation's own, or another round that built on the write. Every such majority includes a
    /// node that has promised, and that node reports the round. The write therefore did not take
    /// effect if a majority has a complete history and each reported round is denied by a majority.
    /// These denials are final, because the nodes have promised a later ballot.
    pub(super) fn summarize_attempts(
        &self,
        rules: &impl Rules,
        config: &VoterConfig,
        attempts: &[Attempt],
        base: &ObservedValue<V>,
    ) -> AttemptEvidence {
        let is_own_round = |round: &Ballot| attempts.iter().any(|attempt| attempt.ballot == *round);
        let rounds: BTreeSet<Ballot> =
            self.evidence_by_node.values().flat_map(|report| &report.carried).copied().collect();
        let complete = self.nodes_where(|report| report.is_whole);
        let first = attempts.iter().map(|attempt| attempt.ballot).min();
        // The base value may include the write even if its lineage has dropped the operation.
        let lineage = &base.cell.lineage;
        let is_conclusive =
            base.ballot <= first || first.is_none_or(|first| rules.is_clear(lineage, first));
        let may_be_chosen = |round: &Ballot| {
            let others =
                self.nodes_where(|report| report.is_whole && !report.carried.contains(round));
            !rules.rule_out(config, &others)
        };
        let was_chosen = |round: &Ballot| {
            let mut accepted = self.nodes_where(|report| report.carried.contains(round));
            if let Some(own) = attempts.iter().find(|attempt| attempt.ballot == *round) {
                accepted.extend(&own.accepted);
                accepted.retain(|node| own.withdrawn != Some(*node));
            }
            rules.was_chosen(config, &accepted)
        };
        // A complete history also shows that no purge has erased the write.
        let is_complete = is_conclusive && rules.are_enough(config, &complete);
        let is_bypassed = is_complete && first.is_some_and(|it| rules.is_bypassed(lineage, it));
        if attempts.iter().any(|attempt| attempt.is_from_old_config) {
            // A joining replica may have received only a later value, so its denial proves nothing.
            // The latest value still does, because every configuration continues the same chain (R10).
            let (denied, adopted) = (is_bypassed, !is_bypassed);
            return AttemptEvidence { in_highest: false, chosen: false, denied, adopted };
        }
        let may_be_adopted = rounds.iter().filter(|round| !is_own_round(round)).any(may_be_chosen);
        AttemptEvidence {
            in_highest: false,
            chosen: rounds.iter().any(was_chosen),
            denied: is_bypassed || attempts.iter().all(|it| rules.rule_out(config, &it.excluded())),
            adopted: !is_complete || (may_be_adopted && !is_bypassed),
        }
    }

    /// Returns `attempts` without the unobserved acceptance of the first one, if that acceptance has
    /// been replaced and the remaining evidence shows that the write had no effect (R13).
    pub(super) fn withdraw_unobserved(
        &self,
        rules: &impl Rules,
        config: &VoterConfig,
        attempts: &[Attempt],
        base: &ObservedValue<V>,
    ) -> Option<Vec<Attempt>> {
        let held = self.accepted.by_node.get(&self.unobserved?)?.as_ref()?;
        let mut attempts = attempts.to_vec();
        attempts.first_mut().filter(|it| it.ballot < held.ballot)?.withdrawn = self.unobserved;
        let evidence = self.summarize_attempts(rules, config, &attempts, base);
        (rules.judge(evidence) == Verdict::NotApplied).then_some(attempts)
    }

    fn nodes_where(&self, predicate: impl Fn(&AttemptReport) -> bool) -> BTreeSet<NodeId> {
        let matching = self.evidence_by_node.iter().filter(|(_, evidence)| predicate(evidence));
        matching.map(|(node, _)| *node).collect()
    }
}
