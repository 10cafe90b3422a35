//! Errors of replicated operations.

use serde::{Deserialize, Serialize};

use quorate_base::codec::FormatError;
use quorate_store::StoreError;

/// Whether a failed operation may have taken effect (I9). Clients receive it in the
/// `x-quorate-outcome` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The operation did not take effect and never will.
    None,
    /// The operation may have taken effect, or may take effect later.
    Unknown,
}

impl Outcome {
    /// Returns the header value.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Unknown => "unknown",
        }
    }
}

/// A failure of a replicated operation. Each variant requires different handling by the caller.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReplicationError {
    /// This node has no layout yet.
    #[error(
        "this node is not part of a cluster yet; run 'quorate cluster init', or run 'quorate \
         node add' on an existing member"
    )]
    NoLayout,
    /// Too few replicas responded.
    #[error("quorum not reached ({answered} of {needed} required replicas responded): {reason}")]
    Unavailable {
        /// The number of replicas that confirmed.
        answered: usize,
        /// The number of confirmations required.
        needed: usize,
        /// Whether the operation may have taken effect.
        outcome: Outcome,
        /// The errors from the other replicas.
        reason: String,
    },
    /// The bucket was changed or deleted. Nothing was written.
    #[error("the bucket was deleted or changed during the request")]
    StaleBucket,
    /// A replica's disk is full. Nothing was written.
    #[error("not enough free space: {0}")]
    Full(String),
    /// The partition was reassigned to other nodes. Nothing was written.
    #[error("the partition was just reassigned; nothing was changed, retry the request")]
    Moved,
    /// A node is overloaded or temporarily unable to serve the request. Nothing was written.
    #[error("temporarily unavailable: {0}")]
    Busy(String),
    /// Clock skew exceeds the limit. Nothing was written.
    #[error("CLOCK_SKEW: {0}")]
    ClockSkew(String),
    /// The record is not acceptable. Nothing was written.
    #[error("{0}")]
    Rejected(String),
    /// The request started too long ago to be accepted. Nothing was written.
    #[error("the request took too long: {0}")]
    TooLate(String),
    /// A Paxos round must resolve the row, because the replicas disagree on its value or have
    /// promised a ballot that may replace it.
    #[error("the replicas disagree on the current value; a Paxos round must resolve it")]
    Contested,
    /// Concurrent operations on the row preempted every attempt. Nothing was written.
    // The Jepsen client recognizes this error by the words "always ahead".
    #[error(
        "concurrent writes to the same key were always ahead of this one; nothing was changed, \
         retry the request"
    )]
    Overtaken,
    /// This node's storage failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A record or message is corrupt, or was written by a newer release.
    #[error("{0}")]
    Damaged(String),
}

impl ReplicationError {
    /// Prefixes a node's name to an error that describes that node's load or clock. Returns other
    /// errors unchanged, without calling `name`.
    pub(crate) fn with_node_name(self, name: impl FnOnce() -> String) -> Self {
        match self {
            Self::Busy(reason) => Self::Busy(format!("{}: {reason}", name())),
            Self::ClockSkew(reason) => Self::ClockSkew(format!("{}: {reason}", name())),
            other => other,
        }
    }
}

impl ReplicationError {
    /// Returns whether data is unreadable because a record checksum or a metadata store checksum
    /// failed.
    pub(crate) const fn is_corruption(&self) -> bool {
        matches!(self, Self::Damaged(_) | Self::Store(StoreError::Damaged { .. }))
    }
}

impl From<FormatError> for ReplicationError {
    fn from(error: FormatError) -> Self {
        Self::Damaged(error.to_string())
    }
}
