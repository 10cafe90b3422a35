//! Removal of the journal entries that no exchange needs anymore.
//!
//! An entry expires once all replicas were verified after its change. While a replica is down,
//! entries expire by age instead, and the replica's return then costs a scan. The removal takes no
//! row locks, because the loss of an entry that was rewritten at that moment costs no more.

use bytes::Bytes;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::journal;
use crate::tables::replica::key_intervals::KeyIntervals;
use crate::tables::replica::node_context::CLOCK_DRIFT_MAX;
use crate::tables::replica::replica_set::ReplicaSet;
use crate::tables::replica::table::TableId;
use quorate_base::env::UnixMillis;
use quorate_base::merkle::LeafSet;
use quorate_base::ring::{Layout, Partition, Token};
use quorate_store::{Batch, Family, MetaStore, StoreError};

use super::service::Repair;

/// The number of entries that are examined for one commit.
const PAGE_ENTRIES: usize = 1_024;

/// The number of repair intervals for which an unverified entry is retained, which is 12 hours by
/// default. The entry is removed before it is twice as old.
const RETENTION_INTERVALS: u32 = 72;

/// The result of examining a page of entries.
struct TrimPage {
    /// The deletions of the expired entries.
    batch: Batch,
    /// The time of the oldest entry that will expire later.
    oldest: UnixMillis,
    /// The position at which the next page starts.
    next: Option<Bytes>,
}

fn read_page(
    meta: &dyn MetaStore,
    (keys, table): (&KeyIntervals, TableId),
    from: &[u8],
    cutoff: UnixMillis,
) -> Result<TrimPage, StoreError> {
    let mut page = TrimPage { batch: Batch::new(), oldest: UnixMillis(u64::MAX), next: None };
    let mut visited = 0;
    journal::scan(meta, (keys, table), (&LeafSet::all(), from), &mut |position, entry| {
        visited += 1;
        if visited > PAGE_ENTRIES {
            page.next = Some(Bytes::copy_from_slice(position));
        } else if !entry.missing && entry.time < cutoff {
            page.batch.delete(Family::Local, journal::key_at(table, keys.home(), position));
        } else if !entry.missing {
            page.oldest = page.oldest.min(entry.time);
        }
        page.next.is_none()
    })?;
    Ok(page)
}

impl Repair {
    /// Removes the expired entries. Partitions that have none cost no read.
    pub(super) async fn trim_journal(&self, layout: &Layout) -> Result<(), ReplicationError> {
        let (activity, mut result) = (&self.coordinator.replica().activity, Ok(()));
        for partition in layout.all_partitions() {
            let cutoff = activity.begin_trim(partition, || self.journal_cutoff(layout, partition));
            let Some(cutoff) = cutoff else { continue };
            let oldest = self.trim_partition(partition, cutoff).await;
            activity.end_trim(partition, *oldest.as_ref().unwrap_or(&UnixMillis(0)));
            result = result.and(oldest.map(drop));
        }
        result
    }

    /// Returns the time before which the entries of a partition have expired.
    fn journal_cutoff(&self, layout: &Layout, partition: Partition) -> UnixMillis {
        if !ReplicaSet::of(layout, partition).is_owner(self.me(), self.max_replication_factor()) {
            return self.context().clock.wall();
        }
        let verified = self.verifications.inspect(partition, |state| state?.full);
        // A purge also verifies the rows, even if object data is lost.
        let verified = verified.unwrap_or_default().max(self.purged(partition));
        let verified = verified.millis().saturating_sub(CLOCK_DRIFT_MAX.as_secs() * 1_000);
        UnixMillis(verified.max(self.retention_cutoff(partition)))
    }

    /// Returns the time, in Unix milliseconds, before which even unverified entries have expired. A
    /// trim reads all entries, so this time advances only once per retention period, and in a
    /// different phase for each partition.
    fn retention_cutoff(&self, partition: Partition) -> u64 {
        let period = self.settings.interval.saturating_mul(RETENTION_INTERVALS);
        let period = u64::try_from(period.as_millis()).unwrap_or(u64::MAX).max(1);
        let phase = Token::of(&partition.to_be_bytes()).0 as u64 % period;
        let latest = self.context().confirmed_time().get().0.saturating_sub(period);
        latest.saturating_sub(latest.saturating_add(phase) % period)
    }

    /// Removes the entries from before `cutoff`, and returns the time of the oldest other entry.
    async fn trim_partition(
        &self,
        partition: Partition,
        cutoff: UnixMillis,
    ) -> Result<UnixMillis, ReplicationError> {
        self.coordinator.replica().await_counted_changes().await?;
        let mut oldest = UnixMillis(u64::MAX);
        for table in TableId::SHARDED {
            let mut from = Some(Bytes::new());
            while let Some(start) = from {
                let keys = self.scope(partition)?.keys(table);
                let page = self
                    .rows()
                    .scan_with(move |meta| read_page(meta, (&keys, table), &start, cutoff));
                let page = page.await?;
                // There is no pause, because the removal must keep up with the writes. Each page
                // waits for its turn in the commit queue.
                self.rows().commit(page.batch).await?;
                (oldest, from) = (oldest.min(page.oldest), page.next);
            }
        }
        Ok(oldest)
    }
}
