//! Unit tests of the proposer's reactions to acceptor responses.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Proposer, RetryMode, Step};
use crate::causality::HybridTime;
use crate::consensus::rules::{OperationKind, ProductionRules};
use crate::consensus::{
    Accepted, AcceptorRejection, AcceptorRequest, AcceptorResponse, AttemptReport, Ballot, Change,
    Decision, Intent, Lineage, ObservedValue, Outcome, PriorAcceptance, RegisterValue,
    RejectedRequest, RejectionReason, Request, VoterConfig, VoterConfigNumber, labelled,
};
use crate::types::{NodeId, OperationId};

/// A write that succeeds only if the key is absent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Create(u8);

impl Change<u8> for Create {
    fn apply(&self, current: Option<&u8>) -> Decision<u8> {
        current.map_or(Decision::Write(Some(self.0)), |_| Decision::Mismatch)
    }
}

type TestProposer = Proposer<u8, Create, ProductionRules>;

fn node(name: u8) -> NodeId {
    NodeId::from_bytes([name; 16])
}

fn proposer(intent: Intent<u8, Create>) -> TestProposer {
    let voters: BTreeSet<NodeId> = [1, 2, 3].map(node).into();
    let electorate = VoterConfig::new(VoterConfigNumber(1), voters);
    Proposer::new(ProductionRules, OperationId::from_bytes([1; 16]), intent, Arc::new(electorate))
}

fn accepted_value(time: u64, content: u8) -> Option<Accepted<u8>> {
    let lineage = Lineage::of_blind(OperationId::from_bytes([9; 16]), Ballot::at(time));
    Some(Accepted {
        ballot: Ballot::at(time),
        cell: RegisterValue { content: Some(content), lineage },
    })
}

const fn promised(ballot: Ballot, accepted: Option<Accepted<u8>>) -> AcceptorResponse<u8> {
    AcceptorResponse::Promised { ballot, accepted, testimony: None }
}

const fn accepted(ballot: Ballot) -> AcceptorResponse<u8> {
    AcceptorResponse::Accepted { ballot }
}

fn rejected(ballot: Ballot, past: PriorAcceptance, seen: Ballot) -> AcceptorResponse<u8> {
    let (of, why) = (RejectedRequest::Accept { ballot, past }, RejectionReason::Overtaken { seen });
    AcceptorResponse::Refused(AcceptorRejection { of, why })
}

fn outcome(step: Step<u8>) -> Option<Outcome<u8>> {
    match step {
        Step::Done(outcome) => Some(outcome),
        _ => None,
    }
}

#[test]
fn mismatch_on_a_minority_value_is_returned_after_write_back() {
    let mut round = proposer(Intent::Change(Create(1)));
    round.prepare(Ballot::at(9));

    round.handle(node(1), promised(Ballot::at(9), None));
    let sent = round.handle(node(2), promised(Ballot::at(9), accepted_value(4, 6)));
    let Step::Send(request) = sent else { panic!("{sent:?}") };
    round.handle(node(1), accepted(Ballot::at(9)));
    let result = outcome(round.handle(node(3), accepted(Ballot::at(9))));

    let Request::Accept { cell, .. } = request.request else {
        panic!("expected an accept request")
    };
    assert_eq!(cell.content, Some(6));
    assert_eq!(
        result,
        Some(Outcome::Mismatch(ObservedValue { ballot: Some(Ballot::at(9)), cell }))
    );
}

#[test]
fn rejected_change_is_unknown_unless_all_voters_rejected_it() {
    let result = |third: Option<AcceptorResponse<u8>>| {
        let mut round = proposer(Intent::Change(Create(1)));
        round.prepare(Ballot::at(1));
        round.handle(node(1), promised(Ballot::at(1), None));
        round.handle(node(2), promised(Ballot::at(1), None));
        third.map(|answer| round.handle(node(1), answer));
        round.handle(node(2), rejected(Ballot::at(1), PriorAcceptance::Never, Ballot::at(8)));
        let step =
            round.handle(node(3), rejected(Ballot::at(1), PriorAcceptance::Never, Ballot::at(8)));
        (outcome(step), round.give_up())
    };

    assert_eq!(
        result(None),
        (None, Outcome::Unknown),
        "the remaining node may have accepted the write"
    );
    assert_eq!(result(Some(accepted(Ballot::at(1)))), (None, Outcome::Unknown));
    let all_rejected = result(Some(rejected(Ballot::at(1), PriorAcceptance::Never, Ballot::at(8))));
    assert_eq!(all_rejected, (None, Outcome::NotBegun));
}

/// Returns a create that is preparing ballot 9, after its accept at ballot 2 reached only node 3.
fn prepared_again() -> TestProposer {
    let mut round = proposer(Intent::Change(Create(1)));
    round.prepare(Ballot::at(2));
    round.handle(node(1), promised(Ballot::at(2), None));
    round.handle(node(2), promised(Ballot::at(2), None));
    round.time_out();
    round.prepare(Ballot::at(9));
    round
}

/// Returns a promise for ballot 9 from an acceptor that denies ballot 2, but accepted the write at
/// the ballots in `carried`.
fn promise_with_evidence(accepted: Option<Accepted<u8>>, carried: &[u64]) -> AcceptorResponse<u8> {
    let carried = carried.iter().map(|time| Ballot::at(*time)).collect();
    let evidence = AttemptReport { denied: [Ballot::at(2)].into(), carried, is_whole: true };
    AcceptorResponse::Promised { ballot: Ballot::at(9), accepted, testimony: Some(evidence) }
}

#[test]
fn superseded_change_fails_immediately_if_a_majority_holds_a_later_ballot() {
    let after = |second: Option<Accepted<u8>>| {
        let mut round = prepared_again();
        round.handle(node(1), promise_with_evidence(accepted_value(4, 6), &[]));
        round.handle(node(2), promise_with_evidence(second, &[]))
    };

    assert_eq!(outcome(after(accepted_value(4, 6))), Some(Outcome::NotBegun));
    // Node 3 may hold the write, and a later majority may exclude the node with the later value.
    assert!(matches!(after(accepted_value(1, 5)), Step::Send(_)));
}

/// Regression test. A retried put returned the version of its second attempt, although a competing
/// read had committed the first attempt.
#[test]
fn retry_reproposes_the_value_of_an_earlier_attempt() {
    let mut round = prepared_again();
    let lineage = Lineage::of_blind(OperationId::from_bytes([1; 16]), Ballot::at(2));
    let cell = RegisterValue { content: Some(1), lineage };
    let current = || Some(Accepted { ballot: Ballot::at(3), cell: cell.clone() });

    round.handle(node(1), promise_with_evidence(current(), &[3]));
    let step = round.handle(node(2), promise_with_evidence(current(), &[3]));

    let Step::Send(request) = step else { panic!("{step:?}") };
    let Request::Accept { cell: sent, .. } = request.request else {
        panic!("expected an accept request")
    };
    assert_eq!(sent, cell);
}

#[test]
fn unclear_attempt_waits_for_the_third_replica() {
    let after = |third: Option<&[u64]>| {
        let mut round = prepared_again();
        round.handle(node(1), promise_with_evidence(accepted_value(4, 6), &[3]));
        let step = round.handle(node(2), promise_with_evidence(accepted_value(4, 6), &[]));
        assert_eq!(step, Step::Wait, "only one of two acceptors accepted the competing round");
        let step = match third {
            Some(carried) => {
                round.handle(node(3), promise_with_evidence(accepted_value(4, 6), carried))
            }
            None => round.silent(node(3)),
        };
        outcome(step)
    };

    assert_eq!(
        after(Some(&[3])),
        Some(Outcome::Applied),
        "the write was chosen and later replaced"
    );
    assert_eq!(after(Some(&[])), Some(Outcome::NotBegun));
    assert_eq!(after(None), Some(Outcome::Unknown));
}

/// Regression test for the seeds 731100020 and 731100024 of the scenario `available`.
#[test]
fn write_that_half_of_the_voters_deny_is_repeated_unless_the_other_half_can_serve_reads() {
    let with_first = |voters: VoterConfig, accepted| {
        let (id, intent) = (OperationId::from_bytes([1; 16]), Intent::Write(Some(1)));
        let mut round: TestProposer = Proposer::new(ProductionRules, id, intent, Arc::new(voters));
        round.write_blind(Ballot::at(2));
        round.time_out();
        round.prepare(Ballot::at(9));
        let carried = [Ballot::at(2)].into();
        let testimony = Some(AttemptReport { denied: [].into(), carried, is_whole: true });
        let ballot = Ballot::at(9);
        round.handle(node(1), AcceptorResponse::Promised { ballot, accepted, testimony });
        round.handle(node(2), promise_with_evidence(accepted_value(4, 6), &[]));
        round.handle(node(3), promise_with_evidence(accepted_value(4, 6), &[]))
    };
    let voters =
        |count: u8| VoterConfig::new(VoterConfigNumber(1), (1..=count).map(node).collect());

    let after = |voters| with_first(voters, accepted_value(4, 6));

    assert_eq!(proposed_content(after(voters(4).without_half_reads())), Some(1));
    let first = proposed_content(with_first(voters(4).without_half_reads(), accepted_value(2, 1)));
    assert_eq!(first, Some(6), "nodes 1 and 4 would be a majority of three voters");
    assert_eq!(after(voters(4)), Step::Wait, "nodes 1 and 4 may have served a read");
    assert_eq!(after(voters(5).without_half_reads()), Step::Wait, "nodes 1, 4 and 5 may have it");
}

#[test]
fn write_that_a_read_may_have_copied_to_half_of_the_voters_is_replaced_before_it_is_repeated() {
    let voters = VoterConfig::new(VoterConfigNumber(1), [1, 2, 3, 4].map(node).into());
    let voters = Arc::new(voters.without_half_reads());
    let id = OperationId::from_bytes([1; 16]);
    let mut round: TestProposer =
        Proposer::new(ProductionRules, id, Intent::Write(Some(1)), voters);
    round.write_blind(Ballot::at(2));
    round.time_out();
    round.prepare(Ballot::at(9));
    let cell = RegisterValue { content: Some(1), lineage: Lineage::of_blind(id, Ballot::at(2)) };
    let written_back = Some(Accepted { ballot: Ballot::at(3), cell });

    round.handle(node(2), promise_with_evidence(written_back, &[3]));
    round.handle(node(3), promise_with_evidence(accepted_value(4, 6), &[]));
    let step = round.handle(node(4), promise_with_evidence(accepted_value(4, 6), &[]));

    assert_eq!(proposed_content(step), Some(6), "nodes 1 and 2 may hold the write at ballot 3");
    let steps = [2, 3, 4].map(|name| round.handle(node(name), accepted(Ballot::at(9))));
    assert_eq!(steps, [Step::Wait, Step::Wait, Step::Settled]);
}

#[test]
fn blind_write_retries_blindly_only_if_all_voters_rejected_it() {
    let again = |third: PriorAcceptance| {
        let mut round = proposer(Intent::Write(Some(1)));
        round.write_blind(Ballot::at(1));
        round.handle(node(1), rejected(Ballot::at(1), third, Ballot::at(5)));
        round.handle(node(2), rejected(Ballot::at(1), PriorAcceptance::Never, Ballot::at(8)));
        round.handle(node(3), rejected(Ballot::at(1), PriorAcceptance::Never, Ballot::at(6)));
        round.time_out()
    };
    let expected = |opening| Step::Again { above: HybridTime(8), opening };

    assert_eq!(again(PriorAcceptance::Never), expected(RetryMode::AsNew));
    assert_eq!(again(PriorAcceptance::Perhaps), expected(RetryMode::Prepared));
}

/// Regression test for a bug found by the model. The rejection of a duplicate prepare was treated
/// as proof that the following accept had no effect.
#[test]
fn rejection_of_a_duplicate_prepare_proves_nothing() {
    let mut round = proposer(Intent::Write(Some(1)));
    round.prepare(Ballot::at(1));
    round.handle(node(1), promised(Ballot::at(1), None));
    round.handle(node(2), promised(Ballot::at(1), None));

    for name in [1, 2, 3] {
        let (of, why) = (
            RejectedRequest::Prepare(Ballot::at(1)),
            RejectionReason::Overtaken { seen: Ballot::at(1) },
        );
        let step =
            round.handle(node(name), AcceptorResponse::Refused(AcceptorRejection { of, why }));
        assert_eq!(step, Step::Wait);
    }

    assert_eq!(round.give_up(), Outcome::Unknown);
}

#[test]
fn late_acceptance_completes_the_write() {
    let mut round = proposer(Intent::Write(Some(1)));
    round.write_blind(Ballot::at(1));
    round.handle(node(1), accepted(Ballot::at(1)));
    round.time_out();
    round.prepare(Ballot::at(3));

    assert_eq!(outcome(round.handle(node(2), accepted(Ballot::at(1)))), Some(Outcome::Applied));
}

#[test]
fn operation_ends_when_its_voter_config_is_superseded() {
    let mut round = proposer(Intent::Write(Some(1)));
    round.prepare(Ballot::at(1));
    let why = RejectionReason::OtherElectorate { number: VoterConfigNumber(2) };
    let rejection = AcceptorResponse::Refused(AcceptorRejection {
        of: RejectedRequest::Prepare(Ballot::at(1)),
        why,
    });

    round.handle(node(1), rejection.clone());

    assert_eq!(outcome(round.handle(node(2), rejection)), Some(Outcome::NotBegun));
}

/// Returns the step of a write at ballot 5 that continues with other voters, who hold `latest`.
fn continued_with(mut round: TestProposer, latest: Option<Accepted<u8>>) -> Step<u8> {
    let voters = VoterConfig::new(VoterConfigNumber(2), [1, 2, 4].map(node).into());
    round.go_on(Arc::new(voters));
    round.prepare(Ballot::at(9));
    let denial =
        AttemptReport { denied: [Ballot::at(5)].into(), carried: [].into(), is_whole: true };
    let (ballot, testimony) = (Ballot::at(9), Some(denial));
    let promise = AcceptorResponse::Promised { ballot, accepted: latest, testimony };
    round.handle(node(2), promise.clone());
    round.handle(node(4), promise)
}

fn proposed_content(step: Step<u8>) -> Option<u8> {
    match step {
        Step::Send(AcceptorRequest { request: Request::Accept { cell, .. }, .. }) => cell.content,
        _ => None,
    }
}

#[test]
fn write_is_repeated_among_new_voters_unless_a_blind_write_may_hide_it() {
    let after = |latest| {
        let mut round = proposer(Intent::Write(Some(1)));
        round.write_blind(Ballot::at(5));
        continued_with(round, latest)
    };

    assert_eq!(proposed_content(after(None)), Some(1));
    assert_eq!(proposed_content(after(accepted_value(4, 6))), Some(1));
    assert_eq!(after(accepted_value(7, 6)), Step::Wait, "nodes 1 and 3 may have chosen the write");
}

#[test]
fn prepared_write_counts_as_overwritten_among_new_voters() {
    let mut round = proposer(Intent::Write(Some(1)));
    round.prepare(Ballot::at(5));
    round.handle(node(1), promised(Ballot::at(5), None));
    round.handle(node(2), promised(Ballot::at(5), None));
    let ballot = Ballot::at(7);
    let rival = labelled(OperationId::from_bytes([9; 16]), OperationKind::Write, ballot.era);
    let cell = RegisterValue { content: Some(6), lineage: Lineage::of_blind(rival, ballot) };

    let step = continued_with(round, Some(Accepted { ballot, cell }));

    assert_eq!(proposed_content(step), Some(6));
}

#[test]
fn unsent_write_is_reported_as_not_applied() {
    let mut round = proposer(Intent::Write(Some(1)));
    round.write_blind(Ballot::at(1));

    for name in [1, 2, 3] {
        round.unsent(node(name));
    }

    assert_eq!(round.give_up(), Outcome::NotBegun);
}
