//! The rules for changing the bounds of partitions: splitting an index shard into ranges, returning
//! a deleted shard to the ring, and doubling the ring.
//!
//! A split is local. Every key keeps its replicas, rows and promises, so no replica has to catch
//! up. A later rebalance moves the new partitions like any others.
//!
//! # Invariants
//! 1. Every partition whose bounds change gets a new epoch. Otherwise a node with an older layout
//!    would take a part for the whole.
//! 2. A new partition inherits the replicas, the assignments and the former replicas of its parent.
//! 3. The bounds of a partition change only while none of its replicas is joining. A joining
//!    replica is recognized by the epoch in which it joined, so a new epoch would hide it.
//! 4. A layout and its target always have the same partitions. During a plan, shards therefore only
//!    leave their partition as a whole, and the same layout version extends the target.
//!
//! The rules that each node follows when it activates such a layout are in
//! `cluster/tables/replica/inheritance.rs`.

use bytes::Bytes;

use crate::ring::{
    Epoch, Layout, LayoutDraft, LayoutError, LayoutVersion, Partition, RANGES_MAX, Reassignment,
    ShardRange, SharedInterval, SharedPool, SplitShard, is_valid_boundary,
};
use crate::types::NodeId;

use super::assignments::ReplicaAssignments;

/// The reason why the bounds of a partition cannot change now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SplitError {
    /// A plan is in progress (invariant 4).
    #[error("a plan is in progress; wait until it has finished")]
    PlanInProgress,
    /// A replica is joining (invariant 3).
    #[error("a replica is still joining the partition; wait until it has caught up")]
    Joining,
    /// The cluster or the shard's home has no range numbers left.
    #[error("the cluster has reached its limit of {RANGES_MAX} ranges")]
    TooManyRanges,
    /// The resulting layout would be invalid.
    #[error(transparent)]
    Layout(#[from] LayoutError),
}

impl ReplicaAssignments {
    /// Returns the assignments of each part after a split that starts `epoch` (invariants 1 to 3).
    ///
    /// # Errors
    /// Returns [`SplitError::Joining`] until the previous reassignment is recorded as complete.
    pub fn after_split(&self, epoch: Epoch) -> Result<Self, SplitError> {
        match self.before.is_empty() {
            true => Ok(Self { epoch, ..self.clone() }),
            false => Err(SplitError::Joining),
        }
    }
}

/// A builder for the next layout, in which the bounds of some partitions change. A change that
/// fails leaves the builder as it was.
pub struct SplitBuilder<'a> {
    layout: &'a Layout,
    epoch: Epoch,
    next: LayoutDraft,
    range_count: usize,
}

impl<'a> SplitBuilder<'a> {
    /// Starts the successor of `layout`, whose random nonce is `nonce`.
    ///
    /// # Errors
    /// Returns [`SplitError::PlanInProgress`] if `layout` has a target.
    pub fn new(layout: &'a Layout, nonce: u32) -> Result<Self, SplitError> {
        if layout.rebalance().goal.is_some() {
            return Err(SplitError::PlanInProgress);
        }
        Ok(Self::for_widening(layout, nonce))
    }

    /// Works like [`SplitBuilder::new`], but also during a plan. The caller may only set replica
    /// counts, and must replace a target with the result of [`Layout::target_with`].
    #[must_use]
    pub fn for_widening(layout: &'a Layout, nonce: u32) -> Self {
        let mut next = layout.successor();
        next.rebalance.nonce = nonce;
        let epoch = Epoch::of(LayoutVersion(layout.version().0.saturating_add(1)), nonce);
        Self { layout, epoch, next, range_count: layout.range_count() }
    }

    /// Returns the next layout, or `None` if nothing has changed.
    #[must_use]
    pub fn finish(self) -> Option<LayoutDraft> {
        (self.next.rebalance.splits != *self.layout.splits()).then_some(self.next)
    }

    /// Starts a new range at each of `boundaries`. Invalid and existing boundaries are skipped. `n`
    /// is the replication factor of the shard's bucket.
    ///
    /// # Errors
    /// Returns [`SplitError`] if an affected partition cannot be split now.
    pub fn split(
        &mut self,
        routing: &Bytes,
        n: u8,
        boundaries: &[Bytes],
    ) -> Result<(), SplitError> {
        let boundaries: Vec<&Bytes> =
            boundaries.iter().filter(|it| is_valid_boundary(it)).collect();
        for boundary in &boundaries {
            self.in_new_epoch(self.layout.partition_of_key(routing, boundary))?;
        }
        if self.range_count + boundaries.len() >= RANGES_MAX {
            return Err(SplitError::TooManyRanges);
        }
        for boundary in boundaries {
            let shard = self.take_shard(routing, n)?;
            self.split_at(shard, boundary)?;
        }
        Ok(())
    }

    /// Sets the number of replicas that placement gives each range of a shard. `n` is the
    /// replication factor of the shard's bucket.
    ///
    /// # Errors
    /// Returns [`SplitError`] if the shard cannot be taken out of its ring partition now.
    pub fn set_replicas(&mut self, routing: &Bytes, n: u8, wanted: u8) -> Result<(), SplitError> {
        let index = self.take_shard(routing, n)?;
        let splits = &mut self.next.rebalance.splits;
        splits.needs_placement |= splits.shards[index].wanted_replicas != wanted;
        splits.shards[index].wanted_replicas = wanted;
        Ok(())
    }

    /// Moves the index shards that `pool` has in `ring`, one of [`Layout::unshared_partitions`], into
    /// a shared range that gets `wanted` replicas. The caller must first give their own ranges to
    /// those shards whose replication factor is not the factor of the pool.
    ///
    /// # Errors
    ///
    /// Returns [`SplitError`] if the partition cannot be split now.
    pub fn share(
        &mut self,
        ring: Partition,
        pool: SharedPool,
        wanted: u8,
    ) -> Result<(), SplitError> {
        let Some(interval) = SharedInterval::of_ring(self.layout.splits(), ring, pool) else {
            return Ok(());
        };
        self.take_from(ring, &interval.key(), pool.factor())?;
        self.set_replicas(&interval.key(), pool.factor(), wanted)
    }

    /// Removes the ranges of a shard, so that its keys belong to the ring again. The ring partition
    /// has other replicas than the ranges, so this is safe only if the bucket was deleted.
    ///
    /// # Errors
    /// Returns [`SplitError::Joining`] if a replica is joining the ring partition.
    pub fn drop_deleted_shard(&mut self, routing: &[u8]) -> Result<(), SplitError> {
        let Ok(index) = self.next.rebalance.splits.position(routing) else { return Ok(()) };
        let heir = self.layout.partition_without_ranges(routing);
        let state = self.in_new_epoch(heir)?;
        self.record(heir, state);
        for range in self.next.rebalance.splits.shards.remove(index).ranges {
            self.next.rebalance.reassignments.remove(&range.partition);
            self.range_count -= 1;
        }
        Ok(())
    }

    /// Halves every ring partition. No other change may precede or follow it in the same builder.
    ///
    /// # Errors
    /// Returns [`SplitError`] if a replica is joining or the ring has its maximum size.
    pub fn double_ring(mut self) -> Result<LayoutDraft, SplitError> {
        let halves = 1_u16 << self.layout.splits().doublings;
        self.next.rebalance.splits.doublings += 1;
        self.next.rebalance.splits.ring_size(self.layout.partitions())?;
        for lower in self.layout.ring_partitions() {
            let state = self.in_new_epoch(lower)?;
            self.record(Partition::in_home(lower.home(), lower.serial() + halves), state.clone());
            self.record(lower, state);
        }
        self.next.lists.extend_from_within(..);
        Ok(self.next)
    }

    /// Returns the state that `partition` and its parts have after a split.
    fn in_new_epoch(&self, partition: Partition) -> Result<Reassignment, SplitError> {
        let assignments = ReplicaAssignments::of(self.layout, partition, usize::MAX);
        let ReplicaAssignments { epoch, leaving, .. } = assignments.after_split(self.epoch)?;
        let current = self.next.rebalance.reassignments.get(&partition);
        let assignments = current.map(|state| state.assignments.clone()).unwrap_or_default();
        Ok(Reassignment { epoch, assignments, before: Vec::new(), leaving })
    }

    fn record(&mut self, partition: Partition, state: Reassignment) {
        self.next.rebalance.reassignments.insert(partition, state);
        self.next.rebalance.splits.changes = self.layout.splits().changes + 1;
    }

    fn allocate(&mut self, home: Partition) -> Result<Partition, SplitError> {
        let splits = &mut self.next.rebalance.splits;
        let allocated = (self.range_count < RANGES_MAX).then(|| splits.allocate_range(home));
        let partition = allocated.flatten().ok_or(SplitError::TooManyRanges)?;
        splits.needs_placement = true;
        self.range_count += 1;
        Ok(partition)
    }

    /// Gives a shard one range of its own, unless it is already split. Returns the index of the
    /// shard.
    fn take_shard(&mut self, routing: &Bytes, n: u8) -> Result<usize, SplitError> {
        self.take_from(self.layout.partition_without_ranges(routing), routing, n)
    }

    /// Creates the entry `routing` with one range on the replicas of `parent`, unless it exists.
    fn take_from(
        &mut self,
        parent: Partition,
        routing: &Bytes,
        n: u8,
    ) -> Result<usize, SplitError> {
        let index = match self.next.rebalance.splits.position(routing) {
            Ok(index) => return Ok(index),
            Err(index) => index,
        };
        let state = self.in_new_epoch(parent)?;
        let partition = self.allocate(parent.home())?;
        let list = self.layout.preference_list(parent);
        let replicas = list.owners(usize::from(n.max(1)));
        self.record(partition, restricted_to(state.clone(), replicas));
        self.record(parent, state);
        let (start, nodes, replicas) = (Bytes::new(), list.all().to_vec(), replicas.len() as u8);
        let ranges = vec![ShardRange { partition, start, nodes, replicas }];
        // A shard that leaves a shared range must not be narrowed before its bucket is examined.
        let shard =
            SplitShard { routing: routing.clone(), wanted_replicas: n.max(replicas), ranges };
        self.next.rebalance.splits.shards.insert(index, shard);
        Ok(index)
    }

    /// Divides the range that contains `boundary`. The lower part keeps its number.
    fn split_at(&mut self, shard: usize, boundary: &Bytes) -> Result<(), SplitError> {
        let ranges = &self.next.rebalance.splits.shards[shard].ranges;
        let Err(index) = ranges.binary_search_by(|range| range.start.cmp(boundary)) else {
            return Ok(());
        };
        // The first range starts at the empty key, which precedes every valid boundary.
        let lower = ranges[index - 1].clone();
        let current =
            self.next.rebalance.reassignments.get(&lower.partition).cloned().unwrap_or_default();
        let state = match current.epoch == self.epoch {
            true => current,
            false => self.in_new_epoch(lower.partition)?,
        };
        let partition = self.allocate(lower.partition.home())?;
        self.record(lower.partition, state.clone());
        self.record(partition, state);
        let upper = ShardRange { partition, start: boundary.clone(), ..lower };
        self.next.rebalance.splits.shards[shard].ranges.insert(index, upper);
        Ok(())
    }
}

/// Restricts the state of a ring partition, which covers all replication factors, to `replicas`.
fn restricted_to(mut state: Reassignment, replicas: &[NodeId]) -> Reassignment {
    state.assignments.retain(|assignment| replicas.contains(&assignment.node));
    state.leaving.retain(|node| !replicas.contains(node));
    state
}
