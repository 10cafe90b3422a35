//! Why the catalogue did not do what it was asked.

use crate::blob::BlobError;
use crate::cipher::CannotDecrypt;
use crate::codec::{DecodeError, EncodeError, FormatError};
use crate::directory::settings::Quota;
use crate::directory::{DirectoryError, LevelRefused};
use crate::env::UnixMillis;
use crate::replication::{Level, Outcome, ReplicationError};

use super::body::BodyError;
use super::checksum::ChecksumAlgorithm;
use super::classes::ClassFault;
use super::encryption_error::EncryptionError;
use super::version_name::VersionId;

/// A refusal or failure; each variant asks the client for another reaction.
#[derive(Debug, thiserror::Error)]
pub enum CatalogError {
    /// The bucket does not exist.
    #[error("there is no such bucket")]
    NoSuchBucket,
    /// The bucket is being deleted or was changed: nothing was done; ask again.
    #[error("the bucket is being changed or deleted: nothing was done, ask again")]
    BucketChanging,
    /// There is no such object.
    #[error("there is no such key")]
    NoSuchKey,
    /// The object has no such version.
    #[error("there is no such version")]
    NoSuchVersion,
    /// The version must not be deleted yet, or its lock not be loosened.
    #[error("the version is protected by object lock")]
    Locked,
    /// The version that was asked for is a delete marker.
    #[error("version {version} is a delete marker")]
    DeleteMarker {
        /// The marker.
        version: VersionId,
        /// When it was written.
        modified: UnixMillis,
        /// The version that was asked for; the current one if none was.
        asked: Option<VersionId>,
    },
    /// The object is not as the write demands: nothing was done.
    #[error("the object is not as the request demands: nothing was done")]
    ConditionFailed,
    /// Other writes of the same key were always ahead: nothing was done, ask again.
    #[error("other writes of the same key were ahead: nothing was done, ask again")]
    Overtaken,
    /// The object of a completion was made already, and perhaps replaced since.
    #[error("the upload's object was made already")]
    Superseded,
    /// A condition can be kept in strong buckets only: nothing was done.
    #[error("conditional writes need a bucket of level 'strong'; this one is '{level}'")]
    Unconditional {
        /// The level at hand.
        level: Level,
    },
    /// There is no such upload, or it was completed or aborted.
    #[error("there is no such upload, or it was completed or aborted")]
    NoSuchUpload,
    /// A part named in a completion was never uploaded, or has another ETag.
    #[error("part {part} was not uploaded or has another ETag")]
    InvalidPart {
        /// The part number.
        part: u16,
    },
    /// The parts of a completion are not in ascending order.
    #[error("the parts are not in ascending order")]
    InvalidPartOrder,
    /// A part that is not the last has less than 5 MiB.
    #[error("part {part} has {size} bytes; every part but the last needs 5 MiB")]
    PartTooSmall {
        /// The part number.
        part: u16,
        /// Its bytes.
        size: u64,
    },
    /// The checksum that the client demands of a completed object is another.
    #[error("the object's {algorithm:?} checksum is not the one that was given")]
    ChecksumMismatch {
        /// The algorithm.
        algorithm: ChecksumAlgorithm,
    },
    /// The body ended early, was refused by the caller's checks, or could not be read.
    #[error(transparent)]
    Body(#[from] BodyError),
    /// The bytes are encrypted, or are to be, and the key is missing.
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    /// Not enough owners answered: 503 with the outcome.
    #[error("not enough replicas: {reason}")]
    Unavailable {
        /// Whether the operation may have happened.
        outcome: Outcome,
        /// Who was missing.
        reason: String,
    },
    /// Too much is under way: 503 SlowDown; nothing was done.
    #[error("too busy: {reason}")]
    SlowDown {
        /// Which bound was reached.
        reason: String,
    },
    /// No room on the disks of enough owners; nothing was committed.
    #[error("not enough room: {reason}")]
    Full {
        /// Which nodes are full.
        reason: String,
    },
    /// Bytes of a live object cannot be had in an undamaged copy now: never answered as 404.
    #[error("no undamaged copy of the object's bytes can be reached: {reason}")]
    BytesUnavailable {
        /// Which extent, and what its owners said.
        reason: String,
    },
    /// There are too few nodes for what operators want of a storage class: nothing was done.
    #[error(transparent)]
    Class(ClassFault),
    /// A bucket, or its owner, may hold no more: nothing was done.
    #[error("{name} may hold {quota}, and this would be more")]
    QuotaExceeded {
        /// Whose quota it is.
        name: String,
        /// The quota.
        quota: Quota,
    },
    /// The request cannot be served as it is: nothing was done.
    #[error("{reason}")]
    Refused {
        /// What stands in the way.
        reason: String,
    },
    /// The request took so long that its bytes may have been collected: nothing was done.
    #[error("the request took too long: {reason}")]
    TooSlow {
        /// How long it may take.
        reason: String,
    },
    /// A defect of ours or a damaged record.
    #[error("internal error: {reason}")]
    Internal {
        /// What happened.
        reason: String,
    },
}

impl CatalogError {
    /// The same error of an operation for which nobody demanded a condition: it may simply be tried again.
    #[must_use]
    pub(super) fn without_condition(self) -> Self {
        match self {
            Self::Overtaken => Self::SlowDown { reason: self.to_string() },
            other => other,
        }
    }

    /// The same error of an operation that has done something durable already: what is left of
    /// it may still happen.
    #[must_use]
    pub(super) fn after_a_durable_step(self) -> Self {
        match self {
            Self::Unavailable { reason, .. }
            | Self::Full { reason }
            | Self::SlowDown { reason } => Self::Unavailable { outcome: Outcome::Unknown, reason },
            Self::BucketChanging => Self::Unavailable {
                outcome: Outcome::Unknown,
                reason: "the bucket was changed meanwhile".into(),
            },
            Self::Overtaken => Self::Unavailable {
                outcome: Outcome::Unknown,
                reason: "other writes of the same key were always ahead".into(),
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
            // A local failure after a write was queued does not tell whether it will be found.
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
    /// The key was opened, so it is the bytes that are not what they were.
    fn from(error: CannotDecrypt) -> Self {
        Self::BytesUnavailable { reason: error.to_string() }
    }
}

impl From<DirectoryError> for CatalogError {
    fn from(error: DirectoryError) -> Self {
        match error {
            DirectoryError::NoSuchBucket => Self::NoSuchBucket,
            DirectoryError::BucketChanging => Self::BucketChanging,
            DirectoryError::Refused { reason } => Self::Refused { reason },
            DirectoryError::Unavailable { outcome, reason } => {
                Self::Unavailable { outcome, reason }
            }
            DirectoryError::Internal { reason } => Self::Internal { reason },
            // The catalogue asks for no change that could be refused so.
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

impl From<LevelRefused> for CatalogError {
    fn from(refused: LevelRefused) -> Self {
        Self::Refused { reason: refused.to_string() }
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
