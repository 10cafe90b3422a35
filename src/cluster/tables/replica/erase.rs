//! Removal of rows from the local replica, together with their inline bytes, acceptor state and
//! Merkle tree entries.

use quorate_base::env::mutation::{Mutation, is_planted};
use quorate_base::ring::Partition;
use quorate_store::{Batch, Family, RowUpdate, Rows};

use super::digest::{Digest, digest_of};
use super::error::ReplicationError;
use super::local::{Replica, row_hash};
use super::row_format::record_in;
use super::row_key::RowKey;
use super::table::TableId;

impl Replica {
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
        let key = row.stored(partition);
        self.rows
            .update(row.table.family(), key.clone(), |value| {
                let local = value.map(|value| digest_of(record_in(value)));
                let is_split_off = self.standings().partition_now(row, partition) != partition
                    && !is_planted(Mutation::EraseSplitOffRow);
                if local != digest || is_split_off {
                    return Ok(RowUpdate { batch: Batch::new(), outcome: false });
                }
                let mut batch = extra_writes(&self.rows)?;
                self.remove(row, partition, value, &mut batch)?;
                Ok::<_, ReplicationError>(RowUpdate { batch, outcome: true })
            })
            .await?
    }

    /// Commits the batch that `derive` computes from a row's record, under the row lock. The batch
    /// must change only local rows that are derived from the record.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    #[doc(hidden)]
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
        value: Option<&[u8]>,
        batch: &mut Batch,
    ) -> Result<(), ReplicationError> {
        let Some(value) = value else { return Ok(()) };
        let partition = self.standings().partition_now(row, partition);
        let key = row.stored(partition);
        if row.table.has_rounds() {
            let schema = self.schema(row.table)?;
            if schema.record_info(record_in(value))?.lineage.is_some() {
                let purged = self.standings().vote_state(row.table, partition).purged;
                self.retire_votes(row.table, &key, value, purged, batch)?;
            }
        }
        self.context.retire_row_actor((row.table, row_hash(&key)));
        self.index_change(batch, row, partition, (Some(value), None));
        if let Some(hook) = self.write_hooks.get(&row.table) {
            hook.discard(row, record_in(value), batch);
        }
        batch.delete(row.table.family(), key.clone());
        if row.table == TableId::Objects {
            batch.delete(Family::Inline, key);
        }
        Ok(())
    }
}
