//! The Paxos acceptor: one node's promise, accepted value and acceptance history for one key.

use serde::{Deserialize, Serialize};

use crate::causality::HybridTime;

use super::ballot::Ballot;
use super::cell::{Cell, Content};
use super::electorate::ElectorateNumber;
use super::message::{Answer, Asked, Declined, Past, Refusal, Request, Why};
use super::rules::{Position, Rules};
use super::trail::{Inquiry, Recall, Testimony, Trail};

/// Acceptor state that applies to all keys of a partition on one node, including keys without a
/// record. It must be durable before a response depends on it, and it only moves forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ground {
    /// The voter configuration in which this node votes (rule 12).
    pub electorate: ElectorateNumber,
    /// Whether this node still has its Paxos state.
    pub memory: Memory,
    /// The fence: ballots up to this time are rejected (rule 11). Every replica raises its fence
    /// before a purge.
    pub fence: HybridTime,
    /// The purge watermark: tombstones up to this time may have been erased. The replicas agreed on
    /// all of them after raising their fences to this time (R9).
    pub purged: HybridTime,
}

/// Whether a node still has all promises and accepted values of a partition (rule 9).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Memory {
    /// The Paxos state is intact.
    Whole,
    /// The disk was wiped or rolled back, or a record is corrupt. The node stores the values that
    /// it receives, but does not vote.
    ///
    /// The node votes again only in a configuration later than any in which it has voted. A set of
    /// other nodes that intersects every majority must have adopted that configuration, and this
    /// node must have merged their state from that point. A fence is not enough, because a lost
    /// promise may be later than any fence.
    Lost,
}

/// An accepted value and its ballot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Accepted<V> {
    /// The ballot in which the value was accepted.
    pub ballot: Ballot,
    /// The accepted value.
    pub cell: Cell<V>,
}

/// A response, and whether the caller must persist the acceptor before sending it.
///
/// A response reflects only durable state (rule 4). The caller must write all changes to stable
/// storage in one batch before it responds, and must serve reads from durable state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<V> {
    /// The state is unchanged, so the response can be sent immediately.
    Answer(Answer<V>),
    /// The new state must be persisted before the response is sent.
    StoreThenAnswer(Answer<V>),
}

impl<V> Effect<V> {
    /// Returns the response, regardless of whether the state must be persisted first.
    #[must_use]
    pub fn into_answer(self) -> Answer<V> {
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
    trail: Trail,
}

impl<V> Default for Acceptor<V> {
    fn default() -> Self {
        Self { promised: Ballot::NONE, accepted: None, trail: Trail::default() }
    }
}

impl<V: Content> Acceptor<V> {
    /// Restores an acceptor from its stored parts. See [`Acceptor::into_parts`].
    #[must_use]
    pub fn from_parts(promised: Ballot, accepted: Option<Accepted<V>>, trail: Trail) -> Self {
        let least = accepted.as_ref().map_or(Ballot::NONE, |accepted| accepted.ballot);
        Self { promised: promised.max(least), accepted, trail }
    }

    /// Splits the acceptor for storage. The value is stored with the table's other values. The
    /// promise and the acceptance history are stored separately, because only Paxos reads them.
    #[must_use]
    pub fn into_parts(self) -> (Ballot, Option<Accepted<V>>, Trail) {
        (self.promised, self.accepted, self.trail)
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
    pub const fn trail(&self) -> &Trail {
        &self.trail
    }

    /// Handles a prepare or accept request.
    pub fn handle(&mut self, rules: &impl Rules, ground: &Ground, asked: Asked<V>) -> Effect<V> {
        if !rules.serves(ground.electorate, asked.electorate) {
            let why = Why::OtherElectorate { number: ground.electorate };
            return self.refuse(rules, ground, &asked.request, why);
        }
        if !rules.votes(ground.memory) {
            return self.take_without_vote(rules, ground, asked.request);
        }
        if let Request::Accept { ballot, .. } = asked.request
            && rules.acknowledges_again(ballot, self.accepted_ballot())
        {
            return Effect::Answer(Answer::Accepted { ballot });
        }
        if let Some(why) = self.objection(rules, ground, &asked.request) {
            return self.refuse(rules, ground, &asked.request, why);
        }
        match asked.request {
            Request::Prepare { ballot, inquiry } => {
                self.promised = ballot;
                let accepted = self.standing(ground).cloned();
                let testimony = inquiry.map(|asked| self.testify(rules, ground, &asked));
                Effect::StoreThenAnswer(Answer::Promised { ballot, accepted, testimony })
            }
            Request::Accept { ballot, cell } => self.accept(rules, Accepted { ballot, cell }),
        }
    }

    /// Returns the rejection for a request that the node cannot serve for a local reason, such as a
    /// full disk or a changed bucket. Nothing is stored, so a duplicate of the request may still
    /// succeed.
    #[must_use]
    pub fn decline(&self, rules: &impl Rules, ground: &Ground, request: &Request<V>) -> Answer<V> {
        self.refuse(rules, ground, request, Why::Abstains).into_answer()
    }

    /// Discards an accepted value that was lost or removed other than by a purge. The acceptor
    /// keeps its promise, and never denies having accepted a ballot up to the discarded one.
    pub fn lose(&mut self) {
        if let Some(lost) = self.accepted.take() {
            self.trail.note(lost.ballot, lost.cell.lineage, 0, HybridTime(0));
        }
    }

    /// Returns the current value. A tombstone at or below the purge watermark counts as absent even
    /// before it is erased, so that the replicas agree immediately.
    #[must_use]
    pub fn standing(&self, ground: &Ground) -> Option<&Accepted<V>> {
        self.accepted.as_ref().filter(|accepted| !is_purged(accepted, ground))
    }

    /// Returns the reason to reject a prepare or accept request, if there is one.
    fn objection(&self, rules: &impl Rules, ground: &Ground, request: &Request<V>) -> Option<Why> {
        let accepted = self.accepted_ballot().unwrap_or(Ballot::NONE);
        let position = Position { promised: self.promised, accepted };
        let (ballot, agrees) = match request {
            Request::Prepare { ballot, .. } => (*ballot, rules.may_promise(*ballot, position)),
            Request::Accept { ballot, .. } => (*ballot, rules.may_accept(*ballot, position)),
        };
        if rules.is_fenced(ballot, ground) {
            return Some(Why::Fenced { fence: ground.fence.max(ground.purged) });
        }
        (!agrees).then(|| Why::Overtaken { seen: self.promised.max(accepted) })
    }

    fn accept(&mut self, rules: &impl Rules, new: Accepted<V>) -> Effect<V> {
        let ballot = new.ballot;
        if let Some(old) = self.accepted.replace(new) {
            let (bound, horizon) = rules.trail_bounds(ballot);
            self.trail.note(old.ballot, old.cell.lineage, bound, horizon);
        }
        self.promised = self.promised.max(ballot);
        Effect::StoreThenAnswer(Answer::Accepted { ballot })
    }

    /// Handles a request on a non-voting node, which may store the value but always responds with
    /// an abstention (rule 9).
    fn take_without_vote(
        &mut self,
        rules: &impl Rules,
        ground: &Ground,
        request: Request<V>,
    ) -> Effect<V> {
        let refusal = self.refuse(rules, ground, &request, Why::Abstains).into_answer();
        let passes =
            |ballot: Ballot| !rules.fences_without_vote() || !rules.is_fenced(ballot, ground);
        match request {
            Request::Accept { ballot, cell }
                if Some(ballot) > self.accepted_ballot()
                    && (ballot >= self.promised || !rules.promises_without_vote())
                    && passes(ballot) =>
            {
                self.accept(rules, Accepted { ballot, cell });
                if !rules.remembers_without_vote() {
                    self.trail.forget();
                }
                Effect::StoreThenAnswer(refusal)
            }
            _ => Effect::Answer(refusal),
        }
    }

    fn refuse(
        &self,
        rules: &impl Rules,
        ground: &Ground,
        request: &Request<V>,
        why: Why,
    ) -> Effect<V> {
        let of = match *request {
            Request::Prepare { ballot, .. } => Declined::Prepare(ballot),
            Request::Accept { ballot, .. } => {
                let remembers = rules.votes(ground.memory);
                let denied = remembers && self.denies(rules, ground, ballot);
                let past = if denied { Past::Never } else { Past::Perhaps };
                Declined::Accept { ballot, past }
            }
        };
        Effect::Answer(Answer::Refused(Refusal { of, why }))
    }

    /// Reports the acceptor's evidence about an operation's earlier attempts (R3). The acceptor
    /// must already have promised a later ballot.
    fn testify(&self, rules: &impl Rules, ground: &Ground, inquiry: &Inquiry) -> Testimony {
        let earlier = inquiry.earlier.iter().copied();
        let denied = earlier.filter(|ballot| self.denies(rules, ground, *ballot)).collect();
        let present =
            self.accepted.as_ref().map(|accepted| (accepted.ballot, &accepted.cell.lineage));
        let (carried, recall) = self.trail.carried(inquiry, present);
        // A purge may have erased a value later than the first attempt, together with its history.
        let erased = inquiry.earlier.first().is_some_and(|first| first.time <= ground.purged);
        let recall = if erased { Recall::Partial } else { recall };
        Testimony { denied, carried, is_whole: rules.vouches(recall) }
    }

    fn denies(&self, rules: &impl Rules, ground: &Ground, ballot: Ballot) -> bool {
        rules.denies(self.trail.recollect(ballot, self.accepted_ballot(), ground.purged))
    }

    fn accepted_ballot(&self) -> Option<Ballot> {
        self.accepted.as_ref().map(|accepted| accepted.ballot)
    }
}

fn is_purged<V: Content>(accepted: &Accepted<V>, ground: &Ground) -> bool {
    accepted.cell.is_deleted() && accepted.ballot.time <= ground.purged
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::{Acceptor, Ground, Memory};
    use crate::causality::HybridTime;
    use crate::consensus::rules::Binding;
    use crate::consensus::{
        Answer, Asked, Ballot, Cell, Content, Declined, ElectorateNumber, Past, Refusal, Request,
        Why,
    };

    /// Zero represents a tombstone.
    impl Content for u64 {
        fn is_deleted(&self) -> bool {
            *self == 0
        }
    }

    const NOW: ElectorateNumber = ElectorateNumber(1);

    fn ground(fence: u64, purged: u64) -> Ground {
        let (fence, purged) = (HybridTime(fence), HybridTime(purged));
        Ground { electorate: NOW, memory: Memory::Whole, fence, purged }
    }

    fn prepare(time: u64) -> Request<u64> {
        Request::Prepare { ballot: Ballot::at(time), inquiry: None }
    }

    /// Derives the value from the ballot, so that each ballot has exactly one value.
    fn accept(time: u64) -> Request<u64> {
        let cell = Cell { content: (!time.is_multiple_of(4)).then_some(time), ..Cell::NOTHING };
        Request::Accept { ballot: Ballot::at(time), cell }
    }

    fn ask(acceptor: &mut Acceptor<u64>, ground: &Ground, request: Request<u64>) -> Answer<u64> {
        acceptor.handle(&Binding, ground, Asked { electorate: NOW, request }).into_answer()
    }

    fn requests() -> impl Strategy<Value = Request<u64>> {
        prop_oneof![(1_u64..12).prop_map(prepare), (1_u64..12).prop_map(accept)]
    }

    proptest! {
        /// Under reordering, loss and duplication, ballots never decrease, promises are honored,
        /// and responses match the state.
        #[test]
        fn an_acceptor_never_goes_back(
            asked in prop::collection::vec((requests(), 1_u64..3), 1..60),
            fence in 0_u64..6,
        ) {
            let ground = ground(fence, 0);
            let mut acceptor = Acceptor::default();
            let mut accepted = BTreeMap::new();
            for (request, electorate) in asked {
                let before = acceptor.clone();
                let electorate = ElectorateNumber(electorate);
                let asked = Asked { electorate, request: request.clone() };
                let answer = acceptor.handle(&Binding, &ground, asked).into_answer();

                let ballot = |acceptor: &Acceptor<u64>| acceptor.accepted().map(|at| at.ballot);
                prop_assert!(acceptor.promised() >= before.promised());
                prop_assert!(ballot(&acceptor) >= ballot(&before));
                prop_assert!(ballot(&acceptor) <= Some(acceptor.promised()));
                match answer {
                    Answer::Refused(_) => prop_assert_eq!(&acceptor, &before),
                    Answer::Promised { ballot, .. } => {
                        prop_assert_eq!(acceptor.promised(), ballot);
                        prop_assert!(ballot.time.0 > fence && ballot > before.promised());
                    }
                    Answer::Accepted { ballot: of } => {
                        prop_assert!(ballot(&before) == Some(of) || of >= before.promised());
                        prop_assert_eq!(ballot(&acceptor), Some(of));
                        accepted.insert(of, acceptor.accepted().cloned());
                    }
                }
                let (promised, held, trail) = acceptor.clone().into_parts();
                prop_assert_eq!(&Acceptor::from_parts(promised, held, trail), &acceptor);
                prop_assert!(electorate == NOW || acceptor == before);
                for ballot in accepted.keys() {
                    let again = accept(ballot.time.0);
                    let told = ask(&mut acceptor.clone(), &ground, again);
                    let denied = matches!(
                        told,
                        Answer::Refused(Refusal { of: Declined::Accept { past: Past::Never, .. }, .. })
                    );
                    prop_assert!(!denied, "the acceptor denies {ballot:?}, which it accepted");
                }
            }
        }
    }

    #[test]
    fn an_acceptance_that_came_twice_is_acknowledged_below_a_later_promise() {
        let mut acceptor = Acceptor::default();
        ask(&mut acceptor, &ground(0, 0), accept(1));
        ask(&mut acceptor, &ground(0, 0), prepare(5));

        let again = ask(&mut acceptor, &ground(0, 0), accept(1));

        assert_eq!(again, Answer::Accepted { ballot: Ballot::at(1) });
        assert_eq!(acceptor.promised(), Ballot::at(5));
    }

    #[test]
    fn nothing_of_the_closed_past_is_let_in_where_there_is_no_record() {
        let mut acceptor = Acceptor::default();

        for late in [prepare(4), accept(3)] {
            let refused = ask(&mut acceptor, &ground(4, 0), late);
            assert!(matches!(refused, Answer::Refused(_)));
        }
        assert_eq!(acceptor, Acceptor::default());
    }

    #[test]
    fn who_forgot_its_votes_takes_what_comes_and_has_no_say() {
        let lost = Ground { memory: Memory::Lost, ..ground(0, 0) };
        let mut acceptor = Acceptor::default();

        let told =
            [accept(3), prepare(5), accept(2)].map(|request| ask(&mut acceptor, &lost, request));

        let abstains = |of| Answer::Refused(Refusal { of, why: Why::Abstains });
        let of = |time| Declined::Accept { ballot: Ballot::at(time), past: Past::Perhaps };
        let prepared = Declined::Prepare(Ballot::at(5));
        assert_eq!(told, [of(3), prepared, of(2)].map(abstains));
        assert_eq!(
            acceptor.accepted().map(|held| held.ballot),
            Some(Ballot::at(3)),
            "a non-voting acceptor stores the latest value"
        );
        assert_eq!(acceptor.promised(), Ballot::at(3), "a non-voting acceptor makes no promises");
    }

    #[test]
    fn who_lost_a_value_denies_nothing_and_keeps_its_promise() {
        let mut acceptor = Acceptor::default();
        ask(&mut acceptor, &ground(0, 0), accept(3));
        ask(&mut acceptor, &ground(0, 0), prepare(5));

        acceptor.lose();

        assert_eq!(acceptor.standing(&ground(0, 0)), None);
        assert_eq!(acceptor.promised(), Ballot::at(5));
        let Answer::Refused(refusal) = ask(&mut acceptor, &ground(0, 0), accept(2)) else {
            panic!("the acceptor broke its promise");
        };
        let of = Declined::Accept { ballot: Ballot::at(2), past: Past::Perhaps };
        assert_eq!(refusal.of, of);
    }

    #[test]
    fn a_delete_that_a_purge_covers_is_nothing_before_it_is_erased() {
        let (mut live, mut deleted) = (Acceptor::default(), Acceptor::default());
        ask(&mut live, &ground(0, 0), accept(3));
        ask(&mut deleted, &ground(0, 0), accept(4));

        let ballot = |acceptor: &Acceptor<u64>, purged| {
            acceptor.standing(&ground(purged, purged)).map(|accepted| accepted.ballot)
        };

        assert_eq!(ballot(&live, 5), Some(Ballot::at(3)));
        assert_eq!(ballot(&deleted, 3), Some(Ballot::at(4)));
        assert_eq!(ballot(&deleted, 5), None);
    }
}
