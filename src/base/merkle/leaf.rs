//! Mapping of rows to Merkle leaves, and the hash that each row contributes.

use crate::codec::murmur128;

/// Number of leaves per tree.
const LEAVES: u32 = 1024;

/// Index of a leaf in a partition's tree, from 0 to 1,023.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Leaf(u16);

impl Leaf {
    /// Number of leaves per tree.
    pub const COUNT: usize = LEAVES as usize;

    /// Returns the leaf with this number, or `None` if the number is out of range.
    #[must_use]
    pub fn new(number: u16) -> Option<Self> {
        (u32::from(number) < LEAVES).then_some(Self(number))
    }

    /// Returns the leaf number.
    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }

    /// Returns the leaf number as an array index.
    #[must_use]
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// Hash of a row's key. It selects the row's leaf. It is also used to compute the value that the
/// row adds to that leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowHash(u128);

impl RowHash {
    /// Hashes a row's routing key and sort key.
    #[must_use]
    pub fn of(routing: &[u8], sort: &[u8]) -> Self {
        // The length prefix distinguishes key pairs that have the same concatenation.
        let length = u32::try_from(routing.len()).unwrap_or(u32::MAX).to_le_bytes();
        Self(murmur128(&[&length, routing, sort].concat()))
    }

    /// Returns the row's leaf. All nodes must use the same mapping.
    #[must_use]
    pub fn leaf(self) -> Leaf {
        // Use the top ten bits.
        Leaf(u16::try_from(self.0 >> 118).unwrap_or_default())
    }

    /// Returns the value that this row adds to its leaf. `state` distinguishes rows that have the
    /// same `record` but different states.
    #[must_use]
    pub fn element(self, state: u8, record: &[u8]) -> u128 {
        let mut input = [0; 33];
        input[..16].copy_from_slice(&self.0.to_le_bytes());
        input[16..32].copy_from_slice(&murmur128(record).to_le_bytes());
        input[32] = state;
        murmur128(&input)
    }
}

#[cfg(test)]
mod tests {
    use super::{Leaf, RowHash};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn every_row_has_a_leaf(routing in ".*", sort in ".*") {
            let leaf = RowHash::of(routing.as_bytes(), sort.as_bytes()).leaf();

            prop_assert_eq!(Leaf::new(leaf.number()), Some(leaf));
        }

        #[test]
        fn different_rows_have_different_elements(a in any::<[u8; 4]>(), b in any::<[u8; 4]>()) {
            let row = RowHash::of(b"routing", b"sort");

            prop_assert_eq!(row.element(0, &a) == row.element(0, &b), a == b);
            prop_assert_ne!(row.element(0, &a), row.element(1, &a));
        }
    }

    #[test]
    fn key_boundary_affects_hash() {
        assert_ne!(RowHash::of(b"ab", b"c"), RowHash::of(b"a", b"bc"));
    }

    #[test]
    fn leaves_are_used_evenly() {
        let mut rows = vec![0_u32; Leaf::COUNT];
        for number in 0..100_000_u32 {
            rows[RowHash::of(b"shard", &number.to_le_bytes()).leaf().index()] += 1;
        }

        let (least, most) = (rows.iter().min().unwrap(), rows.iter().max().unwrap());
        assert!(
            *least > 50 && *most < 150,
            "leaves have {least} to {most} rows, expected about 98"
        );
    }
}
