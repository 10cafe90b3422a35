//! A partition's replica assignments, and the rules for moving to the next epoch.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::consensus::{VoterConfig, VoterConfigNumber, majority};
use crate::ring::Epoch;
use crate::types::{DiskId, NodeId};

/// The assignment of one replica to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaAssignment {
    /// The assigned node.
    pub node: NodeId,
    /// The disk on which the replica must be stored. It is `None` for the first layout, because no
    /// replica joins in that layout. It is also `None` for assignments that are derived from a
    /// layout.
    pub disk: Option<DiskId>,
    /// The epoch in which the assignment began, which identifies the assignment.
    pub since: Epoch,
}

/// A replica proposed for the next epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposedReplica {
    /// A current replica that keeps its assignment.
    Kept(NodeId),
    /// A new assignment, either for a joining replica or for a current replica whose disk was
    /// wiped.
    Given {
        /// The assigned node.
        node: NodeId,
        /// The node's current disk.
        disk: DiskId,
    },
}

/// The progress that replicas reported in one epoch. A report stays true unless the replica loses
/// its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The replicas that count toward quorums.
    pub counting: BTreeSet<NodeId>,
    /// The replicas that [hold all earlier decisions](super::ReplicaState::is_settled).
    pub settled: BTreeSet<NodeId>,
}

/// The reason why a reassignment is invalid or must wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReassignmentError {
    /// The majorities of the two epochs might not intersect.
    #[error(
        "cannot remove more than one replica of a partition in one step; remove them one at a time"
    )]
    SeveralLeave,
    /// A node that is not a replica cannot keep an assignment.
    #[error("node {0} is not a replica of this partition, so it has no assignment to keep")]
    NotAnOwner(NodeId),
    /// A node may have only one vote.
    #[error("node {0} would be assigned the same partition twice")]
    SeatedTwice(NodeId),
    /// The previous reassignment is still in progress.
    #[error(
        "node {0} is still joining the partition; wait until it catches up, or reassign its \
         replica to another node"
    )]
    Joining(NodeId),
    /// Values decided in earlier epochs are not yet on a majority of the replicas.
    #[error(
        "the remaining replicas have not yet merged the data of the replica that left; wait \
         until they finish"
    )]
    Unsettled,
}

/// The replica assignments of one partition at one replication factor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaAssignments {
    /// The epoch of these assignments, which every request to a replica carries.
    pub epoch: Epoch,
    /// The replicas in preference order. A replacement takes the position of the replica that it
    /// replaces.
    pub owners: Vec<ReplicaAssignment>,
    /// The replicas of the previous epoch, from which joining replicas merge.
    pub before: Vec<ReplicaAssignment>,
    /// Former replicas that may still hold data. The set can shrink within an epoch.
    pub leaving: BTreeSet<NodeId>,
}

impl ReplicaAssignments {
    /// Returns the assignments of the first layout.
    #[must_use]
    pub fn first(owners: &[NodeId]) -> Self {
        let assignment =
            |node: &NodeId| ReplicaAssignment { node: *node, disk: None, since: Epoch::FIRST };
        let owners = owners.iter().map(assignment).collect();
        Self { epoch: Epoch::FIRST, owners, before: Vec::new(), leaving: BTreeSet::new() }
    }

    /// Returns the voter configuration of this epoch.
    #[must_use]
    pub fn voter_config(&self) -> VoterConfig {
        VoterConfig::new(self.number(), nodes(&self.owners))
    }

    /// Returns the joining replica that a rewrite may leave out of its voters, if there is one. A
    /// rewrite keeps the value, and reports no result to a client.
    ///
    /// Half of an even number of replicas intersects every majority of this epoch and of the previous
    /// one, so their promises reveal every chosen value. A rewrite that unblocks the join thus needs no
    /// more replicas than the previous epoch did.
    #[must_use]
    pub fn spare_voter(&self) -> Option<NodeId> {
        let is_even = self.owners.len().is_multiple_of(2) && self.before.len() <= self.owners.len();
        self.newcomers().last().filter(|_| is_even).map(|assignment| assignment.node)
    }

    /// Returns the previous replicas, if `joiner` may use them as the voters of a rewrite.
    ///
    /// Until the only joining replica counts, every majority of this epoch is also a majority of the
    /// previous replicas. The joining replica must therefore run the rewrite itself, and must merge all
    /// its sources again afterwards, so that it learns the promise.
    #[must_use]
    pub fn previous_voters(&self, joiner: NodeId) -> Option<BTreeSet<NodeId>> {
        let mut previous = self.owners.iter().filter(|it| it.node != joiner);
        let is_allowed = self.newcomers().any(|it| it.node == joiner)
            && previous.all(|it| self.before.contains(it))
            && self.before.len() <= self.owners.len();
        is_allowed.then(|| nodes(&self.before)).filter(|voters| !voters.contains(&joiner))
    }

    /// Returns the failed replica that a read may leave out of its voters, if exactly half of the
    /// replicas have failed. The other half is then a majority of those voters.
    ///
    /// That half intersects every majority, so it holds every chosen value, and every later majority
    /// sees what it writes back. It does not intersect the failed half, so it must decide no write, and
    /// the caller must know that the failed half serves no reads.
    #[must_use]
    pub fn spare_reader(&self, has_failed: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let failed: Vec<NodeId> =
            self.owners.iter().map(|it| it.node).filter(|it| has_failed(*it)).collect();
        let is_half =
            2 * failed.len() == self.owners.len() && self.before.len() <= self.owners.len();
        failed.last().copied().filter(|_| is_half)
    }

    /// Returns the number of this epoch's voter configuration.
    #[must_use]
    pub const fn number(&self) -> VoterConfigNumber {
        VoterConfigNumber(self.epoch.version().0)
    }

    /// Returns the assignment of `node`, if it is a replica.
    #[must_use]
    pub fn assignment(&self, node: NodeId) -> Option<&ReplicaAssignment> {
        self.owners.iter().find(|assignment| assignment.node == node)
    }

    /// Returns the assignments for the next epoch, `epoch`. Paxos must decide them as the direct
    /// successor of `self`.
    ///
    /// # Errors
    /// Returns [`ReassignmentError`] if the change could lose decided values, or must wait for the
    /// previous change.
    pub fn next(
        &self,
        proposed: &[ProposedReplica],
        progress: &ReplicaProgress,
        epoch: Epoch,
    ) -> Result<Self, ReassignmentError> {
        let next = self.with_replicas(proposed, epoch)?;
        let departed = next.departed();
        if departed.len() > 1 {
            return Err(ReassignmentError::SeveralLeave);
        }
        let counting = &progress.counting;
        let still_joining =
            || self.newcomers().filter(move |assignment| !counting.contains(&assignment.node));
        if let Some(other) = still_joining().find(|assignment| !departed.contains(&assignment.node))
        {
            return Err(ReassignmentError::Joining(other.node));
        }
        // A wiped disk can no longer serve stale data, so it counts as settled.
        let wiped = departed.iter().filter(|node| next.assignment(**node).is_some());
        let settled = progress.settled.iter().chain(wiped).copied().collect();
        match still_joining().next().is_some() || self.are_decisions_on_majority(&settled) {
            true => Ok(next),
            false => Err(ReassignmentError::Unsettled),
        }
    }

    /// Returns the assignments after `node` has dropped its former replica. The epoch stays the
    /// same, so requests are unaffected.
    #[must_use]
    pub fn without_copy_of(&self, node: NodeId) -> Self {
        let leaving = self.leaving.iter().copied().filter(|other| *other != node).collect();
        Self { leaving, ..self.clone() }
    }

    /// Iterates over the assignments that began in this epoch, which are the joining replicas.
    pub fn newcomers(&self) -> impl Iterator<Item = &ReplicaAssignment> {
        self.owners
            .iter()
            .filter(|assignment| assignment.since == self.epoch && !self.before.is_empty())
    }

    /// Returns whether `merged` intersects every majority of the previous epoch's replicas. If so,
    /// these nodes together hold every value decided before this epoch.
    #[must_use]
    pub fn is_enough(&self, merged: &BTreeSet<NodeId>) -> bool {
        let before = VoterConfig::new(self.number(), nodes(&self.before));
        !self.before.is_empty() && !before.can_do_without(merged)
    }

    /// Returns whether the change that started this epoch is complete: the joining replicas count,
    /// and all earlier decisions are on a majority.
    #[must_use]
    pub fn is_over(&self, progress: &ReplicaProgress) -> bool {
        self.newcomers().all(|assignment| progress.counting.contains(&assignment.node))
            && self.are_decisions_on_majority(&progress.settled)
    }

    /// Returns whether the replicas that kept their assignments must also merge the data of the
    /// previous epoch's replicas before the change is complete.
    #[must_use]
    pub fn needs_settling(&self) -> bool {
        !self.are_decisions_on_majority(&BTreeSet::new())
    }

    /// Returns whether all earlier decisions are on a majority of the current replicas, once the
    /// joining replicas count. This holds if the remaining holders and the joining replicas form a
    /// majority, or if a majority is in `settled`.
    fn are_decisions_on_majority(&self, settled: &BTreeSet<NodeId>) -> bool {
        let remaining_holders = majority(self.before.len()).saturating_sub(self.departed().len());
        self.before.is_empty()
            || remaining_holders + self.newcomers().count() >= majority(self.owners.len())
            || self.voter_config().is_majority(settled)
    }

    /// Returns the nodes whose assignment ended with the previous epoch.
    fn departed(&self) -> BTreeSet<NodeId> {
        let stays =
            |assignment: &&ReplicaAssignment| self.owners.iter().any(|own| own == *assignment);
        self.before
            .iter()
            .filter(|assignment| !stays(assignment))
            .map(|assignment| assignment.node)
            .collect()
    }

    fn with_replicas(
        &self,
        proposed: &[ProposedReplica],
        epoch: Epoch,
    ) -> Result<Self, ReassignmentError> {
        let mut owners: Vec<ReplicaAssignment> = Vec::with_capacity(proposed.len());
        for proposal in proposed {
            let assignment = match *proposal {
                ProposedReplica::Kept(node) => {
                    *self.assignment(node).ok_or(ReassignmentError::NotAnOwner(node))?
                }
                ProposedReplica::Given { node, disk } => {
                    ReplicaAssignment { node, disk: Some(disk), since: epoch }
                }
            };
            if owners.iter().any(|other| other.node == assignment.node) {
                return Err(ReassignmentError::SeatedTwice(assignment.node));
            }
            owners.push(assignment);
        }
        let mut next =
            Self { epoch, owners, before: self.owners.clone(), leaving: self.leaving.clone() };
        next.leaving.extend(next.departed());
        next.leaving.retain(|node| !next.owners.iter().any(|assignment| assignment.node == *node));
        Ok(next)
    }
}

fn nodes(assignments: &[ReplicaAssignment]) -> BTreeSet<NodeId> {
    assignments.iter().map(|assignment| assignment.node).collect()
}
