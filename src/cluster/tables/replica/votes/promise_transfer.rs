//! Transfer of Paxos promises to a joining replica. Without them, the joining replica could accept
//! ballots that the outgoing replicas had promised to reject.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::tables::replica::catch_up::METADATA_PARTITION;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::key_intervals::scan_ranges;
use crate::tables::replica::local::Replica;
use crate::tables::replica::repair_queue::ContestedRow;
use crate::tables::replica::row_format::{RowFlags, record_in};
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::TableId;
use quorate_base::codec::decode_format;
use quorate_base::consensus::Ballot;
use quorate_base::reconfiguration::Vote;
use quorate_base::ring::Partition;
use quorate_store::{Batch, Family, KeyRange, RowUpdate, Visit};

use super::acceptor::{AcceptorRow, put_votes, votes_key};
use super::idle_promises::index_promise;

/// The maximum number of acceptor rows per message.
const PAGE_ROWS: usize = 1_024;

/// A replica's promise for a row, where the promised ballot is above the accepted ballot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransferredPromise {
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
pub(crate) struct PromisePage {
    #[serde(rename = "v")]
    pub(crate) votes: Vec<TransferredPromise>,
    #[serde(rename = "n")]
    pub(crate) next: Option<Bytes>,
}

/// The reason for which a replica reads the promises of another one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::tables) enum PromiseUse {
    Adopt,
    /// The values are not merged yet, and an adopted promise would block them.
    FindConflicts,
}

/// A promise read from [`Family::Votes`].
struct Promise {
    table: TableId,
    key: Bytes,
    promised: Ballot,
}

impl Promise {
    fn parse(key: &[u8], value: &[u8], scope: Partition) -> Option<Self> {
        let (number, rest) = key.get(4..)?.split_first()?;
        let table = TableId::from_number(*number)?;
        let promised = decode_format::<AcceptorRow>(value).ok()?.promised;
        let is_in_scope = table.is_full_copy() == (scope == METADATA_PARTITION);
        is_in_scope.then(|| Self { table, key: Bytes::copy_from_slice(rest), promised })
    }
}

/// Returns the partition that stores the rows of `scope`. Fully replicated tables are stored in
/// partition 0.
const fn storage_partition(scope: Partition) -> Partition {
    if scope.as_u32() == METADATA_PARTITION.as_u32() { Partition(0) } else { scope }
}

impl Replica {
    /// Returns a page of this node's promises for a partition or for the fully replicated tables,
    /// starting at the key `from`.
    ///
    /// # Errors
    /// Returns an error if storage fails or a record is corrupt.
    pub(in crate::tables) async fn promises(
        &self,
        scope: Partition,
        from: Bytes,
    ) -> Result<PromisePage, ReplicationError> {
        let prefix = storage_partition(scope).home().to_be_bytes();
        let ranges = match scope {
            METADATA_PARTITION => {
                let start = prefix.to_vec().max(from.to_vec());
                vec![KeyRange { start, ..KeyRange::prefix(prefix) }]
            }
            _ => self.local_status().vote_ranges(scope, &from),
        };
        let page = self.rows.scan_with(move |meta| {
            let (mut found, mut next, mut visited) = (Vec::new(), None, 0);
            scan_ranges(meta, Family::Votes, &ranges, &mut |key, value| {
                if visited == PAGE_ROWS {
                    next = Some(Bytes::copy_from_slice(key));
                    return Visit::Stop;
                }
                visited += 1;
                found.extend(Promise::parse(key, value, scope));
                Visit::Next
            })?;
            Ok((found, next))
        });
        let (found, next) = page.await?;
        let mut votes = Vec::new();
        for Promise { table, key, promised } in found {
            let stored = [&prefix[..], &key[..]].concat().into();
            let local = self.rows.fetch(table.family(), &stored).await?;
            let accepted = local.map(|local| {
                self.schema(table)?.record_info(record_in(&local)).map_err(ReplicationError::from)
            });
            let accepted = accepted.transpose()?.map(|facts| facts.ballot);
            if Some(promised) > accepted {
                votes.push(TransferredPromise { table, key, promised, accepted });
            }
        }
        Ok(PromisePage { votes, next })
    }

    /// Handles another replica's promise. Returns false if the two acceptor states cannot be
    /// combined into one vote. The caught-up replicas must then rewrite the row first.
    ///
    /// # Errors
    /// Returns an error if storage fails or a record is corrupt.
    pub(in crate::tables) async fn receive_promise(
        &self,
        scope: Partition,
        promise: &TransferredPromise,
        purpose: PromiseUse,
    ) -> Result<bool, ReplicationError> {
        let partition = storage_partition(scope);
        let Some(row) = RowKey::parse(promise.table, &promise.key) else { return Ok(true) };
        let (key, schema) = (row.stored(partition), self.schema(promise.table)?);
        let votes = votes_key(promise.table, &key);
        self.rows.fetch(Family::Votes, &votes).await?;
        let adopted = self.rows.update(promise.table.family(), key.clone(), |value| {
            let mut batch = Batch::new();
            let stored = self.rows.newest(Family::Votes, &votes)?;
            let stored = stored.map(|votes| decode_format::<AcceptorRow>(&votes)).transpose()?;
            let local = value.map(record_in);
            let accepted =
                local.map(|local| schema.record_info(local)).transpose()?.map(|local| local.ballot);
            let promised = stored.as_ref().map_or(Ballot::NONE, |votes| votes.promised);
            let own = Vote { accepted, promised: promised.max(accepted.unwrap_or(Ballot::NONE)) };
            let remote = Vote { accepted: promise.accepted, promised: promise.promised };
            if !own.agrees(remote) {
                if let (Some(value), Some(local)) = (value, local) {
                    let tombstone = schema.emptied(local)?;
                    let n = RowFlags::of(value).n;
                    self.contested_rows.enqueue(&row, ContestedRow { partition, n, tombstone });
                }
                return Ok(RowUpdate { batch, outcome: false });
            }
            if purpose == PromiseUse::FindConflicts {
                return Ok(RowUpdate { batch, outcome: true });
            }
            if promise.promised > own.promised && value.is_none() {
                index_promise(&mut batch, &votes, promise.promised.time);
            }
            if promise.promised > own.promised {
                let (history, last_decided) =
                    stored.map(|votes| (votes.history, votes.last_decided)).unwrap_or_default();
                put_votes(
                    &mut batch,
                    &votes,
                    &AcceptorRow { promised: promise.promised, history, last_decided },
                )?;
            }
            Ok::<_, ReplicationError>(RowUpdate { batch, outcome: true })
        });
        adopted.await?
    }
}
