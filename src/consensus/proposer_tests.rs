//! Unit tests of the proposer's reactions to acceptor responses.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Opening, Proposer, Step};
use crate::causality::HybridTime;
use crate::consensus::rules::Binding;
use crate::consensus::{
    Accepted, Answer, Ballot, Cell, Change, Decision, Declined, Electorate, ElectorateNumber,
    Intent, Lineage, Outcome, Past, Refusal, Request, Seen, Testimony, Why,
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

type Round = Proposer<u8, Create, Binding>;

fn node(name: u8) -> NodeId {
    NodeId::from_bytes([name; 16])
}

fn proposer(intent: Intent<u8, Create>) -> Round {
    let owners: BTreeSet<NodeId> = [1, 2, 3].map(node).into();
    let electorate = Electorate::new(ElectorateNumber(1), owners);
    Proposer::new(Binding, OperationId::from_bytes([1; 16]), intent, Arc::new(electorate))
}

fn held(time: u64, content: u8) -> Option<Accepted<u8>> {
    let lineage = Lineage::of_blind(OperationId::from_bytes([9; 16]), Ballot::at(1));
    Some(Accepted { ballot: Ballot::at(time), cell: Cell { content: Some(content), lineage } })
}

const fn promised(ballot: Ballot, accepted: Option<Accepted<u8>>) -> Answer<u8> {
    Answer::Promised { ballot, accepted, testimony: None }
}

const fn accepted(ballot: Ballot) -> Answer<u8> {
    Answer::Accepted { ballot }
}

fn refused(ballot: Ballot, past: Past, seen: Ballot) -> Answer<u8> {
    let (of, why) = (Declined::Accept { ballot, past }, Why::Overtaken { seen });
    Answer::Refused(Refusal { of, why })
}

fn outcome(step: Step<u8>) -> Option<Outcome<u8>> {
    match step {
        Step::Done(outcome) => Some(outcome),
        _ => None,
    }
}

#[test]
fn a_condition_that_fails_on_a_minoritys_value_is_told_after_that_value_was_written() {
    let mut round = proposer(Intent::Change(Create(1)));
    round.prepare(Ballot::at(9));

    round.handle(node(1), promised(Ballot::at(9), None));
    let sent = round.handle(node(2), promised(Ballot::at(9), held(4, 6)));
    let Step::Send(asked) = sent else { panic!("{sent:?}") };
    round.handle(node(1), accepted(Ballot::at(9)));
    let told = outcome(round.handle(node(3), accepted(Ballot::at(9))));

    let Request::Accept { cell, .. } = asked.request else { panic!("expected an accept request") };
    assert_eq!(cell.content, Some(6));
    assert_eq!(told, Some(Outcome::Mismatch(Seen { ballot: Some(Ballot::at(9)), cell })));
}

#[test]
fn a_change_that_was_sent_and_refused_is_unknown_unless_nobody_took_it_in() {
    let told = |third: Option<Answer<u8>>| {
        let mut round = proposer(Intent::Change(Create(1)));
        round.prepare(Ballot::at(1));
        round.handle(node(1), promised(Ballot::at(1), None));
        round.handle(node(2), promised(Ballot::at(1), None));
        third.map(|answer| round.handle(node(1), answer));
        round.handle(node(2), refused(Ballot::at(1), Past::Never, Ballot::at(8)));
        let step = round.handle(node(3), refused(Ballot::at(1), Past::Never, Ballot::at(8)));
        (outcome(step), round.give_up())
    };

    assert_eq!(
        told(None),
        (None, Outcome::Unknown),
        "the remaining node may have accepted the write"
    );
    assert_eq!(told(Some(accepted(Ballot::at(1)))), (None, Outcome::Unknown));
    let nobody = told(Some(refused(Ballot::at(1), Past::Never, Ballot::at(8))));
    assert_eq!(nobody, (None, Outcome::NotBegun));
}

/// Returns a create that is preparing ballot 9, after its accept at ballot 2 reached only node 3.
fn prepared_again() -> Round {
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
fn testified(accepted: Option<Accepted<u8>>, carried: &[u64]) -> Answer<u8> {
    let carried = carried.iter().map(|time| Ballot::at(*time)).collect();
    let testimony = Testimony { denied: [Ballot::at(2)].into(), carried, is_whole: true };
    Answer::Promised { ballot: Ballot::at(9), accepted, testimony: Some(testimony) }
}

#[test]
fn a_change_that_lost_is_told_so_at_once_where_a_majority_holds_a_later_round() {
    let after = |second: Option<Accepted<u8>>| {
        let mut round = prepared_again();
        round.handle(node(1), testified(held(4, 6), &[]));
        round.handle(node(2), testified(second, &[]))
    };

    assert_eq!(outcome(after(held(4, 6))), Some(Outcome::NotBegun));
    // Node 3 may hold the write, and a later majority may exclude the node with the later value.
    assert!(matches!(after(held(1, 5)), Step::Send(_)));
}

/// Regression test. A retried put returned the version of its second attempt, although a competing
/// read had committed the first attempt.
#[test]
fn what_stands_is_written_again_so_that_its_own_name_is_told() {
    let mut round = prepared_again();
    let lineage = Lineage::of_blind(OperationId::from_bytes([1; 16]), Ballot::at(2));
    let cell = Cell { content: Some(1), lineage };
    let stands = || Some(Accepted { ballot: Ballot::at(3), cell: cell.clone() });

    round.handle(node(1), testified(stands(), &[3]));
    let step = round.handle(node(2), testified(stands(), &[3]));

    let Step::Send(asked) = step else { panic!("{step:?}") };
    let Request::Accept { cell: sent, .. } = asked.request else {
        panic!("expected an accept request")
    };
    assert_eq!(sent, cell);
}

#[test]
fn what_a_rival_made_of_a_change_is_asked_of_the_third_owner() {
    let after = |third: Option<&[u64]>| {
        let mut round = prepared_again();
        round.handle(node(1), testified(held(4, 6), &[3]));
        let step = round.handle(node(2), testified(held(4, 6), &[]));
        assert_eq!(step, Step::Wait, "only one of two acceptors accepted the competing round");
        let step = match third {
            Some(carried) => round.handle(node(3), testified(held(4, 6), carried)),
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

#[test]
fn a_blind_write_is_blind_again_only_after_everybody_refused_it() {
    let again = |third: Past| {
        let mut round = proposer(Intent::Write(Some(1)));
        round.write_blind(Ballot::at(1));
        round.handle(node(1), refused(Ballot::at(1), third, Ballot::at(5)));
        round.handle(node(2), refused(Ballot::at(1), Past::Never, Ballot::at(8)));
        round.handle(node(3), refused(Ballot::at(1), Past::Never, Ballot::at(6)));
        round.time_out()
    };
    let expected = |opening| Step::Again { above: HybridTime(8), opening };

    assert_eq!(again(Past::Never), expected(Opening::AsNew));
    assert_eq!(again(Past::Perhaps), expected(Opening::Prepared));
}

/// Regression test for a bug found by the model. The rejection of a duplicate prepare was treated
/// as proof that the following accept had no effect.
#[test]
fn the_refusal_of_a_prepare_that_came_twice_denies_nothing() {
    let mut round = proposer(Intent::Write(Some(1)));
    round.prepare(Ballot::at(1));
    round.handle(node(1), promised(Ballot::at(1), None));
    round.handle(node(2), promised(Ballot::at(1), None));

    for name in [1, 2, 3] {
        let (of, why) = (Declined::Prepare(Ballot::at(1)), Why::Overtaken { seen: Ballot::at(1) });
        let step = round.handle(node(name), Answer::Refused(Refusal { of, why }));
        assert_eq!(step, Step::Wait);
    }

    assert_eq!(round.give_up(), Outcome::Unknown);
}

#[test]
fn an_acceptance_that_comes_late_still_settles_its_write() {
    let mut round = proposer(Intent::Write(Some(1)));
    round.write_blind(Ballot::at(1));
    round.handle(node(1), accepted(Ballot::at(1)));
    round.time_out();
    round.prepare(Ballot::at(3));

    assert_eq!(outcome(round.handle(node(2), accepted(Ballot::at(1)))), Some(Outcome::Applied));
}

#[test]
fn an_operation_of_an_electorate_that_is_over_ends() {
    let mut round = proposer(Intent::Write(Some(1)));
    round.prepare(Ballot::at(1));
    let why = Why::OtherElectorate { number: ElectorateNumber(2) };
    let refusal = Answer::Refused(Refusal { of: Declined::Prepare(Ballot::at(1)), why });

    round.handle(node(1), refusal.clone());

    assert_eq!(outcome(round.handle(node(2), refusal)), Some(Outcome::NotBegun));
}

#[test]
fn what_was_certainly_not_sent_was_not_taken_in() {
    let mut round = proposer(Intent::Write(Some(1)));
    round.write_blind(Ballot::at(1));

    for name in [1, 2, 3] {
        round.unsent(node(name));
    }

    assert_eq!(round.give_up(), Outcome::NotBegun);
}
