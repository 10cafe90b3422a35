//! Comparisons of the sorted collections and the sort with those of the standard library.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;

use super::{SortSmall, SortedMap, SortedSet};

/// A key whose tag is ignored by comparisons, and shows which of several equal keys remained.
#[derive(Clone, Copy, Debug)]
struct Tagged(u8, #[expect(dead_code, reason = "only `Debug` reads the tag")] u8);

impl Ord for Tagged {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for Tagged {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Tagged {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for Tagged {}

fn key() -> impl Strategy<Value = Tagged> {
    (0..24_u8, any::<u8>()).prop_map(|(key, tag)| Tagged(key, tag))
}

fn entries() -> impl Strategy<Value = Vec<(Tagged, u8)>> {
    vec((key(), any::<u8>()), 0..40)
}

/// Evaluates an expression with each of two collections, and compares the `Debug` output.
macro_rules! assert_same {
    ($ours:expr, $model:expr, |$name:ident| $expression:expr) => {{
        let $name = $ours;
        let actual = format!("{:?}", $expression);
        let $name = $model;
        assert_eq!(actual, format!("{:?}", $expression), "{}", stringify!($expression));
    }};
}

proptest! {
    #[test]
    fn the_sort_is_stable(input in vec((0..16_u8, any::<u8>()), 0..200)) {
        let (mut ours, mut model) = (input.clone(), input);

        ours.sort_small_by_key(|pair| Reverse(pair.0));
        model.sort_by_key(|pair| Reverse(pair.0));
        prop_assert_eq!(&ours, &model);

        ours.sort_small();
        model.sort_unstable();
        prop_assert_eq!(ours, model);
    }

    #[test]
    fn a_map_behaves_like_a_btree_map(
        initial in entries(),
        added in entries(),
        steps in vec((0..8_u8, key(), any::<u8>()), 0..60),
    ) {
        let mut ours: SortedMap<_, _> = initial.iter().copied().collect();
        let mut model: BTreeMap<_, _> = initial.into_iter().collect();

        for (operation, key, value) in steps {
            assert_same!(&mut ours, &mut model, |map| match operation {
                0 => map.insert(key, value),
                1 => map.remove(&key),
                2 => Some(*map.entry(key).or_insert(value)),
                3 => Some(*map.entry(key).or_default()),
                4 => map.get_mut(&key).map(|old| std::mem::replace(old, value)),
                5 => map.pop_last().map(|entry| entry.1),
                6 => {
                    map.retain(|stored, old| *stored < key || *old < value);
                    None
                }
                _ => {
                    map.extend(added.iter().copied());
                    None
                }
            });
            assert_same!(&ours, &model, |map| (map, map.len(), map.get_key_value(&key)));
            assert_same!(&ours, &model, |map| map.first_key_value());
            assert_same!(&ours, &model, |map| map.contains_key(&key).then(|| map[&key]));
        }

        assert_same!(&ours, &model, |map| map.keys().rev().zip(map.values()).collect::<Vec<_>>());
        assert_same!(&mut ours, &mut model, |map| map.iter_mut().rev().collect::<Vec<_>>());
        assert_same!(&mut ours, &mut model, |map| map.values_mut().collect::<Vec<_>>());
        assert_same!(ours, model, |map| map.into_values().collect::<Vec<_>>());
    }

    #[test]
    fn a_set_behaves_like_a_btree_set(
        initial in vec(key(), 0..40),
        added in vec(key(), 0..8),
        steps in vec((0..3_u8, key()), 0..40),
    ) {
        let mut ours: SortedSet<_> = initial.iter().copied().collect();
        let mut model: BTreeSet<_> = initial.into_iter().collect();

        for (operation, key) in steps {
            assert_same!(&mut ours, &mut model, |set| match operation {
                0 => set.insert(key),
                1 => set.remove(&key),
                _ => {
                    set.extend(&added);
                    set.contains(&key)
                }
            });
            assert_same!(&ours, &model, |set| (set, set.last()));
        }
    }

    #[test]
    fn set_operations_match(left in vec(0..8_u8, 0..12), right in vec(0..8_u8, 0..12)) {
        let ours = [&left, &right].map(|it| it.iter().copied().collect::<SortedSet<_>>());
        let model = [&left, &right].map(|it| it.iter().copied().collect::<BTreeSet<_>>());

        assert_same!(&ours, &model, |sets| sets[0].difference(&sets[1]).collect::<Vec<_>>());
        assert_same!(&ours, &model, |sets| sets[0].intersection(&sets[1]).collect::<Vec<_>>());
        assert_same!(&ours, &model, |sets| sets[0].is_subset(&sets[1]));
        assert_same!(&ours, &model, |sets| sets[0].cmp(&sets[1]));
    }

    #[test]
    fn the_serialized_forms_match(input in vec((any::<u8>(), any::<u8>()), 0..40)) {
        let ours: (SortedMap<_, _>, SortedSet<_>) =
            (input.iter().copied().collect(), input.iter().copied().collect());
        let model: (BTreeMap<_, _>, BTreeSet<_>) =
            (input.iter().copied().collect(), input.into_iter().collect());

        assert_same!(&ours, &model, |both| serde_json::to_string(both).unwrap());
        assert_same!(&ours, &model, |both| rmp_serde::to_vec(both).unwrap());
        prop_assert_eq!(ours, rmp_serde::from_slice(&rmp_serde::to_vec(&model).unwrap()).unwrap());
    }
}

#[test]
fn unsorted_duplicate_and_invalid_input_is_decoded_like_a_btree() {
    for text in [r#"{"b":1,"a":2,"b":3}"#, "[3,1,3,2]", "7"] {
        assert_same!(
            serde_json::from_str::<SortedMap<String, u8>>(text),
            serde_json::from_str::<BTreeMap<String, u8>>(text),
            |result| result
        );
        assert_same!(
            serde_json::from_str::<SortedSet<u8>>(text),
            serde_json::from_str::<BTreeSet<u8>>(text),
            |result| result
        );
    }
}

#[test]
fn a_lookup_accepts_a_borrowed_key() {
    let map = SortedMap::from([("b".to_owned(), 1), ("a".to_owned(), 2), ("b".to_owned(), 3)]);

    assert_eq!((map.get("a"), map["b"], map.get("c")), (Some(&2), 3, None));
    assert!(SortedSet::from(["a".to_owned()]).contains("a"));
}
