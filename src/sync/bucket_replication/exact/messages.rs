//! The messages of the exact replication protocol. They are MessagePack maps with named fields, so
//! a new field needs only a default value. A replication target can run any release, so each
//! [`Response`] lists what the receiver supports.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::causality::{HybridTime, VersionVector};
use quorate_base::codec::Crc32c;
use quorate_base::types::{Key, UploadId};
use quorate_delivery::{
    DamagedBody, DataPage, DataQuery, DigestPage, DigestQuery, DigestScope, ReplicaChange,
    ReplicaOutcome, StagedReplica, VersionCoordinate, VersionDigest, VersionStatus,
};
use quorate_registry::settings::KvMode;

use crate::bucket_replication::incarnation::Incarnation;

use super::exposure::Exposure;
use super::frame::RequestKind;
use super::removals::RemovalNotice;

/// The location of the data that belongs to a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum DataLocation {
    /// The data was not sent. The receiver reports whether it needs the data.
    Withheld,
    /// The data follows the message.
    Attached,
    /// The data was sent in chunks to this upload.
    Staged(UploadId),
}

/// A request about unreadable data. It is sent only to a receiver that reports its damage.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum DataRequest {
    /// Searches a bounded part of the bucket for damaged bodies.
    Check(DataQuery),
    /// Reads one piece of a body that the sender has lost.
    Fetch { body: DamagedBody, offset: u64 },
    /// Works like [`Request::Stage`] for a body that the receiver has lost.
    Stage { body: DamagedBody, chunk_bytes: u64 },
    /// Replaces a body that the receiver has lost.
    Heal { body: DamagedBody, data: DataLocation },
}

/// A request from the sender.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Requests only the [`Response`] envelope.
    Hello,
    /// Applies a change.
    Apply { change: Box<ReplicaChange>, ticket: HybridTime, data: DataLocation },
    /// Starts or resumes the transfer of a large object in chunks of this size.
    Stage { change: Box<ReplicaChange>, chunk_bytes: u64 },
    /// Stores the data that follows the message as a chunk. Chunks are numbered from 1.
    Chunk { key: Key, upload: UploadId, number: u16, length: u64 },
    /// Discards the chunks of an object that no longer needs to be sent.
    Discard { key: Key, upload: UploadId },
    /// Scans a bounded part of the bucket.
    Digest(DigestQuery),
    /// Reads the current state of single versions.
    Inspect {
        scope: DigestScope,
        versions: Vec<VersionCoordinate>,
        /// Whether withdrawn versions count as absent.
        #[serde(default)]
        omits_withdrawn: bool,
    },
    /// Merges the key-value entry whose state of `length` bytes follows the message.
    ApplyEntry { key: Key, ticket: HybridTime, is_deletion: bool, is_encrypted: bool, length: u64 },
    /// Works like `Digest` for key-value entries.
    DigestEntries(DigestQuery),
    /// Works like `Inspect` for key-value entries.
    InspectEntries {
        scope: DigestScope,
        entries: Vec<VersionCoordinate>,
        /// The writes to which the digests are limited. An older release ignores this field, so its
        /// digests match none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        known: Option<VersionVector>,
    },
    /// Finds or heals unreadable data.
    Data(DataRequest),
    /// Stores notices for removed sites. It is sent only to a receiver that reports its notices.
    Removals(Vec<RemovalNotice>),
}

impl Request {
    /// Returns the length of the data that follows the message, if the request has data.
    pub(super) fn attached_length(&self) -> Option<u64> {
        match self {
            Self::Apply { change, data: DataLocation::Attached, .. } => Some(change.data_length()),
            Self::Chunk { length, .. } | Self::ApplyEntry { length, .. } => Some(*length),
            Self::Data(DataRequest::Heal { body, data: DataLocation::Attached }) => {
                Some(body.length)
            }
            _ => None,
        }
    }

    /// Returns the kind of the request, which determines the permission that it needs.
    pub(super) fn kind(&self) -> RequestKind {
        match self {
            Self::Hello | Self::Removals(_) => RequestKind::Hello,
            Self::Data(DataRequest::Check(_) | DataRequest::Fetch { .. }) => RequestKind::Compare,
            Self::Data(DataRequest::Stage { .. } | DataRequest::Heal { .. }) => RequestKind::Object,
            Self::ApplyEntry { is_deletion: true, .. } => RequestKind::Delete,
            Self::ApplyEntry { .. } => RequestKind::Object,
            Self::Apply { change, .. } if change.is_deletion() => RequestKind::Delete,
            Self::Apply { .. } | Self::Stage { .. } | Self::Chunk { .. } | Self::Discard { .. } => {
                RequestKind::Object
            }
            Self::Digest(_)
            | Self::Inspect { .. }
            | Self::DigestEntries(_)
            | Self::InspectEntries { .. } => RequestKind::Compare,
        }
    }

    /// Returns the key that the request changes, if any.
    pub(super) fn key(&self) -> Option<&Key> {
        match self {
            Self::Apply { change, .. } | Self::Stage { change, .. } => Some(&change.key),
            Self::Chunk { key, .. } | Self::Discard { key, .. } | Self::ApplyEntry { key, .. } => {
                Some(key)
            }
            Self::Data(DataRequest::Stage { body, .. } | DataRequest::Heal { body, .. }) => {
                Some(&body.key)
            }
            Self::Hello
            | Self::Removals(_)
            | Self::Data(_)
            | Self::Digest(_)
            | Self::Inspect { .. }
            | Self::DigestEntries(_)
            | Self::InspectEntries { .. } => None,
        }
    }
}

/// The result of a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    /// The request succeeded and has no result.
    Done,
    /// The result of [`Request::Apply`].
    Applied(ReplicaOutcome),
    /// The result of [`Request::Stage`].
    Staged(StagedReplica),
    /// The result of [`Request::Digest`].
    Digest {
        leaves: Bytes,
        count: u64,
        listed: Vec<VersionDigest>,
        next: Option<VersionCoordinate>,
    },
    /// The result of [`Request::Inspect`], in the order of the request.
    Inspected(Vec<VersionStatus>),
    /// The result of [`DataRequest::Check`].
    Checked(DataPage),
    /// The result of [`DataRequest::Fetch`].
    Piece { data: Bytes, crc: Crc32c },
    /// The receiver does not have the version to fetch, or has lost its data too.
    NoData,
    /// The sender has no permission for this request about key-value entries.
    EntriesDenied,
    /// The request failed. It is permanent if no operator action can make a retry succeed.
    Failed { reason: String, is_permanent: bool },
}

impl From<DigestPage> for Reply {
    fn from(DigestPage { leaves, count, listed, next }: DigestPage) -> Self {
        Self::Digest { leaves: leaves.to_bytes(), count, listed, next }
    }
}

/// The envelope of every reply.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Response {
    /// The time on the receiver's clock.
    pub(super) ticket: HybridTime,
    /// Whether the receiving bucket is versioned.
    pub(super) is_versioned: bool,
    /// The key-value mode of the receiving bucket, unless its cluster cannot receive entries.
    #[serde(default)]
    pub(super) kv: Option<KvMode>,
    /// Whether the receiving cluster understands withdrawals and blind deletions.
    #[serde(default)]
    pub(super) can_withdraw: bool,
    /// The number of versions that the receiver knows to be unreadable, unless its cluster cannot
    /// serve a [`DataRequest`].
    #[serde(default)]
    pub(super) damaged: Option<u64>,
    /// The notices for removed sites, if the receiver is a replication target that can store them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) removals: Option<Vec<RemovalNotice>>,
    /// The identity of the receiving bucket, if it is a replication target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) incarnation: Option<Incarnation>,
    /// The way in which the sender could erase the receiving bucket's history, if one is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) exposure: Option<Exposure>,
    pub(super) reply: Reply,
}
