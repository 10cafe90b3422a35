//! Removal of non-owned rows. A node stores such rows as hints for an unreachable replica, or as
//! leftovers from a partition that it no longer replicates.
//!
//! # Failure handling
//! - *The node becomes a replica while the row is being removed.* The partition epoch is checked
//!   under the row lock, so the row is retained.
//! - *The row is stored for several replicas.* It is removed together with the last hint.

use crate::env::mutation::{Mutation, is_planted};
use crate::env::probe;
use crate::ring::{Epoch, Partition};
use crate::store::{Batch, Family, RowUpdate};
use crate::types::NodeId;

use super::digest::digest_of;
use super::error::ReplicationError;
use super::hint::HintName;
use super::replica::Replica;
use super::stored::record_in;
use super::table::RowKey;

/// The conditions to check before a non-owned row is removed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Guest<'a> {
    /// The nodes for which the row may have a hint.
    pub(crate) of: &'a [NodeId],
    /// The partition epoch in which this node is not a replica of the row. It may be a replica in
    /// any other epoch.
    pub(crate) epoch: Epoch,
}

impl Replica {
    /// Returns whether a non-owned row has a hint for another node. The caller must hold the row
    /// lock.
    fn is_kept_for(
        &self,
        row: &RowKey,
        partition: Partition,
        guest: Guest<'_>,
    ) -> Result<bool, ReplicationError> {
        self.standings().check_epoch(row.table, partition, Some(guest.epoch))?;
        let mut kept = false;
        for &owner in guest.of {
            let hint = HintName { owner, partition, row: row.clone() };
            kept |= self.rows.newest(Family::Hints, &hint.key())?.is_some();
        }
        Ok(kept)
    }

    /// Deletes a hint if its row still holds the record with this digest. Also deletes a non-owned
    /// row, unless the row has a hint for another node.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub(crate) async fn retire_hint(
        &self,
        name: &HintName,
        digest: [u8; 16],
        guest: Option<Guest<'_>>,
    ) -> Result<bool, ReplicationError> {
        let key = name.row.stored(name.partition);
        self.rows
            .update(name.row.table.family(), key, |value| {
                let mut batch = Batch::new();
                if value.map(|value| digest_of(record_in(value))) != Some(digest) {
                    return Ok(RowUpdate { batch, outcome: false });
                }
                batch.delete(Family::Hints, name.key());
                let Some(guest) = guest else { return Ok(RowUpdate { batch, outcome: true }) };
                let is_kept = self.is_kept_for(&name.row, name.partition, guest)?;
                if is_kept && !is_planted(Mutation::GuestForOneOnly) {
                    probe::sometimes("a hinted row is retained for another replica");
                } else {
                    self.remove(&name.row, name.partition, value, &mut batch)?;
                }
                Ok::<_, ReplicationError>(RowUpdate { batch, outcome: true })
            })
            .await?
    }

    /// Removes a non-owned row if it still holds the record with this digest.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub(in crate::replication) async fn let_go(
        &self,
        row: &RowKey,
        partition: Partition,
        digest: [u8; 16],
        guest: Guest<'_>,
    ) -> Result<bool, ReplicationError> {
        let key = row.stored(partition);
        self.rows
            .update(row.table.family(), key, |value| {
                let mut batch = Batch::new();
                let is_other = value.map(|value| digest_of(record_in(value))) != Some(digest);
                let is_kept = is_other || self.is_kept_for(row, partition, guest)?;
                if !is_kept {
                    self.remove(row, partition, value, &mut batch)?;
                }
                Ok::<_, ReplicationError>(RowUpdate { batch, outcome: !is_kept })
            })
            .await?
    }
}
