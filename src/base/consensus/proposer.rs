//! The Paxos proposer: a state machine that runs one operation on one key, without I/O.
//!
//! The proposer consumes responses, and produces requests and the final outcome. Its driver sends
//! each request exactly once to every voter (R1), passes in the responses, and waits between
//! attempts. The driver makes no protocol decisions.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::offer::Offer;
use crate::causality::HybridTime;
use crate::types::{NodeId, OperationId, invariant};

use super::ballot::Ballot;
use super::cell::{Lineage, RegisterValue};
use super::history::AttemptQuery;
use super::message::{
    AcceptorRejection, AcceptorRequest, AcceptorResponse, PriorAcceptance, RejectedRequest,
    RejectionReason, Request,
};
use super::operation::{Change, Decision, Intent, ObservedValue, Outcome};
use super::phase::{Accepting, Phase, Preparing, Purpose};
use super::promises::{Attempt, Promises, horizon};
use super::rules::{AttemptEvidence, Rules, Verdict};
use super::voter_config::VoterConfig;

/// The way in which the next attempt may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RetryMode {
    /// The attempt starts like a first attempt, so an unconditional write may skip the prepare
    /// phase.
    AsNew,
    /// The attempt must start with [`Proposer::prepare`].
    Prepared,
}

/// The driver's next action.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step<V> {
    /// Wait for more responses.
    Wait,
    /// Send this request exactly once to every voter.
    Send(AcceptorRequest<V>),
    /// A majority now holds the base value (R3 and R7). Prepare again immediately.
    Settled,
    /// This attempt failed. Either give up, or wait (see [`Backoff`](super::Backoff)) and retry
    /// with a ballot later than `above`.
    Again {
        /// The time that the next ballot must exceed.
        above: HybridTime,
        /// The way in which the next attempt may start.
        opening: RetryMode,
    },
    /// The operation has finished with this outcome.
    Done(Outcome<V>),
}

/// The permitted uses of the base value, which depend on how many replicas hold it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BaseSupport {
    /// The value may be returned to the client.
    may_return: bool,
    /// The value may be retained as the predecessor of a new value.
    may_retain: bool,
}

/// The proposer state of one operation on one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Proposer<V, C, R> {
    rules: R,
    operation: OperationId,
    intent: Intent<V, C>,
    voter_config: Arc<VoterConfig>,
    phase: Phase<V>,
    /// The accept requests that carried the operation's write.
    attempts: Vec<Attempt>,
    /// The highest time in any rejection so far.
    above: HybridTime,
    /// Whether an acceptor reported a later voter configuration.
    is_config_stale: bool,
    /// The [`horizon`] of the first majority of promises, if the write is unconditional.
    horizon: Option<Ballot>,
    is_withdrawn: bool,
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
        voter_config: Arc<VoterConfig>,
    ) -> Self {
        Self {
            rules,
            operation,
            intent,
            voter_config,
            phase: Phase::Idle,
            attempts: Vec::new(),
            above: HybridTime(0),
            is_config_stale: false,
            horizon: None,
            is_withdrawn: false,
        }
    }

    /// Returns the operation ID.
    pub const fn operation(&self) -> OperationId {
        self.operation
    }

    /// Returns the voter configuration.
    pub fn voter_config(&self) -> &VoterConfig {
        &self.voter_config
    }

    /// Sends an unconditional write without a prepare phase (R1). Starts a full round instead if
    /// the operation is of another kind or was already sent.
    pub fn write_blind(&mut self, ballot: Ballot) -> Step<V> {
        match &self.intent {
            Intent::Write(content) if self.attempts.is_empty() => {
                let lineage = Lineage::of_blind(self.operation, ballot);
                let cell = RegisterValue { content: content.clone(), lineage };
                self.send_accept(ballot, cell, Purpose::Apply)
            }
            _ => self.prepare(ballot),
        }
    }

    /// Makes further rounds supersede the write instead of sending it again (R14).
    pub const fn withdraw(&mut self) {
        self.is_withdrawn = true;
    }

    /// Starts a full round with the prepare phase.
    pub fn prepare(&mut self, ballot: Ballot) -> Step<V> {
        let (promises, refused) = (Promises::none(), BTreeSet::new());
        self.phase =
            Phase::Preparing(Preparing { ballot, promises, refused, was_preempted: false });
        let earlier: Vec<Ballot> = self.attempts.iter().map(|attempt| attempt.ballot).collect();
        let inquiry = AttemptQuery { operation: self.operation, earlier };
        let inquiry = (!inquiry.earlier.is_empty()).then_some(inquiry);
        self.send(Request::Prepare { ballot, inquiry })
    }

    /// Ends the prepare phase one promise short of a majority, and returns the accept that the
    /// driver must send to the other voters as an [`Offer`] (rule 15). The driver reports a voter
    /// that declines with [`Proposer::unsent`].
    ///
    /// Returns `None` if the prepare phase must continue. That includes a failed condition, because
    /// the value that failed it may be stale (rule 6).
    pub fn offer(&mut self) -> Option<(Offer, AcceptorRequest<V>)> {
        let (Phase::Preparing(round), Intent::Change(change)) = (&self.phase, &self.intent) else {
            return None;
        };
        let (ballot, base) = (round.ballot, round.promises.accepted.highest(&self.rules));
        let holders = round.promises.accepted.holders(base.ballot);
        if !self.attempts.is_empty() || !self.rules.may_offer(&self.voter_config, &holders) {
            return None;
        }
        let Decision::Write(content) = change.apply(base.cell.content.as_ref()) else {
            return None;
        };
        let lineage =
            base.cell.lineage.extended(self.operation, ballot, self.rules.lineage_bound());
        let cell = RegisterValue { content, lineage };
        let Step::Send(request) = self.send_accept(ballot, cell, Purpose::Apply) else {
            return None;
        };
        let offer = Offer::new(ballot, base.ballot, holders.iter().copied().collect());
        // These nodes receive the value only after another voter has stored it. The attempt
        // therefore has no effect if all other voters reject it (R2).
        self.attempt_mut(ballot)?.untouched = holders;
        Some((offer, request))
    }

    /// Continues the operation in a new voter configuration (R10), in which only the lineage of the
    /// latest value can decide the outcome of earlier attempts. The driver must discard all further
    /// responses from the old configuration.
    pub fn go_on(&mut self, voter_config: Arc<VoterConfig>) -> RetryMode {
        self.discard_void_attempts();
        for attempt in &mut self.attempts {
            *attempt = Attempt::from_old_config(attempt.ballot);
        }
        (self.voter_config, self.phase, self.is_config_stale) = (voter_config, Phase::Idle, false);
        self.retry_mode()
    }

    /// Handles an acceptor's response.
    pub fn handle(&mut self, from: NodeId, response: AcceptorResponse<V>) -> Step<V> {
        match (&mut self.phase, response) {
            (
                Phase::Preparing(round),
                AcceptorResponse::Promised { ballot, accepted, testimony: report },
            ) if round.ballot == ballot => {
                let held = accepted.as_ref().map(|it| it.ballot);
                let first = self.attempts.first().filter(|_| self.is_withdrawn);
                if first.is_some_and(|first| !self.rules.helps_withdrawal(held, first.ballot)) {
                    return self.record_missing_vote(from);
                }
                for attempt in &mut self.attempts {
                    let denied = |ballots: &BTreeSet<Ballot>| ballots.contains(&attempt.ballot);
                    if report.as_ref().is_some_and(|report| denied(&report.denied)) {
                        attempt.denied.insert(from);
                    }
                }
                round.promises.record(from, accepted, report);
                self.after_promise()
            }
            (Phase::Accepting(round), AcceptorResponse::Accepted { ballot })
                if round.ballot == ballot =>
            {
                round.accepted.insert(from);
                self.after_acceptance()
            }
            (Phase::Finished, _) => Step::Wait,
            (_, AcceptorResponse::Accepted { ballot }) => self.handle_late_acceptance(from, ballot),
            (_, AcceptorResponse::Refused(rejection)) => self.refused(from, rejection),
            _ => Step::Wait,
        }
    }

    /// Records that `node`, whose promise is handled next, has shown this operation's blind write to
    /// no other operation (R13).
    pub fn record_unobserved(&mut self, node: NodeId) {
        if let (Phase::Preparing(round), Intent::Write(_)) = (&mut self.phase, &self.intent) {
            round.promises.unobserved = Some(node);
        }
    }

    /// Records that the current request did not reach a voter and never will.
    pub fn unsent(&mut self, to: NodeId) -> Step<V> {
        if let Phase::Accepting(Accepting { ballot, purpose: Purpose::Apply, .. }) = &self.phase {
            let ballot = *ballot;
            self.attempt_mut(ballot).map(|attempt| attempt.untouched.insert(to));
        }
        self.record_missing_vote(to)
    }

    /// Records that the driver has stopped waiting for a voter's response. The voter may still have
    /// executed the request.
    pub fn silent(&mut self, from: NodeId) -> Step<V> {
        self.record_missing_vote(from)
    }

    /// Ends the current attempt without waiting for the remaining responses.
    pub fn time_out(&mut self) -> Step<V> {
        match &self.phase {
            Phase::Finished => Step::Wait,
            // A majority promised but could not determine the outcome of the earlier attempts. No
            // acceptor rejected the prepare for a later ballot, so a retry is not expected to add
            // evidence.
            Phase::Preparing(round)
                if !round.was_preempted
                    && self
                        .rules
                        .are_enough(&self.voter_config, &round.promises.accepted.nodes()) =>
            {
                self.end(Outcome::Unknown)
            }
            _ => self.end_attempt(),
        }
    }

    /// Ends the operation and returns the outcome that the current evidence supports.
    pub fn give_up(&mut self) -> Outcome<V> {
        self.discard_void_attempts();
        self.phase = Phase::Finished;
        match self.rules.is_uncertain(self.attempts.len()) {
            true => Outcome::Unknown,
            false => Outcome::NotBegun,
        }
    }

    fn after_promise(&mut self) -> Step<V> {
        let Phase::Preparing(round) = &self.phase else { return Step::Wait };
        let accepted = &round.promises.accepted;
        if !self.rules.are_enough(&self.voter_config, &accepted.nodes()) {
            return Step::Wait;
        }
        let (ballot, base) = (round.ballot, accepted.highest(&self.rules));
        let holders = accepted.holders(base.ballot);
        let support = BaseSupport {
            may_return: self.rules.may_tell_mismatch(&self.voter_config, &holders),
            may_retain: self.rules.may_keep(&self.voter_config, &holders),
        };
        if matches!(self.intent, Intent::Write(_)) {
            self.horizon.get_or_insert(horizon(ballot, base.ballot));
        }
        if self.attempts.is_empty() {
            return self.propose(ballot, base, support);
        }
        let attempt_evidence = round.promises.summarize_attempts(
            &self.rules,
            &self.voter_config,
            &self.attempts,
            &base,
        );
        let in_highest = base.cell.lineage.contains(self.operation);
        let (last_attempt, base_ballot) =
            (self.attempts.iter().map(|attempt| attempt.ballot).max(), base.ballot);
        match self.rules.judge(AttemptEvidence { in_highest, ..attempt_evidence }) {
            Verdict::Applied => self.end(Outcome::Applied),
            // A majority must hold the value before the client gets a response (R3 (a)).
            Verdict::Adopted => self.send_accept(ballot, base.cell, Purpose::Apply),
            Verdict::NotApplied if self.rules.may_try_again(self.intent.kind()) => {
                self.propose(ballot, base, support)
            }
            // The operation is not retried (R4).
            Verdict::NotApplied
                if self.rules.is_buried(
                    &self.voter_config,
                    &holders,
                    last_attempt,
                    base_ballot,
                ) =>
            {
                self.end(Outcome::NotBegun)
            }
            // A minority may still hold the write, and a later round could build on it. Rewrite the
            // base value at a higher ballot first.
            Verdict::NotApplied => self.send_accept(ballot, base.cell, Purpose::Supersede),
            Verdict::Unclear => self.handle_unclear_outcome(base, support),
        }
    }

    /// Handles promises that leave the outcome of earlier attempts open. Unless R12 or R13 makes that
    /// outcome irrelevant, waits for the remaining voters, which may have the evidence.
    fn handle_unclear_outcome(&mut self, base: ObservedValue<V>, support: BaseSupport) -> Step<V> {
        let Phase::Preparing(round) = &self.phase else { return Step::Wait };
        let (ballot, rules, config) = (round.ballot, &self.rules, &self.voter_config);
        if self.horizon.is_some_and(|horizon| rules.is_overwritten(&base.cell.lineage, horizon)) {
            return self.send_accept(ballot, base.cell, Purpose::Overwrite);
        }
        let withdrawn = round.promises.withdraw_unobserved(rules, config, &self.attempts, &base);
        if let Some(attempts) = withdrawn {
            self.attempts = attempts;
            return self.propose(ballot, base, support);
        }
        let promised = round.promises.accepted.nodes();
        let all: BTreeSet<NodeId> = promised.union(&round.refused).copied().collect();
        match (self.voter_config.is_everybody(&all), round.was_preempted) {
            (false, _) => Step::Wait,
            (true, true) => self.end_attempt(),
            (true, false) => self.end(Outcome::Unknown),
        }
    }

    /// Chooses the value to propose once a majority has promised. The value derives from `base`,
    /// the accepted value with the highest ballot (rule 3).
    fn propose(&mut self, ballot: Ballot, base: ObservedValue<V>, support: BaseSupport) -> Step<V> {
        if self.is_withdrawn {
            return self.send_accept(ballot, base.cell, Purpose::Supersede);
        }
        let decision = match &self.intent {
            Intent::Read | Intent::Renew => None,
            Intent::Write(content) => Some(Decision::Write(content.clone())),
            Intent::Change(change) => Some(change.apply(base.cell.content.as_ref())),
        };
        match decision {
            Some(Decision::Write(_))
                if (self.keeps_base() || self.may_be_tied()) && !support.may_retain =>
            {
                self.send_accept(ballot, base.cell, Purpose::CommitBase)
            }
            Some(Decision::Write(content)) => {
                let bound = self.rules.lineage_bound();
                let lineage = base.cell.lineage.extended(self.operation, ballot, bound);
                self.send_accept(ballot, RegisterValue { content, lineage }, Purpose::Apply)
            }
            None | Some(Decision::Mismatch) if support.may_return && !self.renews() => {
                self.end(self.outcome_for(base))
            }
            // Write the unchanged value back to a majority before returning it.
            None | Some(Decision::Mismatch) => {
                self.send_accept(ballot, base.cell, Purpose::WriteBack)
            }
        }
    }

    fn after_acceptance(&mut self) -> Step<V> {
        let Phase::Accepting(round) = &self.phase else { return Step::Wait };
        if !self.rules.are_enough(&self.voter_config, &round.accepted) {
            return Step::Wait;
        }

        match round.purpose {
            Purpose::WriteBack => {
                let seen = ObservedValue { ballot: Some(round.ballot), cell: round.cell.clone() };
                self.end(self.outcome_for(seen))
            }
            Purpose::Supersede => self.end(Outcome::NotBegun),
            Purpose::CommitBase => {
                self.phase = Phase::Idle;
                Step::Settled
            }
            Purpose::Apply | Purpose::Overwrite => self.end(Outcome::Applied),
        }
    }

    /// Handles a late acceptance of an earlier attempt. The write took effect if a majority has now
    /// accepted that attempt.
    fn handle_late_acceptance(&mut self, from: NodeId, ballot: Ballot) -> Step<V> {
        let Some(attempt) = self.attempt_mut(ballot) else { return Step::Wait };
        attempt.accepted.insert(from);
        let mut accepted = attempt.accepted.clone();
        accepted.retain(|node| attempt.withdrawn != Some(*node));
        match self.rules.are_enough(&self.voter_config, &accepted) {
            true => self.end(Outcome::Applied),
            false => Step::Wait,
        }
    }

    fn refused(&mut self, from: NodeId, rejection: AcceptorRejection) -> Step<V> {
        let AcceptorRejection { of, why } = rejection;
        self.above = self.above.max(why.above());
        if let RejectedRequest::Accept { ballot, past: PriorAcceptance::Never } = of
            && let Some(attempt) = self.attempt_mut(ballot)
        {
            let evidence =
                if why.is_final() { &mut attempt.denied } else { &mut attempt.untouched };
            evidence.insert(from);
        }
        let is_current = match (&self.phase, of) {
            (Phase::Preparing(round), RejectedRequest::Prepare(ballot)) => round.ballot == ballot,
            (Phase::Accepting(round), RejectedRequest::Accept { ballot, .. }) => {
                round.ballot == ballot
            }
            _ => false,
        };
        if !is_current {
            return Step::Wait;
        }
        let own = self.voter_config.number();
        self.is_config_stale |=
            matches!(why, RejectionReason::OtherElectorate { number } if number > own);
        if let Phase::Preparing(round) = &mut self.phase {
            let era = round.ballot.era;
            round.was_preempted |=
                matches!(why, RejectionReason::Overtaken { seen } if seen.era <= era);
        }
        self.record_missing_vote(from)
    }

    /// Records that `node` will not vote for the current request.
    fn record_missing_vote(&mut self, node: NodeId) -> Step<V> {
        let missing_voters = match &mut self.phase {
            Phase::Preparing(round) => &mut round.refused,
            Phase::Accepting(round) => &mut round.refused,
            Phase::Idle | Phase::Finished => return Step::Wait,
        };
        missing_voters.insert(node);
        let has_quorum = self.voter_config.can_do_without(missing_voters);
        match has_quorum || self.may_prove_void() {
            // A majority may already have promised without resolving the earlier attempts.
            true => self.after_promise(),
            false => self.end_attempt(),
        }
    }

    /// Returns whether the remaining responses could still show that all voters rejected the
    /// current value. That would prove that the attempt had no effect (R2), so those responses are
    /// worth waiting for.
    fn may_prove_void(&self) -> bool {
        let Phase::Accepting(round) = &self.phase else { return false };
        let Some(attempt) = self.attempts.iter().find(|attempt| attempt.ballot == round.ballot)
        else {
            return false;
        };
        let rejecting: BTreeSet<NodeId> =
            attempt.denied.union(&attempt.untouched).copied().collect();
        round.accepted.is_empty()
            && round.refused.is_subset(&rejecting)
            && !self.voter_config.is_everybody(&rejecting)
    }

    fn end_attempt(&mut self) -> Step<V> {
        if let Phase::Accepting(round) = &self.phase {
            let (ballot, accepted) = (round.ballot, round.accepted.clone());
            if let Some(attempt) = self.attempt_mut(ballot) {
                attempt.accepted = accepted;
            }
        }
        self.discard_void_attempts();
        // Evidence does not carry over to another voter configuration, so the operation ends here.
        if self.is_config_stale {
            let outcome = self.give_up();
            return self.end(outcome);
        }
        self.phase = Phase::Idle;
        Step::Again { above: self.above, opening: self.retry_mode() }
    }

    const fn retry_mode(&self) -> RetryMode {
        if self.attempts.is_empty() { RetryMode::AsNew } else { RetryMode::Prepared }
    }

    /// Discards the attempts that provably had no effect (R2).
    fn discard_void_attempts(&mut self) {
        let (rules, voter_config) = (&self.rules, &self.voter_config);
        self.attempts.retain(|attempt| {
            attempt.is_from_old_config
                || !rules.never_was(voter_config, &attempt.denied, &attempt.untouched)
        });
    }

    fn send_accept(&mut self, ballot: Ballot, cell: RegisterValue<V>, purpose: Purpose) -> Step<V> {
        let is_prepared = matches!(&self.phase, Phase::Preparing(round) if round.ballot == ballot);
        let is_blind = self.attempts.is_empty() && matches!(self.intent, Intent::Write(_));
        invariant!(is_prepared || is_blind, "an accept skips the prepare phase (R2)");
        if purpose == Purpose::Apply {
            invariant!(cell.lineage.contains(self.operation), "an attempt lacks its write (R3)");
            self.attempts.push(Attempt::new(ballot));
        }
        let (accepted, refused) = (BTreeSet::new(), BTreeSet::new());
        let sent = cell.clone();
        self.phase = Phase::Accepting(Accepting { ballot, cell, purpose, accepted, refused });
        self.send(Request::Accept { ballot, cell: sent })
    }

    fn send(&self, request: Request<V>) -> Step<V> {
        Step::Send(AcceptorRequest { electorate: self.voter_config.number(), request })
    }

    const fn renews(&self) -> bool {
        matches!(self.intent, Intent::Renew)
    }

    /// Returns whether half of the voters may hold the write from any operation's round. They would be
    /// a majority after one voter has left, so the base must replace the write before a retry (R3).
    fn may_be_tied(&self) -> bool {
        self.voter_config.settles_ties() && !self.attempts.is_empty()
    }

    fn keeps_base(&self) -> bool {
        matches!(&self.intent, Intent::Change(change) if change.keeps_base())
    }

    /// Returns the client's outcome for a value that a majority holds.
    fn outcome_for(&self, seen: ObservedValue<V>) -> Outcome<V> {
        match self.intent {
            Intent::Read | Intent::Renew => Outcome::Read(seen),
            Intent::Write(_) | Intent::Change(_) => Outcome::Mismatch(seen),
        }
    }

    fn end(&mut self, outcome: Outcome<V>) -> Step<V> {
        self.phase = Phase::Finished;
        Step::Done(outcome)
    }

    fn attempt_mut(&mut self, ballot: Ballot) -> Option<&mut Attempt> {
        self.attempts.iter_mut().find(|attempt| attempt.ballot == ballot)
    }
}

#[cfg(test)]
#[path = "proposer_tests.rs"]
mod tests;
