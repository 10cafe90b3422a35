//! Errors of blob reads and writes.

use crate::replication::ReplicationError;
use crate::types::ExtentId;

/// Why bytes were not written or read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BlobError {
    /// Too few owners took the bytes; no head names them, so nothing was done.
    #[error("{answered} of {needed} needed owners took the bytes: {reason}")]
    Unavailable {
        /// How many did.
        answered: usize,
        /// How many must.
        needed: usize,
        /// What the others said.
        reason: String,
    },
    /// Too few owners have room.
    #[error("no room: {0}")]
    Full(String),
    /// No owner has an undamaged copy within reach.
    #[error("extent {extent}: no owner has an undamaged copy within reach: {reason}")]
    Unreadable {
        /// The extent.
        extent: ExtentId,
        /// What the owners said.
        reason: String,
    },
    /// Nobody has it whole: each node that may have a copy was asked, and has none, or one of which the
    /// same chunk is damaged everywhere.
    #[error("extent {extent}: nobody has a good copy: {reason}")]
    Nowhere {
        /// The extent.
        extent: ExtentId,
        /// What the nodes said.
        reason: String,
    },
    /// Bytes could not be cut into fragments; no head names them, so nothing was done.
    #[error("bytes were not coded: {reason}")]
    Uncoded {
        /// Why.
        reason: String,
    },
    /// There is no layout, or a message was malformed.
    #[error(transparent)]
    Replication(#[from] ReplicationError),
}
