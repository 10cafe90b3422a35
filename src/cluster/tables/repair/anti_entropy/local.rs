//! Local reads for anti-entropy: the Merkle trees, the rows, and the check that the two match. All
//! functions block.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;

use crate::tables::replica::digest::digest_of;
use crate::tables::replica::key_intervals::{KeyIntervals, scan_ranges};
use crate::tables::replica::purge_index::SelectedRows;
use crate::tables::replica::row_format::{
    RowCounter, RowFlags, TreeEntry, contributions, parse_sum_key, record_in, sum_key, sums_prefix,
};
use crate::tables::replica::running_sums::LeafTotals;
use crate::tables::replica::table::TableId;
use quorate_base::merkle::{LeafSet, LeafSums, RowHash};
use quorate_base::ring::Partition;
use quorate_store::{Family, KeyRange, MetaStore, StoreError, Visit, next_prefix};

use super::diff::{RowDigest, RowPage};
use super::message::TreeId;

/// The maximum size of a page in bytes.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// The maximum number of rows visited for one page.
const PAGE_ROWS_VISITED_MAX: usize = 50_000;

/// The highest replication factor that the flags of a stored row can encode.
const REPLICATION_FACTOR_MAX: u8 = 31;

/// A consistent snapshot of a partition's local Merkle trees.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Trees {
    /// The leaves of each non-empty tree.
    pub(super) sums: BTreeMap<TreeId, LeafSums>,
    /// The sum of those leaves for each replication factor.
    pub(super) totals: LeafTotals,
    /// The number of rows whose data is missing on this node.
    pub(super) missing: u64,
    /// The number of tombstones in each table that has any.
    pub(super) tombstones: BTreeMap<TableId, u64>,
}

/// Converts a wrapping counter to a row count. A negative counter is invalid and is treated as
/// zero.
fn to_count(sum: u128) -> u64 {
    u64::try_from(sum).unwrap_or(0)
}

/// Reads the Merkle trees of a partition.
pub(super) fn read_trees(meta: &dyn MetaStore, partition: Partition) -> Result<Trees, StoreError> {
    let mut trees = Trees::default();
    // The keys of trees start with a table number, and the keys of other sums with a word.
    let all_trees = KeyRange { start: Vec::new(), end: Some(vec![b' ']) };
    meta.scan(Family::Leaves, &all_trees, &mut |key, value| {
        let Some((table, n, found, sum)) = parse_sum_key(key) else { return Visit::Next };
        match found.cmp(&partition) {
            Ordering::Less => Visit::Seek(sums_prefix(table, n, partition).to_vec()),
            Ordering::Greater => {
                let next = n.checked_add(1).map(|n| sums_prefix(table, n, partition).to_vec());
                next.or_else(|| next_prefix(&[table.number()])).map_or(Visit::Stop, Visit::Seek)
            }
            Ordering::Equal => {
                let amount = quorate_store::decode_sum(value);
                match sum {
                    TreeEntry::Leaf(leaf) => {
                        trees.sums.entry(TreeId { table, n }).or_default().add(leaf, amount);
                        let total = trees.totals.entry(n).or_default();
                        *total = total.wrapping_add(amount);
                    }
                    TreeEntry::RowCounter(RowCounter::Missing) => trees.missing += to_count(amount),
                    TreeEntry::RowCounter(RowCounter::Tombstones) => {
                        let rows = trees.tombstones.entry(table).or_default();
                        *rows = rows.saturating_add(to_count(amount));
                    }
                }
                Visit::Next
            }
        }
    })?;
    trees.sums.retain(|_, sums| !sums.is_empty());
    trees.tombstones.retain(|_, rows| *rows > 0);
    Ok(trees)
}

/// Returns the number of rows in a partition whose data is flagged as missing on this node.
pub(super) fn read_missing(meta: &dyn MetaStore, partition: Partition) -> Result<u64, StoreError> {
    let mut missing = 0;
    for n in 1..=REPLICATION_FACTOR_MAX {
        let key =
            sum_key(TableId::Extents, n, partition, TreeEntry::RowCounter(RowCounter::Missing));
        let sum = meta.get(Family::Leaves, &key)?;
        missing += sum.map_or(0, |sum| to_count(quorate_store::decode_sum(&sum)));
    }
    Ok(missing)
}

/// Reads a page of the rows in `leaves`, starting at the key `from`.
pub(super) fn read_page(
    meta: &dyn MetaStore,
    keys: &KeyIntervals,
    tree: TreeId,
    leaves: &LeafSet,
    from: &[u8],
) -> Result<RowPage, StoreError> {
    let mut page = RowPage::default();
    let (mut visited, mut bytes) = (0, 0);
    scan_ranges(meta, tree.table.family(), &keys.stored_ranges(from), &mut |key, value| {
        let key = key.get(4..).unwrap_or_default();
        if visited >= PAGE_ROWS_VISITED_MAX || bytes >= PAGE_BYTES_MAX {
            page.next = Some(Bytes::copy_from_slice(key));
            return Visit::Stop;
        }
        visited += 1;
        let flags = RowFlags::of(value);
        let Some(hash) = hash_of(tree.table, key) else { return Visit::Next };
        if flags.n == tree.n && leaves.contains(hash.leaf()) {
            let row = RowDigest {
                key: Bytes::copy_from_slice(key),
                digest: digest_of(record_in(value)),
                missing: flags.missing,
            };
            bytes += row.encoded_size();
            page.rows.push(row);
        }
        Visit::Next
    })?;
    Ok(page)
}

pub(super) fn hash_of(table: TableId, key: &[u8]) -> Option<RowHash> {
    let (routing, sort) = key.split_at_checked(table.routing_length(key.len())?)?;
    Some(RowHash::of(routing, sort))
}

/// Returns the corrections to add to the stored Merkle sums of a table's partition so that they
/// match its rows. The corrections come from one snapshot. They remain valid under concurrent
/// writes, because each write changes a row and its sums together.
pub(super) fn compute_corrections(
    meta: &dyn MetaStore,
    (partition, table): (Partition, TableId),
    keys: &KeyIntervals,
) -> Result<Vec<(Bytes, u128)>, StoreError> {
    let rows = keys.stored_ranges(b"").into_iter();
    let mut ranges: Vec<(Family, KeyRange)> = rows.map(|range| (table.family(), range)).collect();
    ranges
        .extend((1..=REPLICATION_FACTOR_MAX).map(|n| {
            (Family::Leaves, KeyRange::prefix(sums_prefix(table, n, partition).to_vec()))
        }));
    let mut corrections: BTreeMap<(u8, TreeEntry), u128> = BTreeMap::new();
    meta.scan_together(&ranges, &mut |family, key, value| {
        if family == Family::Leaves {
            if let Some((_, n, _, sum)) = parse_sum_key(key) {
                let total = corrections.entry((n, sum)).or_default();
                *total = total.wrapping_sub(quorate_store::decode_sum(value));
            }
            return Visit::Next;
        }
        if let Some(hash) = hash_of(table, key.get(4..).unwrap_or_default()) {
            let n = RowFlags::of(value).n;
            for (sum, amount) in contributions(hash, value) {
                let total = corrections.entry((n, sum)).or_default();
                *total = total.wrapping_add(amount);
            }
        }
        Visit::Next
    })?;
    corrections.retain(|_, amount| *amount != 0);
    let keyed = corrections.into_iter();
    Ok(keyed.map(|((n, sum), amount)| (sum_key(table, n, partition, sum), amount)).collect())
}

/// Reads a page of the rows that belong to deleted buckets, starting at the key `from`. Each index
/// shard of another bucket costs one seek.
pub(super) fn read_deleted_buckets(
    meta: &dyn MetaStore,
    (keys, table): (&KeyIntervals, TableId),
    from: &[u8],
    is_bucket_deleted: &dyn Fn(&[u8]) -> bool,
) -> Result<SelectedRows, StoreError> {
    let mut page = SelectedRows::default();
    keys.scan_under(meta, (table.family(), &keys.home().to_be_bytes()), from, &mut |key, _| {
        if !page.admits(key) {
            return Visit::Stop;
        }
        let routing = table.routing_length(key.len()).and_then(|length| key.get(..length));
        let Some(routing) = routing else { return Visit::Next };
        if !is_bucket_deleted(routing) {
            return next_prefix(routing).map_or(Visit::Stop, Visit::Seek);
        }
        page.push(table, key);
        Visit::Next
    })?;
    Ok(page)
}
