//! Verification records, which state which replicas of a partition were found to be in sync, and
//! when.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use quorate_macros::boxed;

use crate::tables::replica::error::ReplicationError;
use quorate_base::causality::HybridTime;
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::log;
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;
use quorate_store::{Batch, Family, KeyRange, Rows, Visit};

const PREFIX: &[u8] = b"proof|";

/// A record that a set of replicas was verified to be in sync. Each of these replicas has
/// everything that any of them held at the given time, including object data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// The time at which the first exchange started.
    #[serde(rename = "t")]
    pub at: HybridTime,
    /// The replicas that were verified to be in sync.
    #[serde(rename = "c")]
    pub copies: BTreeSet<NodeId>,
    /// All replicas of the partition.
    #[serde(rename = "w")]
    pub owners: BTreeSet<NodeId>,
    /// The number of rows whose data was missing on a replica.
    #[serde(rename = "m", default)]
    pub missing: u64,
}

impl Verification {
    /// Returns whether the verification covers all replicas.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.copies == self.owners
    }

    /// Returns whether the verification was made for exactly these replicas.
    pub(super) fn matches_replicas(&self, replicas: &[NodeId]) -> bool {
        replicas.len() == self.owners.len() && replicas.iter().all(|it| self.owners.contains(it))
    }
}

/// The verification state that a node stores for a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerificationState {
    /// The most recent verification.
    #[serde(rename = "l")]
    pub last: Verification,
    /// The start time of the most recent full verification for the same replica set as `last`.
    #[serde(rename = "f")]
    pub full: Option<HybridTime>,
}

impl Format for VerificationState {
    const NAME: &'static str = "partition proof";
    const NUMBER: u16 = 1;
}

impl VerificationState {
    /// Returns the state that results from applying `verification` to `before`.
    fn after(before: Option<&Self>, verification: Verification) -> Self {
        let same = before.filter(|before| before.last.owners == verification.owners);
        let full = match verification.is_full() {
            true => Some(verification.at),
            false => same.and_then(|before| before.full),
        };
        Self { last: verification, full }
    }
}

/// Returns a set of replicas that are in sync. Every pair in the set completed an exchange, and no
/// replica in it has missing data.
pub(super) fn in_sync_replicas(
    replicas: &[NodeId],
    complete: &BTreeSet<(NodeId, NodeId)>,
    missing: &BTreeMap<NodeId, u64>,
) -> BTreeSet<NodeId> {
    let mut in_sync = BTreeSet::new();
    for &replica in replicas {
        let has_all_data = missing.get(&replica) == Some(&0);
        if has_all_data && in_sync.iter().all(|&other| has_exchanged(complete, replica, other)) {
            in_sync.insert(replica);
        }
    }
    in_sync
}

/// Returns whether every pair of these replicas completed an exchange. If so, they all have the
/// same rows, although object data may be missing.
pub(super) fn all_pairs_exchanged(
    replicas: &[NodeId],
    complete: &BTreeSet<(NodeId, NodeId)>,
) -> bool {
    let mut indexed = replicas.iter().enumerate();
    indexed.all(|(index, one)| {
        replicas[..index].iter().all(|other| has_exchanged(complete, *one, *other))
    })
}

/// Returns whether two replicas completed an exchange in either direction.
fn has_exchanged(complete: &BTreeSet<(NodeId, NodeId)>, one: NodeId, other: NodeId) -> bool {
    complete.contains(&(one, other)) || complete.contains(&(other, one))
}

/// The durable store of verifications, with an in-memory cache.
pub(super) struct VerificationStore {
    rows: Rows,
    by_partition: Mutex<BTreeMap<Partition, VerificationState>>,
    /// Each partition's change count when its verification was last stored, and that verification
    /// without its time.
    stored: Mutex<BTreeMap<Partition, (u64, Verification)>>,
}

impl VerificationStore {
    /// Loads the stored verifications.
    pub(super) fn open(rows: Rows) -> Result<Self, ReplicationError> {
        let mut by_partition = BTreeMap::new();
        rows.meta().scan(Family::Local, &KeyRange::prefix(PREFIX), &mut |key, value| {
            let partition = key.last_chunk::<4>().copied().map(Partition::from_be_bytes);
            match (partition, decode_format::<VerificationState>(value)) {
                (Some(partition), Ok(state)) => drop(by_partition.insert(partition, state)),
                // Ignore a corrupt verification. The next repair round replaces it.
                _ => log::warn!("ignored a corrupt partition verification record"),
            }
            Visit::Next
        })?;
        Ok(Self { rows, by_partition: Mutex::new(by_partition), stored: Mutex::default() })
    }

    /// Calls `inspect` with the verification state of a partition.
    pub(super) fn inspect<T>(
        &self,
        partition: Partition,
        inspect: impl FnOnce(Option<&VerificationState>) -> T,
    ) -> T {
        inspect(self.by_partition.lock().get(&partition))
    }

    /// Returns the verification state of all partitions.
    pub(super) fn all(&self) -> BTreeMap<Partition, VerificationState> {
        self.by_partition.lock().clone()
    }

    /// Drops the verifications whose start time satisfies `is_wrong`, so that any other
    /// verification can replace them.
    pub(super) fn forget(&self, is_wrong: impl Fn(HybridTime) -> bool) {
        let mut by_partition = self.by_partition.lock();
        for (partition, _) in by_partition.extract_if(.., |_, state| is_wrong(state.last.at)) {
            self.stored.lock().remove(&partition);
        }
    }

    /// Records a verification, unless a later one is already known. `changes` is the partition's
    /// change count. A verification that only repeats the stored one stays in memory, because a
    /// restart invalidates it anyway.
    #[boxed]
    pub(super) async fn record(
        &self,
        partition: Partition,
        verification: Verification,
        changes: u64,
    ) -> Result<(), ReplicationError> {
        let outcome = (changes, Verification { at: HybridTime::default(), ..verification.clone() });
        let value = {
            let mut by_partition = self.by_partition.lock();
            let before = by_partition.get(&partition);
            if before.is_some_and(|before| before.last.at >= verification.at) {
                return Ok(());
            }
            let state = VerificationState::after(before, verification);
            let value = encode_format(&state)
                .map_err(|error| ReplicationError::Damaged(error.to_string()))?;
            by_partition.insert(partition, state);
            value
        };
        if self.stored.lock().get(&partition) == Some(&outcome) {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.put(Family::Local, [PREFIX, &partition.to_be_bytes()].concat(), value);
        self.rows.commit(batch).await?;
        self.stored.lock().insert(partition, outcome);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{Verification, VerificationState, all_pairs_exchanged, in_sync_replicas};
    use proptest::prelude::*;
    use quorate_base::causality::HybridTime;
    use quorate_base::types::NodeId;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    fn verification(at: u64, copies: &[u8]) -> Verification {
        let set = |nodes: &[u8]| nodes.iter().map(|number| node(*number)).collect();
        Verification {
            at: HybridTime(at),
            copies: set(copies),
            owners: set(&[1, 2, 3]),
            missing: 0,
        }
    }

    proptest! {
        #[test]
        fn in_sync_replicas_have_all_data_and_exchanged_pairwise(
            has_exchanged in prop::collection::btree_set((1_u8..6, 1_u8..6), 0..16),
            lacking in prop::collection::btree_map(1_u8..6, 0_u64..3, 0..6),
        ) {
            let owners: Vec<NodeId> = (1..6).map(node).collect();
            let complete: BTreeSet<_> = has_exchanged.iter().map(|(a, b)| (node(*a), node(*b))).collect();
            let missing: BTreeMap<_, _> = lacking.iter().map(|(a, m)| (node(*a), *m)).collect();

            let agreed = in_sync_replicas(&owners, &complete, &missing);

            for a in &agreed {
                prop_assert_eq!(missing[a], 0);
                for b in agreed.iter().filter(|b| *b != a) {
                    prop_assert!(complete.contains(&(*a, *b)) || complete.contains(&(*b, *a)));
                }
            }
        }
    }

    #[test]
    fn pairwise_exchange_check_ignores_missing_data() {
        let owners = [node(1), node(2), node(3)];
        let mut complete = BTreeSet::from([(node(2), node(1)), (node(2), node(3))]);

        assert!(!all_pairs_exchanged(&owners, &complete));
        complete.insert((node(1), node(3)));
        assert!(all_pairs_exchanged(&owners, &complete));
        assert!(all_pairs_exchanged(&owners[..1], &BTreeSet::new()));
    }

    #[test]
    fn partial_verification_keeps_the_last_full_one() {
        let first = VerificationState::after(None, verification(5, &[1, 2, 3]));

        let second = VerificationState::after(Some(&first), verification(9, &[1, 2]));

        assert_eq!(second.full, Some(HybridTime(5)));
        assert_eq!(second.last.copies.len(), 2);
    }

    #[test]
    fn full_verification_is_dropped_when_the_replica_set_changes() {
        let mut others = verification(5, &[1, 2, 3]);
        others.owners.insert(node(4));
        others.copies.insert(node(4));
        let first = VerificationState::after(None, others);

        assert_eq!(VerificationState::after(Some(&first), verification(9, &[1])).full, None);
    }
}
