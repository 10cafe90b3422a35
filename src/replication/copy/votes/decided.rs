//! What this member knows to be decided of the tables that every member keeps whole.
//!
//! Members act on buckets and credentials by their own copies, and a member's copy of a row is its vote: what
//! it accepted may be overruled. So beside such a vote lies what was known to be decided before, and the
//! member acts on that until it is told of the decision: by who made it, by another member that knows, or by a
//! round of its own.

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
use crate::store::{Batch, Decided, Family, KeyRange, Rows, Visit};

use super::acceptor::{VotesRow, Voting, put_votes, votes_key};

/// Rows whose copy here is a vote of which nothing more was heard, by sort key, each with the record that is
/// known to be decided; that is empty if there is none.
pub type Undecided = BTreeMap<Bytes, Bytes>;

/// All that a member holds of such a table.
#[derive(Clone, Debug, Default)]
pub struct FullCopyRows {
    /// What it accepted, by sort key.
    pub rows: BTreeMap<Bytes, Bytes>,
    /// Those of them of which it does not know that they are decided.
    pub undecided: Undecided,
}

impl FullCopyRows {
    /// All that this member holds of such a table, as of one moment.
    ///
    /// # Errors
    /// If storage fails or votes are damaged.
    pub fn read(held: &Rows, table: TableId) -> Result<Self, ReplicationError> {
        Self::read_within(held, table, |start| KeyRange::prefix(start.to_vec()))
    }

    /// As [`FullCopyRows::read`], of the row that has this sort key.
    ///
    /// # Errors
    /// If storage fails or votes are damaged.
    pub fn read_one(held: &Rows, table: TableId, sort: &[u8]) -> Result<Self, ReplicationError> {
        Self::read_within(held, table, |start| KeyRange {
            start: [start, sort].concat(),
            end: Some([start, sort, &[0]].concat()),
        })
    }

    /// `range` tells the keys that are wanted by what stands before their sort keys.
    fn read_within(
        held: &Rows,
        table: TableId,
        range: impl Fn(&[u8]) -> KeyRange,
    ) -> Result<Self, ReplicationError> {
        let first = Partition(0).as_u32().to_be_bytes();
        // An empty routing key stands before the sort key.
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

    /// What it knows to be decided, by sort key.
    #[must_use]
    pub fn decided(mut self) -> BTreeMap<Bytes, Bytes> {
        self.rows.extend(self.undecided);
        self.rows.retain(|_, record| !record.is_empty());
        self.rows
    }
}

/// Whether a record comes because a round decided it.
fn is_decided(purpose: Purpose) -> bool {
    purpose == Purpose::Repair
}

/// Whether this is about a table on whose decisions members act by themselves.
pub(super) fn is_told_of(write: &RowWrite<'_>) -> bool {
    write.row.table.is_full_copy() && is_decided(write.purpose)
}

impl Replica {
    /// What lies beside a vote for the record of `facts`, which takes the place of `held`.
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
        // A round that writes what stands once more decides nothing new.
        if origin == Some(facts.origin) {
            return Ok(noted);
        }
        Ok(noted.or_else(|| Some(held.map_or_else(Bytes::new, Bytes::copy_from_slice))))
    }

    /// Notes a decision beside a later vote, or one that keeps it out, unless a later decision is known.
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
            // Without votes beside it, what is held is decided, and later.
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
            Ok::<_, ReplicationError>(Decided { batch, outcome: () })
        });
        noted.await?
    }

    /// As [`FullCopyRows::read`].
    ///
    /// # Errors
    /// If storage fails or votes are damaged.
    pub fn full_copy(&self, table: TableId) -> Result<FullCopyRows, ReplicationError> {
        FullCopyRows::read(&self.rows, table)
    }

    /// The record that says that a row is gone, in place of `record`.
    ///
    /// # Errors
    /// If the record is damaged.
    pub fn tombstone_of(&self, table: TableId, record: &[u8]) -> Result<Bytes, ReplicationError> {
        Ok(self.schema(table)?.emptied(record)?)
    }
}
