//! The promises collected in the prepare phase. They determine the base value, and provide evidence
//! about earlier attempts.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::NodeId;

use super::acceptor::Accepted;
use super::ballot::Ballot;
use super::cell::Cell;
use super::electorate::Electorate;
use super::operation::Seen;
use super::rules::{Rules, Traces};
use super::trail::Testimony;

/// The accepted value that each node reported with its promise.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Accepteds<V> {
    by_node: BTreeMap<NodeId, Option<Accepted<V>>>,
}

impl<V: Clone> Accepteds<V> {
    /// Returns the nodes that promised.
    pub(super) fn nodes(&self) -> BTreeSet<NodeId> {
        self.by_node.keys().copied().collect()
    }

    /// Returns the value with the highest ballot, on which the round must build.
    pub(super) fn highest(&self, rules: &impl Rules) -> Seen<V> {
        let mut highest: Option<&Accepted<V>> = None;
        for accepted in self.by_node.values().map(Option::as_ref) {
            if rules.outranks(ballot_of(accepted), ballot_of(highest)) {
                highest = accepted;
            }
        }
        match highest {
            None => Seen { ballot: None, cell: Cell::NOTHING },
            Some(Accepted { ballot, cell }) => Seen { ballot: Some(*ballot), cell: cell.clone() },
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

/// One accept request that carried the operation's write, and the responses to it. This is the
/// evidence for R2 and R3.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Try {
    pub(super) ballot: Ballot,
    /// The nodes that accepted the request.
    pub(super) accepted: BTreeSet<NodeId>,
    /// The nodes that never accepted the request and never will.
    pub(super) denied: BTreeSet<NodeId>,
    /// The nodes that did not store the single request sent by this process. Anti-entropy may still
    /// copy the value to them if another node stored it.
    pub(super) untouched: BTreeSet<NodeId>,
    /// Whether the request went to a superseded voter configuration. If so, evidence from the
    /// current voters proves nothing.
    pub(super) is_past: bool,
}

impl Try {
    pub(super) fn new(ballot: Ballot) -> Self {
        let nobody = BTreeSet::new;
        let (accepted, denied, untouched) = (nobody(), nobody(), nobody());
        Self { ballot, accepted, denied, untouched, is_past: false }
    }

    /// Creates an attempt that was sent to a superseded voter configuration.
    pub(super) fn passed(ballot: Ballot) -> Self {
        Self { is_past: true, ..Self::new(ballot) }
    }
}

/// The promises of one round.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Promises<V> {
    pub(super) accepted: Accepteds<V>,
    /// Each node's evidence about the operation's earlier attempts.
    testimonies: BTreeMap<NodeId, Testimony>,
}

impl<V: Clone> Promises<V> {
    pub(super) fn none() -> Self {
        let accepted = Accepteds { by_node: BTreeMap::new() };
        Self { accepted, testimonies: BTreeMap::new() }
    }

    /// Records a promise, ignoring duplicates from the same node. A promise without the requested
    /// evidence proves nothing about earlier attempts.
    pub(super) fn note(
        &mut self,
        node: NodeId,
        accepted: Option<Accepted<V>>,
        testimony: Option<Testimony>,
    ) {
        self.accepted.by_node.entry(node).or_insert(accepted);
        if let Some(testimony) = testimony {
            self.testimonies.entry(node).or_insert(testimony);
        }
    }

    /// Summarizes the evidence about an operation's earlier attempts, given the round's base value
    /// `base`.
    ///
    /// The write took effect if a majority accepted it in a single round, which may be the
    /// operation's own round or another round that built on it. Every such majority includes a node
    /// that has promised, and that node reports the round. The write therefore did not take effect
    /// if a majority has a complete history and each reported round is denied by a majority. These
    /// denials are final, because the nodes have promised a later ballot.
    pub(super) fn traces(
        &self,
        rules: &impl Rules,
        electorate: &Electorate,
        tries: &[Try],
        base: &Seen<V>,
    ) -> Traces {
        if tries.iter().any(|past| past.is_past) {
            // A joining replica may have received only a later value, so its denial proves nothing
            // (R10).
            return Traces { in_highest: false, chosen: false, denied: false, adopted: true };
        }
        let own = |round: &Ballot| tries.iter().any(|past| past.ballot == *round);
        let rounds: BTreeSet<Ballot> =
            self.testimonies.values().flat_map(|told| &told.carried).copied().collect();
        let whole = self.those(|told| told.is_whole);
        let first = tries.iter().map(|past| past.ballot).min();
        // The base value may include the write even if its lineage has dropped the operation.
        let lineage = &base.cell.lineage;
        let is_clear =
            base.ballot <= first || first.is_none_or(|first| rules.is_clear(lineage, first));
        let may_be_chosen = |round: &Ballot| {
            let others = self.those(|told| told.is_whole && !told.carried.contains(round));
            !rules.rule_out(electorate, &others)
        };
        let was_chosen = |round: &Ballot| {
            let mut accepted = self.those(|told| told.carried.contains(round));
            let heard = tries.iter().filter(|past| past.ballot == *round);
            accepted.extend(heard.flat_map(|past| &past.accepted));
            rules.was_chosen(electorate, &accepted)
        };
        Traces {
            in_highest: false,
            chosen: rounds.iter().any(was_chosen),
            denied: tries.iter().all(|past| rules.rule_out(electorate, &past.denied)),
            adopted: !is_clear
                || !rules.are_enough(electorate, &whole)
                || rounds.iter().filter(|round| !own(round)).any(may_be_chosen),
        }
    }

    fn those(&self, tell: impl Fn(&Testimony) -> bool) -> BTreeSet<NodeId> {
        let told = self.testimonies.iter().filter(|(_, testimony)| tell(testimony));
        told.map(|(node, _)| *node).collect()
    }
}
