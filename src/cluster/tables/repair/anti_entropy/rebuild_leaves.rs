//! Recomputation of Merkle leaves from their rows. It runs after an upgrade from a release without
//! leaves, in the periodic check, and when an exchange suggests that a leaf is wrong.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::tables::replica::activity::Activity;
use crate::tables::replica::error::ReplicationError;
use crate::tables::replica::table::TableId;
use quorate_base::env::log;
use quorate_base::ring::Partition;
use quorate_store::{Batch, Family, Rows, StoreError};

use super::local;
use super::metrics;
use super::service::Repair;

/// The node-local key that stores the format in which the leaves were built.
const BUILT_KEY: &[u8] = b"leaves|built";
const BUILT: &[u8] = &[1];

/// Returns whether the Merkle leaves have been built on this node.
pub(super) fn is_built(rows: &Rows) -> Result<bool, StoreError> {
    Ok(rows.get(Family::Local, BUILT_KEY)?.as_deref() == Some(BUILT))
}

/// A guard that discards the cached state of a partition when it is dropped. A correction of the
/// leaves may be committed even if its caller is cancelled.
struct Invalidation<'a>(&'a Activity, Partition);

impl Drop for Invalidation<'_> {
    fn drop(&mut self) {
        self.0.invalidate(self.1);
    }
}

impl Repair {
    /// Recomputes the leaves of a partition in `tables` from its rows and corrects those that are
    /// wrong. Returns the number of corrections, not counting those that a split explains.
    pub(super) async fn recompute_leaves(
        &self,
        partition: Partition,
        tables: &[TableId],
    ) -> Result<usize, ReplicationError> {
        let _guard = self.leaf_lock.lock().await;
        let (scope, tables) = (self.scope(partition)?, tables.to_vec());
        let wrong = self.rows().scan_with(move |meta| {
            let mut wrong = Vec::new();
            for table in tables {
                wrong.extend(local::compute_corrections(
                    meta,
                    (partition, table),
                    &scope.keys(table),
                )?);
            }
            Ok(wrong)
        });
        let wrong = wrong.await?;
        let count = wrong.len();
        let _invalidation = Invalidation(&self.coordinator.replica().activity, partition);
        if count > 0 {
            let mut batch = Batch::new();
            for (key, amount) in wrong {
                batch.add(Family::Leaves, key, amount);
            }
            self.rows().commit(batch).await?;
        }
        Ok(if self.local_status().stale_leaves.contains(partition) { 0 } else { count })
    }

    /// Runs [`Repair::recompute_leaves`] on leaves that should be correct, and logs any correction.
    pub(super) async fn check_leaves(
        &self,
        partition: Partition,
        table: TableId,
    ) -> Result<(), ReplicationError> {
        let wrong = self.recompute_leaves(partition, &[table]).await?;
        if wrong > 0 {
            log::warn!(
                %partition,
                ?table,
                wrong,
                "corrected Merkle leaves that did not match their rows"
            );
            metrics::LEAVES_CORRECTED.inc_by(wrong as u64);
            self.counters.corrected.fetch_add(wrong as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Builds all leaves if they were never built. No exchange runs until this has succeeded. A
    /// node without a layout has no rows.
    pub(super) async fn build_leaves(&self) -> Result<(), ReplicationError> {
        if self.built.load(Ordering::Acquire) {
            return Ok(());
        }
        if let Ok(layout) = self.coordinator.layout() {
            for partition in layout.all_partitions() {
                for table in TableId::SHARDED {
                    self.recompute_leaves(partition, &[table]).await?;
                }
                self.pause_for(Duration::ZERO).await;
            }
        }
        let mut batch = Batch::new();
        batch.put(Family::Local, BUILT_KEY, BUILT);
        self.rows().commit(batch).await?;
        self.built.store(true, Ordering::Release);
        self.wake.notify_one();
        Ok(())
    }
}
