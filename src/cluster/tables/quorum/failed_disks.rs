//! The quorums of a sole server whose disks have failed.
//!
//! One process runs all nodes of such a server, so no network partition divides them, and all of them
//! see the same failures. If half of a row's replicas have failed, the other half can therefore serve
//! reads ([`ReplicaAssignments::spare_reader`]). Writes still need a majority.
//!
//! # Failure handling
//! - *The failed half returns, and the other half fails before a repair.* Every acknowledged write is
//!   still read. Only a write with an unknown outcome can be visible to one half and not to the other,
//!   so no result of half of the replicas justifies a deletion.

use quorate_base::reconfiguration::ReplicaAssignments;
use quorate_base::types::NodeId;

use super::QuorumCoordinator;
use super::level::Level;
use super::plan::ReplicaPlan;
use crate::tables::replica::table::TableId;

impl QuorumCoordinator {
    /// Returns whether `node` is down, or reports that its disk has failed or hangs.
    #[must_use]
    pub fn has_failed(&self, node: NodeId) -> bool {
        !self.is_live(node) || !self.peers.takes_writes(node)
    }

    /// Returns the plan of a read from the surviving half of the replicas, if the other half has failed.
    pub(in crate::tables) fn surviving_half(
        &self,
        table: TableId,
        plan: &ReplicaPlan,
    ) -> Option<ReplicaPlan> {
        let needs_majority = matches!(plan.level, Level::Quorum | Level::Strict | Level::Strong);
        let is_absent = |node| self.has_failed(node) || !self.peers.has_vote(node);
        let may_apply = needs_majority
            && table.is_index()
            && plan.owners.len().is_multiple_of(2)
            && plan.owners.iter().any(|node| is_absent(*node))
            && plan.owners.iter().all(|node| is_absent(*node) || self.transport().is_local(*node));
        if !may_apply {
            return None;
        }
        let layout = self.layout.for_requests().filter(|layout| layout.is_sole_server())?;
        let assignments = ReplicaAssignments::of(&layout, plan.partition, plan.n.into());
        let spare = assignments
            .spare_reader(is_absent)
            .filter(|_| assignments.epoch == plan.replica_set.epoch())?;
        let owners = plan.owners.iter().copied().filter(|node| *node != spare).collect();
        Some(ReplicaPlan { owners, ..plan.clone() })
    }
}
