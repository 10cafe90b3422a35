//! The description of a key's or a version's state that clusters exchange.

use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::cipher::stored_length;
use quorate_base::codec::object_checksum::Checksum;
use quorate_base::types::Key;
use quorate_catalog::recording::settled_term;
use quorate_catalog::stored::Stamps;
use quorate_catalog::{
    CatalogError, ChangeSummary, Encryption, KmsAttributes, ObjectLock, ObjectSettings,
    PartMetadata, VersionId, VersionName, Withdrawal,
};
use quorate_registry::settings::{EventKind, StorageClass};
use quorate_registry::{BucketRecord, KeyName};

/// The encryption of an original.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceEncryption {
    /// The object is not encrypted.
    Plain,
    /// The object uses SSE-S3. Its plaintext is sent.
    Cluster,
    /// The object uses SSE-KMS. Its plaintext is sent.
    Named(KeyName, KmsAttributes),
    /// The object uses SSE-C. Its ciphertext and its wrapped data key are sent.
    Customer(Box<Encryption>),
}

/// The metadata of an original object, without anything that belongs to one cluster. Archives store it too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of `ObjectRecord`")]
pub struct SourceObject {
    pub size: u64,
    pub etag: String,
    pub headers: Vec<(String, String)>,
    pub checksums: Vec<Checksum>,
    pub parts: Vec<PartMetadata>,
    pub lock: ObjectLock,
    pub settings: ObjectSettings,
    pub class: StorageClass,
    pub encryption: SourceEncryption,
}

impl SourceObject {
    /// Returns whether the object uses SSE-C.
    #[must_use]
    pub const fn has_customer_key(&self) -> bool {
        matches!(self.encryption, SourceEncryption::Customer(_))
    }

    /// Returns the number of bytes of data that a copy needs.
    #[must_use]
    pub fn data_length(&self) -> u64 {
        // The receiver calls this before it has validated the sizes.
        let stored = |size: u64| stored_length(size.min(u64::MAX / 2));
        match self.encrypted_sizes() {
            Some(sizes) => sizes.into_iter().map(stored).fold(0, u64::saturating_add),
            None => self.size,
        }
    }

    /// Returns the sizes of the separately encrypted bodies of an SSE-C object.
    pub(super) fn encrypted_sizes(&self) -> Option<Vec<u64>> {
        let SourceEncryption::Customer(encryption) = &self.encryption else { return None };
        Some(encryption.body_sizes(self.size, &self.parts))
    }
}

/// The state of a key or version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SourceState {
    /// An object.
    Object(Box<SourceObject>),
    /// A delete marker.
    Marker,
    /// The object or version was deleted permanently.
    Deleted,
    /// The version was deleted permanently, and the receiver must retain it as a noncurrent version.
    Withdrawn {
        /// Whether the version would hide the sender's current version.
        hides_current: bool,
    },
}

/// The current state of one key or version at the sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaChange {
    /// The object key.
    pub key: Key,
    /// Whether the sender's bucket is versioned.
    pub(super) is_versioned: bool,
    /// The kind of the change that caused the request.
    pub(super) kind: EventKind,
    /// The name of the version. An unversioned object has the name [`VersionName::FIRST`].
    pub(super) name: VersionName,
    /// Whether the version has the ID `null`.
    pub(super) is_null: bool,
    /// The modification time.
    pub(super) written: HybridTime,
    pub(super) stamps: Stamps,
    pub(super) state: SourceState,
    /// The creation time of the sender's bucket, if it is placed at sites. Terms are comparable between
    /// changes with the same origin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) origin: Option<u64>,
    /// The sender's term, if the change is a repair by a home that awaits no failed site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) settled_term: Option<u64>,
    /// The term in which a `null` version was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) null_term: Option<u64>,
    /// Whether the sender has received the change from another site.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_relayed: bool,
    /// Whether a backfill sends a delete marker that is newer than its replication rule. An older
    /// release ignores this field, and stores the marker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_resynced_marker: bool,
    /// The mark of a version that the sender retains as a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) withdrawal: Option<Withdrawal>,
}

impl ReplicaChange {
    /// Returns the deletion of the version `name`, without stamps. Other changes are derived from it.
    pub(super) fn of_deleted(
        bucket: &BucketRecord,
        key: &Key,
        name: VersionName,
        summary: &ChangeSummary,
    ) -> Self {
        Self {
            key: key.clone(),
            is_versioned: bucket.is_versioned(),
            kind: summary.kind,
            name,
            is_null: summary.version.is_none_or(|id| id == VersionId::Null),
            written: HybridTime::default(),
            stamps: Stamps::default(),
            state: SourceState::Deleted,
            origin: bucket.settings.placement.as_ref().map(|_| bucket.created.0),
            settled_term: settled_term(bucket, summary),
            null_term: None,
            is_relayed: summary.relayed_from().is_some(),
            is_resynced_marker: false,
            withdrawal: None,
        }
    }

    /// Returns whether the change is a deletion or a delete marker.
    pub const fn is_deletion(&self) -> bool {
        matches!(self.state, SourceState::Marker | SourceState::Deleted)
    }

    /// Returns whether a release without withdrawals would end up with the wrong current version.
    pub const fn needs_withdrawals(&self) -> bool {
        self.withdrawal.is_some()
            || matches!(self.state, SourceState::Withdrawn { hides_current: true })
    }

    /// Returns whether the change deletes a version that the sender had not received.
    pub const fn is_blind_deletion(&self) -> bool {
        self.stamps.is_blind
    }

    /// Returns the number of bytes of data that a new replica needs.
    pub fn data_length(&self) -> u64 {
        self.object().map_or(0, SourceObject::data_length)
    }

    /// Returns whether both changes describe the same data.
    pub fn has_same_data(&self, other: &Self) -> bool {
        self.data_identity() == other.data_identity()
    }

    /// Returns the values that identify the data among all data of the key.
    pub(super) fn data_identity(&self) -> (VersionName, HybridTime, u32, Option<&str>) {
        let etag = self.object().map(|object| object.etag.as_str());
        (self.name, self.stamps.data.time, self.stamps.data.salt, etag)
    }

    /// Returns whether a resync sends the marker with which a lifecycle rule expired `version`. Such
    /// a marker is written later than that version, but shares its order.
    pub(super) fn is_resynced_expiry_of(&self, version: VersionName) -> bool {
        self.is_resynced_marker
            && self.name.order() == version.order()
            && self.name > version
            && self.written.0 > version.order()
    }

    pub(super) const fn object(&self) -> Option<&SourceObject> {
        match &self.state {
            SourceState::Object(object) => Some(object),
            SourceState::Marker | SourceState::Deleted | SourceState::Withdrawn { .. } => None,
        }
    }

    pub(super) const fn id(&self) -> VersionId {
        if self.is_null { VersionId::Null } else { VersionId::Named(self.name) }
    }
}

/// The result of applying a [`ReplicaChange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaOutcome {
    /// The receiver's state changed.
    Applied,
    /// The receiver already has this state or a later one.
    Ignored,
    /// The receiver has a state that was written in a later term.
    Conflict,
    /// The receiver lacks the data, which was not sent. Nothing was changed.
    NeedsData,
}

/// The reason that a request of another cluster failed.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The request can never succeed.
    #[error("the replica is not valid: {0}")]
    Invalid(&'static str),
    /// The sender lacks this permission.
    #[error("access denied: allow the action {0} for the target's access key")]
    Denied(&'static str),
    /// An operator must correct a setting or a clock first.
    #[error("{0}")]
    Unready(&'static str),
    /// The catalog failed or rejected the write.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
}
