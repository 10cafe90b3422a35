//! The value of a Paxos register: its content and the operations that produced it.

use serde::{Deserialize, Serialize};

use crate::causality::HybridTime;
use crate::types::OperationId;

use super::ballot::Ballot;
use super::label::has_label;
use super::rules::OperationKind;

/// The operations that contributed to a value since the last blind write, which is a write that
/// ignores the previous value.
///
/// The list is bounded. When it is full, the oldest operation is dropped and `forgotten` records
/// that operation's ballot time. An operation whose ballots are all later than `forgotten` cannot
/// have been dropped, so its absence proves that it did not contribute.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lineage {
    #[serde(rename = "o")]
    operations: Vec<OperationId>,
    /// For each operation, the time of the ballot in which it was applied.
    #[serde(rename = "t")]
    applied_at: Vec<HybridTime>,
    /// The latest ballot time of any dropped operation.
    #[serde(rename = "f")]
    forgotten: HybridTime,
}

impl Lineage {
    /// The lineage of a value with no known writer: either the value predates the bucket's switch
    /// to strong consistency, or the key never existed.
    pub const EMPTY: Self =
        Self { operations: Vec::new(), applied_at: Vec::new(), forgotten: HybridTime(0) };

    /// Returns the lineage of a blind write in round `ballot`.
    #[must_use]
    pub fn of_blind(operation: OperationId, ballot: Ballot) -> Self {
        Self { operations: vec![operation], applied_at: vec![ballot.time], ..Self::EMPTY }
    }

    /// Returns this lineage extended by `operation` in round `ballot`, limited to the last `bound`
    /// operations.
    #[must_use]
    pub fn extended(&self, operation: OperationId, ballot: Ballot, bound: usize) -> Self {
        let mut longer = self.clone();
        longer.operations.push(operation);
        longer.applied_at.push(ballot.time);
        let surplus = longer.operations.len().saturating_sub(bound.max(1));
        longer.operations.drain(..surplus);
        let dropped = longer.applied_at.drain(..surplus.min(longer.applied_at.len()));
        longer.forgotten = dropped.fold(longer.forgotten, HybridTime::max);
        longer
    }

    /// Returns whether `operation` is among the retained operations.
    #[must_use]
    pub fn contains(&self, operation: OperationId) -> bool {
        self.operations.contains(&operation)
    }

    /// Returns whether an operation's absence from this lineage proves that the operation never
    /// contributed to the value. `first` is the operation's first ballot.
    #[must_use]
    pub fn is_conclusive_for(&self, first: Ballot) -> bool {
        self.forgotten < first.time
    }

    /// Returns whether the value may derive from a blind write with a ballot above `first`. The
    /// value must not be from a later bucket epoch than `first`.
    pub(super) fn may_start_blindly_after(&self, first: Ballot) -> bool {
        if self.forgotten > HybridTime(0) {
            return !self.is_conclusive_for(first);
        }
        self.operations.first().zip(self.applied_at.first()).is_some_and(|(root, time)| {
            *time >= first.time && !has_label(*root, OperationKind::Change, first.era)
        })
    }

    /// Returns whether the value includes an unconditional write in the bucket epoch of `since`, at
    /// or after its time.
    pub(super) fn has_write_since(&self, since: Ballot) -> bool {
        self.operations.iter().zip(&self.applied_at).any(|(operation, time)| {
            *time >= since.time && has_label(*operation, OperationKind::Write, since.era)
        })
    }

    /// Returns the operation that wrote the value.
    #[must_use]
    pub fn writer(&self) -> Option<OperationId> {
        self.operations.last().copied()
    }

    /// Returns the retained operations, oldest first.
    #[must_use]
    pub fn operations(&self) -> &[OperationId] {
        &self.operations
    }
}

/// A type that a register can store.
pub trait Content: Clone + Eq {
    /// Returns whether this content is a tombstone, which a purge may erase (rule 11).
    fn is_deleted(&self) -> bool;
}

/// The value of one key's register. A deleted key also has a value, because a delete is a write
/// (rule 11).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RegisterValue<V> {
    /// The content visible to clients, or `None` if the key never existed or was deleted.
    #[serde(rename = "v")]
    pub content: Option<V>,
    /// The operations that produced the content.
    #[serde(rename = "l")]
    pub lineage: Lineage,
}

impl<V> RegisterValue<V> {
    /// The value of a key that never existed.
    pub const NOTHING: Self = Self { content: None, lineage: Lineage::EMPTY };
}

impl<V: Content> RegisterValue<V> {
    /// Returns whether the content is absent or a tombstone.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.content.as_ref().is_none_or(Content::is_deleted)
    }
}

#[cfg(test)]
mod tests {
    use super::Lineage;
    use crate::consensus::Ballot;
    use crate::types::OperationId;

    fn operation(name: u8) -> OperationId {
        OperationId::from_bytes([name; 16])
    }

    #[test]
    fn full_lineage_drops_the_oldest_operation_and_records_it() {
        let blind = Lineage::of_blind(operation(1), Ballot::at(1));

        let full = blind.extended(operation(2), Ballot::at(2), 2);
        let over = full.extended(operation(3), Ballot::at(3), 2);

        assert!(full.contains(operation(1)) && full.is_conclusive_for(Ballot::at(1)));
        assert!(!over.contains(operation(1)));
        assert!(!over.is_conclusive_for(Ballot::at(1)), "the first operation was dropped");
        assert!(over.is_conclusive_for(Ballot::at(2)), "a later operation would still be listed");
        assert_eq!(over.writer(), Some(operation(3)));
    }

    #[test]
    fn long_lineage_stays_conclusive_for_recent_operations() {
        let mut chain = Lineage::of_blind(operation(0), Ballot::at(1));
        for write in 1..100 {
            chain = chain.extended(operation(write), Ballot::at(10 * u64::from(write)), 8);
        }

        assert!(chain.is_conclusive_for(Ballot::at(985)));
        assert!(!chain.is_conclusive_for(Ballot::at(905)));
    }
}
