//! The rebalance steps of a shard range.
//!
//! Unlike a ring partition, a range has one replica set for all of its rows, so the order of its
//! replicas does not matter. Each step replaces, adds or removes one replica. Adding replicas one at
//! a time keeps the majorities of consecutive epochs intersecting.

use crate::ring::{Epoch, LIST_LENGTH_MAX, LayoutAssignment, Partition, Reassignment, ShardRange};
use crate::types::{DiskId, NodeId};

use super::assignments::{ProposedReplica, ReplicaAssignment, ReplicaAssignments};
use super::steps::NextLayoutBuilder;

/// A change of one replica. At least one of the two nodes is set.
#[derive(Clone, Copy)]
struct ReplicaChange {
    leaving: Option<NodeId>,
    joining: Option<NodeId>,
}

impl ReplicaChange {
    /// Returns `range` after the change. A leaving replica stays on as a fallback node.
    fn applied_to(self, range: &ShardRange) -> ShardRange {
        let staying = range.replica_nodes().iter().filter(|node| Some(**node) != self.leaving);
        let mut nodes: Vec<NodeId> = staying.copied().chain(self.joining).collect();
        let replicas = nodes.len() as u8;
        let others: Vec<NodeId> =
            range.nodes.iter().copied().filter(|node| !nodes.contains(node)).collect();
        nodes.extend(others);
        nodes.truncate(LIST_LENGTH_MAX);
        ShardRange { nodes, replicas, ..range.clone() }
    }
}

impl NextLayoutBuilder<'_> {
    /// Advances every range by at most one step.
    pub(super) fn advance_ranges(&mut self) {
        let layout = self.layout;
        for (shard_index, shard) in layout.splits().shards.iter().enumerate() {
            for (range_index, range) in shard.ranges.iter().enumerate() {
                if let Some(next) = self.advance_range(range) {
                    self.next.rebalance.splits.shards[shard_index].ranges[range_index] = next;
                    self.has_changed = true;
                }
            }
        }
    }

    /// Returns the range after its next step, or `None` if no step is possible now.
    fn advance_range(&mut self, range: &ShardRange) -> Option<ShardRange> {
        let partition = range.partition;
        if !self.layout.reassignment(partition).is_none_or(Reassignment::is_over) {
            self.record_progress(partition);
        }
        let target = self.layout.rebalance().goal.as_deref()?.range(partition)?;
        if range == target {
            return None;
        }
        if range.has_same_replicas(target) {
            // Only the order or the fallback nodes change, so no new epoch is needed.
            return Some(target.clone());
        }
        if self.reassigned >= self.reassignments_per_step() {
            return None;
        }
        let change = self.next_change(range, target)?;
        let next = change.applied_to(range);
        self.reassign_range(partition, next.replica_nodes(), change)?;
        Some(next)
    }

    /// Chooses the next change, or returns `None` while no missing replica has copied the range.
    fn next_change(&self, range: &ShardRange, target: &ShardRange) -> Option<ReplicaChange> {
        let (current, wanted) = (range.replica_nodes(), target.replica_nodes());
        let mut missing = wanted.iter().copied().filter(|node| !current.contains(node)).peekable();
        let has_copied = |node: &NodeId| {
            let report = self.input.told.get(node);
            report.is_some_and(|report| report.learned.contains(&range.partition))
        };
        let joining = match missing.peek() {
            Some(_) => Some(missing.find(has_copied)?),
            None => None,
        };
        // Remove the replicas that hold no usable data first: unfinished joins and nodes that are
        // down.
        let down = current.iter().copied().filter(|node| !self.input.told.contains_key(node));
        let mut candidates =
            self.pending_joins(range.partition).chain(down).chain(current.iter().copied());
        Some(ReplicaChange { leaving: candidates.find(|node| !wanted.contains(node)), joining })
    }

    /// Starts a new epoch with these replicas. Returns `None` if the rules do not allow it yet.
    fn reassign_range(
        &mut self,
        partition: Partition,
        replicas: &[NodeId],
        change: ReplicaChange,
    ) -> Option<()> {
        let current = ReplicaAssignments::of(self.layout, partition, replicas.len());
        let propose = |node: &NodeId| match current.assignment(*node).is_none() {
            true => ProposedReplica::Given { node: *node, disk: DiskId::from_bytes([0; 16]) },
            false => ProposedReplica::Kept(*node),
        };
        let proposed: Vec<ProposedReplica> = replicas.iter().map(propose).collect();
        let next = current.next(&proposed, &self.progress(partition), self.epoch).ok()?;
        let stored = |it: &ReplicaAssignment| LayoutAssignment { node: it.node, since: it.since };
        let assignments = next.owners.iter().filter(|it| it.since != Epoch::FIRST);
        // The recorded progress may already have removed former replicas in this step.
        let recorded =
            self.next.rebalance.reassignments.get(&partition).map(|state| state.leaving.clone());
        let mut leaving = recorded.unwrap_or_default();
        leaving.extend(change.leaving.filter(|node| !self.lost.contains(node)));
        leaving.retain(|node| !replicas.contains(node));
        let state = Reassignment {
            epoch: self.epoch,
            assignments: assignments.map(stored).collect(),
            before: next.before.iter().map(stored).collect(),
            leaving,
        };
        self.next.rebalance.reassignments.insert(partition, state);
        self.reassigned += 1;
        Some(())
    }
}
