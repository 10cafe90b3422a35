//! Errors of cluster initialization, and the cluster size limits.

use quorate_base::types::ClusterId;
use quorate_store::StoreError;

use super::conflicts::NodeConflict;
use super::older_peers::OlderPeer;

/// The maximum number of members in a cluster that uses IPv4. Gossip lists all node incarnations
/// (one per start) in one message, which holds 895 entries of 73 bytes. After a restart of all
/// nodes, each node has two incarnations.
pub const MEMBERS_MAX: usize = 440;
/// The maximum number of members with IPv6, where a message holds 769 entries of 85 bytes.
pub(super) const MEMBERS_MAX_IPV6: usize = 380;

/// The reason why the cluster was not initialized.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BootstrapError {
    /// Too few nodes were up before the timeout.
    #[error(
        "timed out waiting for nodes: {seen} of {expected} up ({names}); start the missing \
         nodes, and check 'peers' and 'secret' in their configuration"
    )]
    TooFew {
        /// The number of nodes that are up.
        seen: usize,
        /// The expected number of nodes.
        expected: usize,
        /// The comma-separated names of the nodes that are up.
        names: String,
    },
    /// More nodes are up than the operator expects.
    #[error(
        "{seen} nodes are up ({names}), more than the {expected} expected; pass --expect {seen} \
         to include all of them"
    )]
    TooMany {
        /// The number of nodes that are up.
        seen: usize,
        /// The expected number of nodes.
        expected: usize,
        /// The comma-separated names of the nodes that are up.
        names: String,
    },
    /// Two nodes share a name or an address.
    #[error("cannot initialize the cluster: {0}; {advice}", advice = .0.advice())]
    Alike(#[from] NodeConflict),
    /// A node is missing because it runs an older release.
    #[error("cannot initialize the cluster: {0}")]
    Older(#[from] OlderPeer),
    /// The cluster would exceed the size limit of gossip.
    #[error("a cluster of {expected} nodes is too large: gossip supports at most {most} members")]
    TooLarge {
        /// The expected number of nodes.
        expected: usize,
        /// The maximum number of members.
        most: usize,
    },
    /// The proposer rejected the request or did not respond.
    #[error("node {name} failed to create the first layout: {reason}")]
    Proposer {
        /// The proposer's name.
        name: String,
        /// The cause of the failure.
        reason: String,
    },
    /// A member rejected the layout or did not respond. A retry proposes the same layout.
    #[error("node {name} did not install the layout: {reason}; run 'cluster init' again")]
    Member {
        /// The member's name.
        name: String,
        /// The cause of the failure.
        reason: String,
    },
    /// Placement failed for these nodes.
    #[error("cannot compute a layout: {0}")]
    Placement(String),
    /// Local storage failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// This node belongs to another cluster.
    #[error("this node already belongs to cluster {0}")]
    AlreadyMember(ClusterId),
}
