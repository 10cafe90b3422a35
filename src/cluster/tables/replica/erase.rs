//! Removal of rows from the local replica, together with their inline bytes, acceptor state and
//! Merkle tree entries.

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::ring::Partition;
use quorate_store::{Batch, Family, RowUpdate, Rows};

use super::activity::ChangeCause;
use super::digest::{Digest, digest_of};
use super::error::ReplicationError;
use super::local::{Replica, row_hash};
use super::row_format::{RowFlags, record_in};
use super::row_key::RowKey;
use super::table::{Presence, TableId};
use super::votes::acceptor::votes_key;

/// The stored value and the acceptor state of a locked row.
pub(super) struct StoredRow<'a> {
    value: Option<&'a [u8]>,
    pub(super) votes: Option<Bytes>,
}

impl<'a> StoredRow<'a> {
    pub(super) fn record(&self) -> Option<&'a [u8]> {
        self.value.map(record_in)
    }

    pub(super) fn digest(&self) -> Digest {
        self.record().map(digest_of)
    }

    fn is_tombstone(&self) -> bool {
        self.value.is_some_and(|value| RowFlags::of(value).presence == Presence::Deleted)
    }
}

impl Replica {
    /// Runs an update that may call [`Replica::remove`]. If the acceptor state is not cached, it is
    /// loaded without the row lock.
    pub(super) async fn update_for_removal(
        &self,
        row: &RowKey,
        partition: Partition,
        decide: impl FnOnce(StoredRow<'_>) -> Result<RowUpdate<bool>, ReplicationError> + Send,
    ) -> Result<bool, ReplicationError> {
        let key = row.stored(partition);
        let votes = row.table.has_rounds().then(|| votes_key(row.table, &key));
        let second = votes.as_ref().map(|votes| (Family::Votes, votes));
        let updated = self.rows.update_pair((row.table.family(), key), second, |value, votes| {
            decide(StoredRow { value, votes })
        });
        updated.await?
    }

    fn is_split_off(&self, row: &RowKey, partition: Partition) -> bool {
        self.local_status().partition_now(row, partition) != partition
    }

    /// Erases a row if it is at or below the purge watermark of `partition`, and the row or its
    /// bucket is deleted.
    pub(in crate::tables) async fn erase_if_due(
        &self,
        row: &RowKey,
        partition: Partition,
        watermark: HybridTime,
    ) -> Result<bool, ReplicationError> {
        let erased = self.update_for_removal(row, partition, |stored| {
            let mut batch = Batch::new();
            let is_deleted =
                stored.is_tombstone() || self.is_bucket_deleted(row.table, &row.routing);
            if let Some(record) = stored.record().filter(|_| is_deleted)
                && self.stamp_of(row.table, record)?.time <= watermark
                && !self.is_split_off(row, partition)
            {
                self.remove(row, partition, stored, &mut batch)?;
            }
            Ok(RowUpdate { outcome: !batch.is_empty(), batch })
        });
        erased.await
    }

    /// Removes a row and its associated state if the row still holds the record with this digest
    /// and still belongs to `partition`. A purge watermark does not cover a row that was split off.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub async fn erase(
        &self,
        row: &RowKey,
        partition: Partition,
        digest: Digest,
    ) -> Result<bool, ReplicationError> {
        self.erase_with(row, partition, digest, |_| Ok(Batch::new())).await
    }

    /// Removes a row like [`Replica::erase`]. If the digest matches, `extra_writes` is called under
    /// the row lock, and its batch is committed atomically with the removal.
    pub(crate) async fn erase_with(
        &self,
        row: &RowKey,
        partition: Partition,
        digest: Digest,
        extra_writes: impl FnOnce(&Rows) -> Result<Batch, ReplicationError> + Send,
    ) -> Result<bool, ReplicationError> {
        let erased = self.update_for_removal(row, partition, |stored| {
            if stored.digest() != digest || self.is_split_off(row, partition) {
                return Ok(RowUpdate { batch: Batch::new(), outcome: false });
            }
            let mut batch = extra_writes(&self.rows)?;
            self.remove(row, partition, stored, &mut batch)?;
            Ok(RowUpdate { batch, outcome: true })
        });
        erased.await
    }

    /// Commits the batch that `derive` computes from a row's record, under the row lock. The batch
    /// must change only local rows that are derived from the record.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub async fn write_derived(
        &self,
        row: &RowKey,
        partition: Partition,
        derive: impl FnOnce(Option<&[u8]>) -> Batch + Send,
    ) -> Result<(), ReplicationError> {
        let update = |value: Option<&[u8]>| {
            Ok::<_, ReplicationError>(RowUpdate {
                batch: derive(value.map(record_in)),
                outcome: (),
            })
        };
        self.rows.update(row.table.family(), row.stored(partition), update).await?
    }

    /// Adds the removal of a row to `batch`.
    pub(super) fn remove(
        &self,
        row: &RowKey,
        partition: Partition,
        stored: StoredRow<'_>,
        batch: &mut Batch,
    ) -> Result<(), ReplicationError> {
        let Some(value) = stored.value else { return Ok(()) };
        let partition = self.local_status().partition_now(row, partition);
        let key = row.stored(partition);
        // The write of a tombstone has already deleted the inline bytes.
        if row.table == TableId::Objects && !stored.is_tombstone() {
            batch.delete(Family::Inline, key.clone());
        }
        if row.table.has_rounds() {
            let purged = self.local_status().vote_state(row.table, partition).purged;
            self.retire_votes(row.table, &key, stored, purged, batch)?;
        }
        self.context.retire_row_actor((row.table, row_hash(&key)));
        self.index_change(batch, row, partition, (Some(value), None), ChangeCause::Removal);
        if let Some(hook) = self.write_hooks.get(&row.table) {
            hook.discard(row, record_in(value), batch);
        }
        batch.delete(row.table.family(), key);
        Ok(())
    }
}
