//! Sibling sets: the concurrent values of a key (Dynamo §4.4), stored as a dotted version vector
//! set (Preguiça et al., "Dotted Version Vectors", 2012; Almeida et al., "Scalable and Accurate
//! Causality Tracking for Eventually Consistent Stores", 2014).
//!
//! A set consists of a version vector of all writes seen, and the values that have not been
//! superseded. If the vector covers a write whose value is not in the set, that write was
//! superseded. Two sets can therefore be merged without coordination. If a value is missing from
//! one set, it is dropped when that set's vector covers it, and retained otherwise.
//!
//! # Invariants
//! 1. The vector covers the dot of every sibling.
//! 2. Merging is commutative, associative and idempotent.
//! 3. A value is removed only by merging a write whose context covers its dot.
//! 4. The vector is never pruned, because dropping an entry would let superseded values reappear.

use std::collections::BTreeMap;

use crate::types::invariant;

use super::dot::Dot;
use super::vector::VersionVector;

/// The concurrent values of a key, indexed by dot, and the version vector of all writes seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Siblings<T> {
    values: BTreeMap<Dot, T>,
    seen: VersionVector,
}

impl<T> Default for Siblings<T> {
    fn default() -> Self {
        Self { values: BTreeMap::new(), seen: VersionVector::default() }
    }
}

impl<T> Siblings<T> {
    /// Creates a set from `values` and `seen`. The dots of the values are added to the vector.
    #[must_use]
    pub fn new(values: impl IntoIterator<Item = (Dot, T)>, mut seen: VersionVector) -> Self {
        let values: BTreeMap<Dot, T> = values.into_iter().collect();
        for dot in values.keys() {
            seen.add(*dot);
        }
        Self { values, seen }
    }

    /// Adds a write that supersedes exactly the values covered by `context`.
    pub fn write(&mut self, context: &VersionVector, dot: Dot, value: T) {
        self.values.retain(|existing, _| !context.contains(*existing));
        self.seen.merge(context);
        self.seen.add(dot);
        self.values.insert(dot, value);
        self.check_coverage();
    }

    /// Merges two sets. If both contain the same dot, the value from `self` is retained.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let Self { values: own_values, seen: own_seen } = self;
        let Self { values: other_values, seen: other_seen } = other;
        let mut values = BTreeMap::new();
        let in_both = |dot: &Dot, there: &BTreeMap<Dot, T>| there.contains_key(dot);
        let mut retained: Vec<Dot> = Vec::new();
        retained.extend(
            own_values
                .keys()
                .filter(|dot| in_both(dot, &other_values) || !other_seen.contains(**dot)),
        );
        retained.extend(other_values.keys().filter(|dot| !own_seen.contains(**dot)));
        // A dot identifies one write, so both sets hold the same value for it, unless one value was
        // truncated in transit.
        let mut all = other_values;
        all.extend(own_values);
        for dot in retained {
            values.extend(all.remove_entry(&dot));
        }
        let mut seen = own_seen;
        seen.merge(&other_seen);
        let merged = Self { values, seen };
        merged.check_coverage();
        merged
    }

    /// Asserts invariant 1.
    fn check_coverage(&self) {
        invariant!(
            self.values.keys().all(|dot| self.seen.contains(*dot)),
            "the version vector does not cover a sibling"
        );
    }

    /// Iterates over the current values in dot order.
    pub fn iter(&self) -> impl Iterator<Item = (Dot, &T)> {
        self.values.iter().map(|(dot, value)| (*dot, value))
    }

    /// Returns the number of siblings.
    #[must_use]
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// Returns whether the set has no values.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the vector of all writes seen, which is the context for a client that has read every
    /// sibling.
    #[must_use]
    pub const fn seen(&self) -> &VersionVector {
        &self.seen
    }

    /// Returns the values and the version vector.
    #[must_use]
    pub fn into_parts(self) -> (BTreeMap<Dot, T>, VersionVector) {
        (self.values, self.seen)
    }
}

#[cfg(test)]
mod tests {
    use super::Siblings;
    use crate::causality::{Actor, Dot, VersionVector};
    use crate::types::NodeId;
    use proptest::prelude::*;

    fn dot(node: u8, counter: u64) -> Dot {
        Dot { actor: Actor { node: NodeId::from_bytes([node; 16]), boot: 1, stint: 0 }, counter }
    }

    fn vector(entries: &[(u8, u64)]) -> VersionVector {
        entries.iter().map(|&(node, count)| (dot(node, 1).actor, count)).collect::<Vec<_>>().into()
    }

    #[test]
    fn merge_prefers_own_value_for_same_dot() {
        let set = |value| Siblings::new([(dot(1, 1), value)], VersionVector::default());

        assert_eq!(set("whole").merge(set("cut")), set("whole"));
    }

    /// Generates arbitrary sets, including unreachable ones, because the merge laws must hold for
    /// any vector and values that it covers. Each value is derived from its dot, since a dot
    /// identifies one write.
    fn sets() -> impl Strategy<Value = Siblings<(u8, u64)>> {
        let values = prop::collection::btree_set((0u8..4, 1u64..6), 0..5);
        let seen = prop::collection::vec((0u8..4, 1u64..6), 0..5);
        (values, seen).prop_map(|(values, seen)| {
            let values = values.into_iter().map(|(node, count)| (dot(node, count), (node, count)));
            Siblings::new(values, vector(&seen))
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn merging_is_commutative_associative_and_idempotent(a in sets(), b in sets(), c in sets()) {
            let merged = |a: &Siblings<_>, b: &Siblings<_>| a.clone().merge(b.clone());

            prop_assert_eq!(merged(&a, &b), merged(&b, &a));
            prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
            prop_assert_eq!(merged(&a, &a), a.clone());
            prop_assert_eq!(merged(&merged(&a, &b), &b), merged(&a, &b));
        }

        #[test]
        fn the_vector_covers_every_sibling(a in sets(), b in sets()) {
            let merged = a.merge(b);

            prop_assert!(merged.iter().all(|(dot, _)| merged.seen().contains(dot)));
        }
    }

    #[test]
    fn write_replaces_only_values_in_its_context() {
        let mut set = Siblings::default();
        set.write(&VersionVector::default(), dot(1, 1), "a");
        set.write(&VersionVector::default(), dot(2, 1), "b");

        set.write(&vector(&[(1, 1)]), dot(1, 2), "c");

        let values: Vec<&str> = set.iter().map(|(_, value)| *value).collect();
        assert_eq!(values, ["c", "b"]);
        assert_eq!(set.seen(), &vector(&[(1, 2), (2, 1)]));
    }

    #[test]
    fn a_blind_write_of_the_same_actor_is_a_sibling_of_its_earlier_one() {
        let mut set = Siblings::default();
        set.write(&VersionVector::default(), dot(1, 1), "a");

        set.write(&VersionVector::default(), dot(1, 2), "b");

        assert_eq!(set.len(), 2);
    }

    #[test]
    fn stale_replica_does_not_resurrect_value() {
        let mut stale = Siblings::default();
        stale.write(&VersionVector::default(), dot(1, 1), "old");
        let mut newer = stale.clone();
        newer.write(&vector(&[(1, 1)]), dot(2, 1), "new");

        let merged = stale.merge(newer.clone());

        assert_eq!(merged, newer);
    }
}
