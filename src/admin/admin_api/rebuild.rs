//! API types for the approval of a member's rebuild.

use serde::{Deserialize, Serialize};

use quorate_base::types::NodeId;

/// A recorded approval to rebuild a member from an empty data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebuildApproval {
    /// The member's name.
    pub name: String,
    /// The member's node ID, which does not change in the rebuild.
    pub id: NodeId,
    /// The name of the node that holds the approval. That node must be running when the member
    /// starts.
    pub held_by: String,
    /// The time within which the member must start, in seconds.
    pub valid_seconds: u64,
}
