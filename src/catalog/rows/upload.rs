//! The stored record of a multipart upload, or of one of its parts. States of uploads only go forward.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::catalog::checksum::Checksum;
use crate::catalog::encryption::Encryption;
use crate::catalog::records::{NewObject, PartSummary, UploadSummary};
use crate::cipher::Salt;
use crate::codec::Format;
use crate::directory::BucketRecord;
use crate::env::UnixMillis;
use crate::replication::{Order, Record, TableId, Version};
use crate::types::{BucketId, Key, OperationId, UploadId};

use super::object::{BodyPlace, LiveObject};

/// How far an upload has come. It only goes forward: a greater state wins a merge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum UploadState {
    /// Parts may come.
    #[serde(rename = "o")]
    Open,
    /// Given up.
    #[serde(rename = "a")]
    Aborted,
    /// This object is being made of its parts; whoever finds it so finishes it.
    #[serde(rename = "c")]
    Completing {
        head: Box<LiveObject>,
        /// The write that had brought what stood under the key when this was written down: as long as
        /// that stands, the object was not made yet.
        base: Option<Order>,
        /// It was given up, too, by somebody who did not see that: who finds it so makes nothing.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        aborted: bool,
    },
    /// The object was made; kept so that a repeated completion gets the same answer.
    #[serde(rename = "d")]
    Completed {
        head: Box<LiveObject>,
        modified: UnixMillis,
        /// Something else stood under the key before anybody could tell whether the object was made.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        overtaken: bool,
    },
}

impl UploadState {
    const fn rank(&self) -> u8 {
        match self {
            Self::Open => 0,
            Self::Aborted => 1,
            Self::Completing { .. } => 2,
            Self::Completed { overtaken: true, .. } => 3,
            // A node that saw it made knows more than one that could not tell.
            Self::Completed { overtaken: false, .. } => 4,
        }
    }

    const fn was_aborted(&self) -> bool {
        matches!(self, Self::Aborted | Self::Completing { aborted: true, .. })
    }
}

/// The kinds of rows of the uploads table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum UploadKind {
    /// An upload.
    #[serde(rename = "u")]
    Upload { initiated: UnixMillis, object: NewObject, state: UploadState },
    /// One of its parts.
    #[serde(rename = "p")]
    Part {
        size: u64,
        etag: String,
        checksums: Vec<Checksum>,
        /// Those that releases of before do not know: see `checksum::apart`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        later_checksums: Vec<Checksum>,
        body: BodyPlace,
        /// The salt of its bytes, if they are encrypted.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        salt: Option<Salt>,
        /// The generation with which its upload's key was derived, if the upload was encrypted after its creation.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        late_generation: Option<u32>,
    },
    /// One or the other was taken back, for ever: after its upload was closed.
    #[serde(rename = "g")]
    Gone,
}

/// How far a completion on a condition has come. It only goes forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// It may make the object at any moment.
    #[serde(rename = "u")]
    UnderWay,
    /// It has made none, and will make none.
    #[serde(rename = "f")]
    Failed,
}

/// An upload or one of its parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UploadRow {
    #[serde(rename = "v")]
    pub(crate) version: Version,
    #[serde(rename = "k")]
    pub(crate) bucket: BucketId,
    #[serde(rename = "q")]
    pub(crate) bucket_epoch: u64,
    #[serde(rename = "d")]
    pub(crate) kind: UploadKind,
    /// The completions on a condition that were begun: who gives the upload up sees them here.
    #[serde(rename = "c", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) conditional: BTreeMap<OperationId, Progress>,
}

impl Format for UploadRow {
    const NAME: &'static str = "upload";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = 2;

    fn number(&self) -> u16 {
        let is_encrypted = match &self.kind {
            UploadKind::Upload { object, .. } => object.encryption.is_some(),
            UploadKind::Part { salt, .. } => salt.is_some(),
            UploadKind::Gone => false,
        };
        if is_encrypted { Self::NEWEST } else { Self::NUMBER }
    }
}

impl UploadRow {
    /// A row as a bucket writes it.
    pub(in crate::catalog) fn new(bucket: &BucketRecord, kind: UploadKind) -> Self {
        let (version, conditional) = (Version::unminted(), BTreeMap::new());
        Self { version, bucket: bucket.id, bucket_epoch: bucket.epoch, kind, conditional }
    }

    fn rank(&self) -> u8 {
        match &self.kind {
            UploadKind::Upload { state, .. } => state.rank(),
            UploadKind::Part { .. } => 0,
            UploadKind::Gone => u8::MAX,
        }
    }

    /// The upload as listings show it, if this is an open one.
    pub(crate) fn summary(&self, key: &Key, upload: UploadId) -> Option<UploadSummary> {
        match &self.kind {
            UploadKind::Upload { initiated, object, state: UploadState::Open } => {
                Some(UploadSummary {
                    key: key.clone(),
                    upload,
                    initiated: *initiated,
                    object: object.clone(),
                })
            }
            UploadKind::Upload { .. } | UploadKind::Part { .. } | UploadKind::Gone => None,
        }
    }

    /// The part as listings show it, if this is one.
    pub(crate) fn part(&self, number: u16) -> Option<PartSummary> {
        match &self.kind {
            UploadKind::Part { size, etag, checksums, later_checksums, .. } => Some(PartSummary {
                number,
                size: *size,
                etag: etag.clone(),
                modified: UnixMillis(self.version.stamp.time.millis()),
                checksums: [&checksums[..], later_checksums].concat(),
            }),
            UploadKind::Upload { .. } | UploadKind::Gone => None,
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
            UploadKind::Upload { state: UploadState::Completing { head, .. }, .. } => {
                head.encryption.as_deref()
            }
            UploadKind::Upload { object, .. } => object.encryption.as_deref(),
            UploadKind::Part { .. } | UploadKind::Gone => None,
        })
    }

    fn merge(self, other: Self) -> Self {
        let was_aborted = |row: &Self| match &row.kind {
            UploadKind::Upload { state, .. } => state.was_aborted(),
            UploadKind::Part { .. } | UploadKind::Gone => false,
        };
        let is_aborted = was_aborted(&self) || was_aborted(&other);
        let mine = (self.rank(), self.version.order());
        let (mut winner, loser) = if mine >= (other.rank(), other.version.order()) {
            (self, other)
        } else {
            (other, self)
        };
        // The winner keeps its own stamp, whatever the loser's: only so is the merge associative.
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
        matches!(self.kind, UploadKind::Gone)
    }

    fn names_extents(&self) -> bool {
        match &self.kind {
            UploadKind::Upload { state, .. } => matches!(state, UploadState::Completing { .. }),
            UploadKind::Part { body, .. } => !matches!(body, BodyPlace::Inline { .. }),
            UploadKind::Gone => false,
        }
    }

    fn bucket_epoch(&self) -> Option<u64> {
        Some(self.bucket_epoch)
    }
}
