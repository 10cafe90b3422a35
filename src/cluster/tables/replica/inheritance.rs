//! The local side of a split: the state that a new partition inherits before its layout becomes
//! active, and the record of Merkle leaves that must be recomputed.
//!
//! # Invariants
//! 1. A new partition inherits the fence and the purge watermark of its parent. Otherwise a late
//!    repair could resurrect a purged row. No watermark rises between this copy and the activation
//!    of the layout.
//! 2. A new partition inherits whether the local replica has caught up and is rebuilt. Otherwise the
//!    replica would never count again.
//! 3. The leaves of a partition whose bounds have changed are *stale* until they are recomputed. No
//!    exchange or handoff uses stale leaves, because two empty trees would agree.
//! 4. The parent is found by its bounds in this node's previous layout, so a node may skip layouts.
//!
//! # Failure handling
//! - *The node crashes after the copy but before the activation.* The previous layout has no use for
//!   the copied state. The next activation overwrites it.
//! - *The bounds change again while the leaves are being recomputed.* The newer mark remains, so the
//!   leaves are recomputed again.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::membership::{ActivationGuard, LayoutPreparer};
use quorate_base::env::probe;
use quorate_base::ring::{Layout, LayoutVersion, Partition};
use quorate_store::{Batch, Family, KeyRange, Rows, StoreError, Visit};

use super::status::LocalStatus;

/// The key prefix in the node-local column family. The big-endian partition number follows it.
const KEY_PREFIX: &[u8] = b"stale leaves|";

fn key(partition: Partition) -> Vec<u8> {
    [KEY_PREFIX, &partition.to_be_bytes()].concat()
}

/// The partitions whose Merkle leaves do not match their bounds.
pub(in crate::tables) struct StaleLeaves {
    rows: Rows,
    /// For each partition, the layout version that this node activated when the bounds changed.
    marks: Mutex<BTreeMap<Partition, LayoutVersion>>,
    /// The notifier that is signalled when partitions are marked.
    pub(in crate::tables) marked: Arc<Notify>,
}

impl StaleLeaves {
    /// Loads the stored marks.
    pub(super) fn open(rows: Rows) -> Result<Self, StoreError> {
        let mut marks = BTreeMap::new();
        rows.meta().scan(Family::Local, &KeyRange::prefix(KEY_PREFIX), &mut |key, value| {
            let partition = key.last_chunk::<4>().copied().map(Partition::from_be_bytes);
            let version = LayoutVersion(value.try_into().map_or(0, u64::from_le_bytes));
            marks.extend(partition.map(|partition| (partition, version)));
            Visit::Next
        })?;
        Ok(Self { rows, marks: Mutex::new(marks), marked: Arc::default() })
    }

    /// Returns whether the leaves of a partition are stale.
    pub(in crate::tables) fn contains(&self, partition: Partition) -> bool {
        self.marks.lock().contains_key(&partition)
    }

    /// Returns all marks.
    pub(in crate::tables) fn all(&self) -> BTreeMap<Partition, LayoutVersion> {
        self.marks.lock().clone()
    }
}

impl LocalStatus {
    /// Removes the marks of partitions whose leaves were recomputed, unless they were marked again.
    pub(in crate::tables) async fn clear_stale_leaves(
        &self,
        recomputed: &[(Partition, LayoutVersion)],
    ) -> Result<(), StoreError> {
        // Marks are added under the same lock.
        let _guard = self.watermarks.lock_updates().await;
        let stale = &self.stale_leaves;
        let mut cleared = recomputed.to_vec();
        cleared.retain(|(partition, version)| stale.marks.lock().get(partition) == Some(version));
        let mut batch = Batch::new();
        cleared.iter().for_each(|(partition, _)| batch.delete(Family::Local, key(*partition)));
        stale.rows.commit(batch).await?;
        let mut marks = stale.marks.lock();
        for (partition, _) in &cleared {
            marks.remove(partition);
        }
        Ok(())
    }

    async fn inherit(
        &self,
        current: &Layout,
        next: &Layout,
    ) -> Result<ActivationGuard, StoreError> {
        let changes = next.bounds_changes_since(current);
        if changes.changed.is_empty() {
            return Ok(None);
        }
        let guard = self.watermarks.lock_updates().await;
        let (stale, version, mut batch) = (&self.stale_leaves, next.version(), Batch::new());
        // The state in memory may precede the commit, because nothing uses a new partition before
        // its layout is active.
        for &descent in &changes.created {
            self.watermarks.inherit(descent, &mut batch)?;
            self.catch_up.inherit(descent, &mut batch);
            self.rebuilt.inherit(descent, &mut batch);
        }
        for &partition in &changes.changed {
            batch.put(Family::Local, key(partition), version.0.to_le_bytes().to_vec());
        }
        stale.rows.commit(batch).await?;
        stale.marks.lock().extend(changes.changed.iter().map(|partition| (*partition, version)));
        stale.marked.notify_one();
        probe::crash_point("split state inherited, layout not active");
        Ok(Some(guard))
    }
}

impl LayoutPreparer for LocalStatus {
    fn prepare<'a>(
        &'a self,
        current: &'a Layout,
        next: &'a Layout,
    ) -> BoxFuture<'a, Result<ActivationGuard, StoreError>> {
        self.inherit(current, next).boxed()
    }
}
