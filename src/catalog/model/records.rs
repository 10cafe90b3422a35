//! The descriptions of objects, uploads and parts that the catalog exchanges with the frontends.

use serde::{Deserialize, Serialize};

use quorate_base::cipher::Salt;
use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::Version;
use quorate_registry::OwnerId;
use quorate_registry::settings::{Acl, StorageClass, Tags};

use super::locks::ObjectLock;
use super::version_name::VersionId;
use crate::encryption::Encryption;
pub use quorate_base::codec::multipart_checksum::PartMetadata;
use quorate_base::codec::object_checksum::{Checksum, ChecksumAlgorithm, ChecksumKind};

/// The prefixes of the headers that hold user metadata. MinIO also stores the second one.
pub const METADATA_PREFIXES: [&str; 2] = ["x-amz-meta-", "x-minio-meta-"];

/// The mutable settings of an object, other than its headers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectSettings {
    /// The object's owner, if it differs from the bucket owner.
    #[serde(rename = "o", skip_serializing_if = "Option::is_none")]
    pub owner: Option<OwnerId>,
    /// The access control list. `None` grants no additional access.
    #[serde(rename = "a", skip_serializing_if = "Option::is_none")]
    pub acl: Option<Acl>,
    /// The object's tags.
    #[serde(rename = "t", skip_serializing_if = "Tags::is_empty")]
    pub tags: Tags,
    /// The time at which the data was written. It is set only if the settings have changed since
    /// that time, or if the record's timestamp is not its date.
    #[serde(rename = "w", skip_serializing_if = "Option::is_none")]
    pub written: Option<UnixMillis>,
}

impl ObjectSettings {
    /// Returns whether all settings have their default values.
    #[must_use]
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The metadata that a client supplies for a new object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewObject {
    /// The stored headers, as lower-case names with their values: `content-type`, `cache-control`,
    /// `content-disposition`, `content-encoding`, `content-language`, `expires` and `x-amz-meta-*`.
    pub headers: Vec<(String, String)>,
    /// The checksum algorithm and type that a multipart upload was created with.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
    /// The field that a stored upload uses instead of `checksum` for all but the five original
    /// algorithms. Use [`NewObject::begun_with`] to read either field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub later_checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
    /// The object lock settings.
    #[serde(default, skip_serializing_if = "ObjectLock::is_none")]
    pub lock: ObjectLock,
    /// The owner, tags and access control list.
    #[serde(default, skip_serializing_if = "ObjectSettings::is_default")]
    pub settings: ObjectSettings,
    /// The storage class, or `None` for the bucket's default class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<StorageClass>,
    /// The encryption metadata, or `None` for a plaintext object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Box<Encryption>>,
    /// The headers of the request that created an upload, limited to those that bucket policies
    /// test. It is `None` for uploads created by older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_headers: Option<Vec<(String, String)>>,
    /// The key state of an upload that was created without encryption. The catalog sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_key: Option<LateKey>,
}

/// The key state of an upload that was created without encryption. Such an upload becomes encrypted
/// when a part is copied into it from an encrypted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LateKey {
    /// The upload is not encrypted. Its key would be derived from this random seed.
    #[serde(rename = "s")]
    Seed(Salt),
    /// The upload is encrypted. Its key was derived with this generation of the cluster's default
    /// key.
    #[serde(rename = "d")]
    Derived(u32),
}

impl NewObject {
    /// Returns the generation with which the upload's key was derived, if the upload was encrypted
    /// after its creation.
    pub(crate) const fn late_generation(&self) -> Option<u32> {
        match self.late_key {
            Some(LateKey::Derived(generation)) => Some(generation),
            Some(LateKey::Seed(_)) | None => None,
        }
    }

    /// Converts to the form that is stored in an upload.
    pub(crate) fn into_stored(self) -> Self {
        match self.checksum {
            Some((algorithm, _)) if !algorithm.is_original() => {
                Self { checksum: None, later_checksum: self.checksum, ..self }
            }
            _ => self,
        }
    }

    /// Returns the checksum algorithm and type that the upload was created with.
    #[must_use]
    pub fn begun_with(&self) -> Option<(ChecksumAlgorithm, ChecksumKind)> {
        self.checksum.or(self.later_checksum)
    }
}

/// The metadata of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectRecord {
    /// The object key.
    pub key: Key,
    /// The version ID, if the bucket is versioned.
    pub version: Option<VersionId>,
    /// The size, in bytes.
    pub size: u64,
    /// The last modification time.
    pub modified: UnixMillis,
    /// The ETag without quotes: a hexadecimal MD5, followed by `-<parts>` for a multipart object.
    pub etag: String,
    /// The stored headers, as in [`NewObject::headers`].
    pub headers: Vec<(String, String)>,
    /// The checksums of the object.
    pub checksums: Vec<Checksum>,
    /// The parts of a multipart object. The list is empty for a single PUT.
    pub parts: Vec<PartMetadata>,
    /// The object lock settings.
    pub lock: ObjectLock,
    /// The owner, tags and access control list.
    pub settings: ObjectSettings,
    /// The storage class.
    pub class: StorageClass,
    /// The encryption metadata, or `None` for a plaintext object.
    pub encryption: Option<Box<Encryption>>,
}

impl ObjectRecord {
    /// Returns placeholder metadata for a deleted object.
    pub(crate) fn of_deleted(key: &Key, deleted: &Version) -> Self {
        Self {
            key: key.clone(),
            version: None,
            size: 0,
            modified: UnixMillis(deleted.written().millis()),
            etag: String::new(),
            headers: Vec::new(),
            checksums: Vec::new(),
            parts: Vec::new(),
            lock: ObjectLock::default(),
            settings: ObjectSettings::default(),
            class: StorageClass::default(),
            encryption: None,
        }
    }
}

/// An open multipart upload in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadSummary {
    /// The object's key.
    pub key: Key,
    /// The upload ID.
    pub upload: UploadId,
    /// The creation time.
    pub initiated: UnixMillis,
    /// The metadata that the client supplied for the object.
    pub object: NewObject,
}

/// A part in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartSummary {
    /// The part number.
    pub number: u16,
    /// The size, in bytes.
    pub size: u64,
    /// The ETag without quotes, in hexadecimal.
    pub etag: String,
    /// The upload time.
    pub modified: UnixMillis,
    /// The checksums of the part.
    pub checksums: Vec<Checksum>,
}
