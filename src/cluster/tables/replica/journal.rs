//! The repair journal, which lists the rows that have changed since their partition was last
//! verified, by Merkle leaf. An exchange uses it to find the rows behind a differing leaf.
//!
//! The journal only suggests rows. The leaf sums decide whether those rows are the whole
//! difference, so a missing or wrong entry costs a scan and nothing else. Entries are stored by
//! home, like rows, so that they remain valid after a split.
//!
//! A permanent index of all rows by leaf would store every key twice, and a thousand missed writes
//! would still touch most leaves.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use quorate_base::env::UnixMillis;
use quorate_base::merkle::{Leaf, LeafSet, RowHash};
use quorate_base::ring::{Layout, Partition};
use quorate_store::{Family, KeyRange, MetaStore, RowExpiry, StoreError, Visit, next_prefix};

use super::digest::digest_of;
use super::key_intervals::KeyIntervals;
use super::row_format::{RowFlags, record_in};
use super::row_key::{RowKey, partition_in};
use super::table::TableId;

/// The key prefix in [`Family::Local`]. The table, the home and the entry's *position* follow it.
/// A position consists of the big-endian leaf number and the row key.
const PREFIX: &[u8] = b"journal|";

/// The last change of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tables) struct JournalEntry {
    /// The replication factor of the row.
    pub(in crate::tables) n: u8,
    /// Whether the row's data is missing on this node. Such an entry never expires, because the
    /// row's leaf differs from that of other replicas until the data is restored.
    pub(in crate::tables) missing: bool,
    /// The time of the change on this node's clock.
    pub(in crate::tables) time: UnixMillis,
    /// The digest of the record, or zeros if the row was removed.
    pub(in crate::tables) digest: [u8; 16],
}

impl JournalEntry {
    /// Returns the entry for a row that now has this stored value.
    pub(super) fn written(value: &[u8], time: UnixMillis) -> Self {
        let RowFlags { n, missing, .. } = RowFlags::of(value);
        Self { n, missing, time, digest: digest_of(record_in(value)) }
    }

    /// Returns the entry for a removed row with replication factor `n`.
    pub(super) const fn removed(n: u8, time: UnixMillis) -> Self {
        Self { n, missing: false, time, digest: [0; 16] }
    }

    /// Returns whether the entry has expired, given the cutoff of its partition.
    pub(in crate::tables) fn has_expired(self, cutoff: UnixMillis) -> bool {
        !self.missing && self.time < cutoff
    }

    pub(super) fn encode(self) -> Vec<u8> {
        [&[self.n, u8::from(self.missing)][..], &self.time.0.to_le_bytes(), &self.digest].concat()
    }

    /// Decodes an entry. A malformed entry belongs to no tree and has expired.
    pub(super) fn decode(value: &[u8]) -> Self {
        let parse = || {
            let (&[n, missing], rest) = value.split_first_chunk::<2>()?;
            let (time, digest) = rest.split_first_chunk::<8>()?;
            let time = UnixMillis(u64::from_le_bytes(*time));
            Some(Self { n, missing: missing == 1, time, digest: digest.try_into().ok()? })
        };
        parse().unwrap_or(Self::removed(0, UnixMillis(0)))
    }
}

/// The times before which entries have expired.
pub(in crate::tables) struct JournalCutoffs {
    pub(in crate::tables) layout: Arc<Layout>,
    /// The cutoff of each partition of which this node is a replica.
    pub(in crate::tables) owned: BTreeMap<Partition, UnixMillis>,
    /// The cutoff of all other partitions.
    pub(in crate::tables) others: UnixMillis,
}

impl JournalCutoffs {
    fn partition_of(&self, stored_key: &[u8]) -> Option<Partition> {
        let (table_and_home, position) =
            stored_key.strip_prefix(PREFIX)?.split_first_chunk::<5>()?;
        let (table, (_, key)) =
            (TableId::from_number(table_and_home[0])?, split_position(position)?);
        let (routing, sort) = key.split_at_checked(table.routing_length(key.len())?)?;
        Some(partition_in(&self.layout, table, routing, sort))
    }
}

impl RowExpiry for JournalCutoffs {
    fn prefix(&self) -> &'static [u8] {
        PREFIX
    }

    fn has_expired(&self, key: &[u8], value: &[u8]) -> bool {
        let owned = self.partition_of(key).and_then(|partition| self.owned.get(&partition));
        JournalEntry::decode(value).has_expired(*owned.unwrap_or(&self.others))
    }
}

/// Returns the stored key of the entry at `position`.
fn key_at(table: TableId, partition: Partition, position: &[u8]) -> Vec<u8> {
    [PREFIX, &[table.number()], &partition.home().to_be_bytes(), position].concat()
}

/// Returns the stored key of a row's entry.
pub(super) fn key_of(row: &RowKey, hash: RowHash, partition: Partition) -> Bytes {
    let leaf = start_of(hash.leaf());
    let home = partition.home().to_be_bytes();
    [PREFIX, &[row.table.number()], &home, &leaf, &row.routing, &row.sort].concat().into()
}

/// Returns the position that precedes all entries of a leaf.
pub(in crate::tables) const fn start_of(leaf: Leaf) -> [u8; 2] {
    leaf.number().to_be_bytes()
}

/// Splits a position into its leaf and its row key.
pub(in crate::tables) fn split_position(position: &[u8]) -> Option<(Leaf, &[u8])> {
    let (leaf, key) = position.split_first_chunk::<2>()?;
    Some((Leaf::new(u16::from_be_bytes(*leaf))?, key))
}

/// Passes the position and contents of a partition's entries in `leaves` to `visit`, starting at
/// the position `from`. The scan continues for as long as `visit` returns true.
pub(in crate::tables) fn scan(
    meta: &dyn MetaStore,
    (keys, table): (&KeyIntervals, TableId),
    (leaves, from): (&LeafSet, &[u8]),
    visit: &mut dyn FnMut(&[u8], JournalEntry) -> bool,
) -> Result<(), StoreError> {
    let Some(first_key) = keys.first_from(b"") else { return Ok(()) };
    let prefix = key_at(table, keys.home(), b"");
    let seek = |leaf: Leaf, key: &[u8]| Visit::Seek([&prefix[..], &start_of(leaf), key].concat());
    let range = KeyRange { start: [&prefix[..], from].concat(), end: next_prefix(&prefix) };
    meta.scan(Family::Local, &range, &mut |key, value| {
        let position = key.get(prefix.len()..).unwrap_or_default();
        let Some((leaf, key)) = split_position(position) else { return Visit::Next };
        match keys.first_from(key).filter(|_| leaves.contains(leaf)) {
            None => leaves.first_after(leaf).map_or(Visit::Stop, |next| seek(next, first_key)),
            Some(next) if next != key => seek(leaf, next),
            Some(_) if visit(position, JournalEntry::decode(value)) => Visit::Next,
            Some(_) => Visit::Stop,
        }
    })
}
