//! Quorum tallies, which count the responses to one request until its outcome is certain (Dynamo
//! §4.5). This module performs no I/O.
//!
//! # Invariants
//! 1. A decision is final. Once the quorum is reached or impossible, no later response changes
//!    that.
//! 2. Each node counts once, regardless of what it sends or how often.
//! 3. A tally counts only the nodes of its plan and ignores all others.

use crate::tables::replica::digest::Digest;
use quorate_base::consensus::majority;
use quorate_base::env::mutation::has_bug;
use quorate_base::types::{CHECKS_INVARIANTS, NodeId, SortedMap, invariant};

use crate::tables::replica::error::Outcome;

/// The result of a write on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteAnswer {
    /// The write is on stable storage.
    Durable,
    /// The write definitely did not take effect.
    NotDone,
    /// The write may have taken effect.
    Uncertain,
}

/// The state of a write quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteDecision {
    /// More responses are needed.
    Pending,
    /// Enough replicas have confirmed.
    Reached,
    /// The quorum can no longer be reached.
    Impossible,
}

/// The responses to a write that was sent to all replicas. `needed` replicas must confirm, either
/// directly or through a fallback node.
#[derive(Debug)]
pub struct WriteTally {
    slots: SortedMap<NodeId, Slot>,
    needed: usize,
}

/// One replica's slot in the quorum, which the replica or one of its fallback nodes can fill.
#[derive(Clone, Debug, Default)]
struct Slot {
    own: Option<WriteAnswer>,
    fallbacks: SortedMap<NodeId, Option<WriteAnswer>>,
}

impl Slot {
    fn answers(&self) -> impl Iterator<Item = Option<WriteAnswer>> + '_ {
        std::iter::once(self.own).chain(self.fallbacks.values().copied())
    }

    fn is_durable(&self) -> bool {
        self.answers().any(|answer| answer == Some(WriteAnswer::Durable))
    }

    /// Returns whether the replica and all its fallback nodes have failed.
    fn has_failed(&self) -> bool {
        self.answers()
            .all(|answer| matches!(answer, Some(WriteAnswer::NotDone | WriteAnswer::Uncertain)))
    }
}

impl WriteTally {
    /// Creates a tally in which `needed` of the `replicas` must confirm.
    ///
    /// # Panics
    /// Panics if `needed` is zero or exceeds the number of replicas. A plan never produces such a
    /// value.
    #[must_use]
    pub fn new(replicas: &[NodeId], needed: usize) -> Self {
        let slots: SortedMap<_, _> = replicas.iter().map(|&node| (node, Slot::default())).collect();
        assert!(needed > 0, "the write quorum must be at least one");
        assert!(needed <= slots.len(), "the write quorum must not exceed the number of replicas");
        Self { slots, needed }
    }

    /// Registers `node` as a fallback for `replica`. Either of them can fill the slot.
    pub fn stand_in(&mut self, replica: NodeId, node: NodeId) {
        if let Some(slot) = self.slots.get_mut(&replica) {
            slot.fallbacks.entry(node).or_insert(None);
        }
    }

    /// Records one response and returns the state of the quorum.
    pub fn record(&mut self, node: NodeId, answer: WriteAnswer) -> WriteDecision {
        let before = CHECKS_INVARIANTS.then(|| self.decision());
        // Only the first response counts. A confirmation after a timeout must not contradict a
        // result that the client may already have received.
        for (replica, slot) in &mut self.slots {
            let entry =
                if *replica == node { Some(&mut slot.own) } else { slot.fallbacks.get_mut(&node) };
            if let Some(first @ None) = entry {
                *first = Some(answer);
            }
        }
        let decision = self.decision();
        invariant!(
            before == Some(WriteDecision::Pending) || before == Some(decision),
            "a response changed a write quorum from {before:?} to {decision:?}"
        );
        decision
    }

    /// Returns the state of the quorum.
    #[must_use]
    pub fn decision(&self) -> WriteDecision {
        let failed = self.slots.values().filter(|slot| slot.has_failed()).count();
        let durable = self.slots.values().filter(|slot| slot.is_durable()).count();
        if durable >= self.needed {
            WriteDecision::Reached
        } else if self.slots.len() - failed < self.needed {
            WriteDecision::Impossible
        } else {
            WriteDecision::Pending
        }
    }

    /// Requires at least a majority of the replicas from now on, and stops counting fallback nodes.
    pub fn demand_owners(&mut self) {
        for slot in self.slots.values_mut() {
            slot.fallbacks.clear();
        }
        self.needed = self.needed.max(majority(self.slots.len()));
    }

    /// Returns the outcome of a write that did not reach its quorum. It is `None` only if no
    /// contacted node has the write or may still receive it.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        let mut answers = self.slots.values().flat_map(Slot::answers);
        let not_done = answers.all(|answer| answer == Some(WriteAnswer::NotDone));
        let not_done = not_done || has_bug("uncertain-is-failed");
        if not_done { Outcome::None } else { Outcome::Unknown }
    }

    /// Returns whether no replica has failed or been assigned a fallback node so far.
    #[must_use]
    pub fn complete_so_far(&self) -> bool {
        self.slots.values().all(|slot| {
            matches!(slot.own, None | Some(WriteAnswer::Durable)) && slot.fallbacks.is_empty()
        })
    }

    /// Returns the replicas whose slots have no durable write yet.
    #[must_use]
    pub fn unfilled(&self) -> Vec<NodeId> {
        let unfilled = self.slots.iter().filter(|(_, slot)| !slot.is_durable());
        unfilled.map(|(replica, _)| *replica).collect()
    }

    /// Returns the replicas whose slots `node` was meant to fill and that are still unfilled.
    #[must_use]
    pub fn lost_by(&self, node: NodeId) -> Vec<NodeId> {
        let concerned = |replica: &NodeId, slot: &Slot| {
            !slot.is_durable() && (*replica == node || slot.fallbacks.contains_key(&node))
        };
        let lost = self.slots.iter().filter(|(replica, slot)| concerned(replica, slot));
        lost.map(|(replica, _)| *replica).collect()
    }

    /// Returns whether `replica` has a fallback node that has not failed.
    #[must_use]
    pub fn has_stand_in(&self, replica: NodeId) -> bool {
        self.slots.get(&replica).is_some_and(|slot| {
            slot.fallbacks
                .values()
                .any(|answer| matches!(answer, None | Some(WriteAnswer::Durable)))
        })
    }
}

/// The state of a read quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadDecision {
    /// More responses are needed.
    Pending,
    /// A quorum holds the same record, and one node sent it in full.
    Agreed,
    /// A quorum responded, but some of the records are known only by digest. These nodes must send
    /// their full records.
    Fetch(Vec<NodeId>),
    /// A quorum responded with differing records, and all of them are available to merge.
    Merge,
    /// The quorum can no longer be reached.
    Impossible,
}

/// The responses to one read. `needed` nodes must respond.
#[derive(Debug)]
pub struct ReadTally {
    answers: SortedMap<NodeId, ReadState>,
    needed: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadState {
    Unknown,
    Failed,
    Digest(Digest),
    Full(Digest),
}

impl ReadTally {
    /// Creates a tally over all nodes that may be queried.
    #[must_use]
    pub fn new(replicas: &[NodeId], needed: usize) -> Self {
        let answers: SortedMap<_, _> =
            replicas.iter().map(|&node| (node, ReadState::Unknown)).collect();
        assert!(
            0 < needed && needed <= answers.len(),
            "the read quorum must be between one and the number of candidates"
        );
        Self { answers, needed }
    }

    /// Records that a node sent its full record or reported that it has none.
    pub fn whole(&mut self, node: NodeId, digest: Digest) -> ReadDecision {
        if let Some(state) = self.answers.get_mut(&node) {
            *state = ReadState::Full(digest);
        }
        self.decision()
    }

    /// Records that a node sent only a digest.
    pub fn digest(&mut self, node: NodeId, digest: Digest) -> ReadDecision {
        match self.answers.get_mut(&node) {
            Some(state @ (ReadState::Unknown | ReadState::Failed)) => {
                // A report that there is no record is a complete response.
                *state = match digest {
                    None => ReadState::Full(None),
                    Some(_) => ReadState::Digest(digest),
                };
            }
            Some(ReadState::Digest(_) | ReadState::Full(_)) | None => {}
        }
        self.decision()
    }

    /// Records that a node failed or timed out.
    pub fn failed(&mut self, node: NodeId) -> ReadDecision {
        if let Some(state @ (ReadState::Unknown | ReadState::Digest(_))) =
            self.answers.get_mut(&node)
        {
            *state = ReadState::Failed;
        }
        self.decision()
    }

    /// Returns the state of the quorum.
    #[must_use]
    pub fn decision(&self) -> ReadDecision {
        let failed = self.answers.values().filter(|state| **state == ReadState::Failed).count();
        if self.answers.len() - failed < self.needed {
            return ReadDecision::Impossible;
        }
        let responses = self.answers.iter().filter_map(|(node, state)| match state {
            ReadState::Digest(digest) | ReadState::Full(digest) => Some((*node, *digest)),
            ReadState::Unknown | ReadState::Failed => None,
        });
        if responses.clone().count() < self.needed {
            return ReadDecision::Pending;
        }
        let (mut fetch, mut first, mut all_agree) = (Vec::new(), None, true);
        for (node, digest) in responses {
            all_agree &= *first.get_or_insert(digest) == digest;
            // Equal digests imply equal records, so fetch each digest only once.
            let is_covered = self.answers.iter().any(|(other, state)| {
                *state == ReadState::Full(digest)
                    || (*state == ReadState::Digest(digest) && fetch.contains(other))
            });
            if !is_covered {
                fetch.push(node);
            }
        }
        if !fetch.is_empty() {
            return ReadDecision::Fetch(fetch);
        }
        if all_agree { ReadDecision::Agreed } else { ReadDecision::Merge }
    }

    /// Returns a digest that at least `enough` nodes hold, if one of them sent the full record.
    #[must_use]
    pub fn held_by(&self, enough: usize) -> Option<Digest> {
        let digest_of = |state: &ReadState| match state {
            ReadState::Digest(digest) | ReadState::Full(digest) => Some(*digest),
            ReadState::Unknown | ReadState::Failed => None,
        };
        let full_responses =
            self.answers.values().filter(|state| matches!(state, ReadState::Full(_)));
        full_responses.filter_map(digest_of).find(|digest| {
            self.answers.values().filter(|state| digest_of(state) == Some(*digest)).count()
                >= enough
        })
    }

    /// Returns the nodes whose record differs from `merged`, which are the targets of read repair.
    #[must_use]
    pub fn stale(&self, merged: Digest) -> Vec<NodeId> {
        self.answers
            .iter()
            .filter(|(_, state)| match state {
                ReadState::Digest(digest) | ReadState::Full(digest) => *digest != merged,
                ReadState::Unknown | ReadState::Failed => false,
            })
            .map(|(&node, _)| node)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{ReadDecision, ReadTally, WriteAnswer, WriteDecision, WriteTally};
    use crate::tables::Outcome;
    use proptest::prelude::*;
    use quorate_base::types::NodeId;

    fn node(id: u8) -> NodeId {
        NodeId::from_bytes([id; 16])
    }

    fn nodes(count: u8) -> Vec<NodeId> {
        (0..count).map(node).collect()
    }

    #[test]
    fn a_repeated_confirmation_counts_once() {
        let mut tally = WriteTally::new(&nodes(3), 2);

        tally.record(node(0), WriteAnswer::Durable);

        assert_eq!(tally.record(node(0), WriteAnswer::Durable), WriteDecision::Pending);
        assert_eq!(tally.record(node(9), WriteAnswer::Durable), WriteDecision::Pending);
        assert_eq!(tally.record(node(1), WriteAnswer::Durable), WriteDecision::Reached);
    }

    #[test]
    fn uncertain_response_makes_the_outcome_unknown() {
        let mut tally = WriteTally::new(&nodes(3), 2);

        tally.record(node(0), WriteAnswer::NotDone);
        tally.record(node(1), WriteAnswer::Uncertain);

        assert_eq!(tally.decision(), WriteDecision::Impossible);
        assert_eq!(tally.outcome(), Outcome::Unknown);
    }

    #[test]
    fn write_rejected_by_all_replicas_has_no_effect() {
        let mut tally = WriteTally::new(&nodes(3), 2);

        for id in 0..3 {
            tally.record(node(id), WriteAnswer::NotDone);
        }

        assert_eq!(tally.outcome(), Outcome::None);
    }

    #[test]
    fn pending_response_makes_the_outcome_unknown() {
        let mut tally = WriteTally::new(&nodes(3), 2);

        tally.record(node(0), WriteAnswer::NotDone);
        tally.record(node(1), WriteAnswer::NotDone);

        assert_eq!(tally.decision(), WriteDecision::Impossible);
        assert_eq!(tally.outcome(), Outcome::Unknown);
    }

    #[test]
    fn replica_and_its_fallback_count_once() {
        let mut tally = WriteTally::new(&nodes(3), 2);
        tally.stand_in(node(2), node(7));

        assert_eq!(tally.record(node(7), WriteAnswer::Durable), WriteDecision::Pending);
        assert_eq!(tally.record(node(2), WriteAnswer::Durable), WriteDecision::Pending);
        assert_eq!(tally.record(node(0), WriteAnswer::Durable), WriteDecision::Reached);
        assert!(!tally.complete_so_far());
    }

    #[test]
    fn slot_fails_only_when_its_fallback_fails_too() {
        let mut tally = WriteTally::new(&nodes(2), 2);
        tally.stand_in(node(1), node(7));

        assert_eq!(tally.record(node(1), WriteAnswer::NotDone), WriteDecision::Pending);
        assert_eq!(tally.record(node(7), WriteAnswer::Uncertain), WriteDecision::Impossible);
        assert_eq!(tally.outcome(), Outcome::Unknown);
    }

    #[test]
    fn fallbacks_do_not_count_when_replicas_are_required() {
        let mut tally = WriteTally::new(&nodes(3), 1);
        tally.stand_in(node(1), node(7));
        tally.demand_owners();

        assert_eq!(tally.record(node(7), WriteAnswer::Durable), WriteDecision::Pending);
        assert_eq!(tally.record(node(0), WriteAnswer::Durable), WriteDecision::Pending);
        assert_eq!(tally.record(node(1), WriteAnswer::Durable), WriteDecision::Reached);
    }

    proptest! {
        #[test]
        fn a_decision_is_final(answers in prop::collection::vec((0u8..5, 0u8..3), 0..20)) {
            let mut tally = WriteTally::new(&nodes(5), 3);
            let mut last = WriteDecision::Pending;
            for (id, kind) in answers {
                let answer = match kind {
                    0 => WriteAnswer::Durable,
                    1 => WriteAnswer::NotDone,
                    _ => WriteAnswer::Uncertain,
                };
                let now = tally.record(node(id), answer);
                if last != WriteDecision::Pending {
                    prop_assert_eq!(now, last);
                }
                last = now;
            }
        }
    }

    #[test]
    fn matching_digests_need_only_one_full_record() {
        let mut tally = ReadTally::new(&nodes(3), 2);

        assert_eq!(tally.whole(node(0), Some([1; 16])), ReadDecision::Pending);
        assert_eq!(tally.digest(node(1), Some([1; 16])), ReadDecision::Agreed);
    }

    #[test]
    fn differing_digest_triggers_a_fetch() {
        let mut tally = ReadTally::new(&nodes(3), 2);

        tally.whole(node(0), Some([1; 16]));

        assert_eq!(tally.digest(node(1), Some([2; 16])), ReadDecision::Fetch(vec![node(1)]));
        assert_eq!(tally.whole(node(1), Some([2; 16])), ReadDecision::Merge);
        assert_eq!(tally.stale(Some([2; 16])), vec![node(0)]);
    }

    #[test]
    fn absence_needs_a_quorum_too() {
        let mut tally = ReadTally::new(&nodes(3), 2);

        assert_eq!(tally.whole(node(0), None), ReadDecision::Pending);
        assert_eq!(tally.failed(node(1)), ReadDecision::Pending);
        assert_eq!(tally.failed(node(2)), ReadDecision::Impossible);
    }
}
