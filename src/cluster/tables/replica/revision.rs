//! In-place maintenance of stored records: a paged walk over this node's rows, and the replacement
//! of a record by a later revision of the same write (see
//! [`Record::revision`](super::table::Record::revision)).
//!
//! # Invariant
//! A revision keeps the record's version and replaces only the exact record that it was derived
//! from. It therefore cannot undo a concurrent write, restore a deleted row, or change a vote.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::ring::Partition;
use quorate_macros::boxed;
use quorate_store::{Batch, KeyRange, RowUpdate, Visit, next_prefix};

use super::digest::digest_of;
use super::error::ReplicationError;
use super::hooks::{RowWrite, WritePurpose};
use super::local::Replica;
use super::message::WireRowKey;
use super::row_format::{RowFlags, record_in};
use super::row_key::RowKey;
use super::table::{Presence, TableId};

/// The maximum number of rows that one page visits, including tombstones.
const PAGE_ROWS: usize = 1_024;
/// The total record size at which a page ends, in bytes.
const PAGE_BYTES: usize = 4 << 20;

/// A row on this node. It may be current, stale, or held as a hint for another node.
#[derive(Clone, Debug)]
pub struct LocalRow {
    /// The table and the key of the row.
    pub row: RowKey,
    /// The partition in which this node stores the row.
    pub partition: Partition,
    /// The row's replication factor.
    pub n: u8,
    /// The record in its stored format.
    pub record: Bytes,
}

impl LocalRow {
    /// Returns the record in a stored value, or `None` for a tombstone.
    #[must_use]
    pub fn live_record_in(value: &[u8]) -> Option<&[u8]> {
        (RowFlags::of(value).presence != Presence::Deleted).then(|| record_in(value))
    }

    fn parse(table: TableId, key: &[u8], value: &[u8]) -> Option<Self> {
        let (partition, rest) = key.split_first_chunk::<4>()?;
        Some(Self {
            row: RowKey::parse(table, &Bytes::copy_from_slice(rest))?,
            partition: Partition::from_be_bytes(*partition),
            n: RowFlags::of(value).n,
            record: Bytes::copy_from_slice(record_in(value)),
        })
    }

    /// Returns the revision that replaces this row's record with `record`.
    pub fn revision(&self, record: Bytes) -> Revision {
        let (row, partition) = (WireRowKey::of(&self.row), self.partition.as_u32());
        Revision { row, partition, replaces: digest_of(&self.record), record }
    }
}

/// One page of a walk over a table.
#[derive(Debug, Default)]
pub struct LocalPage {
    /// The rows in key order, without tombstones.
    pub rows: Vec<LocalRow>,
    /// The stored key at which the next page starts; `None` at the end of the table.
    pub next: Option<Bytes>,
}

/// A later revision of a record, and the digest of the record that it replaces.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Revision {
    row: WireRowKey,
    partition: u32,
    #[serde(with = "serde_bytes")]
    replaces: [u8; 16],
    /// The record in its stored format.
    pub record: Bytes,
}

/// Returns the step that skips a stored key whose routing key lacks the prefix `routing`, or `None`
/// if the key has that prefix.
fn skip_to(routing: &[u8], key: &[u8]) -> Option<Visit> {
    let (partition, rest) = key.split_first_chunk::<4>()?;
    if rest.starts_with(routing) {
        return None;
    }
    if rest < routing {
        return Some(Visit::Seek([&partition[..], routing].concat()));
    }
    Some(next_prefix(partition).map_or(Visit::Stop, Visit::Seek))
}

impl Replica {
    /// Reads a page of this node's rows of `table` across all partitions, starting at the stored
    /// key `from`. Only rows whose routing key starts with `routing` are returned.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    #[boxed]
    pub async fn local_page(
        &self,
        table: TableId,
        routing: Bytes,
        from: &[u8],
    ) -> Result<LocalPage, ReplicationError> {
        let range = KeyRange { start: from.to_vec(), end: None };
        let page = self.rows.scan_with(move |meta| {
            let (mut page, mut visited, mut bytes) = (LocalPage::default(), 0, 0);
            meta.scan(table.family(), &range, &mut |key, value| {
                if visited >= PAGE_ROWS || bytes >= PAGE_BYTES {
                    page.next = Some(Bytes::copy_from_slice(key));
                    return Visit::Stop;
                }
                visited += 1;
                if let Some(skip) = skip_to(&routing, key) {
                    return skip;
                }
                if RowFlags::of(value).presence != Presence::Deleted {
                    bytes += value.len();
                    page.rows.extend(LocalRow::parse(table, key, value));
                }
                Visit::Next
            })?;
            Ok(page)
        });
        Ok(page.await?)
    }

    /// Stores a revision durably if the row still holds the record that it replaces. Returns
    /// whether it was stored.
    ///
    /// # Errors
    /// Returns an error if storage fails, a record is corrupt, or the table's write hook rejects
    /// the change.
    #[boxed]
    pub async fn revise(&self, revision: &Revision) -> Result<bool, ReplicationError> {
        let (row, partition) = (revision.row.clone().key(), Partition(revision.partition));
        let (schema, key) = (self.schema(row.table)?, row.stored(partition));
        let (record, inline) = (&revision.record, Bytes::new());
        let revised = self.rows.update(row.table.family(), key.clone(), |value| {
            let is_replaced = |local: &&[u8]| digest_of(record_in(local)) == revision.replaces;
            let Some(local) = value.filter(is_replaced) else {
                return Ok(RowUpdate { batch: Batch::new(), outcome: false });
            };
            let write = RowWrite {
                row: &row,
                partition,
                n: RowFlags::of(local).n,
                purpose: WritePurpose::Repair,
                record,
                inline: &inline,
                epoch: None,
            };
            let merged = schema.merge(Some(record_in(local)), record)?.merged;
            let incoming = (record, schema.record_info(record)?.written_at());
            let prepared = self.prepare_change(&write, &key, value, incoming, merged)?;
            let outcome = prepared.changed.is_some();
            Ok::<_, ReplicationError>(RowUpdate { batch: prepared.batch, outcome })
        });
        revised.await?
    }
}

#[cfg(test)]
mod tests {
    use super::skip_to;
    use quorate_store::Visit;

    #[test]
    fn a_walk_seeks_to_the_routing_prefix_in_each_partition() {
        assert_eq!(skip_to(b"m", b"\0\0\0\x07mkey"), None);
        assert_eq!(skip_to(b"", b"\0\0\0\x07akey"), None);
        assert_eq!(skip_to(b"m", b"\0\0\0\x07akey"), Some(Visit::Seek(b"\0\0\0\x07m".to_vec())));
        assert_eq!(skip_to(b"m", b"\0\0\0\x07zkey"), Some(Visit::Seek(b"\0\0\0\x08".to_vec())));
    }
}
