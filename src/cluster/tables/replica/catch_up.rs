//! The durable record of which local replicas have caught up since they were assigned to this node.
//! It covers assignments that began after the first layout.
//!
//! A newly assigned replica stores writes, but does not count toward quorums until it has merged
//! the previous replicas (see [`reconfiguration`](quorate_base::reconfiguration)). The catch-up is
//! recorded with the epoch in which the assignment began. A node that loses a partition and later
//! regains it must therefore catch up again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use quorate_macros::boxed;

use crate::membership::LayoutHolder;
use quorate_base::reconfiguration::replica_counts;
use quorate_base::ring::{
    Descent, Epoch, Layout, LayoutVersion, Partition, Reassignment, VoterSet,
};
use quorate_base::types::NodeId;
use quorate_store::{Batch, Family, KeyRange, OfflineMeta, Rows, StoreError, Visit};

/// The key prefix in the local column family. The big-endian partition number follows it.
const KEY_PREFIX: &[u8] = b"tenure|";

/// The key of the layout version that was active when this node rejoined with a wiped data
/// directory.
const REJOIN_VERSION_KEY: &[u8] = b"returned layout";

/// The pseudo-partition of the tables that every member stores.
pub const METADATA_PARTITION: Partition = Partition(u32::MAX);

/// The catch-up state of this node's replicas.
pub struct CatchUpState {
    rows: Rows,
    node: NodeId,
    layout: Arc<LayoutHolder>,
    caught_up: RwLock<BTreeMap<Partition, Epoch>>,
    /// The layout version at which this node rejoined after a wipe, or 0. `RebuildTracker` covers
    /// the assignments up to that version.
    rejoin_version: AtomicU64,
    /// A layout version such that all writes accepted under earlier versions are committed. It is
    /// the latest version for which this is known.
    settled: AtomicU64,
}

fn key(partition: Partition) -> Vec<u8> {
    [KEY_PREFIX, &partition.to_be_bytes()].concat()
}

fn decode_u64(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.try_into().ok()?))
}

/// Returns the epoch in which the assignment of `node` began. For a node that the current
/// reassignment removes, returns the epoch of its previous assignment.
fn since(reassignment: &Reassignment, node: NodeId) -> Epoch {
    let is_assigned = reassignment.assignments.iter().any(|assignment| assignment.node == node);
    let before = reassignment.before.iter().find(|assignment| assignment.node == node);
    match before.filter(|_| !is_assigned) {
        Some(assignment) => assignment.since,
        None => reassignment.since(node),
    }
}

/// Returns whether a replica has caught up for an assignment. The first layout has no earlier data
/// to merge, and `RebuildTracker` covers the assignments that predate a wiped data directory.
fn is_assignment_complete(
    since: Epoch,
    rejoin_version: u64,
    recorded: impl FnOnce() -> Option<Epoch>,
) -> bool {
    since == Epoch::FIRST
        || since.version().0 <= rejoin_version
        || replica_counts(since, recorded())
}

/// Returns whether a stopped node had caught up with a partition of its `layout`.
#[must_use]
pub fn had_caught_up(
    meta: &OfflineMeta,
    layout: &Layout,
    node: NodeId,
    partition: Partition,
) -> bool {
    let read = |key: &[u8]| decode_u64(&meta.get(Family::Local, key).ok()??);
    layout.reassignment(partition).is_none_or(|shift| {
        let rejoin_version = read(REJOIN_VERSION_KEY).unwrap_or_default();
        is_assignment_complete(since(shift, node), rejoin_version, || {
            read(&key(partition)).map(Epoch)
        })
    })
}

impl CatchUpState {
    /// Loads the stored catch-up state.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub(super) fn open(
        rows: Rows,
        node: NodeId,
        layout: Arc<LayoutHolder>,
    ) -> Result<Self, StoreError> {
        let mut caught_up = BTreeMap::new();
        let range = KeyRange::prefix(KEY_PREFIX);
        rows.meta().scan(Family::Local, &range, &mut |key, value| {
            let partition = key.last_chunk::<4>().copied().map(Partition::from_be_bytes);
            caught_up.extend(partition.zip(decode_u64(value).map(Epoch)));
            Visit::Next
        })?;
        let rejoin_version = rows.get(Family::Local, REJOIN_VERSION_KEY)?;
        let rejoin_version =
            rejoin_version.and_then(|bytes| decode_u64(&bytes)).unwrap_or_default();
        let settled = layout.current().map_or(0, |layout| layout.version().0);
        Ok(Self {
            rows,
            node,
            layout,
            caught_up: RwLock::new(caught_up),
            rejoin_version: AtomicU64::new(rejoin_version),
            settled: AtomicU64::new(settled),
        })
    }

    /// Records the layout version at which this node rejoined with a wiped data directory. Only the
    /// first call has an effect.
    ///
    /// # Errors
    /// Returns an error if the write fails.
    #[boxed]
    pub async fn note_return(&self, version: LayoutVersion) -> Result<(), StoreError> {
        if self.rejoin_version.load(Ordering::Acquire) > 0 {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.put(Family::Local, REJOIN_VERSION_KEY, version.0.to_le_bytes().to_vec());
        self.rows.commit(batch).await?;
        self.rejoin_version.store(version.0, Ordering::Release);
        Ok(())
    }

    /// Returns the start epoch of this node's assignment if the local replica has not caught up for
    /// it yet.
    #[must_use]
    pub fn joining(&self, partition: Partition) -> Option<Epoch> {
        let layout = self.layout.current()?;
        self.joining_in(&layout, partition)
    }

    fn joining_in(&self, layout: &Layout, partition: Partition) -> Option<Epoch> {
        let since = match partition {
            METADATA_PARTITION => since(&layout.rebalance().voters.as_ref()?.shift, self.node),
            _ => since(layout.reassignment(partition)?, self.node),
        };
        let rejoin_version = self.rejoin_version.load(Ordering::Acquire);
        let recorded = || self.caught_up.read().get(&partition).copied();
        (!is_assignment_complete(since, rejoin_version, recorded)).then_some(since)
    }

    /// Records durably that the local replica has caught up for the assignment that began in epoch
    /// `since`.
    ///
    /// # Errors
    /// Returns an error if the write fails, in which case the replica does not count yet.
    #[boxed]
    pub async fn note(&self, partition: Partition, since: Epoch) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        batch.put(Family::Local, key(partition), since.0.to_le_bytes().to_vec());
        self.rows.commit(batch).await?;
        self.caught_up.write().insert(partition, since);
        Ok(())
    }

    /// Gives a new partition the catch-up state of its parent, and adds that state to `batch`.
    pub(super) fn inherit(&self, Descent { partition, parent }: Descent, batch: &mut Batch) {
        let mut caught_up = self.caught_up.write();
        if let Some(since) = caught_up.get(&parent).copied() {
            batch.put(Family::Local, key(partition), since.0.to_le_bytes().to_vec());
            caught_up.insert(partition, since);
        }
    }

    /// Records that all writes accepted before layout `version` are committed, so that peers can
    /// fetch them.
    pub fn note_settled(&self, version: LayoutVersion) {
        self.settled.fetch_max(version.0, Ordering::AcqRel);
    }

    /// Returns whether all writes accepted before layout `version` are committed.
    #[must_use]
    pub fn has_settled(&self, version: LayoutVersion) -> bool {
        version.0 <= self.settled.load(Ordering::Acquire)
    }

    /// Returns whether all writes accepted before `epoch` are committed.
    pub(in crate::tables) fn is_settled(&self, epoch: Epoch) -> bool {
        epoch.version().0 <= self.settled.load(Ordering::Acquire)
    }

    /// Returns whether `requested` is this node's current epoch for the partition, which may be
    /// [`METADATA_PARTITION`].
    pub(super) fn serves(&self, partition: Partition, requested: Epoch) -> bool {
        let epoch = |layout: Arc<Layout>| match partition {
            METADATA_PARTITION => voter_epoch(layout.rebalance().voters.as_ref()),
            _ => layout.epoch(partition),
        };
        self.layout.current().map(epoch) == Some(requested)
    }
}

fn voter_epoch(voters: Option<&VoterSet>) -> Epoch {
    voters.map_or(Epoch::FIRST, |voter_set| voter_set.shift.epoch)
}
