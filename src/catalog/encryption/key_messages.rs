//! Peer requests about encryption keys, and their responses.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::deadline_in;
use quorate_base::types::{BucketId, NodeId, OperationId, SortSmall};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::TableId;
use quorate_cluster::tables::{Coordinator, Revision};
use quorate_macros::boxed;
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

impl Dependents {
    /// Applies `combine` to each pair of counts.
    #[must_use]
    pub fn combined(self, other: Self, combine: fn(u64, u64) -> u64) -> Self {
        Self {
            objects: combine(self.objects, other.objects),
            versions: combine(self.versions, other.versions),
            uploads: combine(self.uploads, other.uploads),
            values: combine(self.values, other.values),
        }
    }

    /// Returns the sum of both counts.
    #[must_use]
    pub fn summed_with(self, other: Self) -> Self {
        self.combined(other, u64::saturating_add)
    }

    /// Counts one record of `table`.
    pub fn count_record_of(&mut self, table: TableId) {
        match table {
            TableId::Objects => self.objects += 1,
            TableId::Versions => self.versions += 1,
            TableId::Uploads => self.uploads += 1,
            _ => self.values += 1,
        }
    }
}

/// The key generation, bucket and partition to which a reference count applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CountScope {
    /// The key generation.
    pub key: KeyGeneration,
    /// The bucket.
    pub bucket: BucketId,
    /// The partition.
    pub partition: u32,
}

/// One page of a node's reference counts.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct CountPage {
    /// The references in the rows of this page.
    pub counts: Vec<(CountScope, Dependents)>,
    /// The number of rows that could not be decoded. Their key generations are unknown.
    pub corrupt: u64,
    /// The start of the next page, or `None` on the last page.
    pub next: Option<RowCursor>,
}

/// One page of a node's rewrap.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RewrapPage {
    /// The number of rows for which the node is the first replica. Other rows are excluded, so that
    /// the sum over all nodes counts each row once.
    pub seen: u64,
    /// The number of rows that were rewrapped.
    pub rewrapped: u64,
    /// Each row that was not rewrapped, with the reason.
    pub left: Vec<String>,
    /// The start of the next page, or `None` on the last page.
    pub next: Option<RowCursor>,
}

/// A cached key that Vault has decrypted.
#[derive(Serialize, Deserialize)]
pub struct SharedKey {
    #[serde(with = "serde_bytes")]
    pub(crate) secret: [u8; 32],
    /// The time since Vault last confirmed it.
    pub(crate) age_millis: u64,
}

/// A peer request about encryption keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum KeyRequest {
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

/// The response to a [`KeyRequest`].
#[derive(Serialize, Deserialize)]
pub enum KeyReply {
    /// The request has succeeded.
    Done,
    /// One page of reference counts.
    Counted(CountPage),
    /// The result of one page of a rewrap.
    Rewrapped(RewrapPage),
    /// The cached key, if the node has it.
    Shared(Option<SharedKey>),
    /// The request has failed for this reason.
    Failed(String),
}

/// An error from running a [`KeyRequest`] on a node. Each message is appended to the node's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyCallError {
    /// The node appears to be down.
    #[error("is down")]
    Down,
    /// The node did not accept the request.
    #[error("rejected the request: {0}")]
    Rejected(String),
    /// The request has failed for this reason.
    #[error("failed: {0}")]
    Failed(String),
}

impl KeyCallError {
    /// Returns the error for a response of the wrong kind.
    pub fn unexpected_reply() -> Self {
        Self::Failed("it sent an unexpected response".to_owned())
    }

    /// Formats the error as a sentence about the node called `name`.
    pub fn about_node(&self, name: &str) -> String {
        format!("node {name} {self}")
    }
}

impl KeyReply {
    /// Converts a failure into an error.
    pub fn into_result(self) -> Result<Self, KeyCallError> {
        match self {
            Self::Failed(reason) => Err(KeyCallError::Failed(reason)),
            reply => Ok(reply),
        }
    }
}

/// Returns every node that may hold rows: the current and planned members, except those that were
/// declared lost and are down.
pub fn storage_members(coordinator: &Coordinator) -> Result<Vec<NodeId>, CatalogError> {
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
#[boxed]
pub async fn send_key_request(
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
