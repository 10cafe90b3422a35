//! Access to acceptor state outside a client's Paxos round, for repair and for purging.

use bytes::Bytes;

use crate::tables::replica::erase::StoredRow;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::hooks::RowWrite;
use crate::tables::replica::local::Replica;
use crate::tables::replica::repair_queue::ContestedRow;
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::TableId;
use quorate_base::causality::HybridTime;
use quorate_base::codec::decode_format;
use quorate_base::consensus::{AcceptHistory, Acceptor, Ballot};
use quorate_store::{Batch, Family};

use super::acceptor::{AcceptorRow, store_votes, votes_key};
use super::value::accepted_from_info;

impl Replica {
    /// Queues a row whose incoming value was blocked, so that a Paxos round resolves it.
    pub(in crate::tables) fn mark_contested(
        &self,
        write: &RowWrite<'_>,
    ) -> Result<(), ReplicationError> {
        let tombstone = self.schema(write.row.table)?.emptied(write.record)?;
        let details = ContestedRow { partition: write.partition, n: write.n, tombstone };
        self.contested_rows.enqueue(write.row, details);
        Ok(())
    }

    /// Adds the acceptor state that must outlive a removed row to `batch`: the promise, and the
    /// fact that a value was accepted. Nothing is retained if the purge watermark already covers
    /// the promise.
    pub(in crate::tables::replica) fn retire_votes(
        &self,
        table: TableId,
        key: &Bytes,
        stored: StoredRow<'_>,
        purged: HybridTime,
        batch: &mut Batch,
    ) -> Result<(), ReplicationError> {
        let Some(record) = stored.record() else { return Ok(()) };
        let info = self.schema(table)?.record_info(record)?;
        if info.lineage.is_none() {
            return Ok(());
        }
        let (votes, stored) = (votes_key(table, key), stored.votes);
        let held = accepted_from_info(info, Bytes::new(), Bytes::new());
        let before =
            stored.as_ref().map(|stored| decode_format::<AcceptorRow>(stored)).transpose()?;
        let (promised, history) = before
            .map_or((Ballot::NONE, AcceptHistory::default()), |votes| {
                (votes.promised, votes.history)
            });
        let mut acceptor = Acceptor::from_parts(promised, Some(held), history);
        acceptor.lose();
        if acceptor.promised().time <= purged {
            if stored.is_some() {
                batch.delete(Family::Votes, votes);
            }
            return Ok(());
        }
        store_votes(batch, &votes, acceptor, None, stored.as_ref())
    }

    /// Returns the latest bucket epoch in which this node promised or accepted a ballot for the
    /// row.
    pub(in crate::tables) fn latest_paxos_epoch(
        &self,
        row: &RowKey,
        key: &Bytes,
        held: Option<&[u8]>,
    ) -> Result<Option<u32>, ReplicationError> {
        let votes = self.rows.newest(Family::Votes, &votes_key(row.table, key))?;
        let votes = votes.map(|votes| decode_format::<AcceptorRow>(&votes)).transpose()?;
        let schema = self.schema(row.table)?;
        let held = held.map(|held| schema.record_info(held)).transpose()?;
        let decided = held.filter(|held| held.lineage.is_some()).map(|held| held.ballot.era);
        Ok(decided.max(votes.map(|votes| votes.promised.era)))
    }

    /// Returns whether this node promised a ballot above `ballot`. Such a round may replace a row
    /// from before the bucket became strong.
    pub(in crate::tables) fn is_promised_above(
        &self,
        row: &RowKey,
        key: &Bytes,
        ballot: Ballot,
    ) -> Result<bool, ReplicationError> {
        let votes = self.rows.newest(Family::Votes, &votes_key(row.table, key))?;
        let votes = votes.map(|votes| decode_format::<AcceptorRow>(&votes)).transpose()?;
        Ok(votes.is_some_and(|votes| votes.promised > ballot))
    }
}
