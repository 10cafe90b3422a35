//! The reads that both sides make for a [journal search](super::journal_search): pages of the
//! journal, and samples of rows together with their leaves.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::tables::replica::digest::digest_of;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::journal;
use crate::tables::replica::key_intervals::KeyIntervals;
use crate::tables::replica::row_format::{
    RowFlags, TreeEntry, element_of, leaf_key, parse_sum_key, record_in, sums_prefix,
};
use crate::tables::replica::row_key::stored_key;
use quorate_base::env::UnixMillis;
use quorate_base::merkle::{LeafSet, LeafSums};
use quorate_base::ring::Partition;
use quorate_store::{Family, KeyRange, MetaStore, StoreError, Visit, decode_sum};

use super::diff::{RowDigest, RowPage};
use super::local::hash_of;
use super::message::TreeId;
use super::service::{PartitionScope, Repair};

/// The size in bytes after which a page of the journal ends with its current leaf.
const PAGE_BYTES: usize = 64 << 10;
/// The size in bytes at which a page of the journal ends even within a leaf.
const PAGE_BYTES_MAX: usize = 256 << 10;

/// Some rows of a tree and some of its leaves, from one snapshot.
#[derive(Debug, Default)]
pub(super) struct Sample {
    /// The requested rows that exist.
    pub(super) rows: RowPage,
    /// The sums of the requested leaves, minus the contributions of `rows`.
    pub(super) remainders: LeafSums,
}

fn read_sample(
    meta: &dyn MetaStore,
    (partition, tree): (Partition, TreeId),
    leaves: &LeafSet,
    keys: &BTreeSet<Bytes>,
) -> Result<Sample, StoreError> {
    let TreeId { table, n } = tree;
    let mut ranges = vec![(Family::Leaves, KeyRange::prefix(sums_prefix(table, n, partition)))];
    ranges.extend(keys.iter().map(|key| {
        let start = stored_key(partition, key, b"").to_vec();
        (table.family(), KeyRange { end: Some([&start[..], &[0]].concat()), start })
    }));
    let mut sample = Sample::default();
    meta.scan_together(&ranges, &mut |family, key, value| {
        if family == Family::Leaves {
            let Some((.., TreeEntry::Leaf(leaf))) = parse_sum_key(key) else { return Visit::Next };
            if leaves.contains(leaf) {
                sample.remainders.add(leaf, decode_sum(value));
            }
            return match leaves.first_after(leaf) {
                Some(next) if next.index() == leaf.index() + 1 => Visit::Next,
                Some(next) => Visit::Seek(leaf_key(table, n, partition, next).to_vec()),
                None => Visit::Stop,
            };
        }
        let (key, flags) = (key.get(4..).unwrap_or_default(), RowFlags::of(value));
        if let Some(hash) = hash_of(table, key)
            && flags.n == n
            && leaves.contains(hash.leaf())
        {
            sample.remainders.add(hash.leaf(), element_of(hash, value).wrapping_neg());
            let (key, digest) = (Bytes::copy_from_slice(key), digest_of(record_in(value)));
            sample.rows.rows.push(RowDigest { key, digest, missing: flags.missing });
        }
        Visit::Stop
    })?;
    Ok(sample)
}

fn read_journal(
    meta: &dyn MetaStore,
    (keys, tree): (&KeyIntervals, TreeId),
    leaves: &LeafSet,
    from: &[u8],
    cutoff: UnixMillis,
) -> Result<RowPage, StoreError> {
    let (mut page, mut bytes, mut last_leaf) = (RowPage::default(), 0, None);
    journal::scan(meta, (keys, tree.table), (leaves, from), &mut |position, entry| {
        if entry.has_expired(cutoff) {
            return true;
        }
        let leaf = journal::split_position(position).map(|(leaf, _)| leaf);
        let key = Bytes::copy_from_slice(position);
        if std::mem::replace(&mut last_leaf, leaf) != leaf && bytes >= PAGE_BYTES {
            page.next = leaf.map(|leaf| Bytes::copy_from_slice(&journal::start_of(leaf)));
        } else if bytes >= PAGE_BYTES_MAX {
            page.next = Some(key);
        } else {
            let row = RowDigest { key, digest: entry.digest, missing: entry.missing };
            bytes += row.encoded_size();
            page.rows.extend((entry.n == tree.n).then_some(row));
        }
        page.next.is_none()
    })?;
    Ok(page)
}

impl Repair {
    /// Reads these rows and leaves. Keys of other partitions, trees or leaves are ignored.
    pub(super) async fn sample(
        &self,
        scope: &PartitionScope,
        tree: TreeId,
        leaves: LeafSet,
        keys: Vec<Bytes>,
    ) -> Result<Sample, ReplicationError> {
        let (partition, bounds) = (scope.partition, scope.keys(tree.table));
        let keys: BTreeSet<Bytes> = keys.into_iter().filter(|key| bounds.contains(key)).collect();
        let read =
            self.rows().scan_with(move |meta| read_sample(meta, (partition, tree), &leaves, &keys));
        self.with_valid_leaves(scope, Box::pin(async { Ok(read.await?) })).await
    }

    /// Reads all leaves of one tree.
    pub(super) async fn read_leaves(
        &self,
        scope: &PartitionScope,
        tree: TreeId,
    ) -> Result<LeafSums, ReplicationError> {
        Ok(self.sample(scope, tree, LeafSet::all(), Vec::new()).await?.remainders)
    }

    /// Reads a page of the journal entries in `leaves`. The keys of the page are positions.
    pub(super) async fn journal_page(
        &self,
        scope: &PartitionScope,
        tree: TreeId,
        leaves: LeafSet,
        from: Bytes,
    ) -> Result<RowPage, ReplicationError> {
        let (keys, cutoff) = (scope.keys(tree.table), self.journal_cutoff(scope.partition));
        Ok(self
            .rows()
            .scan_with(move |meta| read_journal(meta, (&keys, tree), &leaves, &from, cutoff))
            .await?)
    }
}
