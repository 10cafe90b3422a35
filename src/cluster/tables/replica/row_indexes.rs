//! Maintenance of the state that repair derives from each row: its Merkle leaf, its entry in the
//! [`journal`], and its entry in the [tombstone index](super::purge_index).

use quorate_base::causality::HybridTime;
use quorate_base::merkle::RowHash;
use quorate_base::ring::Partition;
use quorate_store::{Batch, Family, RowUpdate, StoreError};

use super::activity::ChangeCause;
use super::error::ReplicationError;
use super::journal::{self, JournalEntry};
use super::local::Replica;
use super::purge_index::PurgeIndex;
use super::row_format::{RowFlags, record_in, update_merkle_tree};
use super::row_key::RowKey;
use super::table::{Presence, TableId};

impl Replica {
    /// Returns a number that rises whenever a row of the partition changes, until the node
    /// restarts. The number rises before the change is committed.
    pub fn change_count(&self, partition: Partition) -> u64 {
        self.activity.changes(partition)
    }

    /// Makes the purge watermark of a local partition rise once more, even without tombstones.
    pub fn request_purge(&self, partition: Partition) {
        self.activity.request_purge(partition);
    }

    /// Makes the digests forget the changes whose commits have failed.
    pub(in crate::tables) fn observe_failed_commits(&self) {
        self.activity.observe_failures(self.rows.failures());
    }

    /// Waits until scans see all changes that were admitted or counted so far. An update has its place in the
    /// queue before either happens, so a node with an empty queue need not write.
    pub(in crate::tables) async fn await_counted_changes(&self) -> Result<(), StoreError> {
        if self.rows.waiting() == 0 { Ok(()) } else { self.rows.barrier().await }
    }

    /// Adds the derived writes for a change between two stored values to `batch`. Every change of
    /// a row must call this under the row lock. The digests include the change at once, so a caller
    /// that then drops the batch must report that.
    pub(super) fn index_change(
        &self,
        batch: &mut Batch,
        row: &RowKey,
        partition: Partition,
        (before, after): (Option<&[u8]>, Option<&[u8]>),
        cause: ChangeCause,
    ) {
        if row.table.is_full_copy() {
            return;
        }
        let now = self.context.clock.wall();
        let hash = RowHash::of(&row.routing, &row.sort);
        let deltas = update_merkle_tree(batch, (row, hash), partition, (before, after));
        self.activity.record_change(partition, deltas, cause, now);

        let before = before.map(RowFlags::of);
        let was_tombstone = before.is_some_and(|flags| flags.presence == Presence::Deleted);
        let index_key = || PurgeIndex::Tombstones.key(row.table, &row.stored(partition));
        let tombstone = self.tombstone_stamp(row.table, after);
        match (tombstone, was_tombstone) {
            (Some(stamp), false) => self.tombstones.add(partition, row.table, stamp, now),
            (None, true) => self.tombstones.remove(partition, row.table),
            _ => {}
        }
        match tombstone {
            Some(stamp) => batch.put(Family::Local, index_key(), PurgeIndex::value(stamp)),
            None if was_tombstone => batch.delete(Family::Local, index_key()),
            None => {}
        }

        let entry = match (before, after) {
            (_, Some(after)) => JournalEntry::written(after, now),
            // Another replica may miss the purge of a tombstone. Other rows are mostly removed by
            // a handoff, after which this node no longer compares them.
            (Some(flags), None) if was_tombstone || flags.missing => {
                JournalEntry::removed(flags.n, now)
            }
            (_, None) => return,
        };
        batch.put(Family::Local, journal::key_of(row, hash, partition), entry.encode());
    }

    /// Returns the timestamp of a stored value, if the value is a tombstone.
    fn tombstone_stamp(&self, table: TableId, value: Option<&[u8]>) -> Option<HybridTime> {
        let value = value.filter(|value| RowFlags::of(value).presence == Presence::Deleted)?;
        let version = self.schema(table).ok()?.version_of(record_in(value));
        Some(version.map_or(HybridTime(0), |version| version.stamp.time))
    }

    /// Makes the tombstone index and the journal's list of missing data match a row. Returns
    /// whether either was wrong.
    pub(in crate::tables) async fn reindex(
        &self,
        row: &RowKey,
        partition: Partition,
    ) -> Result<bool, ReplicationError> {
        let key = row.stored(partition);
        let index_key = PurgeIndex::Tombstones.key(row.table, &key);
        let journal_key = journal::key_of(row, RowHash::of(&row.routing, &row.sort), partition);
        // Prefetch, so that the code under the row lock reads only from memory.
        self.rows.fetch(Family::Local, &index_key).await?;
        self.rows.fetch(Family::Local, &journal_key).await?;
        let corrected = self.rows.update(row.table.family(), key, |value| {
            let mut batch = Batch::new();
            let indexed = self.rows.newest(Family::Local, &index_key)?;
            match self.tombstone_stamp(row.table, value).map(PurgeIndex::value) {
                entry if entry == indexed => {}
                Some(entry) => batch.put(Family::Local, index_key, entry),
                None => batch.delete(Family::Local, index_key),
            }
            let listed = self.rows.newest(Family::Local, &journal_key)?;
            let is_listed = listed.is_some_and(|entry| JournalEntry::decode(&entry).missing);
            let entry = value.map(|value| JournalEntry::written(value, self.context.clock.wall()));
            match entry.filter(|entry| entry.missing) {
                Some(entry) if !is_listed => batch.put(Family::Local, journal_key, entry.encode()),
                None if is_listed => batch.delete(Family::Local, journal_key),
                _ => {}
            }
            Ok::<_, ReplicationError>(RowUpdate { outcome: !batch.is_empty(), batch })
        });
        corrected.await?
    }
}
