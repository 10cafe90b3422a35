//! Rebuild progress of a node whose data directory was wiped.
//!
//! The node accepts writes immediately. It counts toward a partition's quorums only after it has
//! rejoined and exchanged that partition, including object data, with enough other replicas.

use std::collections::BTreeSet;

use parking_lot::RwLock;

use quorate_macros::boxed;

use crate::membership::DataDirectoryState;
use quorate_base::ring::{Descent, Partition};
use quorate_store::{Batch, Family, KeyRange, Rows, StoreError, Visit};

/// The key prefix in the node-local column family. The big-endian partition number follows it.
const KEY_PREFIX: &[u8] = b"rebuilt|";

/// The partitions that this node has rebuilt. On a node that never lost data, all partitions count
/// as rebuilt.
pub struct RebuildTracker {
    rows: Rows,
    /// The rebuilt partitions, or `None` if no rebuild is in progress.
    partitions: RwLock<Option<BTreeSet<Partition>>>,
}

/// The progress of a rebuild.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RebuildProgress {
    /// The number of partitions rebuilt so far.
    pub done: usize,
    /// The number of partitions that the node replicates.
    pub total: usize,
}

fn key(partition: Partition) -> Vec<u8> {
    [KEY_PREFIX, &partition.to_be_bytes()].concat()
}

impl RebuildTracker {
    /// Loads the rebuild progress.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub(super) fn open(
        rows: Rows,
        directory_state: DataDirectoryState,
    ) -> Result<Self, StoreError> {
        let mut partitions = None;
        if directory_state == DataDirectoryState::Rebuilding {
            let mut found = BTreeSet::new();
            let range = KeyRange::prefix(KEY_PREFIX);
            rows.meta().scan(Family::Local, &range, &mut |key, _| {
                let number = key.get(KEY_PREFIX.len()..).and_then(|rest| rest.try_into().ok());
                found.extend(number.map(Partition::from_be_bytes));
                Visit::Next
            })?;
            partitions = Some(found);
        }
        Ok(Self { rows, partitions: RwLock::new(partitions) })
    }

    /// Returns whether a rebuild is in progress.
    #[must_use]
    pub fn is_under_way(&self) -> bool {
        self.partitions.read().is_some()
    }

    /// Returns whether this node has rebuilt `partition` or never lost it.
    #[must_use]
    pub fn has(&self, partition: Partition) -> bool {
        self.partitions.read().as_ref().is_none_or(|rebuilt| rebuilt.contains(&partition))
    }

    /// Durably records that `partition` was exchanged with enough replicas. The partition then
    /// counts toward quorums.
    ///
    /// # Errors
    /// Returns an error if the marker cannot be stored, in which case the partition does not count.
    #[boxed]
    pub async fn note(&self, partition: Partition) -> Result<(), StoreError> {
        if self.has(partition) {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.put(Family::Local, key(partition), Vec::new());
        self.rows.commit(batch).await?;
        if let Some(rebuilt) = self.partitions.write().as_mut() {
            rebuilt.insert(partition);
        }
        Ok(())
    }

    /// Marks a new partition as rebuilt if its parent is, and adds that marker to `batch`.
    pub(super) fn inherit(&self, Descent { partition, parent }: Descent, batch: &mut Batch) {
        if let Some(rebuilt) = self.partitions.write().as_mut().filter(|it| it.contains(&parent)) {
            batch.put(Family::Local, key(partition), Vec::new());
            rebuilt.insert(partition);
        }
    }

    /// Returns how many of the `owned` partitions are rebuilt, or `None` if no rebuild is in
    /// progress.
    #[must_use]
    pub fn progress(&self, owned: &[Partition]) -> Option<RebuildProgress> {
        let rebuilt = self.partitions.read();
        let rebuilt = rebuilt.as_ref()?;
        let done = owned.iter().filter(|partition| rebuilt.contains(partition)).count();
        Some(RebuildProgress { done, total: owned.len() })
    }

    /// Ends the rebuild, so that all partitions count toward quorums. The identity file must
    /// already record that the rebuild is complete.
    ///
    /// # Errors
    /// Returns an error if the markers cannot be removed. Leftover markers are harmless.
    #[boxed]
    pub async fn end(&self) -> Result<(), StoreError> {
        let Some(rebuilt) = self.partitions.write().take() else { return Ok(()) };
        let mut batch = Batch::new();
        rebuilt.iter().for_each(|partition| batch.delete(Family::Local, key(*partition)));
        self.rows.commit(batch).await
    }
}
