//! Garbage collection of promises for keys that have no record. A conditional write that fails on
//! an absent key leaves such a promise.
//!
//! A purge removes these promises, because the purge watermark then rejects equally old ballots for
//! every key in the partition. Fully replicated tables are never purged, so their promises remain.

use bytes::Bytes;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::key_intervals::scan_ranges;
use crate::tables::replica::local::Replica;
use crate::tables::replica::purge_index::PurgeIndex;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::TableId;
use quorate_base::causality::HybridTime;
use quorate_base::codec::decode_format;
use quorate_base::ring::Partition;
use quorate_store::{Batch, Family, KeyRange, MetaStore, RowUpdate, StoreError, Visit};

use super::acceptor::{AcceptorRow, votes_key};

/// The number of acceptor rows scanned per page.
const PAGE_ROWS: usize = 1_024;

/// The stored keys of a row's acceptor state and of its possibly absent record.
struct IdlePromise {
    table: TableId,
    votes: Bytes,
    record: Bytes,
}

impl IdlePromise {
    /// Parses an acceptor key. Returns `None` if purge watermarks do not apply to its table.
    fn parse(votes: &[u8]) -> Option<Self> {
        let (partition, rest) = votes.split_at_checked(4)?;
        let (number, rest) = rest.split_first()?;
        let record = [partition, rest].concat().into();
        let table = TableId::from_number(*number).filter(|table| !table.is_full_copy())?;
        Some(Self { table, votes: Bytes::copy_from_slice(votes), record })
    }
}

/// Adds the index entry for the acceptor state under the key `votes`, which has no record.
pub(super) fn index_promise(batch: &mut Batch, votes: &[u8], promised: HybridTime) {
    if let Some(IdlePromise { table, record, .. }) = IdlePromise::parse(votes) {
        batch.put(
            Family::Local,
            PurgeIndex::Promises.key(table, &record),
            PurgeIndex::value(promised),
        );
    }
}

/// A page of promises that may be idle, and the key at which to continue.
#[derive(Default)]
struct Page {
    idle: Vec<IdlePromise>,
    visited: usize,
    next: Option<Vec<u8>>,
}

fn page(
    meta: &dyn MetaStore,
    ranges: &[KeyRange],
    watermark: HybridTime,
) -> Result<Page, StoreError> {
    let mut page = Page::default();
    scan_ranges(meta, Family::Votes, ranges, &mut |key, value| {
        if page.visited == PAGE_ROWS {
            page.next = Some(key.to_vec());
            return Visit::Stop;
        }
        page.visited += 1;
        // Leave corrupt entries in place. The next vote on the row reports them.
        let votes = decode_format::<AcceptorRow>(value).ok();
        if votes.is_some_and(|votes| votes.promised.time <= watermark) {
            page.idle.extend(IdlePromise::parse(key));
        }
        Visit::Next
    })?;
    Ok(page)
}

impl Replica {
    /// Removes the promises in a partition that are at or below `watermark` and have no record.
    /// Returns the number removed. This reads all acceptor state of the partition, so it also finds
    /// promises that the index lacks. The partition's purge watermark must have reached `watermark`.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub(in crate::tables) async fn purge_unindexed_promises(
        &self,
        partition: Partition,
        watermark: HybridTime,
    ) -> Result<u64, ReplicationError> {
        let mut purged = 0;
        let mut from = Some(Vec::new());
        while let Some(start) = from {
            // The current bounds exclude keys that were split off before the watermark was raised.
            let ranges = self.local_status().vote_ranges(partition, &start);
            let page = self.rows.scan_with(move |meta| page(meta, &ranges, watermark)).await?;
            for row in page.idle {
                if self.rows.fetch(row.table.family(), &row.record).await?.is_none() {
                    purged += u64::from(self.purge_if_idle(row, watermark).await?);
                }
            }
            from = page.next;
        }
        Ok(purged)
    }

    /// Removes the promise for `row` if it is at or below `watermark` and has no record. The
    /// partition's purge watermark must have reached `watermark`.
    pub(in crate::tables) async fn purge_promise(
        &self,
        row: &RowKey,
        partition: Partition,
        watermark: HybridTime,
    ) -> Result<bool, ReplicationError> {
        let (table, record) = (row.table, row.stored(partition));
        self.purge_if_idle(
            IdlePromise { table, votes: votes_key(table, &record), record },
            watermark,
        )
        .await
    }

    async fn purge_if_idle(
        &self,
        row: IdlePromise,
        watermark: HybridTime,
    ) -> Result<bool, ReplicationError> {
        self.rows.fetch(Family::Votes, &row.votes).await?;
        let index_key = PurgeIndex::Promises.key(row.table, &row.record);
        let decided = self.rows.update(row.table.family(), row.record, |record| {
            let mut batch = Batch::new();
            let votes = self.rows.newest(Family::Votes, &row.votes)?.filter(|_| record.is_none());
            let votes = votes.and_then(|votes| decode_format::<AcceptorRow>(&votes).ok());
            let promised = votes.map(|votes| votes.promised.time);
            match promised.filter(|promised| *promised > watermark) {
                Some(promised) => index_promise(&mut batch, &row.votes, promised),
                None => batch.delete(Family::Local, index_key),
            }
            let is_idle = promised.is_some_and(|promised| promised <= watermark);
            if is_idle {
                batch.delete(Family::Votes, row.votes.clone());
            }
            Ok::<_, ReplicationError>(RowUpdate { batch, outcome: is_idle })
        });
        decided.await?
    }
}

#[cfg(test)]
mod tests {
    use super::IdlePromise;
    use crate::tables::replica::table::TableId;

    #[test]
    fn promises_of_fully_replicated_tables_are_never_purged() {
        let votes = |table: TableId| [&[0, 0, 0, 0, table.number()][..], b"name"].concat();

        for table in TableId::ALL {
            let idle = IdlePromise::parse(&votes(table)).map(|idle| idle.record);
            let expected = (!table.is_full_copy()).then(|| [&[0; 4][..], b"name"].concat().into());
            assert_eq!(idle, expected, "{table:?}");
        }
    }
}
