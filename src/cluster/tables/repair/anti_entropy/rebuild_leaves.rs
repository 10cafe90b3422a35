//! Recomputation of Merkle leaves from their rows. It runs after an upgrade, after each start, and
//! when an exchange suggests that a leaf is wrong.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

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

/// The pause between partitions during a routine check.
const PARTITION_PAUSE: Duration = Duration::from_millis(50);

/// Returns whether the Merkle leaves have been built on this node.
pub(super) fn is_built(rows: &Rows) -> Result<bool, StoreError> {
    Ok(rows.get(Family::Local, BUILT_KEY)?.as_deref() == Some(BUILT))
}

impl Repair {
    /// Recomputes the leaves of a table's partition from its rows and corrects those that are
    /// wrong. Returns the number of corrections, not counting those that a split explains.
    pub(super) async fn recompute_leaves(
        &self,
        partition: Partition,
        table: TableId,
    ) -> Result<usize, ReplicationError> {
        let _guard = self.leaf_lock.lock().await;
        let keys = self.scope(partition)?.keys(table);
        let wrong = self
            .rows()
            .scan_with(move |meta| local::compute_corrections(meta, (partition, table), &keys));
        let wrong = wrong.await?;
        let count = wrong.len();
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
        let wrong = self.recompute_leaves(partition, table).await?;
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

    /// Runs [`Repair::check_leaves`], but only logs storage errors. The next exchange that finds a
    /// wrong leaf recomputes it.
    async fn try_check_leaves(
        &self,
        partition: Partition,
        table: TableId,
    ) -> Result<(), ReplicationError> {
        match self.check_leaves(partition, table).await {
            Err(ReplicationError::Store(error)) if !matches!(error, StoreError::Stopping) => {
                log::error!(
                    %partition,
                    ?table,
                    %error,
                    "failed to check the Merkle leaves of a partition"
                );
                Ok(())
            }
            checked => checked,
        }
    }

    /// Builds all leaves if they were never built. Any failure during that build is an error,
    /// because no exchange may run without the leaves. If the leaves exist, checks as many as
    /// possible. A node without a layout has no rows to check.
    pub(super) async fn build_or_check_leaves(self: Arc<Self>) -> Result<(), ReplicationError> {
        let upgrade = !self.built.load(Ordering::Acquire);
        if let Ok(layout) = self.coordinator.layout() {
            for partition in layout.all_partitions() {
                for table in TableId::SHARDED {
                    match upgrade {
                        true => drop(self.recompute_leaves(partition, table).await?),
                        false => self.try_check_leaves(partition, table).await?,
                    }
                }
                self.pause_for(if upgrade { Duration::ZERO } else { PARTITION_PAUSE }).await;
            }
        }
        if upgrade {
            let mut batch = Batch::new();
            batch.put(Family::Local, BUILT_KEY, BUILT);
            self.rows().commit(batch).await?;
            self.built.store(true, Ordering::Release);
            self.wake.notify_one();
        }
        Ok(())
    }
}
