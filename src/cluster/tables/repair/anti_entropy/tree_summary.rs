//! The roots and row counters of each partition, cached until one of its rows changes. A repair
//! round over unchanged replicas therefore reads no leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::table::TableId;
use quorate_base::merkle::Root;
use quorate_base::ring::Partition;
use quorate_store::has_unflagged_missing_extents;

use super::local::{self, Trees};
use super::message::TreeId;
use super::service::Repair;

/// A snapshot of a partition's Merkle trees without their leaves.
#[derive(Debug)]
pub(super) struct TreeSummary {
    /// The root of each non-empty tree.
    pub(super) roots: BTreeMap<TreeId, Root>,
    /// The tables that have at least one tombstone.
    pub(super) tables_with_tombstones: BTreeSet<TableId>,
    /// The number of rows whose data is flagged as missing.
    missing: u64,
    /// The number of the partition's changes that the snapshot is known to include.
    changes: Option<u64>,
}

impl Repair {
    /// Returns whether no row of the partition has changed since `summary` was read.
    pub(super) fn is_current(&self, partition: Partition, summary: &TreeSummary) -> bool {
        summary.changes == Some(self.coordinator.replica().change_count(partition))
    }

    fn cached_summary(&self, partition: Partition) -> Option<Arc<TreeSummary>> {
        let cached = self.summaries.lock().get(&partition).cloned();
        cached.filter(|summary| self.is_current(partition, summary))
    }

    /// Returns a summary that includes every change that was durable before this call. If no
    /// change overlaps the read, it also seeds the partition's digest.
    pub(super) async fn tree_summary(
        &self,
        partition: Partition,
    ) -> Result<Arc<TreeSummary>, ReplicationError> {
        if let Some(cached) = self.cached_summary(partition) {
            return Ok(cached);
        }
        let replica = self.coordinator.replica();
        let changes = replica.change_count(partition);
        let counts = replica.tombstones.of(partition);
        // A node that cannot write can still be a source of rows, but cannot cache the result.
        let changes = replica.await_counted_changes().await.is_ok().then_some(changes);
        let trees = self.rows().scan_with(move |meta| local::read_trees(meta, partition));
        let Trees { sums, totals, missing, tombstones } = trees.await?;
        if let Some(changes) = changes {
            replica.activity.seed_sums(partition, changes, totals);
        }
        let (watermarks, now) = (self.purge_watermarks(partition), self.context().clock.wall());
        replica.tombstones.correct(partition, &counts, &tombstones, watermarks, now);
        let tables_with_tombstones = tombstones.into_keys().collect();
        let roots = self.roots.of(partition, &sums);
        let summary = Arc::new(TreeSummary { roots, tables_with_tombstones, missing, changes });
        self.summaries.lock().insert(partition, Arc::clone(&summary));
        Ok(summary)
    }

    /// Returns the number of rows in a partition whose data is missing on this node, excluding rows
    /// that no object refers to.
    pub(super) async fn missing_rows(&self, partition: Partition) -> Result<u64, ReplicationError> {
        Ok(self.missing_rows_of(vec![partition]).await?.into_values().sum())
    }

    /// Returns whether this node may lack extents that are not flagged. An idle node reads nothing.
    async fn has_unflagged_extents(&self) -> Result<bool, ReplicationError> {
        let count = Some(self.context().activity().count());
        if *self.all_flagged_at.lock() == count && self.context().idleness().is_idle() {
            return Ok(false);
        }
        let has_unflagged = self.rows().scan_with(has_unflagged_missing_extents).await?;
        *self.all_flagged_at.lock() = count.filter(|_| !has_unflagged);
        Ok(has_unflagged)
    }

    /// Works like [`Repair::missing_rows`] for several partitions.
    pub(super) async fn missing_rows_of(
        &self,
        partitions: Vec<Partition>,
    ) -> Result<BTreeMap<Partition, u64>, ReplicationError> {
        // Read this first, because it is cleared only after all rows of a failed disk are flagged.
        let unflagged = u64::from(self.has_unflagged_extents().await?);
        let cached = |partition| (partition, self.cached_summary(partition).map(|it| it.missing));
        let cached: Vec<(Partition, Option<u64>)> = partitions.into_iter().map(cached).collect();
        let known: Option<BTreeMap<Partition, u64>> =
            cached.iter().map(|(partition, rows)| Some((*partition, (*rows)?))).collect();
        let flagged = self.rows().scan_with(move |meta| {
            let mut flagged = BTreeMap::new();
            for (partition, cached) in cached {
                let rows = cached.map_or_else(|| local::read_missing(meta, partition), Ok)?;
                flagged.insert(partition, rows);
            }
            Ok(flagged)
        });
        let mut missing: BTreeMap<Partition, u64> = match known {
            Some(known) => known,
            None => flagged.await?,
        };
        for (partition, rows) in &mut missing {
            *rows = self.hints.referenced(*partition, rows.saturating_add(unflagged));
        }
        Ok(missing)
    }
}
