//! The Paxos learner for fully replicated tables.
//!
//! Members act on their local copies of buckets and credentials. A local row is only that member's
//! vote, however, and an accepted value may be overruled. The last value known to be decided is
//! therefore stored next to the vote. The member acts on that value until it learns the new
//! decision from the proposer, from another member, or from a round of its own.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::codec::decode_format;
use crate::env::mutation::{Mutation, is_planted};
use crate::replication::copy::companion::{Purpose, RowWrite};
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::replica::Replica;
use crate::replication::copy::stored::record_in;
use crate::replication::copy::table::{RecordFacts, RowKey, TableId};
use crate::ring::Partition;
use crate::store::{Batch, Family, KeyRange, RowUpdate, Rows, Visit};

use super::acceptor::{VotesRow, Voting, put_votes, votes_key};

/// The rows whose local value is accepted but not known to be decided. The map goes from the sort
/// key to the last decided record, which is empty if there is none.
pub type Undecided = BTreeMap<Bytes, Bytes>;

/// A member's contents of a fully replicated table.
#[derive(Clone, Debug, Default)]
pub struct FullCopyRows {
    /// The accepted records, by sort key.
    pub rows: BTreeMap<Bytes, Bytes>,
    /// The rows whose accepted record is not known to be decided.
    pub undecided: Undecided,
}

impl FullCopyRows {
    /// Reads a consistent snapshot of a fully replicated table.
    ///
    /// # Errors
    /// Returns an error if storage fails or the acceptor state is corrupt.
    pub fn read(held: &Rows, table: TableId) -> Result<Self, ReplicationError> {
        Self::read_within(held, table, |start| KeyRange::prefix(start.to_vec()))
    }

    /// Reads like [`FullCopyRows::read`], but only the row with this sort key.
    ///
    /// # Errors
    /// Returns an error if storage fails or the acceptor state is corrupt.
    pub fn read_one(held: &Rows, table: TableId, sort: &[u8]) -> Result<Self, ReplicationError> {
        Self::read_within(held, table, |start| KeyRange {
            start: [start, sort].concat(),
            end: Some([start, sort, &[0]].concat()),
        })
    }

    /// Reads the rows in a key range. `range` builds the range from the prefix that precedes the
    /// sort keys.
    fn read_within(
        held: &Rows,
        table: TableId,
        range: impl Fn(&[u8]) -> KeyRange,
    ) -> Result<Self, ReplicationError> {
        let first = Partition(0).as_u32().to_be_bytes();
        // The routing key is empty, so the sort key directly follows the prefix.
        let (rows, votes) = (Bytes::copy_from_slice(&first), votes_key(table, &first));
        let ranges = [(table.family(), range(&rows)), (Family::Votes, range(&votes))];
        let (mut copy, mut damaged) = (Self::default(), None);
        held.meta().scan_together(&ranges, &mut |family, key, value| {
            if family != Family::Votes {
                let sort = key.get(rows.len()..).unwrap_or_default();
                let record = Bytes::copy_from_slice(record_in(value));
                copy.rows.insert(Bytes::copy_from_slice(sort), record);
                return Visit::Next;
            }
            let sort = key.get(votes.len()..).unwrap_or_default();
            match decode_format::<VotesRow>(value) {
                Ok(VotesRow { known: Some(known), .. }) => {
                    copy.undecided.insert(Bytes::copy_from_slice(sort), known);
                }
                Ok(_) => {}
                Err(error) => damaged = Some(error),
            }
            Visit::Next
        })?;
        damaged.map_or(Ok(copy), |error| Err(error.into()))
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
fn is_decided(purpose: Purpose) -> bool {
    purpose == Purpose::Repair
}

/// Returns whether the write announces a decision for a fully replicated table.
pub(super) fn is_told_of(write: &RowWrite<'_>) -> bool {
    write.row.table.is_full_copy() && is_decided(write.purpose)
}

impl Replica {
    /// Returns the last decided record to store next to a vote, when the record described by
    /// `facts` replaces `held`.
    pub(super) fn known_beside(
        &self,
        voting: &Voting<'_>,
        facts: &RecordFacts,
        held: Option<&[u8]>,
        noted: Option<Bytes>,
    ) -> Result<Option<Bytes>, ReplicationError> {
        let acts_on_votes = is_planted(Mutation::ActOnVotes);
        if !voting.row.table.is_full_copy() || is_decided(voting.purpose) || acts_on_votes {
            return Ok(None);
        }
        let schema = self.schema(voting.row.table)?;
        let origin = held.map(|held| schema.facts(held)).transpose()?.map(|held| held.origin);
        // A round that only rewrites the current value decides nothing new.
        if origin == Some(facts.origin) {
            return Ok(noted);
        }
        Ok(noted.or_else(|| Some(held.map_or_else(Bytes::new, Bytes::copy_from_slice))))
    }

    /// Records a decided value that a later accept or a promise keeps out of the row. Does nothing
    /// if a later decision is already known.
    pub(super) async fn note_decided(
        &self,
        row: &RowKey,
        partition: Partition,
        record: &Bytes,
    ) -> Result<(), ReplicationError> {
        let schema = self.schema(row.table)?;
        let ballot = schema.facts(record)?.ballot;
        let key = row.stored(partition);
        let votes = votes_key(row.table, &key);
        self.rows.fetch(Family::Votes, &votes).await?;
        let noted = self.rows.update(row.table.family(), key, |value| {
            let mut batch = Batch::new();
            let stored = self.rows.newest(Family::Votes, &votes)?;
            // If there is no acceptor state, the stored row is itself decided and is newer.
            if let Some(stored) = stored {
                let stored = decode_format::<VotesRow>(&stored)?;
                let held = || value.map(|value| Bytes::copy_from_slice(record_in(value)));
                let known = stored.known.clone().or_else(held).filter(|known| !known.is_empty());
                let known = known.map(|known| schema.facts(&known)).transpose()?;
                if known.is_none_or(|known| known.ballot < ballot) {
                    let known = Some(record.clone());
                    put_votes(&mut batch, &votes, &VotesRow { known, ..stored })?;
                }
            }
            Ok::<_, ReplicationError>(RowUpdate { batch, outcome: () })
        });
        noted.await?
    }

    /// Reads a fully replicated table (see [`FullCopyRows::read`]).
    ///
    /// # Errors
    /// Returns an error if storage fails or the acceptor state is corrupt.
    pub fn full_copy(&self, table: TableId) -> Result<FullCopyRows, ReplicationError> {
        FullCopyRows::read(&self.rows, table)
    }

    /// Returns the tombstone that replaces `record`.
    ///
    /// # Errors
    /// Returns an error if the record is corrupt.
    pub fn tombstone_of(&self, table: TableId, record: &[u8]) -> Result<Bytes, ReplicationError> {
        Ok(self.schema(table)?.emptied(record)?)
    }
}
