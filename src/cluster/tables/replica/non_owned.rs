//! Removal of non-owned rows. A node stores such rows as hints for an unreachable replica, or as
//! leftovers from a partition that it no longer replicates.
//!
//! # Failure handling
//! - *The node becomes a replica while the row is being removed.* The partition epoch is checked
//!   under the row lock, so the row is retained.
//! - *The row is stored for several replicas.* It is removed together with the last hint.

use quorate_base::env::mutation::has_bug;
use quorate_base::env::probe;
use quorate_base::ring::{Epoch, Partition};
use quorate_base::types::NodeId;
use quorate_store::{Batch, Family, RowUpdate};

use super::error::ReplicationError;
use super::hint::HintKey;
use super::local::Replica;
use super::row_key::RowKey;

/// The conditions to check before a non-owned row is removed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NonOwnedRow<'a> {
    /// The nodes for which the row may have a hint.
    pub(crate) hint_targets: &'a [NodeId],
    /// The partition epoch in which this node is not a replica of the row. It may be a replica in
    /// any other epoch.
    pub(crate) epoch: Epoch,
}

impl Replica {
    /// Returns whether a non-owned row has a hint for another node. The caller must hold the row
    /// lock.
    fn has_other_hint(
        &self,
        row: &RowKey,
        partition: Partition,
        non_owned: NonOwnedRow<'_>,
    ) -> Result<bool, ReplicationError> {
        self.local_status().check_epoch(row.table, partition, Some(non_owned.epoch))?;
        let mut has_hint = false;
        for &target in non_owned.hint_targets {
            let hint = HintKey { target, partition, row: row.clone() };
            has_hint |= self.rows.newest(Family::Hints, &hint.key())?.is_some();
        }
        Ok(has_hint)
    }

    /// Deletes a hint if its row still holds the record with this digest. Also deletes a non-owned
    /// row, unless the row has a hint for another node.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub(crate) async fn retire_hint(
        &self,
        hint_key: &HintKey,
        digest: [u8; 16],
        non_owned: Option<NonOwnedRow<'_>>,
    ) -> Result<bool, ReplicationError> {
        self.update_for_removal(&hint_key.row, hint_key.partition, |stored| {
            let mut batch = Batch::new();
            if stored.digest() != Some(digest) {
                return Ok(RowUpdate { batch, outcome: false });
            }
            batch.delete(Family::Hints, hint_key.key());
            let Some(non_owned) = non_owned else {
                return Ok(RowUpdate { batch, outcome: true });
            };
            let is_needed = self.has_other_hint(&hint_key.row, hint_key.partition, non_owned)?;
            if is_needed && !has_bug("guest-for-one-only") {
                probe::sometimes("a hinted row is retained for another replica");
            } else {
                self.remove(&hint_key.row, hint_key.partition, stored, &mut batch)?;
            }
            Ok(RowUpdate { batch, outcome: true })
        })
        .await
    }

    /// Removes a non-owned row if it still holds the record with this digest.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub(in crate::tables) async fn remove_non_owned(
        &self,
        row: &RowKey,
        partition: Partition,
        digest: [u8; 16],
        non_owned: NonOwnedRow<'_>,
    ) -> Result<bool, ReplicationError> {
        self.update_for_removal(row, partition, |stored| {
            let mut batch = Batch::new();
            let has_changed = stored.digest() != Some(digest);
            let is_needed = has_changed || self.has_other_hint(row, partition, non_owned)?;
            if !is_needed {
                self.remove(row, partition, stored, &mut batch)?;
            }
            Ok(RowUpdate { batch, outcome: !is_needed })
        })
        .await
    }
}
