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

    /// Records that the number of tombstones is about to change by `rows`.
    pub(super) fn add(&self, partition: Partition, table: TableId, rows: i64, now: UnixMillis) {
        self.update(partition, table, |count| {
            if count.rows() == 0 {
                count.oldest = now;
            }
            count.net_written += rows;
        });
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
                count.correction = Some(correction);
            });
        }
    }
}
