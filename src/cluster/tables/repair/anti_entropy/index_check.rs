//! The backfill and correction of the indexes that repair and purging use.
//!
//! No marker states that the tombstone index is complete. Every release maintains a tombstone
//! counter next to the Merkle leaves, and a purge compares the index with that counter. This
//! detects the tombstones of an older release after an upgrade.

use bytes::Bytes;
use futures_util::future::join_all;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::journal;
use crate::tables::replica::key_intervals::KeyIntervals;
use crate::tables::replica::purge_index::{PurgeIndex, SelectedRows};
use crate::tables::replica::row_format::{RowCounter, RowFlags, TreeEntry, sum_key};
use crate::tables::replica::row_key::RowKey;
use crate::tables::replica::table::{Presence, TableId};
use quorate_base::causality::HybridTime;
use quorate_base::env::log;
use quorate_base::merkle::LeafSet;
use quorate_base::ring::Partition;
use quorate_store::{Family, KeyRange, MetaStore, StoreError, Visit, decode_sum};

use super::service::Repair;
use super::{local, metrics};

/// A set of rows within one table of a partition.
#[derive(Clone, Copy, Debug)]
pub(super) enum Selection {
    /// The rows that an index lists with a time at or below the given time.
    Due(PurgeIndex, HybridTime),
    /// The rows of deleted buckets.
    DeletedBuckets,
    /// The tombstones and the rows whose data is missing. Finding them takes a full scan.
    Flagged,
    /// The rows whose data is missing according to the journal.
    ListedAsMissing,
}

fn read_flagged(
    meta: &dyn MetaStore,
    (keys, table): (&KeyIntervals, TableId),
    from: &[u8],
) -> Result<SelectedRows, StoreError> {
    let (mut page, home) = (SelectedRows::default(), keys.home().to_be_bytes());
    keys.scan_under(meta, (table.family(), &home), from, &mut |key, value| {
        if !page.admits(key) {
            return Visit::Stop;
        }
        let flags = RowFlags::of(value);
        if flags.missing || flags.presence == Presence::Deleted {
            page.push(table, key);
        }
        Visit::Next
    })?;
    Ok(page)
}

fn read_listed_as_missing(
    meta: &dyn MetaStore,
    (keys, table): (&KeyIntervals, TableId),
    from: &[u8],
) -> Result<SelectedRows, StoreError> {
    let mut page = SelectedRows::default();
    journal::scan(meta, (keys, table), (&LeafSet::all(), from), &mut |position, entry| {
        if page.admits(position)
            && entry.missing
            && let Some((_, key)) = journal::split_position(position)
        {
            page.push(table, key);
        }
        page.next.is_none()
    })?;
    Ok(page)
}

impl Repair {
    /// Calls `apply` for each selected row, and returns how many calls returned true. The calls
    /// for one page run concurrently, so that they share syncs.
    pub(super) async fn for_each_row<F: Future<Output = Result<bool, ReplicationError>>>(
        &self,
        (partition, table): (Partition, TableId),
        selection: Selection,
        apply: impl Fn(RowKey) -> F,
    ) -> Result<u64, ReplicationError> {
        let (mut count, mut from) = (0, Some(Bytes::new()));
        while let Some(start) = from {
            let page = self.select((partition, table), selection, start).await?;
            let is_idle = page.rows.is_empty() && page.next.is_none();
            let calls: Vec<F> = page.rows.iter().cloned().map(&apply).collect();
            for (outcome, row) in join_all(calls).await.into_iter().zip(&page.rows) {
                match outcome {
                    Ok(is_counted) => count += u64::from(is_counted),
                    // One corrupt row must not block the others.
                    Err(ReplicationError::Damaged(reason)) => {
                        log::warn!(%partition, ?table, reason, "skipped a corrupt row during a purge");
                        self.coordinator.replica().corrupt_rows().enqueue(row, partition);
                    }
                    Err(error) => return Err(error),
                }
            }
            from = page.next;
            if !is_idle {
                let is_indexed = matches!(selection, Selection::Due(..));
                self.sleep(if is_indexed { self.round_pause() } else { self.backpressure() }).await;
            }
        }
        Ok(count)
    }

    /// Returns one page of the selected rows.
    pub(super) async fn select(
        &self,
        (partition, table): (Partition, TableId),
        selection: Selection,
        from: Bytes,
    ) -> Result<SelectedRows, ReplicationError> {
        // The current bounds exclude keys that were split off before a watermark was raised.
        let keys = self.scope(partition)?.keys(table);
        let replica = std::sync::Arc::clone(self.coordinator.replica());
        let page = self.rows().scan_with(move |meta| match selection {
            Selection::Due(index, time) => index.read_due(meta, (&keys, table), &from, time),
            Selection::DeletedBuckets => {
                let is_deleted = |routing: &[u8]| replica.is_bucket_deleted(table, routing);
                local::read_deleted_buckets(meta, (&keys, table), &from, &is_deleted)
            }
            Selection::Flagged => read_flagged(meta, (&keys, table), &from),
            Selection::ListedAsMissing => read_listed_as_missing(meta, (&keys, table), &from),
        });
        Ok(page.await?)
    }

    /// Corrects the index entries of one row. Returns whether they were wrong.
    pub(super) async fn reindex(
        &self,
        row: RowKey,
        partition: Partition,
    ) -> Result<bool, ReplicationError> {
        let was_wrong = self.coordinator.replica().reindex(&row, partition).await?;
        metrics::INDEX_CORRECTIONS.inc_by(u64::from(was_wrong));
        Ok(was_wrong)
    }

    /// Checks the indexes of a table against all of its rows. Returns the number of corrections.
    pub(super) async fn check_indexes(
        &self,
        partition: Partition,
        table: TableId,
    ) -> Result<u64, ReplicationError> {
        let listed = Selection::Due(PurgeIndex::Tombstones, HybridTime(u64::MAX));
        let mut corrected = 0;
        for selection in [Selection::Flagged, listed, Selection::ListedAsMissing] {
            let reindex = |row| self.reindex(row, partition);
            corrected += self.for_each_row((partition, table), selection, reindex).await?;
        }
        Ok(corrected)
    }

    /// Rebuilds the tombstone index of a table unless its size equals the tombstone counters of
    /// the trees with these replication factors.
    pub(super) async fn backfill_tombstone_index(
        &self,
        (partition, table): (Partition, TableId),
        factors: &[u8],
    ) -> Result<(), ReplicationError> {
        let entries = PurgeIndex::Tombstones.ranges(&self.scope(partition)?.keys(table), table);
        let mut ranges: Vec<_> = entries.into_iter().map(|range| (Family::Local, range)).collect();
        for &n in factors {
            let key = sum_key(table, n, partition, TreeEntry::RowCounter(RowCounter::Tombstones));
            ranges.push((Family::Leaves, KeyRange::prefix(key)));
        }
        let is_complete = self.rows().scan_with(move |meta| {
            let (mut counted, mut listed) = (0_u128, 0_u128);
            meta.scan_together(&ranges, &mut |family, _, value| {
                match family {
                    Family::Leaves => counted = counted.wrapping_add(decode_sum(value)),
                    _ => listed += 1,
                }
                Visit::Next
            })?;
            Ok(counted == listed)
        });
        if !is_complete.await? && self.check_indexes(partition, table).await? == 0 {
            // The index matches the rows, so the counter is wrong.
            self.check_leaves(partition, table).await?;
        }
        Ok(())
    }
}
