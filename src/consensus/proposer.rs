//! The Paxos proposer: a state machine that runs one operation on one key, without I/O.
//!
//! The proposer consumes responses, and produces requests and the final outcome. Its driver sends
//! each request exactly once to every voter (R1), passes in the responses, and waits between
//! attempts. The driver makes no protocol decisions.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::causality::HybridTime;
use crate::types::{NodeId, OperationId};

use super::ballot::Ballot;
use super::cell::{Cell, Lineage};
use super::electorate::Electorate;
use super::message::{Answer, Asked, Declined, Past, Refusal, Request, Why};
use super::operation::{Change, Decision, Intent, Outcome, Seen};
use super::promises::{Promises, Try};
use super::rules::{Rules, Traces, Verdict};
use super::trail::Inquiry;

/// The way in which the next attempt may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Opening {
    /// Like a first attempt, so an unconditional write may skip the prepare phase.
    AsNew,
    /// Only with [`Proposer::prepare`].
    Prepared,
}

/// The driver's next action.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step<V> {
    /// Wait for more responses.
    Wait,
    /// Send this request exactly once to every voter.
    Send(Asked<V>),
    /// A majority now holds the operation's base value (R7). Prepare again immediately.
    Settled,
    /// This attempt failed. Either give up, or back off (see [`Patience`](super::Patience)) and
    /// retry with a ballot later than `above`.
    Again {
        /// The time that the next ballot must exceed.
        above: HybridTime,
        /// The way in which the next attempt may start.
        opening: Opening,
    },
    /// The operation has finished with this outcome.
    Done(Outcome<V>),
}

/// The purpose of an accept request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Purpose {
    /// The value includes the operation's write, either from this attempt or from an earlier one.
    Apply,
    /// The value is the result of a read, or the value that failed the condition.
    Confirm,
    /// The value is the base for the operation's next round.
    Settle,
    /// The value supersedes the operation's failed attempts, so that they can never take effect.
    Bury,
}

/// The uses for which the base value is on enough replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Support {
    /// The value may be returned to the client.
    told: bool,
    /// The value may be retained as the predecessor of a new value.
    kept: bool,
}

/// The phase of the current round.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase<V> {
    Idle,
    Preparing(Preparing<V>),
    Accepting(Accepting<V>),
    Over,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Preparing<V> {
    ballot: Ballot,
    promises: Promises<V>,
    refused: BTreeSet<NodeId>,
    /// Whether an acceptor rejected the prepare because of a later ballot. A retry can still obtain
    /// that acceptor's evidence.
    overtaken: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Accepting<V> {
    ballot: Ballot,
    cell: Cell<V>,
    purpose: Purpose,
    accepted: BTreeSet<NodeId>,
    refused: BTreeSet<NodeId>,
}

/// The proposer state of one operation on one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Proposer<V, C, R> {
    rules: R,
    operation: OperationId,
    intent: Intent<V, C>,
    electorate: Arc<Electorate>,
    phase: Phase<V>,
    /// The accept requests that carried the operation's write.
    tries: Vec<Try>,
    /// The highest time in any rejection so far.
    above: HybridTime,
    /// Whether an acceptor reported a later voter configuration.
    stale: bool,
}

impl<V, C, R> Proposer<V, C, R>
where
    V: Clone + Eq,
    C: Change<V>,
    R: Rules,
{
    /// Creates the proposer for an operation. `operation` must identify the operation permanently:
    /// a client request that is retried as the same operation uses the same ID.
    pub fn new(
        rules: R,
        operation: OperationId,
        intent: Intent<V, C>,
        electorate: Arc<Electorate>,
    ) -> Self {
        Self {
            rules,
            operation,
            intent,
            electorate,
            phase: Phase::Idle,
            tries: Vec::new(),
            above: HybridTime(0),
            stale: false,
        }
    }

    /// Returns the operation ID.
    pub const fn operation(&self) -> OperationId {
        self.operation
    }

    /// Returns the voter configuration.
    pub fn electorate(&self) -> &Electorate {
        &self.electorate
    }

    /// Sends an unconditional write without a prepare phase (R1). Starts a full round instead if
    /// the operation is of another kind or was already sent.
    pub fn write_blind(&mut self, ballot: Ballot) -> Step<V> {
        match &self.intent {
            Intent::Write(content) if self.tries.is_empty() => {
                let lineage = Lineage::of_blind(self.operation, ballot);
                let cell = Cell { content: content.clone(), lineage };
                self.send_accept(ballot, cell, Purpose::Apply)
            }
            _ => self.prepare(ballot),
        }
    }

    /// Starts a full round with the prepare phase.
    pub fn prepare(&mut self, ballot: Ballot) -> Step<V> {
        let (promises, refused) = (Promises::none(), BTreeSet::new());
        self.phase = Phase::Preparing(Preparing { ballot, promises, refused, overtaken: false });
        let earlier: Vec<Ballot> = self.tries.iter().map(|past| past.ballot).collect();
        let inquiry = Inquiry { operation: self.operation, earlier };
        let inquiry = (!inquiry.earlier.is_empty()).then_some(inquiry);
        self.send(Request::Prepare { ballot, inquiry })
    }

    /// Continues the operation in a new voter configuration (R10). The new voters can prove that an
    /// earlier attempt took effect, if the latest value includes it, but cannot prove the opposite.
    /// The driver must discard all further responses from the old configuration.
    pub fn go_on(&mut self, electorate: Arc<Electorate>) -> Opening {
        self.forget_what_never_was();
        for past in &mut self.tries {
            *past = Try::passed(past.ballot);
        }
        (self.electorate, self.phase, self.stale) = (electorate, Phase::Idle, false);
        self.opening()
    }

    /// Handles an acceptor's response.
    pub fn handle(&mut self, from: NodeId, answer: Answer<V>) -> Step<V> {
        match (&mut self.phase, answer) {
            (Phase::Preparing(round), Answer::Promised { ballot, accepted, testimony })
                if round.ballot == ballot =>
            {
                for past in &mut self.tries {
                    let denied = |told: &BTreeSet<Ballot>| told.contains(&past.ballot);
                    if testimony.as_ref().is_some_and(|told| denied(&told.denied)) {
                        past.denied.insert(from);
                    }
                }
                round.promises.note(from, accepted, testimony);
                self.after_promise()
            }
            (Phase::Accepting(round), Answer::Accepted { ballot }) if round.ballot == ballot => {
                round.accepted.insert(from);
                self.after_acceptance()
            }
            (Phase::Over, _) => Step::Wait,
            (_, Answer::Accepted { ballot }) => self.late_acceptance(from, ballot),
            (_, Answer::Refused(refusal)) => self.refused(from, refusal),
            _ => Step::Wait,
        }
    }

    /// Records that the current request did not reach a voter and never will.
    pub fn unsent(&mut self, to: NodeId) -> Step<V> {
        if let Phase::Accepting(Accepting { ballot, purpose: Purpose::Apply, .. }) = &self.phase {
            let ballot = *ballot;
            self.try_of(ballot).map(|past| past.untouched.insert(to));
        }
        self.lose(to)
    }

    /// Records that the driver has stopped waiting for a voter's response. The voter may still have
    /// executed the request.
    pub fn silent(&mut self, from: NodeId) -> Step<V> {
        self.lose(from)
    }

    /// Ends the current attempt without waiting for the remaining responses.
    pub fn time_out(&mut self) -> Step<V> {
        match &self.phase {
            Phase::Over => Step::Wait,
            // A majority promised but could not determine the outcome of the earlier attempts. No
            // acceptor rejected the prepare for a later ballot, so a retry is not expected to add
            // evidence.
            Phase::Preparing(round)
                if !round.overtaken
                    && self
                        .rules
                        .are_enough(&self.electorate, &round.promises.accepted.nodes()) =>
            {
                self.end(Outcome::Unknown)
            }
            _ => self.try_ended(),
        }
    }

    /// Ends the operation and returns the outcome that the current evidence supports.
    pub fn give_up(&mut self) -> Outcome<V> {
        self.forget_what_never_was();
        self.phase = Phase::Over;
        match self.rules.is_uncertain(self.tries.len()) {
            true => Outcome::Unknown,
            false => Outcome::NotBegun,
        }
    }

    fn after_promise(&mut self) -> Step<V> {
        let Phase::Preparing(round) = &self.phase else { return Step::Wait };
        let accepted = &round.promises.accepted;
        if !self.rules.are_enough(&self.electorate, &accepted.nodes()) {
            return Step::Wait;
        }
        let (ballot, base) = (round.ballot, accepted.highest(&self.rules));
        let holders = accepted.holders(base.ballot);
        let support = Support {
            told: self.rules.may_tell_mismatch(&self.electorate, &holders),
            kept: self.rules.may_keep(&self.electorate, &holders),
        };
        if self.tries.is_empty() {
            return self.propose(ballot, base, support);
        }
        let known = round.promises.traces(&self.rules, &self.electorate, &self.tries, &base);
        let in_highest = base.cell.lineage.contains(self.operation);
        let (tried, stands) = (self.tries.iter().map(|past| past.ballot).max(), base.ballot);
        match self.rules.judge(Traces { in_highest, ..known }) {
            Verdict::Applied => self.end(Outcome::Applied),
            // A majority must hold the value before the client gets a response (R3 (a)).
            Verdict::Adopted => self.send_accept(ballot, base.cell, Purpose::Apply),
            Verdict::NotApplied if self.rules.may_try_again(self.intent.kind()) => {
                self.propose(ballot, base, support)
            }
            // The operation is not retried (R4).
            Verdict::NotApplied
                if self.rules.is_buried(&self.electorate, &holders, tried, stands) =>
            {
                self.end(Outcome::NotBegun)
            }
            // A minority may still hold the write, and a later round could build on it. Rewrite the
            // base value at a higher ballot first.
            Verdict::NotApplied => self.send_accept(ballot, base.cell, Purpose::Bury),
            Verdict::Unclear => self.unclear(),
        }
    }

    /// Handles promises that leave the outcome of earlier attempts open. Waits for the remaining
    /// voters, which may have the evidence.
    fn unclear(&mut self) -> Step<V> {
        let Phase::Preparing(round) = &self.phase else { return Step::Wait };
        let heard = round.promises.accepted.nodes();
        let all: BTreeSet<NodeId> = heard.union(&round.refused).copied().collect();
        match (self.electorate.is_everybody(&all), round.overtaken) {
            (false, _) => Step::Wait,
            (true, true) => self.try_ended(),
            (true, false) => self.end(Outcome::Unknown),
        }
    }

    /// Chooses the value to propose once a majority has promised. The value derives from `base`,
    /// the accepted value with the highest ballot (rule 3).
    fn propose(&mut self, ballot: Ballot, base: Seen<V>, support: Support) -> Step<V> {
        let decision = match &self.intent {
            Intent::Read | Intent::Renew => None,
            Intent::Write(content) => Some(Decision::Write(content.clone())),
            Intent::Change(change) => Some(change.apply(base.cell.content.as_ref())),
        };
        match decision {
            Some(Decision::Write(_)) if self.keeps_base() && !support.kept => {
                self.send_accept(ballot, base.cell, Purpose::Settle)
            }
            Some(Decision::Write(content)) => {
                let bound = self.rules.lineage_bound();
                let lineage = base.cell.lineage.extended(self.operation, ballot, bound);
                self.send_accept(ballot, Cell { content, lineage }, Purpose::Apply)
            }
            None | Some(Decision::Mismatch) if support.told && !self.renews() => {
                self.end(self.told(base))
            }
            // Run an identity round, which writes the value to a majority before it is returned.
            None | Some(Decision::Mismatch) => {
                self.send_accept(ballot, base.cell, Purpose::Confirm)
            }
        }
    }

    fn after_acceptance(&mut self) -> Step<V> {
        let Phase::Accepting(round) = &self.phase else { return Step::Wait };
        if !self.rules.are_enough(&self.electorate, &round.accepted) {
            return Step::Wait;
        }
        let (own, cell) = (round.ballot, round.cell.clone());
        match round.purpose {
            Purpose::Confirm => self.end(self.told(Seen { ballot: Some(own), cell })),
            Purpose::Bury => self.end(Outcome::NotBegun),
            Purpose::Settle => {
                self.phase = Phase::Idle;
                Step::Settled
            }
            Purpose::Apply => self.end(Outcome::Applied),
        }
    }

    /// Handles a late acceptance of an earlier attempt. The write took effect if a majority has now
    /// accepted that attempt.
    fn late_acceptance(&mut self, from: NodeId, ballot: Ballot) -> Step<V> {
        let Some(past) = self.try_of(ballot) else { return Step::Wait };
        past.accepted.insert(from);
        let accepted = past.accepted.clone();
        match self.rules.are_enough(&self.electorate, &accepted) {
            true => self.end(Outcome::Applied),
            false => Step::Wait,
        }
    }

    fn refused(&mut self, from: NodeId, refusal: Refusal) -> Step<V> {
        let Refusal { of, why } = refusal;
        self.above = self.above.max(why.above());
        if let Declined::Accept { ballot, past: Past::Never } = of
            && let Some(tried) = self.try_of(ballot)
        {
            let evidence = if why.is_final() { &mut tried.denied } else { &mut tried.untouched };
            evidence.insert(from);
        }
        let present = match (&self.phase, of) {
            (Phase::Preparing(round), Declined::Prepare(ballot)) => round.ballot == ballot,
            (Phase::Accepting(round), Declined::Accept { ballot, .. }) => round.ballot == ballot,
            _ => false,
        };
        if !present {
            return Step::Wait;
        }
        let own = self.electorate.number();
        self.stale |= matches!(why, Why::OtherElectorate { number } if number > own);
        if let Phase::Preparing(round) = &mut self.phase {
            let era = round.ballot.era;
            round.overtaken |= matches!(why, Why::Overtaken { seen } if seen.era <= era);
        }
        self.lose(from)
    }

    /// Records that `node` will not vote for the current request.
    fn lose(&mut self, node: NodeId) -> Step<V> {
        let lost = match &mut self.phase {
            Phase::Preparing(round) => &mut round.refused,
            Phase::Accepting(round) => &mut round.refused,
            Phase::Idle | Phase::Over => return Step::Wait,
        };
        lost.insert(node);
        let open = self.electorate.can_do_without(lost);
        match open || self.may_prove_never() {
            // A majority may already have promised without resolving the earlier attempts.
            true => self.after_promise(),
            false => self.try_ended(),
        }
    }

    /// Returns whether all voters may yet turn out to have rejected the current value. That would
    /// prove that the attempt had no effect (R2), so the remaining responses are worth waiting for.
    fn may_prove_never(&self) -> bool {
        let Phase::Accepting(round) = &self.phase else { return false };
        let Some(past) = self.tries.iter().find(|past| past.ballot == round.ballot) else {
            return false;
        };
        let proven: BTreeSet<NodeId> = past.denied.union(&past.untouched).copied().collect();
        round.accepted.is_empty()
            && round.refused.is_subset(&proven)
            && !self.electorate.is_everybody(&proven)
    }

    fn try_ended(&mut self) -> Step<V> {
        if let Phase::Accepting(round) = &self.phase {
            let (ballot, accepted) = (round.ballot, round.accepted.clone());
            if let Some(past) = self.try_of(ballot) {
                past.accepted = accepted;
            }
        }
        self.forget_what_never_was();
        // Evidence does not carry over to another voter configuration, so the operation ends here.
        if self.stale {
            let outcome = self.give_up();
            return self.end(outcome);
        }
        self.phase = Phase::Idle;
        Step::Again { above: self.above, opening: self.opening() }
    }

    const fn opening(&self) -> Opening {
        if self.tries.is_empty() { Opening::AsNew } else { Opening::Prepared }
    }

    /// Discards the attempts that provably had no effect (R2).
    fn forget_what_never_was(&mut self) {
        let (rules, electorate) = (&self.rules, &self.electorate);
        self.tries.retain(|past| {
            past.is_past || !rules.never_was(electorate, &past.denied, &past.untouched)
        });
    }

    fn send_accept(&mut self, ballot: Ballot, cell: Cell<V>, purpose: Purpose) -> Step<V> {
        if purpose == Purpose::Apply {
            self.tries.push(Try::new(ballot));
        }
        let (accepted, refused) = (BTreeSet::new(), BTreeSet::new());
        let sent = cell.clone();
        self.phase = Phase::Accepting(Accepting { ballot, cell, purpose, accepted, refused });
        self.send(Request::Accept { ballot, cell: sent })
    }

    fn send(&self, request: Request<V>) -> Step<V> {
        Step::Send(Asked { electorate: self.electorate.number(), request })
    }

    const fn renews(&self) -> bool {
        matches!(self.intent, Intent::Renew)
    }

    fn keeps_base(&self) -> bool {
        matches!(&self.intent, Intent::Change(change) if change.keeps_base())
    }

    /// Returns the client's outcome for a value that a majority holds.
    fn told(&self, seen: Seen<V>) -> Outcome<V> {
        match self.intent {
            Intent::Read | Intent::Renew => Outcome::Read(seen),
            Intent::Write(_) | Intent::Change(_) => Outcome::Mismatch(seen),
        }
    }

    fn end(&mut self, outcome: Outcome<V>) -> Step<V> {
        self.phase = Phase::Over;
        Step::Done(outcome)
    }

    fn try_of(&mut self, ballot: Ballot) -> Option<&mut Try> {
        self.tries.iter_mut().find(|past| past.ballot == ballot)
    }
}

#[cfg(test)]
#[path = "proposer_tests.rs"]
mod tests;
