//! Merkle tree over a partition's leaves: root computation and leaf comparison.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use rs_merkle::{Hasher, MerkleTree};
use serde::{Deserialize, Serialize};

use super::leaf::Leaf;

/// Encoded size of one leaf (its number and sum), in bytes.
const LEAF_BYTES: usize = 2 + 16;
const WORDS: usize = Leaf::COUNT / 64;
const HEIGHT: usize = Leaf::COUNT.ilog2() as usize;

/// The hash of an empty subtree of each height. Most subtrees of a small partition are empty.
static EMPTY_SUBTREES: LazyLock<[[u8; 32]; HEIGHT + 1]> = LazyLock::new(|| {
    let mut hashes = [[0; 32]; HEIGHT + 1];
    for height in 0..HEIGHT {
        hashes[height + 1] = Sha256::hash([hashes[height]; 2].as_flattened());
    }
    hashes
});

/// The leaf sums of a tree. Empty leaves are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeafSums(BTreeMap<Leaf, u128>);

/// Root hash of a tree. Trees with equal leaves have equal roots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Root(#[serde(with = "serde_bytes")] [u8; 16]);

/// A flat hash of all leaves of a tree. Different leaves give different fingerprints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint([u8; 32]);

/// A set of leaves, stored as a bitmap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeafSet([u64; WORDS]);

/// SHA-256 adapter for `rs_merkle`.
#[derive(Clone)]
struct Sha256;

impl Hasher for Sha256 {
    type Hash = [u8; 32];

    fn hash(data: &[u8]) -> Self::Hash {
        let mut hash = [0; 32];
        hash.copy_from_slice(::ring::digest::digest(&::ring::digest::SHA256, data).as_ref());
        hash
    }

    fn concat_and_hash(left: &Self::Hash, right: Option<&Self::Hash>) -> Self::Hash {
        let Some(right) = right else { return *left };
        if left == right
            && let Some(pair) = EMPTY_SUBTREES.windows(2).find(|pair| pair[0] == *left)
        {
            return pair[1];
        }
        Self::hash([*left, *right].as_flattened())
    }
}

impl Root {
    /// The root of an empty tree.
    pub const EMPTY: Self = Self([0; 16]);
}

impl std::fmt::Debug for Root {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Root({})", hex::encode(self.0))
    }
}

impl LeafSums {
    /// Adds `amount` to a leaf, wrapping on overflow.
    pub fn add(&mut self, leaf: Leaf, amount: u128) {
        let sum = self.of(leaf).wrapping_add(amount);
        // Remove leaves with a zero sum, so that equal trees compare equal.
        if sum == 0 {
            self.0.remove(&leaf);
        } else {
            self.0.insert(leaf, sum);
        }
    }

    /// Returns the sum of `leaf`.
    #[must_use]
    pub fn of(&self, leaf: Leaf) -> u128 {
        self.0.get(&leaf).copied().unwrap_or(0)
    }

    /// Returns whether all leaves are empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Computes the root hash.
    #[must_use]
    pub fn root(&self) -> Root {
        if self.is_empty() {
            return Root::EMPTY;
        }
        let mut leaves = vec![[0; 32]; Leaf::COUNT];
        for (leaf, sum) in &self.0 {
            leaves[leaf.index()][..16].copy_from_slice(&sum.to_le_bytes());
        }
        let root = MerkleTree::<Sha256>::from_leaves(&leaves).root().unwrap_or_default();
        let mut short = [0; 16];
        short.copy_from_slice(&root[..16]);
        Root(short)
    }

    /// Computes the fingerprint, which is much cheaper than [`LeafSums::root`].
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint(Sha256::hash(&self.encode()))
    }

    /// Returns the leaves that differ between this tree and `other`.
    #[must_use]
    pub fn differing(&self, other: &Self) -> LeafSet {
        let mut differing = LeafSet::default();
        for leaf in self.0.keys().chain(other.0.keys()) {
            if self.of(*leaf) != other.of(*leaf) {
                differing.insert(*leaf);
            }
        }
        differing
    }

    /// Encodes the number and sum of each non-empty leaf for the wire.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.0.len() * LEAF_BYTES);
        for (leaf, sum) in &self.0 {
            bytes.extend_from_slice(&leaf.number().to_le_bytes());
            bytes.extend_from_slice(&sum.to_le_bytes());
        }
        bytes
    }

    /// Decodes the output of [`LeafSums::encode`]. Returns `None` if the input is malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (entries, rest) = bytes.as_chunks::<LEAF_BYTES>();
        if !rest.is_empty() || entries.len() > Leaf::COUNT {
            return None;
        }
        let mut sums = Self::default();
        for entry in entries {
            let (number, sum) = entry.split_first_chunk::<2>()?;
            let leaf = Leaf::new(u16::from_le_bytes(*number))?;
            if sums.0.contains_key(&leaf) {
                return None;
            }
            sums.add(leaf, u128::from_le_bytes(*sum.first_chunk()?));
        }
        Some(sums)
    }
}

impl LeafSet {
    /// Returns the set of all leaves.
    #[must_use]
    pub const fn all() -> Self {
        Self([u64::MAX; WORDS])
    }

    /// Adds a leaf.
    pub fn insert(&mut self, leaf: Leaf) {
        self.0[leaf.index() / 64] |= 1 << (leaf.index() % 64);
    }

    /// Returns whether the set contains `leaf`.
    #[must_use]
    pub fn contains(&self, leaf: Leaf) -> bool {
        self.0[leaf.index() / 64] & (1 << (leaf.index() % 64)) != 0
    }

    /// Returns the number of leaves in the set.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// Returns the lowest leaf of the set that is greater than `leaf`.
    #[must_use]
    pub fn first_after(&self, leaf: Leaf) -> Option<Leaf> {
        (leaf.number() + 1..).map_while(Leaf::new).find(|next| self.contains(*next))
    }

    /// Iterates over the leaves in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Leaf> + '_ {
        let numbers = 0..u16::try_from(Leaf::COUNT).unwrap_or(u16::MAX);
        numbers.filter_map(Leaf::new).filter(|leaf| self.contains(*leaf))
    }

    /// Encodes the set for the wire, with one bit per leaf.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.0.iter().flat_map(|word| word.to_le_bytes()).collect()
    }

    /// Decodes the output of [`LeafSet::encode`]. Returns `None` if the input is malformed.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (words, rest) = bytes.as_chunks::<8>();
        let words: &[[u8; 8]; WORDS] = words.try_into().ok()?;
        rest.is_empty().then(|| Self(words.map(u64::from_le_bytes)))
    }
}

impl FromIterator<Leaf> for LeafSet {
    fn from_iter<I: IntoIterator<Item = Leaf>>(leaves: I) -> Self {
        let mut set = Self::default();
        leaves.into_iter().for_each(|leaf| set.insert(leaf));
        set
    }
}

#[cfg(test)]
mod tests {
    use super::{LeafSet, LeafSums, Root, Sha256};
    use crate::merkle::Leaf;
    use proptest::prelude::*;
    use rs_merkle::{Hasher, MerkleTree};

    fn sums() -> impl Strategy<Value = LeafSums> {
        let rows = prop::collection::vec((0_u16..1024, prop_oneof![Just(0), any::<u128>()]), 0..60);
        rows.prop_map(|rows| of_rows(&rows))
    }

    fn of_rows(rows: &[(u16, u128)]) -> LeafSums {
        let mut sums = LeafSums::default();
        for (leaf, amount) in rows {
            sums.add(Leaf::new(*leaf).unwrap(), *amount);
        }
        sums
    }

    /// SHA-256 without the shortcut for empty subtrees.
    #[derive(Clone)]
    struct PlainSha256;

    impl Hasher for PlainSha256 {
        type Hash = [u8; 32];

        fn hash(data: &[u8]) -> Self::Hash {
            Sha256::hash(data)
        }
    }

    proptest! {
        #[test]
        fn skipping_empty_subtrees_does_not_change_the_root(
            amounts in prop::collection::vec(prop_oneof![9 => Just(0_u8), 1 => 1_u8..3], 1..200),
        ) {
            let leaves: Vec<[u8; 32]> = amounts.iter().map(|amount| [*amount; 32]).collect();

            prop_assert_eq!(
                MerkleTree::<Sha256>::from_leaves(&leaves).root(),
                MerkleTree::<PlainSha256>::from_leaves(&leaves).root()
            );
        }

        #[test]
        fn roots_are_equal_exactly_when_leaves_are(a in sums(), b in sums()) {
            prop_assert_eq!(a.root() == b.root(), a == b);
            prop_assert_eq!(a.root(), a.clone().root());
        }

        #[test]
        fn the_order_of_rows_does_not_matter(
            rows in prop::collection::vec((0_u16..1024, any::<u128>()), 0..60),
        ) {
            let backwards: Vec<_> = rows.iter().rev().copied().collect();

            prop_assert_eq!(of_rows(&rows).root(), of_rows(&backwards).root());
        }

        #[test]
        fn differing_returns_exactly_the_unequal_leaves(a in sums(), b in sums()) {
            let differing = a.differing(&b);

            prop_assert_eq!(&differing, &b.differing(&a));
            for leaf in LeafSet::all().iter() {
                prop_assert_eq!(differing.contains(leaf), a.of(leaf) != b.of(leaf));
            }
            prop_assert_eq!(differing.len(), differing.iter().count());
            prop_assert_eq!(differing.is_empty(), a == b);
        }

        #[test]
        fn leaves_round_trip(a in sums(), b in sums()) {
            prop_assert_eq!(LeafSums::decode(&a.encode()), Some(a.clone()));
            let set = a.differing(&b);
            prop_assert_eq!(LeafSet::decode(&set.encode()), Some(set));
        }

        #[test]
        fn arbitrary_input_does_not_panic(
            bytes in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            if let Some(sums) = LeafSums::decode(&bytes) {
                prop_assert!(sums.encode().len() <= bytes.len());
            }
            prop_assert_eq!(LeafSet::decode(&bytes).is_some(), bytes.len() == 128);
        }
    }

    #[test]
    fn emptied_tree_has_empty_root() {
        let leaf = Leaf::new(7).unwrap();
        let mut sums = LeafSums::default();
        sums.add(leaf, 5);
        sums.add(leaf, 5_u128.wrapping_neg());

        assert_eq!(sums.root(), Root::EMPTY);
        assert_eq!(sums, LeafSums::default());
    }

    #[test]
    fn the_root_of_given_leaves_never_changes() {
        let root = of_rows(&[(0, 1), (1023, u128::MAX)]).root();

        assert_eq!(format!("{root:?}"), "Root(8eba8338b579acf9f8f82bc084f2245e)");
    }
}
