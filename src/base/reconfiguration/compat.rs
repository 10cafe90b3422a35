//! Hidden forwarders for renamed methods of the replica types. They exist only for API compatibility.

use crate::consensus::VoterConfig;
use crate::ring::VoterSet;
use crate::types::NodeId;

use super::assignments::{ReplicaAssignment, ReplicaAssignments};
use super::replica_state::ReplicaState;

impl ReplicaAssignments {
    #[doc(hidden)]
    pub fn electorate(&self) -> VoterConfig {
        self.voter_config()
    }

    #[doc(hidden)]
    pub fn seat(&self, node: NodeId) -> Option<&ReplicaAssignment> {
        self.assignment(node)
    }

    #[doc(hidden)]
    pub fn of_deciders(voters: &VoterSet) -> Self {
        Self::of_voters(voters)
    }
}

impl ReplicaState {
    #[doc(hidden)]
    pub const fn seats(&self) -> &ReplicaAssignments {
        self.assignments()
    }
}
