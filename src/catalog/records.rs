//! Objects and uploads as the fronts see them.

use serde::{Deserialize, Serialize};

use crate::cipher::Salt;
use crate::directory::OwnerId;
use crate::directory::settings::{Acl, StorageClass, Tags};
use crate::env::UnixMillis;
use crate::replication::Version;
use crate::types::{Key, UploadId};

use super::checksum::{Checksum, ChecksumAlgorithm, ChecksumKind, apart};
use super::encryption::Encryption;
use super::locks::ObjectLock;
use super::version_name::VersionId;

/// What is set on an object, beside its headers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ObjectSettings {
    /// Who owns it, unless it is the bucket's owner.
    #[serde(rename = "o", skip_serializing_if = "Option::is_none")]
    pub owner: Option<OwnerId>,
    /// Who else may do what; nobody if there is no list.
    #[serde(rename = "a", skip_serializing_if = "Option::is_none")]
    pub acl: Option<Acl>,
    /// Its tags.
    #[serde(rename = "t", skip_serializing_if = "Tags::is_empty")]
    pub tags: Tags,
    /// When its bytes were written, if its settings were changed since.
    #[serde(rename = "w", skip_serializing_if = "Option::is_none")]
    pub written: Option<UnixMillis>,
}

impl ObjectSettings {
    /// Whether there are none.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// All that a client says of an object besides its bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewObject {
    /// `content-type`, `cache-control`, `content-disposition`, `content-encoding`,
    /// `content-language`, `expires`, and `x-amz-meta-*`: lower-case names with their values.
    pub headers: Vec<(String, String)>,
    /// The algorithm and kind that a multipart upload was started with.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
    /// The same of a stored upload, if it is none of the first algorithms: see [`NewObject::begun_with`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub later_checksum: Option<(ChecksumAlgorithm, ChecksumKind)>,
    /// The locks that are to keep the object from being deleted.
    #[serde(default, skip_serializing_if = "ObjectLock::is_none")]
    pub lock: ObjectLock,
    /// Its owner, its tags, and who else may do what with it.
    #[serde(default, skip_serializing_if = "ObjectSettings::is_default")]
    pub settings: ObjectSettings,
    /// Its storage class; if none is named, its bucket's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class: Option<StorageClass>,
    /// How its bytes are to be encrypted, if they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Box<Encryption>>,
    /// The headers of the request that created an upload, as far as bucket policies test them. Uploads of older
    /// releases have `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_headers: Option<Vec<(String, String)>>,
    /// The key state of an upload that was created without encryption. The catalog sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_key: Option<LateKey>,
}

/// The key state of an upload that was created without encryption. Such an upload becomes encrypted when a part is
/// copied into it from an encrypted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LateKey {
    /// The upload is not encrypted. Its key would be derived from this random seed.
    #[serde(rename = "s")]
    Seed(Salt),
    /// The upload is encrypted. Its key was derived with this generation of the cluster's default key.
    #[serde(rename = "d")]
    Derived(u32),
}

impl NewObject {
    /// The generation with which the upload's key was derived, if the upload was encrypted after its creation.
    pub(super) const fn late_generation(&self) -> Option<u32> {
        match self.late_key {
            Some(LateKey::Derived(generation)) => Some(generation),
            Some(LateKey::Seed(_)) | None => None,
        }
    }

    /// It as an upload keeps it, so that releases that know the first algorithms only can read it.
    pub(super) fn kept(self) -> Self {
        match self.checksum {
            Some((algorithm, _)) if !algorithm.is_of_the_first() => {
                Self { checksum: None, later_checksum: self.checksum, ..self }
            }
            _ => self,
        }
    }

    /// The algorithm and kind that its upload was started with.
    #[must_use]
    pub fn begun_with(&self) -> Option<(ChecksumAlgorithm, ChecksumKind)> {
        self.checksum.or(self.later_checksum)
    }
}

/// A part of a completed multipart object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartFacts {
    /// Its number, 1 to 10,000.
    #[serde(rename = "n")]
    pub number: u16,
    /// Its bytes.
    #[serde(rename = "s")]
    pub size: u64,
    #[serde(rename = "c", default, skip_serializing_if = "Vec::is_empty")]
    checksums: Vec<Checksum>,
    #[serde(rename = "d", default, skip_serializing_if = "Vec::is_empty")]
    later_checksums: Vec<Checksum>,
}

impl PartFacts {
    /// The part of that number, bytes and checksums.
    pub(super) fn new(number: u16, size: u64, checksums: Vec<Checksum>) -> Self {
        let (checksums, later_checksums) = apart(checksums);
        Self { number, size, checksums, later_checksums }
    }

    /// Its checksums; not kept for objects of very many parts.
    pub fn checksums(&self) -> impl Iterator<Item = &Checksum> {
        self.checksums.iter().chain(&self.later_checksums)
    }
}

/// An object, without its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectHead {
    /// Its key.
    pub key: Key,
    /// Which version it is, if its bucket has versions.
    pub version: Option<VersionId>,
    /// Its bytes.
    pub size: u64,
    /// When it was last written.
    pub modified: UnixMillis,
    /// The ETag without quotes: MD5 in hexadecimal, with `-<parts>` after a multipart upload.
    pub etag: String,
    /// Headers as in [`NewObject::headers`].
    pub headers: Vec<(String, String)>,
    /// Its checksums.
    pub checksums: Vec<Checksum>,
    /// The parts that it was completed from; empty for a plain put.
    pub parts: Vec<PartFacts>,
    /// The locks that keep it from being deleted.
    pub lock: ObjectLock,
    /// Its owner, its tags, and who else may do what with it.
    pub settings: ObjectSettings,
    /// Its storage class.
    pub class: StorageClass,
    /// How its bytes are encrypted, if they are.
    pub encryption: Option<Box<Encryption>>,
}

impl ObjectHead {
    /// The answer for a key whose object was deleted.
    pub(super) fn nothing(key: &Key, deleted: &Version) -> Self {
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
    /// The upload.
    pub upload: UploadId,
    /// When it was started.
    pub initiated: UnixMillis,
    /// The object as the client announced it.
    pub object: NewObject,
}

/// A part in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartSummary {
    /// Its number.
    pub number: u16,
    /// Its bytes.
    pub size: u64,
    /// MD5 in hexadecimal.
    pub etag: String,
    /// When it was uploaded.
    pub modified: UnixMillis,
    /// Its checksums.
    pub checksums: Vec<Checksum>,
}
