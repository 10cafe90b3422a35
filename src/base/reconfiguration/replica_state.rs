//! The state of one replica, in the in-memory form that the model checker uses. Nodes store the
//! equivalent state differently, and apply the same functions from `rules.rs`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ring::Epoch;
use crate::types::{DiskId, NodeId};

use super::assignments::ReplicaAssignments;
use super::rules::{
    PurgeAgreement, has_merged_enough, may_drop_replica, may_purge_tombstones, replica_counts,
};

/// The status of a replica in the epoch that its node serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReplicaStatus {
    /// The replica is caught up, so it counts toward quorums and votes.
    Counts,
    /// The replica is joining. It stores writes but does not count toward quorums.
    Joins,
    /// The node has no assignment. It accepts no writes, and keeps its data only for handoff.
    Spare,
}

/// One node's state for one partition. The state must be durable before a response depends on it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaState {
    node: NodeId,
    disk: DiskId,
    #[serde(rename = "seats")]
    assignments: ReplicaAssignments,
    /// The start epoch of the assignment for which the replica last caught up.
    #[serde(rename = "whole_since")]
    caught_up_for: Option<Epoch>,
    /// The nodes whose replicas were fully merged into this one in the current epoch.
    merged: BTreeSet<NodeId>,
}

impl ReplicaState {
    /// Creates the state of a node that has no data and has just learned these assignments.
    #[must_use]
    pub const fn empty(node: NodeId, disk: DiskId, assignments: ReplicaAssignments) -> Self {
        Self { node, disk, assignments, caught_up_for: None, merged: BTreeSet::new() }
    }

    /// Creates the state of a replica in the first layout, which counts immediately because there
    /// is no earlier data.
    #[must_use]
    pub fn founding(node: NodeId, disk: DiskId, assignments: ReplicaAssignments) -> Self {
        let caught_up_for = assignments.assignment(node).map(|assignment| assignment.since);
        Self { caught_up_for, ..Self::empty(node, disk, assignments) }
    }

    /// Returns the node that stores the replica.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the disk that stores the replica.
    #[must_use]
    pub const fn disk(&self) -> DiskId {
        self.disk
    }

    /// Returns the nodes whose replicas were merged in the current epoch.
    #[must_use]
    pub const fn merged(&self) -> &BTreeSet<NodeId> {
        &self.merged
    }

    /// Returns the assignments of the epoch that the node serves.
    #[must_use]
    pub const fn assignments(&self) -> &ReplicaAssignments {
        &self.assignments
    }

    /// Adopts decided assignments, unless they belong to an earlier epoch. Within the same epoch,
    /// only the set of former replicas can shrink.
    pub fn follow(&mut self, decided: &ReplicaAssignments) {
        if decided.epoch > self.assignments.epoch {
            self.assignments = decided.clone();
            self.merged.clear();
        } else if decided.epoch == self.assignments.epoch {
            self.assignments.leaving.retain(|node| decided.leaving.contains(node));
        }
    }

    /// Returns whether the node serves requests of this epoch. If the request's epoch is later, the
    /// node must [adopt](Self::follow) it first. If the request's epoch is earlier, the sender must
    /// adopt the node's epoch.
    ///
    /// The check must run under the lock of the row that is read or written.
    #[must_use]
    pub fn serves(&self, epoch: Epoch) -> bool {
        epoch == self.assignments.epoch
    }

    /// Returns the replica's current status.
    #[must_use]
    pub fn worth(&self) -> ReplicaStatus {
        self.worth_in(&self.assignments)
    }

    /// Returns the status that the replica would have after adopting these assignments.
    #[must_use]
    pub fn worth_in(&self, assignments: &ReplicaAssignments) -> ReplicaStatus {
        match assignments.assignment(self.node) {
            None => ReplicaStatus::Spare,
            Some(assignment) if replica_counts(assignment.since, self.caught_up_for) => {
                ReplicaStatus::Counts
            }
            Some(_) => ReplicaStatus::Joins,
        }
    }

    /// Returns whether the replica counted in the previous epoch, which makes it a valid merge
    /// source.
    #[must_use]
    pub fn counted_before(&self) -> bool {
        let mut before = self.assignments.before.iter();
        before.any(|assignment| {
            assignment.node == self.node && replica_counts(assignment.since, self.caught_up_for)
        })
    }

    /// Records that all values and promises of the replica on `from` were merged. The source must
    /// have served this epoch when the transfer began, and must have [counted in the previous
    /// epoch](Self::counted_before).
    pub fn merge(&mut self, from: NodeId) {
        self.merged.insert(from);
        let assignment = self.assignments.assignment(self.node);
        // A wiped disk cannot join in the same epoch. The node may have voted in this epoch before
        // the wipe, and the previous replicas do not know those votes.
        let new_assignment = assignment.filter(|assignment| {
            assignment.since == self.assignments.epoch && assignment.disk == Some(self.disk)
        });
        if let Some(assignment) = new_assignment
            && self.is_settled()
        {
            self.caught_up_for = Some(assignment.since);
        }
    }

    /// Discards the record of the merged sources, so that the catch-up starts again.
    pub fn restart_merges(&mut self) {
        self.merged.clear();
    }

    /// Returns whether the replica holds every value that was decided before this epoch.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        has_merged_enough(
            &self.assignments,
            &self.merged,
            self.counted_before().then_some(self.node),
        )
    }

    /// Returns whether this former replica may be deleted. `counting` are the replicas that count
    /// toward quorums, and `merged_by` are the replicas that merged this one in the current epoch.
    #[must_use]
    pub fn may_drop(&self, counting: &BTreeSet<NodeId>, merged_by: &BTreeSet<NodeId>) -> bool {
        may_drop_replica(&self.assignments, self.node, counting, merged_by)
    }

    /// Returns whether this replica may purge the tombstones that the agreement covers.
    #[must_use]
    pub fn may_purge(&self, agreement: &PurgeAgreement) -> bool {
        self.worth() == ReplicaStatus::Counts && may_purge_tombstones(&self.assignments, agreement)
    }
}
