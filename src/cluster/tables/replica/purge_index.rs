//! The indexes from which a purge learns what it may remove, so that it reads no live rows.
//!
//! An entry is written in the batch of its row. It only schedules work: the purge judges each row
//! by the row itself. Entries are stored by home, like rows, so they remain valid after a split.

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::ring::Partition;
use quorate_store::{Family, KeyRange, MetaStore, StoreError, Visit};

use super::key_intervals::KeyIntervals;
use super::row_key::RowKey;
use super::table::TableId;

/// The maximum number of rows in a page.
const PAGE_ROWS_MAX: usize = 512;
/// The maximum number of keys visited for one page.
const PAGE_VISITS_MAX: usize = 50_000;

/// A page of the rows that a scan has selected.
#[derive(Default)]
pub(in crate::tables) struct SelectedRows {
    pub(in crate::tables) rows: Vec<RowKey>,
    /// The position at which the next page starts, or `None` if this is the last page.
    pub(in crate::tables) next: Option<Bytes>,
    visited: usize,
}

impl SelectedRows {
    /// Counts a visit to `position`. If the page is full, ends it there and returns false.
    pub(in crate::tables) fn admits(&mut self, position: &[u8]) -> bool {
        self.visited += 1;
        if self.visited > PAGE_VISITS_MAX || self.rows.len() >= PAGE_ROWS_MAX {
            self.next = Some(Bytes::copy_from_slice(position));
        }
        self.next.is_none()
    }

    /// Adds the row with this routing key and sort key.
    pub(in crate::tables) fn push(&mut self, table: TableId, key: &[u8]) {
        self.rows.extend(RowKey::parse(table, &Bytes::copy_from_slice(key)));
    }
}

/// An index in [`Family::Local`]. A key consists of the index's name, the table and the row's
/// stored key. The value is the time that the purge watermark must reach.
#[derive(Clone, Copy, Debug)]
pub(in crate::tables) enum PurgeIndex {
    /// The rows that are tombstones.
    Tombstones,
    /// The keys that have a Paxos promise but no record.
    Promises,
}

impl PurgeIndex {
    /// Returns the key of the entry for the row with this stored key.
    pub(super) fn key(self, table: TableId, stored_key: &[u8]) -> Bytes {
        let name: &[u8] = match self {
            Self::Tombstones => b"tombstone|",
            Self::Promises => b"promise|",
        };
        [name, &[table.number()], stored_key].concat().into()
    }

    /// Encodes the value of an entry.
    pub(super) fn value(time: HybridTime) -> Bytes {
        Bytes::copy_from_slice(&time.0.to_le_bytes())
    }

    fn prefix(self, table: TableId, home: Partition) -> Bytes {
        self.key(table, &home.to_be_bytes())
    }

    /// Returns the key ranges of a partition's entries.
    pub(in crate::tables) fn ranges(self, keys: &KeyIntervals, table: TableId) -> Vec<KeyRange> {
        keys.under(&self.prefix(table, keys.home()), b"")
    }

    /// Reads a page of the rows whose entries are malformed, or are at or below `watermark`.
    pub(in crate::tables) fn read_due(
        self,
        meta: &dyn MetaStore,
        (keys, table): (&KeyIntervals, TableId),
        from: &[u8],
        watermark: HybridTime,
    ) -> Result<SelectedRows, StoreError> {
        let (mut page, prefix) = (SelectedRows::default(), self.prefix(table, keys.home()));
        keys.scan_under(meta, (Family::Local, &prefix), from, &mut |key, value| {
            if !page.admits(key) {
                return Visit::Stop;
            }
            if value.try_into().map_or(0, u64::from_le_bytes) <= watermark.0 {
                page.push(table, key);
            }
            Visit::Next
        })?;
        Ok(page)
    }
}
