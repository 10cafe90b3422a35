//! Transfer of Paxos promises to a joining replica. Without them, the joining replica could accept
//! ballots that the outgoing replicas had promised to reject.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::decode_format;
use crate::consensus::Ballot;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::noted_rows::Contested;
use crate::replication::copy::replica::Replica;
use crate::replication::copy::stored::{RowFlags, record_in};
use crate::replication::copy::table::{RowKey, TableId};
use crate::replication::copy::tenures::EVERYBODY;
use crate::ring::Partition;
use crate::seats::Vote;
use crate::store::{Batch, Family, KeyRange, RowUpdate, Visit};

use super::acceptor::{VotesRow, put_votes, votes_key};

/// The maximum number of acceptor rows per message.
const PAGE: usize = 1_024;

/// A replica's promise for a row, where the promised ballot is above the accepted ballot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ToldVote {
    #[serde(rename = "t")]
    pub(crate) table: TableId,
    /// The routing key and sort key in their stored form.
    #[serde(rename = "k")]
    pub(crate) key: Bytes,
    #[serde(rename = "p")]
    pub(crate) promised: Ballot,
    #[serde(rename = "a")]
    pub(crate) accepted: Option<Ballot>,
}

/// A page of promises, and the key at which to continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ToldVotes {
    #[serde(rename = "v")]
    pub(crate) votes: Vec<ToldVote>,
    #[serde(rename = "n")]
    pub(crate) next: Option<Bytes>,
}

/// A promise read from [`Family::Votes`].
struct Promise {
    table: TableId,
    key: Bytes,
    promised: Ballot,
}

impl Promise {
    fn parse(key: &[u8], value: &[u8], home: Partition) -> Option<Self> {
        let (number, rest) = key.get(4..)?.split_first()?;
        let table = TableId::from_number(*number)?;
        let promised = decode_format::<VotesRow>(value).ok()?.promised;
        let is_meant = table.is_full_copy() == (home == EVERYBODY);
        is_meant.then(|| Self { table, key: Bytes::copy_from_slice(rest), promised })
    }
}

/// Returns the partition that stores the rows of `home`. Fully replicated tables are stored in
/// partition 0.
const fn place_of(home: Partition) -> Partition {
    if home.as_u32() == EVERYBODY.as_u32() { Partition(0) } else { home }
}

impl Replica {
    /// Returns a page of this node's promises for a partition or for the fully replicated tables,
    /// starting at the key `from`.
    ///
    /// # Errors
    /// Returns an error if storage fails or a record is corrupt.
    pub(in crate::replication) async fn promises(
        &self,
        home: Partition,
        from: Bytes,
    ) -> Result<ToldVotes, ReplicationError> {
        let prefix = place_of(home).to_be_bytes();
        let start = if from.is_empty() { prefix.to_vec() } else { from.to_vec() };
        let page = self.rows.scan_with(move |meta| {
            let (mut found, mut next, mut seen) = (Vec::new(), None, 0);
            let range = KeyRange { start, end: crate::store::next_prefix(&prefix) };
            meta.scan(Family::Votes, &range, &mut |key, value| {
                if seen == PAGE {
                    next = Some(Bytes::copy_from_slice(key));
                    return Visit::Stop;
                }
                seen += 1;
                found.extend(Promise::parse(key, value, home));
                Visit::Next
            })?;
            Ok((found, next))
        });
        let (found, next) = page.await?;
        let mut votes = Vec::new();
        for Promise { table, key, promised } in found {
            let stored = [&prefix[..], &key[..]].concat().into();
            let held = self.rows.fetch(table.family(), &stored).await?;
            let accepted = held.map(|held| {
                self.schema(table)?.facts(record_in(&held)).map_err(ReplicationError::from)
            });
            let accepted = accepted.transpose()?.map(|facts| facts.ballot);
            if Some(promised) > accepted {
                votes.push(ToldVote { table, key, promised, accepted });
            }
        }
        Ok(ToldVotes { votes, next })
    }

    /// Adopts another replica's promise. Returns false if the two acceptor states cannot be
    /// combined into one vote. The caught-up replicas must then rewrite the row first.
    ///
    /// # Errors
    /// Returns an error if storage fails or a record is corrupt.
    pub(in crate::replication) async fn take_promise(
        &self,
        home: Partition,
        told: &ToldVote,
    ) -> Result<bool, ReplicationError> {
        let partition = place_of(home);
        let Some(row) = RowKey::parse(told.table, &told.key) else { return Ok(true) };
        let (key, schema) = (row.stored(partition), self.schema(told.table)?);
        let votes = votes_key(told.table, &key);
        self.rows.fetch(Family::Votes, &votes).await?;
        let taken = self.rows.update(told.table.family(), key.clone(), |value| {
            let mut batch = Batch::new();
            let stored = self.rows.newest(Family::Votes, &votes)?;
            let stored = stored.map(|votes| decode_format::<VotesRow>(&votes)).transpose()?;
            let held = value.map(record_in);
            let accepted = held.map(|held| schema.facts(held)).transpose()?.map(|held| held.ballot);
            let promised = stored.as_ref().map_or(Ballot::NONE, |votes| votes.promised);
            let own = Vote { accepted, promised: promised.max(accepted.unwrap_or(Ballot::NONE)) };
            let theirs = Vote { accepted: told.accepted, promised: told.promised };
            if !own.agrees(theirs) {
                if let (Some(value), Some(held)) = (value, held) {
                    let tombstone = schema.emptied(held)?;
                    let n = RowFlags::of(value).n;
                    self.contested.note(&row, Contested { partition, n, tombstone });
                }
                return Ok(RowUpdate { batch, outcome: false });
            }
            if told.promised > own.promised {
                let (trail, known) =
                    stored.map(|votes| (votes.trail, votes.known)).unwrap_or_default();
                put_votes(&mut batch, &votes, &VotesRow { promised: told.promised, trail, known })?;
            }
            Ok::<_, ReplicationError>(RowUpdate { batch, outcome: true })
        });
        taken.await?
    }
}
