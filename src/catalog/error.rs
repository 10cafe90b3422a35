//! The error type of catalog operations.

use quorate_base::cipher::CannotDecrypt;
use quorate_base::codec::{DecodeError, EncodeError, FormatError};
use quorate_base::compression::CannotDecompress;
use quorate_base::env::UnixMillis;
use quorate_blob::BlobError;
use quorate_cluster::tables::{Level, Outcome, ReplicationError};
use quorate_registry::settings::Quota;
use quorate_registry::{LevelNotAllowed, RegistryError};

use super::body::BodyError;
use super::classes::ClassFault;
use super::encryption::error::EncryptionError;
use super::model::version_name::VersionId;
use quorate_base::codec::object_checksum::ChecksumAlgorithm;

/// An error from a catalog operation. Each variant calls for a different reaction from the client.
#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    /// The bucket does not exist.
    #[error("the bucket does not exist")]
    NoSuchBucket,
    /// The bucket is being deleted or was modified. Nothing was changed, and the request can be
    /// retried.
    #[error("the bucket is being modified or deleted; nothing was changed, retry the request")]
    BucketChanging,
    /// The object does not exist.
    #[error("the key does not exist")]
    NoSuchKey,
    /// The requested version does not exist.
    #[error("the version does not exist")]
    NoSuchVersion,
    /// Object lock forbids deleting the version or weakening its lock.
    #[error("the version is protected by object lock")]
    Locked,
    /// The requested version is a delete marker.
    #[error("version {version} is a delete marker")]
    DeleteMarker {
        /// The version ID of the marker.
        version: VersionId,
        /// The time at which the marker was written.
        modified: UnixMillis,
        /// The requested version ID, or `None` if the current version was requested.
        asked: Option<VersionId>,
    },
    /// The write's precondition does not hold. Nothing was changed.
    #[error("the precondition does not hold; nothing was changed")]
    ConditionFailed,
    /// The write repeatedly lost races with other writes of the same key. Nothing was changed, and
    /// it can be retried.
    #[error(
        "the request conflicted with concurrent writes of the same key; nothing was changed, \
         retry the request"
    )]
    Overtaken,
    /// The object of a multipart completion was already created, and may have been replaced since.
    #[error("the upload's object was already created")]
    Superseded,
    /// Conditional writes require a strong bucket. Nothing was changed.
    #[error("conditional writes require consistency level 'strong', but the level is '{level}'")]
    Unconditional {
        /// The consistency level of the request.
        level: Level,
    },
    /// The upload does not exist, or was completed or aborted.
    #[error("the upload does not exist, or it was completed or aborted")]
    NoSuchUpload,
    /// A part listed in a completion was never uploaded or has a different ETag.
    #[error("part {part} was not uploaded or has a different ETag")]
    InvalidPart {
        /// The part number.
        part: u16,
    },
    /// The parts of a completion are not in ascending order.
    #[error("the parts are not in ascending order")]
    InvalidPartOrder,
    /// A part other than the last is smaller than 5 MiB.
    #[error(
        "part {part} is too small ({size} B); every part except the last must be at least 5 MiB"
    )]
    PartTooSmall {
        /// The part number.
        part: u16,
        /// The size of the part, in bytes.
        size: u64,
    },
    /// The checksum of a completed object differs from the value that the client expects.
    #[error("the object's {algorithm:?} checksum does not match the value in the request")]
    ChecksumMismatch {
        /// The checksum algorithm.
        algorithm: ChecksumAlgorithm,
    },
    /// The body ended early, failed the frontend's checks, or could not be read.
    #[error(transparent)]
    Body(#[from] BodyError),
    /// A key that is needed to encrypt or decrypt the data is missing or wrong.
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    /// Too few replicas responded. The frontends return 503 and report the outcome.
    #[error("not enough replicas: {reason}")]
    Unavailable {
        /// Whether the operation may have taken effect.
        outcome: Outcome,
        /// The cause, such as the replicas that did not respond.
        reason: String,
    },
    /// The node is overloaded (503 SlowDown). Nothing was changed.
    #[error("too busy: {reason}")]
    SlowDown {
        /// The limit that was reached.
        reason: String,
    },
    /// Too few replicas have free disk space. Nothing was committed.
    #[error("not enough free space: {reason}")]
    Full {
        /// The nodes that are full.
        reason: String,
    },
    /// No intact replica of an existing object's data is reachable. This is never reported as 404.
    #[error("no intact replica of the object's data is reachable: {reason}")]
    BytesUnavailable {
        /// The affected extent and the responses of its replicas.
        reason: String,
    },
    /// The cluster has too few nodes for the configured storage class. Nothing was changed.
    #[error(transparent)]
    Class(ClassFault),
    /// The write would exceed the quota of the bucket or of its owner. Nothing was changed.
    #[error("the write would exceed the quota of {quota} for {name}")]
    QuotaExceeded {
        /// A description of the bucket or owner to which the quota applies.
        name: String,
        /// The limits of the quota.
        quota: Quota,
    },
    /// The request is invalid or not permitted in the current state. Nothing was changed.
    #[error("{reason}")]
    Refused {
        /// The reason for the rejection.
        reason: String,
    },
    /// The request took so long that its data may have been garbage collected. Nothing was changed.
    #[error("the request took too long: {reason}")]
    TooSlow {
        /// A message that states the time limit.
        reason: String,
    },
    /// A bug in Quorate, or a corrupt record.
    #[error("internal error: {reason}")]
    Internal {
        /// A description of the failure.
        reason: String,
    },
}

impl CatalogError {
    /// Adapts the error for an unconditional operation: a lost race becomes a retryable `SlowDown`.
    #[must_use]
    pub fn without_condition(self) -> Self {
        match self {
            Self::Overtaken => Self::SlowDown { reason: self.to_string() },
            other => other,
        }
    }

    /// Adapts the error of an operation that would follow a bucket change if it had time left.
    /// Clients retry `SlowDown`, but most do not retry a conflict.
    #[must_use]
    pub(super) fn after_deadline(self) -> Self {
        match self {
            Self::BucketChanging => Self::SlowDown { reason: self.to_string() },
            other => other,
        }
    }

    /// Adapts the error for an operation that has already made a durable change. The operation may
    /// still complete, so transient errors report an unknown outcome.
    #[must_use]
    pub(super) fn after_durable_step(self) -> Self {
        match self {
            Self::Unavailable { reason, .. }
            | Self::Full { reason }
            | Self::SlowDown { reason } => Self::Unavailable { outcome: Outcome::Unknown, reason },
            Self::BucketChanging => Self::Unavailable {
                outcome: Outcome::Unknown,
                reason: "the bucket was modified during the request".into(),
            },
            Self::Overtaken => Self::Unavailable {
                outcome: Outcome::Unknown,
                reason: "the request repeatedly conflicted with concurrent writes of the same key"
                    .into(),
            },
            other => other,
        }
    }
}

impl From<ReplicationError> for CatalogError {
    fn from(error: ReplicationError) -> Self {
        match error {
            ReplicationError::Unavailable { outcome, .. } => {
                Self::Unavailable { outcome, reason: error.to_string() }
            }
            ReplicationError::NoLayout | ReplicationError::Moved => {
                Self::Unavailable { outcome: Outcome::None, reason: error.to_string() }
            }
            ReplicationError::StaleBucket => Self::BucketChanging,
            ReplicationError::Overtaken => Self::Overtaken,
            ReplicationError::Full(reason) => Self::Full { reason },
            ReplicationError::Busy(reason) => Self::SlowDown { reason },
            ReplicationError::ClockSkew(_) => {
                Self::Unavailable { outcome: Outcome::None, reason: error.to_string() }
            }
            ReplicationError::Rejected(reason) => Self::Refused { reason },
            ReplicationError::TooLate(reason) => Self::TooSlow { reason },
            // A write that was queued before a local storage failure may or may not have been
            // persisted.
            ReplicationError::Store(_) => {
                Self::Unavailable { outcome: Outcome::Unknown, reason: error.to_string() }
            }
            ReplicationError::Contested => {
                Self::Unavailable { outcome: Outcome::Unknown, reason: error.to_string() }
            }
            ReplicationError::Damaged(reason) => Self::Internal { reason },
        }
    }
}

impl From<CannotDecrypt> for CatalogError {
    /// The key was unwrapped successfully, so a decryption failure means that the data is corrupt.
    fn from(error: CannotDecrypt) -> Self {
        Self::BytesUnavailable { reason: error.to_string() }
    }
}

impl From<CannotDecompress> for CatalogError {
    fn from(error: CannotDecompress) -> Self {
        Self::BytesUnavailable { reason: error.to_string() }
    }
}

impl From<RegistryError> for CatalogError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::NoSuchBucket => Self::NoSuchBucket,
            RegistryError::BucketChanging => Self::BucketChanging,
            RegistryError::Refused { reason } => Self::Refused { reason },
            RegistryError::Unavailable { outcome, reason } => Self::Unavailable { outcome, reason },
            RegistryError::Internal { reason } => Self::Internal { reason },
            // The catalog makes no registry request that can fail with the remaining errors.
            other => Self::Internal { reason: other.to_string() },
        }
    }
}

impl From<FormatError> for CatalogError {
    fn from(error: FormatError) -> Self {
        Self::Internal { reason: error.to_string() }
    }
}

impl From<DecodeError> for CatalogError {
    fn from(error: DecodeError) -> Self {
        Self::Internal { reason: error.to_string() }
    }
}

impl From<EncodeError> for CatalogError {
    fn from(error: EncodeError) -> Self {
        Self::Internal { reason: error.to_string() }
    }
}

impl From<LevelNotAllowed> for CatalogError {
    fn from(error: LevelNotAllowed) -> Self {
        Self::Refused { reason: error.to_string() }
    }
}

impl From<BlobError> for CatalogError {
    fn from(error: BlobError) -> Self {
        match error {
            BlobError::Unavailable { .. } => {
                Self::Unavailable { outcome: Outcome::None, reason: error.to_string() }
            }
            BlobError::Full(reason) => Self::Full { reason },
            BlobError::Unreadable { .. } | BlobError::Nowhere { .. } => {
                Self::BytesUnavailable { reason: error.to_string() }
            }
            BlobError::Uncoded { .. } => Self::Internal { reason: error.to_string() },
            BlobError::Replication(error) => error.into(),
        }
    }
}
