//! The live count of tombstones, from which the node reports its backlog without reading storage.
//!
//! Each change of a row adjusts the count. Whenever anti-entropy reads the stored counters, they
//! correct it for restarts, splits and failed commits. The count only paces work.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::ring::Partition;

use super::purge_watermarks::PurgeWatermarks;
use super::table::TableId;

/// The tombstones in one table of a partition.
#[derive(Clone, Copy, Default)]
pub(in crate::tables) struct TombstoneCount {
    /// The tombstones that were written since the node started, minus those that were removed.
    net_written: i64,
    /// The stored counter minus `net_written`, or `None` if the counter has not been read.
    correction: Option<i64>,
    /// The estimated time of the oldest tombstone.
    pub(in crate::tables) oldest: UnixMillis,
    /// A lower bound of their timestamps.
    earliest: HybridTime,
    /// The time at which a purge last erased a tombstone.
    pub(in crate::tables) erased_at: UnixMillis,
}

impl TombstoneCount {
    pub(in crate::tables) fn rows(&self) -> u64 {
        u64::try_from(self.net_written.saturating_add(self.correction.unwrap_or(0))).unwrap_or(0)
    }
}

/// The counts of a partition, in the order of [`TableId::SHARDED`].
type PartitionCounts = [TombstoneCount; TableId::SHARDED.len()];

/// The counts of all partitions.
#[derive(Default)]
pub(in crate::tables) struct TombstoneCounts(Mutex<BTreeMap<Partition, PartitionCounts>>);

impl TombstoneCounts {
    fn update(
        &self,
        partition: Partition,
        table: TableId,
        apply: impl FnOnce(&mut TombstoneCount),
    ) {
        if let Some(index) = TableId::SHARDED.iter().position(|it| *it == table) {
            apply(&mut self.0.lock().entry(partition).or_default()[index]);
        }
    }

    pub(in crate::tables) fn of(&self, partition: Partition) -> PartitionCounts {
        self.0.lock().get(&partition).copied().unwrap_or_default()
    }

    /// Returns the number of tombstones in all tables of a partition.
    pub(in crate::tables) fn rows(&self, partition: Partition) -> u64 {
        self.of(partition).iter().map(TombstoneCount::rows).fold(0, u64::saturating_add)
    }

    /// Returns whether a purge up to `fence` may find a tombstone in a partition.
    pub(in crate::tables) fn has_due(&self, partition: Partition, fence: HybridTime) -> bool {
        self.of(partition).iter().any(|it| it.rows() > 0 && it.earliest <= fence)
    }

    /// Records that a tombstone with the timestamp `stamp` is about to be written.
    pub(super) fn add(
        &self,
        partition: Partition,
        table: TableId,
        stamp: HybridTime,
        now: UnixMillis,
    ) {
        self.update(partition, table, |count| {
            if count.rows() == 0 {
                (count.oldest, count.earliest) = (now, stamp);
            }
            (count.net_written, count.earliest) =
                (count.net_written + 1, count.earliest.min(stamp));
        });
    }

    /// Records that a tombstone is about to be removed or replaced.
    pub(super) fn remove(&self, partition: Partition, table: TableId) {
        self.update(partition, table, |count| count.net_written -= 1);
    }

    /// Records that a purge has made progress.
    pub(in crate::tables) fn record_erasure(
        &self,
        partition: Partition,
        table: TableId,
        now: UnixMillis,
    ) {
        self.update(partition, table, |count| count.erased_at = now);
    }

    /// Records that a purge has erased all tombstones up to `watermark`.
    pub(in crate::tables) fn record_purge(
        &self,
        partition: Partition,
        table: TableId,
        watermark: HybridTime,
    ) {
        self.update(partition, table, |count| {
            count.oldest = count.oldest.max(UnixMillis(watermark.millis()));
            count.erased_at = UnixMillis(0);
        });
    }

    /// Applies the `stored` counters, which were read just after the counts were `before`.
    pub(in crate::tables) fn correct(
        &self,
        partition: Partition,
        before: &PartitionCounts,
        stored: &BTreeMap<TableId, u64>,
        watermarks: PurgeWatermarks,
        now: UnixMillis,
    ) {
        for (table, before) in TableId::SHARDED.into_iter().zip(before) {
            let stored = stored.get(&table).map_or(0, |rows| i64::try_from(*rows).unwrap_or(0));
            let correction = stored.saturating_sub(before.net_written);
            let purged = watermarks.of(table).millis();
            self.update(partition, table, |count| {
                // Only the watermark bounds the age of tombstones from before a restart or split.
                if count.correction.is_none() && correction > 0 && purged > 0 {
                    count.oldest = UnixMillis(purged);
                } else if count.rows() == 0 {
                    count.oldest = now;
                }
                if count.correction.replace(correction).unwrap_or(0) != correction {
                    count.earliest = HybridTime::default();
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{HybridTime, Partition, TableId, TombstoneCounts, UnixMillis};

    #[test]
    fn purge_is_due_from_the_first_timestamp_unless_a_tombstone_was_not_counted() {
        let (counts, partition, table) =
            (TombstoneCounts::default(), Partition(1), TableId::Objects);
        let are_due = || [4, 5].map(|fence| counts.has_due(partition, HybridTime(fence)));
        let correct = |rows| {
            let (before, stored) = (counts.of(partition), [(table, rows)].into());
            counts.correct(partition, &before, &stored, HybridTime(0).into(), UnixMillis(9));
        };
        for stamp in [7, 5] {
            counts.add(partition, table, HybridTime(stamp), UnixMillis(9));
        }

        correct(2);
        assert_eq!(are_due(), [false, true]);
        correct(3);
        assert_eq!(are_due(), [true, true]);
    }
}
