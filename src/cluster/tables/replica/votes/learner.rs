//! The Paxos learner for fully replicated tables.
//!
//! Members act on their local copies of buckets and credentials. A local row is only that member's
//! vote, however, and an accepted value may be overruled. The last value known to be decided is
//! therefore stored next to the vote. The member acts on that value until it learns the new
//! decision from the proposer, from another member, or from a round of its own.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hooks::{RowWrite, WritePurpose};
use crate::tables::replica::local::Replica;
use crate::tables::replica::row_format::record_in;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::{RecordInfo, TableId};
use quorate_base::codec::decode_format;
use quorate_base::ring::Partition;
use quorate_store::{Batch, Family, KeyRange, RowUpdate, Rows, Visit};

use super::acceptor::{AcceptorRow, VoteRequest, put_votes, votes_key};

/// The rows whose local value is accepted but not known to be decided. The map goes from the sort
/// key to the last decided record, which is empty if there is none.
pub type UndecidedRows = BTreeMap<Bytes, Bytes>;

/// A member's contents of a fully replicated table.
#[derive(Clone, Debug, Default)]
pub struct TableSnapshot {
    /// The accepted records, by sort key.
    pub rows: BTreeMap<Bytes, Bytes>,
    /// The rows whose accepted record is not known to be decided.
    pub undecided: UndecidedRows,
}

impl TableSnapshot {
    /// Reads a consistent snapshot of a fully replicated table.
    ///
    /// # Errors
    /// Returns an error if storage fails or the acceptor state is corrupt.
    pub fn read(local: &Rows, table: TableId) -> Result<Self, ReplicationError> {
        Self::read_within(local, table, |start| KeyRange::prefix(start.to_vec()))
    }

    /// Reads like [`TableSnapshot::read`], but only the row with this sort key.
    ///
    /// # Errors
    /// Returns an error if storage fails or the acceptor state is corrupt.
    pub fn read_one(local: &Rows, table: TableId, sort: &[u8]) -> Result<Self, ReplicationError> {
        Self::read_within(local, table, |start| KeyRange {
            start: [start, sort].concat(),
            end: Some([start, sort, &[0]].concat()),
        })
    }

    /// Reads the rows in a key range. `range` builds the range from the prefix that precedes the
    /// sort keys.
    fn read_within(
        local: &Rows,
        table: TableId,
        range: impl Fn(&[u8]) -> KeyRange,
    ) -> Result<Self, ReplicationError> {
        let first = Partition(0).as_u32().to_be_bytes();
        // The routing key is empty, so the sort key directly follows the prefix.
        let (rows, votes) = (Bytes::copy_from_slice(&first), votes_key(table, &first));
        let ranges = [(table.family(), range(&rows)), (Family::Votes, range(&votes))];
        let (mut snapshot, mut corruption) = (Self::default(), None);
        local.meta().scan_together(&ranges, &mut |family, key, value| {
            if family != Family::Votes {
                let sort = key.get(rows.len()..).unwrap_or_default();
                let record = Bytes::copy_from_slice(record_in(value));
                snapshot.rows.insert(Bytes::copy_from_slice(sort), record);
                return Visit::Next;
            }
            let sort = key.get(votes.len()..).unwrap_or_default();
            match decode_format::<AcceptorRow>(value) {
                Ok(AcceptorRow { last_decided: Some(last_decided), .. }) => {
                    snapshot.undecided.insert(Bytes::copy_from_slice(sort), last_decided);
                }
                Ok(_) => {}
                Err(error) => corruption = Some(error),
            }
            Visit::Next
        })?;
        corruption.map_or(Ok(snapshot), |error| Err(error.into()))
    }

    /// Returns the records known to be decided, by sort key.
    #[must_use]
    pub fn decided(mut self) -> BTreeMap<Bytes, Bytes> {
        self.rows.extend(self.undecided);
        self.rows.retain(|_, record| !record.is_empty());
        self.rows
    }
}

/// Returns whether a write with this purpose carries a decided value.
fn is_decided(purpose: WritePurpose) -> bool {
    purpose == WritePurpose::Repair
}

/// Returns whether the write announces a decision for a fully replicated table.
pub(super) fn announces_decision(write: &RowWrite<'_>) -> bool {
    write.row.table.is_full_copy() && is_decided(write.purpose)
}

impl Replica {
    /// Returns the last decided record, which must be stored next to the vote when a new record
    /// replaces `local`. `info` describes the new record.
    pub(super) fn decision_to_retain(
        &self,
        vote_request: &VoteRequest<'_>,
        info: &RecordInfo,
        local: Option<&[u8]>,
        recorded: Option<Bytes>,
    ) -> Result<Option<Bytes>, ReplicationError> {
        if !vote_request.row.table.is_full_copy() || is_decided(vote_request.purpose) {
            return Ok(None);
        }
        let schema = self.schema(vote_request.row.table)?;
        let origin =
            local.map(|local| schema.record_info(local)).transpose()?.map(|local| local.origin);
        // A round that only rewrites the current value decides nothing new.
        if origin == Some(info.origin) {
            return Ok(recorded);
        }
        Ok(recorded.or_else(|| Some(local.map_or_else(Bytes::new, Bytes::copy_from_slice))))
    }

    /// Records a decided value that cannot be stored in the row because of a later accept or
    /// promise. Does nothing if a later decision is already known.
    pub(super) async fn record_decision(
        &self,
        row: &RowKey,
        partition: Partition,
        record: &Bytes,
    ) -> Result<(), ReplicationError> {
        let schema = self.schema(row.table)?;
        let ballot = schema.record_info(record)?.ballot;
        let key = row.stored(partition);
        let votes = votes_key(row.table, &key);
        self.rows.fetch(Family::Votes, &votes).await?;
        let recorded = self.rows.update(row.table.family(), key, |value| {
            let mut batch = Batch::new();
            let stored = self.rows.newest(Family::Votes, &votes)?;
            // If there is no acceptor state, the stored row is itself decided and is newer.
            if let Some(stored) = stored {
                let stored = decode_format::<AcceptorRow>(&stored)?;
                let local = || value.map(|value| Bytes::copy_from_slice(record_in(value)));
                let last_decided = stored
                    .last_decided
                    .clone()
                    .or_else(local)
                    .filter(|last_decided| !last_decided.is_empty());
                let last_decided = last_decided
                    .map(|last_decided| schema.record_info(&last_decided))
                    .transpose()?;
                if last_decided.is_none_or(|last_decided| last_decided.ballot < ballot) {
                    let last_decided = Some(record.clone());
                    put_votes(&mut batch, &votes, &AcceptorRow { last_decided, ..stored })?;
                }
            }
            Ok::<_, ReplicationError>(RowUpdate { batch, outcome: () })
        });
        recorded.await?
    }

    /// Reads a fully replicated table (see [`TableSnapshot::read`]).
    ///
    /// # Errors
    /// Returns an error if storage fails or the acceptor state is corrupt.
    pub fn full_copy(&self, table: TableId) -> Result<TableSnapshot, ReplicationError> {
        TableSnapshot::read(&self.rows, table)
    }

    /// Returns the tombstone that replaces `record`.
    ///
    /// # Errors
    /// Returns an error if the record is corrupt.
    pub fn tombstone_of(&self, table: TableId, record: &[u8]) -> Result<Bytes, ReplicationError> {
        Ok(self.schema(table)?.emptied(record)?)
    }
}
