//! Garbage collection of promises for keys that have no record. A conditional write that fails on
//! an absent key leaves such a promise.
//!
//! A purge removes these promises, because its watermark rejects ballots of that age for every key
//! in the partition. Fully replicated tables are never purged, so their promises remain.

use bytes::Bytes;

use crate::causality::HybridTime;
use crate::codec::decode_format;
use crate::replication::copy::error::ReplicationError;
use crate::replication::copy::replica::Replica;
use crate::replication::copy::table::TableId;
use crate::ring::Partition;
use crate::store::{Batch, Family, KeyRange, MetaStore, RowUpdate, StoreError, Visit};

use super::acceptor::VotesRow;

/// The number of acceptor rows scanned per page.
const PAGE: usize = 1_024;

/// The stored keys of a row's acceptor state and of its possibly absent record.
struct Idle {
    table: TableId,
    votes: Bytes,
    record: Bytes,
}

impl Idle {
    /// Parses an acceptor key. Returns `None` if purge watermarks do not apply to its table.
    fn parse(votes: &[u8]) -> Option<Self> {
        let (partition, rest) = votes.split_at_checked(4)?;
        let (number, rest) = rest.split_first()?;
        let record = [partition, rest].concat().into();
        let table = TableId::from_number(*number).filter(|table| !table.is_full_copy())?;
        Some(Self { table, votes: Bytes::copy_from_slice(votes), record })
    }
}

/// A page of promises that may be idle, and the key at which to continue.
#[derive(Default)]
struct Page {
    idle: Vec<Idle>,
    seen: usize,
    next: Option<Vec<u8>>,
}

fn page(
    meta: &dyn MetaStore,
    prefix: [u8; 4],
    start: Vec<u8>,
    floor: HybridTime,
) -> Result<Page, StoreError> {
    let mut page = Page::default();
    meta.scan(Family::Votes, &KeyRange { start, end: None }, &mut |key, value| {
        if !key.starts_with(&prefix) {
            return Visit::Stop;
        }
        if page.seen == PAGE {
            page.next = Some(key.to_vec());
            return Visit::Stop;
        }
        page.seen += 1;
        // Leave corrupt entries in place. The next vote on the row reports them.
        let votes = decode_format::<VotesRow>(value).ok();
        if votes.is_some_and(|votes| votes.promised.time <= floor) {
            page.idle.extend(Idle::parse(key));
        }
        Visit::Next
    })?;
    Ok(page)
}

impl Replica {
    /// Removes the promises in a partition that are at or below `floor` and have no record. Returns
    /// the number removed. This is safe only after the partition's purge watermark has reached
    /// `floor`.
    ///
    /// # Errors
    /// Returns an error if storage fails or the acceptor state is corrupt.
    pub(in crate::replication) async fn forget_idle_promises(
        &self,
        partition: Partition,
        floor: HybridTime,
    ) -> Result<u64, ReplicationError> {
        let prefix = partition.as_u32().to_be_bytes();
        let mut forgotten = 0;
        let mut from = Some(prefix.to_vec());
        while let Some(start) = from {
            let page = self.rows.scan_with(move |meta| page(meta, prefix, start, floor)).await?;
            for row in page.idle {
                forgotten += u64::from(self.forget_if_idle(row, floor).await?);
            }
            from = page.next;
        }
        Ok(forgotten)
    }

    async fn forget_if_idle(&self, row: Idle, floor: HybridTime) -> Result<bool, ReplicationError> {
        self.rows.fetch(Family::Votes, &row.votes).await?;
        let decided = self.rows.update(row.table.family(), row.record, |record| {
            let mut batch = Batch::new();
            let votes = self.rows.newest(Family::Votes, &row.votes)?;
            let votes = votes.map(|votes| decode_format::<VotesRow>(&votes)).transpose()?;
            let is_idle =
                record.is_none() && votes.is_some_and(|votes| votes.promised.time <= floor);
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
    use super::Idle;
    use crate::replication::copy::table::TableId;

    #[test]
    fn promises_of_tables_that_no_floor_is_about_stay() {
        let votes = |table: TableId| [&[0, 0, 0, 0, table.number()][..], b"name"].concat();

        for table in TableId::ALL {
            let idle = Idle::parse(&votes(table)).map(|idle| idle.record);
            let expected = (!table.is_full_copy()).then(|| [&[0; 4][..], b"name"].concat().into());
            assert_eq!(idle, expected, "{table:?}");
        }
    }
}
