//! The Paxos acceptor: one node's promise, accepted value and acceptance history for one key.

use serde::{Deserialize, Serialize};

use crate::causality::HybridTime;
use crate::types::invariant;

use super::ballot::Ballot;
use super::cell::{Content, RegisterValue};
use super::history::{AcceptHistory, AttemptQuery, AttemptReport, HistoryCoverage};
use super::message::{
    AcceptorRejection, AcceptorRequest, AcceptorResponse, PriorAcceptance, RejectedRequest,
    RejectionReason, Request,
};
use super::rules::{AcceptorBallots, Rules};
use super::voter_config::VoterConfigNumber;

/// Acceptor state that applies to all keys of a partition on one node, including keys without a
/// record. It must be durable before a response depends on it, and it only moves forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionVoteState {
    /// The voter configuration in which this node votes (rule 12).
    pub electorate: VoterConfigNumber,
    /// Whether this node still has its Paxos state.
    pub memory: VoteMemory,
    /// The fence: ballots up to this time are rejected (rule 11). Every replica raises its fence
    /// before a purge.
    pub fence: HybridTime,
    /// The purge watermark: tombstones up to this time may have been erased. The replicas agreed on
    /// all of these tombstones after raising their fences to this time (R9).
    pub purged: HybridTime,
}

/// Whether a node still has all promises and accepted values of a partition (rule 9).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum VoteMemory {
    /// The Paxos state is intact.
    Whole,
    /// The disk was wiped or rolled back, or a record is corrupt. The node stores the values that
    /// it receives, but does not vote.
    ///
    /// The node can vote again only in a voter configuration that is later than every configuration
    /// in which it has voted. First, enough other nodes to intersect every majority must adopt the
    /// new configuration. This node must then merge the state of those nodes. A fence is not
    /// enough, because a lost promise may be later than any fence.
    Lost,
}

/// An accepted value and its ballot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Accepted<V> {
    /// The ballot in which the value was accepted.
    pub ballot: Ballot,
    /// The accepted value.
    pub cell: RegisterValue<V>,
}

/// A response, and whether the caller must persist the acceptor before sending it.
///
/// A response reflects only durable state (rule 4). The caller must write all changes to stable
/// storage in one batch before it responds, and must serve reads from durable state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<V> {
    /// The state is unchanged, so the response can be sent immediately.
    Answer(AcceptorResponse<V>),
    /// The new state must be persisted before the response is sent.
    StoreThenAnswer(AcceptorResponse<V>),
}

impl<V> Effect<V> {
    /// Returns the response, regardless of whether the state must be persisted first.
    #[must_use]
    pub fn into_answer(self) -> AcceptorResponse<V> {
        match self {
            Self::Answer(answer) | Self::StoreThenAnswer(answer) => answer,
        }
    }
}

/// The Paxos state of one key on one node. A key without a record has the default state.
///
/// # Invariants
/// `promised >= accepted`, and neither ballot ever decreases (P1).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Acceptor<V> {
    promised: Ballot,
    accepted: Option<Accepted<V>>,
    history: AcceptHistory,
}

impl<V> Default for Acceptor<V> {
    fn default() -> Self {
        Self { promised: Ballot::NONE, accepted: None, history: AcceptHistory::default() }
    }
}

impl<V: Content> Acceptor<V> {
    /// Restores an acceptor from its stored parts. See [`Acceptor::into_parts`].
    #[must_use]
    pub fn from_parts(
        promised: Ballot,
        accepted: Option<Accepted<V>>,
        history: AcceptHistory,
    ) -> Self {
        let accepted_ballot = accepted.as_ref().map_or(Ballot::NONE, |accepted| accepted.ballot);
        Self { promised: promised.max(accepted_ballot), accepted, history }
    }

    /// Splits the acceptor for storage. The value is stored with the table's other values. The
    /// promise and the acceptance history are stored separately, because only Paxos reads them.
    #[must_use]
    pub fn into_parts(self) -> (Ballot, Option<Accepted<V>>, AcceptHistory) {
        (self.promised, self.accepted, self.history)
    }

    /// Returns the highest promised ballot.
    #[must_use]
    pub const fn promised(&self) -> Ballot {
        self.promised
    }

    /// Returns the currently accepted value.
    #[must_use]
    pub const fn accepted(&self) -> Option<&Accepted<V>> {
        self.accepted.as_ref()
    }

    /// Returns the history of earlier accepted values.
    #[must_use]
    pub const fn trail(&self) -> &AcceptHistory {
        &self.history
    }

    /// Handles a prepare or accept request.
    pub fn handle(
        &mut self,
        rules: &impl Rules,
        partition_state: &PartitionVoteState,
        incoming: AcceptorRequest<V>,
    ) -> Effect<V> {
        let (promised, accepted) = (self.promised, self.accepted_ballot());
        let effect = self.respond(rules, partition_state, incoming);
        invariant!(self.accepted_ballot() >= accepted, "the accepted ballot decreased (P1)");
        invariant!(
            matches!(effect, Effect::StoreThenAnswer(_))
                || (self.promised, self.accepted_ballot()) == (promised, accepted),
            "a response depends on a ballot that is not stored (rule 4)"
        );
        effect
    }

    fn respond(
        &mut self,
        rules: &impl Rules,
        partition_state: &PartitionVoteState,
        incoming: AcceptorRequest<V>,
    ) -> Effect<V> {
        if !rules.serves(partition_state.electorate, incoming.electorate) {
            let why = RejectionReason::OtherElectorate { number: partition_state.electorate };
            return self.reject(rules, partition_state, &incoming.request, why);
        }
        if !rules.votes(partition_state.memory) {
            return self.handle_as_non_voter(rules, partition_state, incoming.request);
        }
        if let Request::Accept { ballot, .. } = incoming.request
            && rules.acknowledges_again(ballot, self.accepted_ballot())
        {
            return Effect::Answer(AcceptorResponse::Accepted { ballot });
        }
        if let Some(why) = self.rejection_reason(rules, partition_state, &incoming.request) {
            return self.reject(rules, partition_state, &incoming.request, why);
        }
        match incoming.request {
            Request::Prepare { ballot, inquiry } => {
                self.promised = ballot;
                let accepted = self.current_value(partition_state).cloned();
                let evidence =
                    inquiry.map(|query| self.report_attempts(rules, partition_state, &query));
                Effect::StoreThenAnswer(AcceptorResponse::Promised {
                    ballot,
                    accepted,
                    testimony: evidence,
                })
            }
            Request::Accept { ballot, cell } => self.accept(rules, Accepted { ballot, cell }),
        }
    }

    /// Returns whether an [offer](super::Offer) that builds on the value at `base` may be handled
    /// as an accept at `ballot`. If not, the caller must store nothing. An acceptor that has reached
    /// `ballot` cannot store the offer, so it gives its ordinary response.
    #[must_use]
    pub fn admits_offer(
        &self,
        rules: &impl Rules,
        partition_state: &PartitionVoteState,
        ballot: Ballot,
        base: Option<Ballot>,
    ) -> bool {
        let held = self.current_value(partition_state).map(|held| held.ballot);
        self.accepted_ballot() >= Some(ballot)
            || rules.confirms_offer(partition_state.memory, held, base)
    }

    /// Returns the rejection for a request that the node cannot serve for a local reason, such as a
    /// full disk or a changed bucket. Nothing is stored, so a duplicate of the request may still
    /// succeed.
    #[must_use]
    pub fn decline(
        &self,
        rules: &impl Rules,
        partition_state: &PartitionVoteState,
        request: &Request<V>,
    ) -> AcceptorResponse<V> {
        self.reject(rules, partition_state, request, RejectionReason::Abstains).into_answer()
    }

    /// Discards an accepted value that was lost or removed other than by a purge. The acceptor
    /// keeps its promise, and from now on treats every ballot up to the discarded one as possibly
    /// accepted.
    pub fn lose(&mut self) {
        if let Some(lost) = self.accepted.take() {
            self.history.note(lost.ballot, lost.cell.lineage, 0, HybridTime(0));
        }
    }

    /// Returns the current value. A tombstone at or below the purge watermark counts as absent even
    /// before it is erased, so that replicas agree whether or not they have erased it yet.
    #[must_use]
    pub fn current_value(&self, partition_state: &PartitionVoteState) -> Option<&Accepted<V>> {
        self.accepted.as_ref().filter(|accepted| !is_purged(accepted, partition_state))
    }

    /// Returns the reason to reject a prepare or accept request, if there is one.
    fn rejection_reason(
        &self,
        rules: &impl Rules,
        partition_state: &PartitionVoteState,
        request: &Request<V>,
    ) -> Option<RejectionReason> {
        let accepted = self.accepted_ballot().unwrap_or(Ballot::NONE);
        let position = AcceptorBallots { promised: self.promised, accepted };
        let (ballot, is_allowed) = match request {
            Request::Prepare { ballot, .. } => (*ballot, rules.may_promise(*ballot, position)),
            Request::Accept { ballot, .. } => (*ballot, rules.may_accept(*ballot, position)),
        };
        if rules.is_fenced(ballot, partition_state) {
            return Some(RejectionReason::Fenced {
                fence: partition_state.fence.max(partition_state.purged),
            });
        }
        (!is_allowed).then(|| RejectionReason::Overtaken { seen: self.promised.max(accepted) })
    }

    fn accept(&mut self, rules: &impl Rules, new: Accepted<V>) -> Effect<V> {
        let ballot = new.ballot;
        if let Some(old) = self.accepted.replace(new) {
            let (bound, horizon) = rules.trail_bounds(ballot);
            self.history.note(old.ballot, old.cell.lineage, bound, horizon);
        }
        self.promised = self.promised.max(ballot);
        Effect::StoreThenAnswer(AcceptorResponse::Accepted { ballot })
    }

    /// Handles a request on a non-voting node, which may store the value but always responds with
    /// an abstention (rule 9).
    fn handle_as_non_voter(
        &mut self,
        rules: &impl Rules,
        partition_state: &PartitionVoteState,
        request: Request<V>,
    ) -> Effect<V> {
        let abstention =
            self.reject(rules, partition_state, &request, RejectionReason::Abstains).into_answer();
        let passes_fence = |ballot: Ballot| {
            !rules.fences_without_vote() || !rules.is_fenced(ballot, partition_state)
        };
        match request {
            Request::Accept { ballot, cell }
                if Some(ballot) > self.accepted_ballot()
                    && (ballot >= self.promised || !rules.promises_without_vote())
                    && passes_fence(ballot) =>
            {
                self.accept(rules, Accepted { ballot, cell });
                if !rules.remembers_without_vote() {
                    self.history.forget();
                }
                Effect::StoreThenAnswer(abstention)
            }
            _ => Effect::Answer(abstention),
        }
    }

    fn reject(
        &self,
        rules: &impl Rules,
        partition_state: &PartitionVoteState,
        request: &Request<V>,
        why: RejectionReason,
    ) -> Effect<V> {
        let of = match *request {
            Request::Prepare { ballot, .. } => RejectedRequest::Prepare(ballot),
            Request::Accept { ballot, .. } => {
                let is_voting = rules.votes(partition_state.memory);
                let denied = is_voting && self.denies(rules, partition_state, ballot);
                let past = if denied { PriorAcceptance::Never } else { PriorAcceptance::Perhaps };
                RejectedRequest::Accept { ballot, past }
            }
        };
        Effect::Answer(AcceptorResponse::Refused(AcceptorRejection { of, why }))
    }

    /// Reports the acceptor's evidence about an operation's earlier attempts (R3). The acceptor
    /// must already have promised a later ballot.
    fn report_attempts(
        &self,
        rules: &impl Rules,
        partition_state: &PartitionVoteState,
        inquiry: &AttemptQuery,
    ) -> AttemptReport {
        let earlier = inquiry.earlier.iter().copied();
        let denied =
            earlier.filter(|ballot| self.denies(rules, partition_state, *ballot)).collect();
        let present =
            self.accepted.as_ref().map(|accepted| (accepted.ballot, &accepted.cell.lineage));
        let (carried, coverage) = self.history.carried(inquiry, present);
        // A purge may have erased a value later than the first attempt, together with its history.
        let erased =
            inquiry.earlier.first().is_some_and(|first| first.time <= partition_state.purged);
        let coverage = if erased { HistoryCoverage::Partial } else { coverage };
        AttemptReport { denied, carried, is_whole: rules.vouches(coverage) }
    }

    fn denies(
        &self,
        rules: &impl Rules,
        partition_state: &PartitionVoteState,
        ballot: Ballot,
    ) -> bool {
        rules.denies(self.history.recollect(ballot, self.accepted_ballot(), partition_state.purged))
    }

    fn accepted_ballot(&self) -> Option<Ballot> {
        self.accepted.as_ref().map(|accepted| accepted.ballot)
    }
}

fn is_purged<V: Content>(accepted: &Accepted<V>, partition_state: &PartitionVoteState) -> bool {
    accepted.cell.is_deleted() && accepted.ballot.time <= partition_state.purged
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::{Acceptor, PartitionVoteState, VoteMemory};
    use crate::causality::HybridTime;
    use crate::consensus::rules::ProductionRules;
    use crate::consensus::{
        AcceptorRejection, AcceptorRequest, AcceptorResponse, Ballot, Content, PriorAcceptance,
        RegisterValue, RejectedRequest, RejectionReason, Request, VoterConfigNumber,
    };

    /// Zero represents a tombstone.
    impl Content for u64 {
        fn is_deleted(&self) -> bool {
            *self == 0
        }
    }

    const CURRENT_CONFIG: VoterConfigNumber = VoterConfigNumber(1);

    fn partition_state(fence: u64, purged: u64) -> PartitionVoteState {
        let (fence, purged) = (HybridTime(fence), HybridTime(purged));
        PartitionVoteState { electorate: CURRENT_CONFIG, memory: VoteMemory::Whole, fence, purged }
    }

    fn prepare(time: u64) -> Request<u64> {
        Request::Prepare { ballot: Ballot::at(time), inquiry: None }
    }

    /// Derives the value from the ballot, so that each ballot has exactly one value.
    fn accept(time: u64) -> Request<u64> {
        let cell = RegisterValue {
            content: (!time.is_multiple_of(4)).then_some(time),
            ..RegisterValue::NOTHING
        };
        Request::Accept { ballot: Ballot::at(time), cell }
    }

    fn send_request(
        acceptor: &mut Acceptor<u64>,
        partition_state: &PartitionVoteState,
        request: Request<u64>,
    ) -> AcceptorResponse<u64> {
        acceptor
            .handle(
                &ProductionRules,
                partition_state,
                AcceptorRequest { electorate: CURRENT_CONFIG, request },
            )
            .into_answer()
    }

    fn requests() -> impl Strategy<Value = Request<u64>> {
        prop_oneof![(1_u64..12).prop_map(prepare), (1_u64..12).prop_map(accept)]
    }

    proptest! {
        /// Under reordering, loss and duplication, ballots never decrease, promises are honored,
        /// and responses match the state.
        #[test]
        fn acceptor_ballots_never_decrease(
            incoming in prop::collection::vec((requests(), 1_u64..3), 1..60),
            fence in 0_u64..6,
        ) {
            let ground = partition_state(fence, 0);
            let mut acceptor = Acceptor::default();
            let mut accepted = BTreeMap::new();
            for (request, electorate) in incoming {
                let before = acceptor.clone();
                let electorate = VoterConfigNumber(electorate);
                let incoming = AcceptorRequest { electorate, request: request.clone() };
                let answer = acceptor.handle(&ProductionRules, &ground, incoming).into_answer();

                let ballot = |acceptor: &Acceptor<u64>| acceptor.accepted().map(|at| at.ballot);
                prop_assert!(acceptor.promised() >= before.promised());
                prop_assert!(ballot(&acceptor) >= ballot(&before));
                prop_assert!(ballot(&acceptor) <= Some(acceptor.promised()));
                match answer {
                    AcceptorResponse::Refused(_) => prop_assert_eq!(&acceptor, &before),
                    AcceptorResponse::Promised { ballot, .. } => {
                        prop_assert_eq!(acceptor.promised(), ballot);
                        prop_assert!(ballot.time.0 > fence && ballot > before.promised());
                    }
                    AcceptorResponse::Accepted { ballot: of } => {
                        prop_assert!(ballot(&before) == Some(of) || of >= before.promised());
                        prop_assert_eq!(ballot(&acceptor), Some(of));
                        accepted.insert(of, acceptor.accepted().cloned());
                    }
                }
                let (promised, held, history) = acceptor.clone().into_parts();
                prop_assert_eq!(&Acceptor::from_parts(promised, held, history), &acceptor);
                prop_assert!(electorate == CURRENT_CONFIG || acceptor == before);
                for ballot in accepted.keys() {
                    let again = accept(ballot.time.0);
                    let response = send_request(&mut acceptor.clone(), &ground, again);
                    let denied = matches!(
                        response,
                        AcceptorResponse::Refused(AcceptorRejection { of: RejectedRequest::Accept { past: PriorAcceptance::Never, .. }, .. })
                    );
                    prop_assert!(!denied, "the acceptor denies {ballot:?}, which it accepted");
                }
            }
        }
    }

    #[test]
    fn duplicate_accept_is_acknowledged_despite_a_later_promise() {
        let mut acceptor = Acceptor::default();
        send_request(&mut acceptor, &partition_state(0, 0), accept(1));
        send_request(&mut acceptor, &partition_state(0, 0), prepare(5));

        let again = send_request(&mut acceptor, &partition_state(0, 0), accept(1));

        assert_eq!(again, AcceptorResponse::Accepted { ballot: Ballot::at(1) });
        assert_eq!(acceptor.promised(), Ballot::at(5));
    }

    #[test]
    fn fence_applies_to_keys_without_a_record() {
        let mut acceptor = Acceptor::default();

        for late in [prepare(4), accept(3)] {
            let refused = send_request(&mut acceptor, &partition_state(4, 0), late);
            assert!(matches!(refused, AcceptorResponse::Refused(_)));
        }
        assert_eq!(acceptor, Acceptor::default());
    }

    #[test]
    fn non_voter_stores_values_but_abstains() {
        let lost = PartitionVoteState { memory: VoteMemory::Lost, ..partition_state(0, 0) };
        let mut acceptor = Acceptor::default();

        let response = [accept(3), prepare(5), accept(2)]
            .map(|request| send_request(&mut acceptor, &lost, request));

        let abstains = |of| {
            AcceptorResponse::Refused(AcceptorRejection { of, why: RejectionReason::Abstains })
        };
        let of = |time| RejectedRequest::Accept {
            ballot: Ballot::at(time),
            past: PriorAcceptance::Perhaps,
        };
        let prepared = RejectedRequest::Prepare(Ballot::at(5));
        assert_eq!(response, [of(3), prepared, of(2)].map(abstains));
        assert_eq!(
            acceptor.accepted().map(|held| held.ballot),
            Some(Ballot::at(3)),
            "a non-voting acceptor stores the latest value"
        );
        assert_eq!(acceptor.promised(), Ballot::at(3), "a non-voting acceptor makes no promises");
    }

    #[test]
    fn acceptor_that_lost_its_value_keeps_its_promise_and_denies_nothing() {
        let mut acceptor = Acceptor::default();
        send_request(&mut acceptor, &partition_state(0, 0), accept(3));
        send_request(&mut acceptor, &partition_state(0, 0), prepare(5));

        acceptor.lose();

        assert_eq!(acceptor.current_value(&partition_state(0, 0)), None);
        assert_eq!(acceptor.promised(), Ballot::at(5));
        let AcceptorResponse::Refused(rejection) =
            send_request(&mut acceptor, &partition_state(0, 0), accept(2))
        else {
            panic!("the acceptor broke its promise");
        };
        let of = RejectedRequest::Accept { ballot: Ballot::at(2), past: PriorAcceptance::Perhaps };
        assert_eq!(rejection.of, of);
    }

    #[test]
    fn tombstone_below_the_watermark_reads_as_absent() {
        let (mut live, mut deleted) = (Acceptor::default(), Acceptor::default());
        send_request(&mut live, &partition_state(0, 0), accept(3));
        send_request(&mut deleted, &partition_state(0, 0), accept(4));

        let ballot = |acceptor: &Acceptor<u64>, purged| {
            acceptor.current_value(&partition_state(purged, purged)).map(|accepted| accepted.ballot)
        };

        assert_eq!(ballot(&live, 5), Some(Ballot::at(3)));
        assert_eq!(ballot(&deleted, 3), Some(Ballot::at(4)));
        assert_eq!(ballot(&deleted, 5), None);
    }
}
