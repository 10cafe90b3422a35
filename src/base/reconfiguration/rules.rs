//! Safety rules that the model checker and the nodes share.
//!
//! Each rule is a pure function. The model checker calls it directly or through
//! [`ReplicaState`](super::ReplicaState). A node calls it with inputs from its layout and its
//! stored state. The [parent module](super) lists the differences between the two callers.

use std::collections::BTreeSet;

use crate::ring::{Epoch, Partition};
use crate::types::NodeId;

use super::assignments::ReplicaAssignments;

/// Evidence that the replicas of a partition hold the same rows up to the purge watermark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeAgreement {
    /// The epoch that all of these replicas served, from raising their fences until the last
    /// exchange.
    pub epoch: Epoch,
    /// The replicas that took part. Each of them counted toward quorums at the time.
    pub owners: BTreeSet<NodeId>,
}

/// The replication factors whose majorities a new or rebuilt replica must intersect.
///
/// On servers, a ring partition stores only extents, each on more than `spare` nodes. A replica that has
/// read all but that many nodes therefore knows of every extent, whatever the majorities are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceRule {
    /// Every replication factor and fragment count that rows may have.
    pub factors: BTreeSet<usize>,
    /// Those of the rows in ring partitions that may be on `spare` nodes or fewer.
    pub narrow: BTreeSet<usize>,
    /// The number of disks whose loss all other rows survive, or zero.
    pub spare: usize,
}

impl SourceRule {
    /// Returns the factors that apply if `unread` replicas are not merged. `nodes` is the length of the
    /// partition's preference list, which limits the copies that a write waits for.
    #[must_use]
    pub fn factors_for(
        &self,
        partition: Partition,
        unread: usize,
        nodes: usize,
    ) -> &BTreeSet<usize> {
        let is_covered = !partition.is_range()
            && (1..=self.spare).contains(&unread)
            && unread < crate::consensus::majority(nodes);
        if is_covered { &self.narrow } else { &self.factors }
    }
}

/// Returns whether a replica counts toward quorums (invariant 2).
///
/// `assigned_in` is the epoch in which its current assignment began. `caught_up_for` is the epoch
/// of the last assignment for which the replica caught up.
#[must_use]
pub fn replica_counts(assigned_in: Epoch, caught_up_for: Option<Epoch>) -> bool {
    caught_up_for == Some(assigned_in)
}

/// Returns whether a replica holds every value that was decided before this epoch (invariant 3).
///
/// `merged` are the replicas whose rows and promises it has merged in this epoch. `local` is the
/// replica itself if its own data counted in the previous epoch.
#[must_use]
pub fn has_merged_enough(
    assignments: &ReplicaAssignments,
    merged: &BTreeSet<NodeId>,
    local: Option<NodeId>,
) -> bool {
    assignments.is_enough(&merged.iter().copied().chain(local).collect())
}

/// Returns whether `node` may delete data for which it is not a replica (invariant 7).
///
/// `counting` are the replicas that count toward quorums. `merged_by` are the replicas that have
/// merged the data in this epoch.
#[must_use]
pub fn may_drop_replica(
    assignments: &ReplicaAssignments,
    node: NodeId,
    counting: &BTreeSet<NodeId>,
    merged_by: &BTreeSet<NodeId>,
) -> bool {
    let replicas = assignments.voter_config();
    assignments.assignment(node).is_none()
        && replicas.is_everybody(counting)
        && replicas.is_majority(merged_by)
}

/// Returns whether the tombstones that `agreement` covers may be purged (invariant 8).
#[must_use]
pub fn may_purge_tombstones(assignments: &ReplicaAssignments, agreement: &PurgeAgreement) -> bool {
    agreement.epoch == assignments.epoch
        && assignments.leaving.is_empty()
        && assignments.voter_config().is_everybody(&agreement.owners)
}
