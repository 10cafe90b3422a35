//! The stored record of a multipart upload or of one of its parts.

use serde::{Deserialize, Serialize};

use crate::encryption::Encryption;
use crate::model::records::{NewObject, PartSummary, UploadSummary};
use quorate_base::cipher::Salt;
use quorate_base::codec::Format;
use quorate_base::codec::object_checksum::Checksum;
use quorate_base::compression::Compression;
use quorate_base::env::UnixMillis;
use quorate_base::types::{BucketId, Key, OperationId, SortedMap, UploadId};
use quorate_cluster::tables::{Record, TableId, Version, VersionOrder};
use quorate_registry::BucketRecord;

use super::object::{BodyLocation, StoredObject};

/// The state of an upload. It only advances: the later state wins a merge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadState {
    /// The upload accepts parts.
    #[serde(rename = "o")]
    Open,
    /// The upload was aborted.
    #[serde(rename = "a")]
    Aborted,
    /// The upload's row describes the object that is to be created. Any request that finds this
    /// state finishes the completion.
    #[serde(rename = "c")]
    Completing {
        /// The object that results from the completion.
        #[serde(rename = "head")]
        metadata: Box<StoredObject>,
        /// The write that was current under the key when this state was recorded. While that write
        /// is still current, the object has not been created.
        base: Option<VersionOrder>,
        /// Whether the upload was also aborted concurrently. If so, no object may be created.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        aborted: bool,
    },
    /// The object was created. This state is retained so that a retried completion gets the same
    /// response.
    #[serde(rename = "d")]
    Completed {
        /// The object that results from the completion.
        #[serde(rename = "head")]
        metadata: Box<StoredObject>,
        /// The object's modification time.
        modified: UnixMillis,
        /// Whether the outcome is unknown, because the key was overwritten before the object's
        /// creation was confirmed.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        #[serde(rename = "overtaken")]
        outcome_unknown: bool,
    },
}

impl UploadState {
    const fn rank(&self) -> u8 {
        match self {
            Self::Open => 0,
            Self::Aborted => 1,
            Self::Completing { .. } => 2,
            Self::Completed { outcome_unknown: true, .. } => 3,
            // A confirmed completion takes precedence over an unknown outcome.
            Self::Completed { outcome_unknown: false, .. } => 4,
        }
    }

    const fn was_aborted(&self) -> bool {
        matches!(self, Self::Aborted | Self::Completing { aborted: true, .. })
    }
}

/// The kind of a row in the uploads table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UploadKind {
    /// An upload.
    #[serde(rename = "u")]
    Upload {
        /// The time of its creation.
        initiated: UnixMillis,
        /// The attributes of the future object.
        object: NewObject,
        /// Its progress.
        state: UploadState,
    },
    /// A part of an upload.
    #[serde(rename = "p")]
    Part {
        /// The size, in bytes.
        size: u64,
        /// The entity tag.
        etag: String,
        /// The checksums of the five original algorithms.
        checksums: Vec<Checksum>,
        /// Checksums of all but the five original algorithms. See
        /// `object_checksum::split_by_compatibility`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        later_checksums: Vec<Checksum>,
        /// The location of the data.
        body: BodyLocation,
        /// The salt of the part's data, if it is encrypted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        salt: Option<Salt>,
        /// The generation with which the upload's key was derived, if the upload was encrypted
        /// after its creation.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        late_generation: Option<u32>,
        /// The compression of the data.
        #[serde(default, skip_serializing_if = "Compression::is_empty")]
        compression: Compression,
    },
    /// The permanent tombstone of an upload or a part, written after the upload was closed.
    #[serde(rename = "g")]
    Tombstone,
}

/// The progress of a conditional completion attempt. It only advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AttemptProgress {
    /// The attempt may create the object at any time.
    #[serde(rename = "u")]
    InProgress,
    /// The attempt has not created the object and never will.
    #[serde(rename = "f")]
    Failed,
}

/// A row of the uploads table: an upload or one of its parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadRow {
    /// The causal version of the row.
    #[serde(rename = "v")]
    pub version: Version,
    /// The bucket.
    #[serde(rename = "k")]
    pub bucket: BucketId,
    /// The epoch of the bucket record that the writer knew.
    #[serde(rename = "q")]
    pub bucket_epoch: u64,
    /// The upload or part.
    #[serde(rename = "d")]
    pub kind: UploadKind,
    /// The conditional completion attempts, which an abort must check.
    #[serde(rename = "c", default, skip_serializing_if = "SortedMap::is_empty")]
    pub conditional: SortedMap<OperationId, AttemptProgress>,
}

impl Format for UploadRow {
    const NAME: &'static str = "upload";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = 3;

    fn number(&self) -> u16 {
        match &self.kind {
            UploadKind::Upload {
                state:
                    UploadState::Completing { metadata, .. } | UploadState::Completed { metadata, .. },
                ..
            } if !metadata.compression.is_empty() => 3,
            UploadKind::Part { compression, .. } if !compression.is_empty() => 3,
            UploadKind::Upload { object, .. } if object.encryption.is_some() => 2,
            UploadKind::Part { salt: Some(_), .. } => 2,
            _ => Self::NUMBER,
        }
    }
}

impl UploadRow {
    /// Creates a row for the bucket's current epoch, without a version.
    pub(crate) fn new(bucket: &BucketRecord, kind: UploadKind) -> Self {
        let (version, conditional) = (Version::unminted(), SortedMap::new());
        Self { version, bucket: bucket.id, bucket_epoch: bucket.epoch, kind, conditional }
    }

    fn rank(&self) -> u8 {
        match &self.kind {
            UploadKind::Upload { state, .. } => state.rank(),
            UploadKind::Part { .. } => 0,
            UploadKind::Tombstone => u8::MAX,
        }
    }

    /// Returns whether this row is an open upload.
    pub(crate) const fn is_open(&self) -> bool {
        matches!(self.kind, UploadKind::Upload { state: UploadState::Open, .. })
    }

    /// Returns the listing entry if this row is an open upload.
    pub fn summary(&self, key: &Key, upload: UploadId) -> Option<UploadSummary> {
        match &self.kind {
            UploadKind::Upload { initiated, object, state: UploadState::Open } => {
                Some(UploadSummary {
                    key: key.clone(),
                    upload,
                    initiated: *initiated,
                    object: object.clone(),
                })
            }
            UploadKind::Upload { .. } | UploadKind::Part { .. } | UploadKind::Tombstone => None,
        }
    }

    /// Returns the listing entry if this row is a part.
    pub(crate) fn part(&self, number: u16) -> Option<PartSummary> {
        match &self.kind {
            UploadKind::Part { size, etag, checksums, later_checksums, .. } => Some(PartSummary {
                number,
                size: *size,
                etag: etag.clone(),
                modified: UnixMillis(self.version.stamp.time.millis()),
                checksums: [&checksums[..], later_checksums].concat(),
            }),
            UploadKind::Upload { .. } | UploadKind::Tombstone => None,
        }
    }
}

impl Record for UploadRow {
    const TABLE: TableId = TableId::Uploads;

    fn version(&self) -> &Version {
        &self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn revision(&self) -> u32 {
        Encryption::revision_of(match &self.kind {
            UploadKind::Upload { state: UploadState::Completing { metadata, .. }, .. } => {
                metadata.encryption.as_deref()
            }
            UploadKind::Upload { object, .. } => object.encryption.as_deref(),
            UploadKind::Part { .. } | UploadKind::Tombstone => None,
        })
    }

    fn merge(self, other: Self) -> Self {
        let was_aborted = |row: &Self| match &row.kind {
            UploadKind::Upload { state, .. } => state.was_aborted(),
            UploadKind::Part { .. } | UploadKind::Tombstone => false,
        };
        let is_aborted = was_aborted(&self) || was_aborted(&other);
        let mine = (self.rank(), self.version.order());
        let (mut winner, loser) = if mine >= (other.rank(), other.version.order()) {
            (self, other)
        } else {
            (other, self)
        };
        // The winner retains its own timestamp, even if the loser's is later. Otherwise the merge
        // would not be associative.
        winner.version.absorb(&loser.version);
        if let UploadKind::Upload { state: UploadState::Completing { aborted, .. }, .. } =
            &mut winner.kind
        {
            *aborted = is_aborted;
        }
        for (operation, progress) in loser.conditional {
            let known = winner.conditional.entry(operation).or_insert(progress);
            *known = progress.max(*known);
        }
        winner
    }

    fn is_tombstone(&self) -> bool {
        matches!(self.kind, UploadKind::Tombstone)
    }

    fn names_extents(&self) -> bool {
        match &self.kind {
            UploadKind::Upload { state, .. } => matches!(state, UploadState::Completing { .. }),
            UploadKind::Part { body, .. } => !matches!(body, BodyLocation::Inline { .. }),
            UploadKind::Tombstone => false,
        }
    }

    fn bucket_epoch(&self) -> Option<u64> {
        Some(self.bucket_epoch)
    }
}
