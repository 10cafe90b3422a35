//! Errors of blob reads and writes.

use quorate_base::types::ExtentId;
use quorate_cluster::tables::ReplicationError;

/// The reason why a blob write or read failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BlobError {
    /// Too few replicas stored the data. No object record refers to it, so the write had no effect.
    #[error(
        "cannot write the object data: {answered} of {needed} required replicas stored it: \
         {reason}"
    )]
    Unavailable {
        /// Number of replicas that stored the data.
        answered: usize,
        /// Number of replicas required.
        needed: usize,
        /// The errors of the other replicas.
        reason: String,
    },
    /// Too few replicas have free space.
    #[error("no space left: {0}")]
    Full(String),
    /// No reachable replica has an intact copy.
    #[error("cannot read extent {extent}: no reachable replica has an intact copy: {reason}")]
    Unreadable {
        /// The extent.
        extent: ExtentId,
        /// The errors of the replicas.
        reason: String,
    },
    /// No node has an intact copy. Every node that may store the extent responded, and each either
    /// lacks the extent or has the same corrupt chunk.
    #[error("cannot read extent {extent}: no node has an intact copy: {reason}")]
    Nowhere {
        /// The extent.
        extent: ExtentId,
        /// The errors of the nodes.
        reason: String,
    },
    /// Erasure coding failed. No object record refers to the data, so the write had no effect.
    #[error("cannot erasure-code the object data: {reason}")]
    Uncoded {
        /// The encoder's error.
        reason: String,
    },
    /// A lower layer failed, for example because there is no layout or a message was malformed.
    #[error(transparent)]
    Replication(#[from] ReplicationError),
}
