//! Peer requests about encryption keys, and their responses.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::deadline_in;
use quorate_base::types::{BucketId, NodeId, OperationId, SortSmall};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{Coordinator, Revision};
use quorate_network::net::{Message, PeerError};
use quorate_registry::{KeyName, REGISTRY_SERVICE};

use super::key_generation::KeyGeneration;
use crate::error::CatalogError;
use crate::jobs::RowCursor;

/// The numbers of records that cannot be decrypted without a key generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dependents {
    /// Current objects.
    pub objects: u64,
    /// Noncurrent object versions.
    pub versions: u64,
    /// Multipart uploads that are open or being completed.
    pub uploads: u64,
    /// Values of the key-value API. Each sibling counts.
    pub values: u64,
}

/// The key generation, bucket and partition to which a reference count applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CountScope {
    pub(crate) key: KeyGeneration,
    pub(crate) bucket: BucketId,
    pub(crate) partition: u32,
}

/// One page of a node's reference counts.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct CountPage {
    pub(crate) counts: Vec<(CountScope, Dependents)>,
    /// The number of rows that could not be decoded. Their key generations are unknown.
    pub(crate) corrupt: u64,
    pub(crate) next: Option<RowCursor>,
}

/// One page of a node's rewrap.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct RewrapPage {
    /// The number of rows for which the node is the first replica. Other rows are excluded, so that
    /// the sum over all nodes counts each row once.
    pub(crate) seen: u64,
    pub(crate) rewrapped: u64,
    /// Each row that was not rewrapped, with the reason.
    pub(crate) left: Vec<String>,
    pub(crate) next: Option<RowCursor>,
}

/// A cached key that Vault has decrypted.
#[derive(Serialize, Deserialize)]
pub(crate) struct SharedKey {
    #[serde(with = "serde_bytes")]
    pub(crate) secret: [u8; 32],
    /// The time since Vault last confirmed it.
    pub(crate) age_millis: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum KeyRequest {
    /// Count the references to key generations in this node's rows.
    CountKeyReferences { from: RowCursor },
    /// Rewrap this node's rows of a bucket, under the latest generations that `coordinator` knows.
    RewrapRows { coordinator: NodeId, bucket: BucketId, from: RowCursor },
    /// Store records that another replica has rewrapped.
    StoreRewrapped { revisions: Vec<Revision> },
    /// Switch new writes to the latest version of each Vault key.
    RefreshVaultKeys,
    /// Return a cached key, because the sender cannot reach Vault.
    ShareVaultKey { name: KeyName, encrypted: String },
    /// Reject changes that add a reference to this generation.
    SetKeyFence { id: OperationId, key: KeyGeneration },
    /// Fail unless the fence is still in place.
    ConfirmKeyFence { id: OperationId },
    /// Remove the fence.
    LiftKeyFence { id: OperationId },
}

#[derive(Serialize, Deserialize)]
pub(crate) enum KeyReply {
    Done,
    Counted(CountPage),
    Rewrapped(RewrapPage),
    Shared(Option<SharedKey>),
    Failed(String),
}

/// An error from running a [`KeyRequest`] on a node. Each message is appended to the node's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeyCallError {
    #[error("is down")]
    Down,
    #[error("rejected the request: {0}")]
    Rejected(String),
    #[error("failed: {0}")]
    Failed(String),
}

impl KeyCallError {
    pub(crate) fn unexpected_reply() -> Self {
        Self::Failed("it sent an unexpected response".to_owned())
    }

    /// Formats the error as a sentence about the node called `name`.
    pub(crate) fn about_node(&self, name: &str) -> String {
        format!("node {name} {self}")
    }
}

impl KeyReply {
    pub(crate) fn into_result(self) -> Result<Self, KeyCallError> {
        match self {
            Self::Failed(reason) => Err(KeyCallError::Failed(reason)),
            reply => Ok(reply),
        }
    }
}

/// Returns every node that may hold rows: the current and planned members, except those that were
/// declared lost and are down.
pub(crate) fn storage_members(coordinator: &Coordinator) -> Result<Vec<NodeId>, CatalogError> {
    let layout = coordinator.layout()?;
    let rebalance = layout.rebalance();
    let planned = rebalance.goal.iter().flat_map(|target| target.members());
    let mut nodes: Vec<NodeId> =
        layout.members().iter().chain(planned).map(|member| member.node).collect();
    nodes.retain(|node| !(rebalance.lost.contains(node) && seems_down(coordinator, *node)));
    nodes.sort_small();
    nodes.dedup();
    Ok(nodes)
}

fn seems_down(coordinator: &Coordinator, node: NodeId) -> bool {
    node != coordinator.context().node && coordinator.peers().liveness(node) == Liveness::Down
}

/// Sends a request to another node.
pub(crate) async fn send_key_request(
    coordinator: &Coordinator,
    peer: NodeId,
    request: &KeyRequest,
    timeout: Duration,
) -> Result<KeyReply, KeyCallError> {
    if seems_down(coordinator, peer) {
        return Err(KeyCallError::Down);
    }
    let failed = |error: &dyn std::error::Error| KeyCallError::Failed(error.to_string());
    let request = Message::from(encode_message(request).map_err(|error| failed(&error))?);
    let deadline = deadline_in(&*coordinator.context().clock, timeout);
    match coordinator.transport().call(peer, REGISTRY_SERVICE, request, deadline).await {
        Ok(reply) => {
            decode_message::<KeyReply>(&reply.body).map_err(|error| failed(&error))?.into_result()
        }
        Err(PeerError::Refused { reason, .. }) => Err(KeyCallError::Rejected(reason)),
        Err(error) => Err(failed(&error)),
    }
}
