//! Version vectors (Dynamo §4.4). A vector records the writes of a key that a replica has seen, as
//! one counter per actor.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::dot::{Actor, Dot};

/// The set of seen writes of one key. An entry covers all of an actor's writes up to its counter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(Actor, u64)>", into = "Vec<(Actor, u64)>")]
pub struct VersionVector {
    seen: BTreeMap<Actor, u64>,
}

impl From<Vec<(Actor, u64)>> for VersionVector {
    fn from(entries: Vec<(Actor, u64)>) -> Self {
        let mut vector = Self::default();
        for (actor, counter) in entries {
            vector.add(Dot { actor, counter });
        }
        vector
    }
}

impl From<VersionVector> for Vec<(Actor, u64)> {
    fn from(vector: VersionVector) -> Self {
        vector.seen.into_iter().collect()
    }
}

impl VersionVector {
    /// Returns whether the vector covers `dot`.
    #[must_use]
    pub fn contains(&self, dot: Dot) -> bool {
        self.counter(dot.actor) >= dot.counter
    }

    /// Returns the highest counter seen for `actor`, or 0 if there is none.
    #[must_use]
    pub fn counter(&self, actor: Actor) -> u64 {
        self.seen.get(&actor).copied().unwrap_or(0)
    }

    /// Adds `dot`, and implicitly all earlier writes of its actor.
    pub fn add(&mut self, dot: Dot) {
        if dot.counter > 0 {
            let counter = self.seen.entry(dot.actor).or_insert(0);
            *counter = dot.counter.max(*counter);
        }
    }

    /// Adds all writes covered by `other`.
    pub fn merge(&mut self, other: &Self) {
        for (&actor, &counter) in &other.seen {
            self.add(Dot { actor, counter });
        }
    }

    /// Iterates over the actors and their counters in actor order.
    pub fn iter(&self) -> impl Iterator<Item = (Actor, u64)> + '_ {
        self.seen.iter().map(|(&actor, &counter)| (actor, counter))
    }

    /// Returns the number of actors.
    #[must_use]
    pub fn len(&self) -> usize {
        self.seen.len()
    }

    /// Returns whether the vector has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::VersionVector;
    use crate::causality::{Actor, Dot};
    use crate::types::NodeId;
    use proptest::prelude::*;

    fn actor(id: u8) -> Actor {
        Actor { node: NodeId::from_bytes([id; 16]), boot: 1, stint: 0 }
    }

    fn vectors() -> impl Strategy<Value = VersionVector> {
        prop::collection::vec((0u8..5, 1u64..6), 0..8).prop_map(|entries| {
            entries.into_iter().map(|(id, counter)| (actor(id), counter)).collect::<Vec<_>>().into()
        })
    }

    fn merged(a: &VersionVector, b: &VersionVector) -> VersionVector {
        let mut both = a.clone();
        both.merge(b);
        both
    }

    proptest! {
        #[test]
        fn merging_is_commutative_associative_and_idempotent(
            a in vectors(), b in vectors(), c in vectors(),
        ) {
            prop_assert_eq!(merged(&a, &b), merged(&b, &a));
            prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
            prop_assert_eq!(merged(&a, &a), a.clone());
            let both = merged(&a, &b);
            let dominates = a.iter().all(|(actor, counter)| both.counter(actor) >= counter);
            prop_assert!(dominates);
        }
    }

    #[test]
    fn entry_covers_earlier_writes_only() {
        let seen: VersionVector = vec![(actor(1), 2), (actor(2), 1)].into();

        assert!(seen.contains(Dot { actor: actor(1), counter: 1 }));
        assert!(!seen.contains(Dot { actor: actor(2), counter: 2 }));
    }
}
