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

/// The risks of rebuilding a member, and the progress of its rebuild. Redundancy is restored once
/// `boot` has risen, and both `waits_for` and `obstacle` are `null`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebuildState {
    /// The member's boot counter, which rises with each start; `null` if the member is down.
    pub boot: Option<u32>,
    /// Whether the member is running and has not finished a rebuild.
    pub is_in_progress: bool,
    /// The acknowledged data that may be lost if the member's disk is given up now. Other members
    /// that are down count as lost.
    pub dangers: Vec<String>,
    /// Whether the dangers may end once repair has verified the other disks of the servers.
    pub is_provisional: bool,
    /// The work that is still in progress.
    pub waits_for: Option<String>,
    /// The reason why redundancy cannot be restored without an operator.
    pub obstacle: Option<String>,
}
