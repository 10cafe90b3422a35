//! Error type of the registry.

use serde::{Deserialize, Serialize};

use quorate_base::codec::{DecodeError, EncodeError};
use quorate_cluster::tables::{Level, Outcome, ReplicationError};

use super::records::LevelNotAllowed;

/// Error from a registry operation. Each variant calls for a different reaction from the client.
/// Errors are sent between nodes, so the variant and field names are part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RegistryError {
    /// The bucket does not exist.
    #[error("the bucket does not exist")]
    NoSuchBucket,
    /// Another account owns a bucket with this name.
    #[error("a bucket with this name belongs to another account")]
    BucketTaken,
    /// The caller already owns a bucket with this name.
    #[error("you already own a bucket with this name")]
    BucketOwned,
    /// The bucket still contains objects.
    #[error("the bucket is not empty")]
    BucketNotEmpty,
    /// The credential does not exist.
    #[error("the credential does not exist")]
    NoSuchCredential,
    /// A credential with this access key ID already exists.
    #[error("a credential with this access key ID already exists")]
    CredentialExists,
    /// The bucket is being deleted or was just changed. The request had no effect and can be
    /// retried.
    #[error("the bucket is being changed or deleted; nothing was changed, retry the request")]
    BucketChanging,
    /// The request was rejected and had no effect.
    #[error("{reason}")]
    Refused {
        /// Reason for the rejection.
        reason: String,
    },
    /// Versioning requires consistency level `strong`. The request had no effect.
    #[error("versioning requires consistency level 'strong', not '{level}'")]
    Unversionable {
        /// The bucket's current or requested level.
        level: Level,
    },
    /// Object lock requires versioning to be enabled. The request had no effect.
    #[error("{reason}")]
    Lockless {
        /// Reason for the rejection.
        reason: String,
    },
    /// Too few members responded, or a member must be upgraded first.
    #[error("service unavailable: {reason}")]
    Unavailable {
        /// Whether the change may have taken effect.
        outcome: Outcome,
        /// Description of the cause, such as the members that were missing.
        reason: String,
    },
    /// A bug occurred or a record is corrupt.
    #[error("internal error: {reason}")]
    Internal {
        /// Description of the failure.
        reason: String,
    },
    /// The row no longer has the version that the change was based on, so the change must be
    /// recomputed.
    #[error("the row was changed concurrently")]
    #[serde(skip)]
    Superseded,
    /// The change lost to concurrent changes to the same row. The request had no effect.
    #[error(
        "conflict with concurrent changes to the same row; nothing was changed, retry the request"
    )]
    #[serde(skip)]
    Overtaken,
}

impl RegistryError {
    /// Returns the error for a change that succeeded without calling its closure, which only a bug
    /// can cause.
    pub(super) fn change_not_applied() -> Self {
        Self::Internal { reason: "the change ended before it was applied".to_owned() }
    }

    /// Converts a retryable error into one with an unknown outcome. Call this once part of a change
    /// is durable, because the rest of the change may still take effect.
    #[must_use]
    pub(super) fn with_unknown_outcome(self) -> Self {
        let reason = match self {
            Self::Unavailable { reason, .. } => reason,
            Self::BucketChanging => "the bucket was changed concurrently".to_owned(),
            Self::Overtaken => {
                "the change repeatedly conflicted with concurrent changes to the same row"
                    .to_owned()
            }
            other => return other,
        };
        Self::Unavailable { outcome: Outcome::Unknown, reason }
    }
}

impl From<ReplicationError> for RegistryError {
    fn from(error: ReplicationError) -> Self {
        let reason = error.to_string();
        match error {
            ReplicationError::Unavailable { outcome, .. } => Self::Unavailable { outcome, reason },
            ReplicationError::NoLayout
            | ReplicationError::Moved
            | ReplicationError::ClockSkew(_)
            | ReplicationError::Full(_)
            | ReplicationError::Busy(_)
            | ReplicationError::TooLate(_) => Self::Unavailable { outcome: Outcome::None, reason },
            // After a local failure, a write that was already queued may or may not have been
            // stored.
            ReplicationError::Store(_) | ReplicationError::Contested => {
                Self::Unavailable { outcome: Outcome::Unknown, reason }
            }
            ReplicationError::StaleBucket => Self::BucketChanging,
            ReplicationError::Overtaken => Self::Overtaken,
            ReplicationError::Rejected(reason) => Self::Refused { reason },
            ReplicationError::Damaged(reason) => Self::Internal { reason },
        }
    }
}

impl From<LevelNotAllowed> for RegistryError {
    fn from(error: LevelNotAllowed) -> Self {
        Self::Refused { reason: error.to_string() }
    }
}

impl From<EncodeError> for RegistryError {
    fn from(error: EncodeError) -> Self {
        Self::Internal { reason: error.to_string() }
    }
}

impl From<DecodeError> for RegistryError {
    fn from(error: DecodeError) -> Self {
        Self::Internal { reason: error.to_string() }
    }
}
