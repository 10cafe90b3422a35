//! The on-disk format of a row, which is one flag byte followed by the record, and the row's
//! contribution to the Merkle tree.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use quorate_base::env::mutation::has_bug;
use quorate_base::merkle::{Leaf, RowHash};
use quorate_base::ring::Partition;
use quorate_store::{Batch, Family};

use super::row_key::RowKey;
use super::running_sums::LeafDeltas;
use super::table::{Presence, TableId};

const DELETED: u8 = 1;
const MISSING: u8 = 1 << 1;
const HIDDEN: u8 = 1 << 2;
const REPLICATION_FACTOR_SHIFT: u32 = 3;

/// The properties of a stored row that are available without decoding its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RowFlags {
    /// Whether the row is live, hidden or a tombstone.
    pub(crate) presence: Presence,
    /// Whether data that the row refers to is missing on this node.
    pub(crate) missing: bool,
    /// The replication factor.
    pub(crate) n: u8,
}

impl RowFlags {
    /// The replication factor of rows written before the flags included it. Most other rows use it
    /// too.
    pub(crate) const DEFAULT_REPLICATION_FACTOR: u8 = 3;

    fn byte(self) -> u8 {
        let presence = match self.presence {
            Presence::Live => 0,
            Presence::Hidden => HIDDEN,
            Presence::Deleted => DELETED,
        };
        let missing = if self.missing { MISSING } else { 0 };
        presence | missing | (self.n << REPLICATION_FACTOR_SHIFT)
    }

    /// Decodes the flags of a stored value.
    pub(crate) fn of(value: &[u8]) -> Self {
        let byte = value.first().copied().unwrap_or_default();
        let n = match byte >> REPLICATION_FACTOR_SHIFT {
            0 => Self::DEFAULT_REPLICATION_FACTOR,
            n => n,
        };
        let presence = match (byte & DELETED != 0, byte & HIDDEN != 0) {
            (true, _) => Presence::Deleted,
            (false, true) => Presence::Hidden,
            (false, false) => Presence::Live,
        };
        Self { presence, missing: byte & MISSING != 0, n }
    }

    /// Returns the state byte that distinguishes rows with equal records in the Merkle tree.
    fn state(self) -> u8 {
        u8::from(self.missing)
    }
}

/// Encodes `record` and its flags as a stored value.
pub(crate) fn stored_value(flags: RowFlags, record: &[u8]) -> Bytes {
    let mut value = BytesMut::with_capacity(record.len() + 1);
    value.extend_from_slice(&[flags.byte()]);
    value.extend_from_slice(record);
    value.freeze()
}

/// Returns the record in a stored value without copying it.
pub(crate) fn record_of(value: &Bytes) -> Bytes {
    if value.is_empty() { Bytes::new() } else { value.slice(1..) }
}

/// Returns the record in a stored value as a slice.
pub fn record_in(value: &[u8]) -> &[u8] {
    value.get(1..).unwrap_or_default()
}

/// A row counter of a Merkle tree. Counters are stored after the leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RowCounter {
    /// The number of rows whose data is missing on this node.
    Missing,
    /// The number of tombstones.
    Tombstones,
}

impl RowCounter {
    const FIRST: usize = Leaf::COUNT;

    const fn number(self) -> u16 {
        // The last leaf number is 1,023.
        match self {
            Self::Missing => Self::FIRST as u16,
            Self::Tombstones => Self::FIRST as u16 + 1,
        }
    }

    /// Returns whether this counter includes a stored row.
    fn counts(self, value: &[u8]) -> bool {
        let flags = RowFlags::of(value);
        match self {
            Self::Missing => flags.missing,
            Self::Tombstones => flags.presence == Presence::Deleted,
        }
    }

    /// All counters.
    pub(crate) const ALL: [Self; 2] = [Self::Missing, Self::Tombstones];
}

/// An entry in [`Family::Leaves`] for a given table, replication factor and partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TreeEntry {
    /// The hash sum of a leaf.
    Leaf(Leaf),
    /// A row counter.
    RowCounter(RowCounter),
}

impl TreeEntry {
    const fn number(self) -> u16 {
        match self {
            Self::Leaf(leaf) => leaf.number(),
            Self::RowCounter(count) => count.number(),
        }
    }

    /// Returns the entry with this number, or `None` if this release does not know it.
    fn from_number(number: u16) -> Option<Self> {
        let count = RowCounter::ALL.into_iter().find(|count| count.number() == number);
        Leaf::new(number).map(Self::Leaf).or(count.map(Self::RowCounter))
    }
}

/// Returns the key prefix shared by all entries of one Merkle tree.
pub(crate) fn sums_prefix(table: TableId, n: u8, partition: Partition) -> [u8; 6] {
    let [a, b, c, d] = partition.to_be_bytes();
    [table.number(), n, a, b, c, d]
}

/// Encodes the key of an entry as table, replication factor, partition and entry number.
pub(crate) fn sum_key(table: TableId, n: u8, partition: Partition, sum: TreeEntry) -> Bytes {
    let prefix = sums_prefix(table, n, partition);
    Bytes::from([&prefix[..], &sum.number().to_be_bytes()].concat())
}

/// Decodes a key produced by [`sum_key`].
pub(crate) fn parse_sum_key(key: &[u8]) -> Option<(TableId, u8, Partition, TreeEntry)> {
    let (&[table, n, a, b, c, d], number) = key.split_first_chunk::<6>()?;
    let sum = TreeEntry::from_number(u16::from_be_bytes(number.try_into().ok()?))?;
    Some((TableId::from_number(table)?, n, Partition::from_be_bytes([a, b, c, d]), sum))
}

/// Returns the key of a leaf's hash sum.
#[must_use]
pub fn leaf_key(table: TableId, n: u8, partition: Partition, leaf: Leaf) -> Bytes {
    sum_key(table, n, partition, TreeEntry::Leaf(leaf))
}

/// Returns a stored row's contribution to its leaf.
#[must_use]
pub(crate) fn element_of(row: RowHash, value: &[u8]) -> u128 {
    row.element(RowFlags::of(value).state(), record_in(value))
}

/// Returns a stored row's contribution to each affected entry of its Merkle tree.
pub(crate) fn contributions(row: RowHash, value: &[u8]) -> impl Iterator<Item = (TreeEntry, u128)> {
    let counts = RowCounter::ALL.into_iter().filter(|count| count.counts(value));
    let counts = counts.map(|count| (TreeEntry::RowCounter(count), 1));
    std::iter::once((TreeEntry::Leaf(row.leaf()), element_of(row, value))).chain(counts)
}

/// Adds the Merkle tree updates for a row change to `batch`, and returns those of the leaves.
pub(super) fn update_merkle_tree(
    batch: &mut Batch,
    (row, hash): (&RowKey, RowHash),
    partition: Partition,
    (before, after): (Option<&[u8]>, Option<&[u8]>),
) -> LeafDeltas {
    let mut deltas = LeafDeltas::default();
    if row.table.is_full_copy() || has_bug("leaf-left-behind") {
        return deltas;
    }
    let mut sums: BTreeMap<(u8, TreeEntry), u128> = BTreeMap::new();
    let mut add = |value: &[u8], sign: fn(u128) -> u128| {
        for (sum, amount) in contributions(hash, value) {
            let total = sums.entry((RowFlags::of(value).n, sum)).or_default();
            *total = total.wrapping_add(sign(amount));
        }
    };
    if let Some(before) = before {
        add(before, u128::wrapping_neg);
    }
    if let Some(after) = after {
        add(after, |amount| amount);
    }
    let mut unused = deltas.iter_mut();
    for ((n, sum), amount) in sums {
        batch.add(Family::Leaves, sum_key(row.table, n, partition, sum), amount);
        if matches!(sum, TreeEntry::Leaf(_))
            && let Some(delta) = unused.next()
        {
            *delta = (n, amount);
        }
    }
    deltas
}

#[cfg(test)]
mod tests {
    use super::{Presence, RowFlags, record_in, stored_value};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn flags_round_trip(
            presence in prop_oneof![
                Just(Presence::Live), Just(Presence::Hidden), Just(Presence::Deleted),
            ],
            missing: bool, n in 1_u8..32, record: Vec<u8>,
        ) {
            let flags = RowFlags { presence, missing, n };

            let value = stored_value(flags, &record);

            prop_assert_eq!(RowFlags::of(&value), flags);
            prop_assert_eq!(record_in(&value), &record[..]);
        }
    }

    #[test]
    fn rows_in_the_first_format_have_replication_factor_three() {
        let gone = RowFlags { presence: Presence::Deleted, missing: false, n: 3 };
        assert_eq!(RowFlags::of(&[1]), gone);
        assert_eq!(RowFlags::of(&[0]).n, 3);
    }
}
