//! The head of an object: everything but its bytes, and where those are.

use serde::{Deserialize, Serialize};

use crate::blob::ExtentRef;
use crate::catalog::checksum::Checksum;
use crate::catalog::encryption::Encryption;
use crate::catalog::locks::ObjectLock;
use crate::catalog::records::{ObjectHead, ObjectSettings, PartFacts};
use crate::catalog::version_name::{VersionId, VersionName};
use crate::causality::HybridTime;
use crate::codec::{
    Crc32c, Format, FormatError, Named, decode_format, decode_message, fields, payload_of,
};
use crate::directory::BucketRecord;
use crate::directory::settings::StorageClass;
use crate::env::UnixMillis;
use crate::replication::{InlineFacts, Order, Record, TableId, Version, era_of};
use crate::types::{BucketId, Key, UploadId};

/// Where an object's bytes are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BodyPlace {
    /// Beside the head, in the same batch.
    #[serde(rename = "i")]
    Inline { crc: Crc32c, length: u32 },
    /// In the segment logs of the object's own owners.
    #[serde(rename = "a")]
    Attached(ExtentRef),
    /// In extents, each on the owners of its id, in order.
    #[serde(rename = "x")]
    Extents(Vec<ExtentRef>),
    /// As extents, whose list is itself stored in these.
    #[serde(rename = "m")]
    Manifest(Vec<ExtentRef>),
}

/// A live object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LiveObject {
    #[serde(rename = "z")]
    pub(crate) size: u64,
    #[serde(rename = "e")]
    pub(crate) etag: String,
    #[serde(rename = "h")]
    pub(crate) headers: Vec<(String, String)>,
    #[serde(rename = "c")]
    pub(crate) checksums: Vec<Checksum>,
    /// Those that releases of before do not know: see `checksum::apart`.
    #[serde(rename = "d", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) later_checksums: Vec<Checksum>,
    #[serde(rename = "p")]
    pub(crate) parts: Vec<PartFacts>,
    #[serde(rename = "b")]
    pub(crate) body: BodyPlace,
    /// The upload that it was completed from: a completion found half done is not done twice.
    #[serde(rename = "u")]
    pub(crate) upload: Option<UploadId>,
    /// The locks that keep it from being deleted.
    #[serde(rename = "l", default, skip_serializing_if = "ObjectLock::is_none")]
    pub(crate) lock: ObjectLock,
    #[serde(rename = "s", default, skip_serializing_if = "ObjectSettings::is_default")]
    pub(crate) settings: ObjectSettings,
    /// The write that brought its bytes, if its headers or settings were changed since.
    #[serde(rename = "f", default, skip_serializing_if = "Option::is_none")]
    pub(crate) first: Option<Order>,
    /// Releases from before there were classes drop it, and so make it `STANDARD`.
    #[serde(rename = "g", default, skip_serializing_if = "StorageClass::is_standard")]
    pub(crate) class: StorageClass,
    /// How its bytes are encrypted, if they are.
    #[serde(rename = "y", default, skip_serializing_if = "Option::is_none")]
    pub(crate) encryption: Option<Box<Encryption>>,
}

impl LiveObject {
    /// Whether its bytes are encrypted.
    pub(crate) const fn is_encrypted(&self) -> bool {
        self.encryption.is_some()
    }

    /// Whether both were made of one upload, and of the same parts of it.
    pub(crate) fn is_made_as(&self, other: &Self) -> bool {
        self.upload.is_some() && self.upload == other.upload && self.etag == other.etag
    }

    /// Its checksums.
    pub(crate) fn all_checksums(&self) -> Vec<Checksum> {
        [&self.checksums[..], &self.later_checksums].concat()
    }

    /// The object as the fronts see it.
    pub(crate) fn head(&self, key: &Key, modified: UnixMillis) -> ObjectHead {
        self.clone().into_head(key.clone(), modified)
    }

    /// As [`LiveObject::head`], without a copy.
    fn into_head(mut self, key: Key, modified: UnixMillis) -> ObjectHead {
        self.checksums.append(&mut self.later_checksums);
        ObjectHead {
            key,
            version: None,
            size: self.size,
            modified,
            etag: self.etag,
            headers: self.headers,
            checksums: self.checksums,
            parts: self.parts,
            lock: self.lock,
            settings: self.settings,
            class: self.class,
            encryption: self.encryption,
        }
    }
}

/// Where the current version is, with its bytes, its tags and its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::catalog) enum Place {
    /// In the head.
    #[serde(rename = "h")]
    Head,
    /// In its row; the head repeats what listings show.
    #[serde(rename = "r")]
    Row,
}

/// The current version among the others of its key: a part of the head.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineup {
    /// Which one is current.
    #[serde(rename = "c")]
    pub(in crate::catalog) name: VersionName,
    /// Whether clients call it `null`.
    #[serde(rename = "n", default, skip_serializing_if = "is_false")]
    pub(in crate::catalog) is_null: bool,
    #[serde(rename = "p")]
    pub(in crate::catalog) place: Place,
    /// The version that clients call `null`, if it is not the current one.
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::catalog) null_below: Option<VersionName>,
    /// The version that this write replaced, and that is a row since.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub(in crate::catalog) kept: Option<VersionName>,
    /// Whether there may be rows of other versions.
    #[serde(rename = "o", default, skip_serializing_if = "is_false")]
    pub(in crate::catalog) has_others: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
const fn is_false(flag: &bool) -> bool {
    !*flag
}

impl Lineup {
    /// The id by which clients call the current version.
    pub(in crate::catalog) const fn id(&self) -> VersionId {
        if self.is_null { VersionId::Null } else { VersionId::Named(self.name) }
    }
}

/// The head of an object, or its tombstone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ObjectRow {
    #[serde(rename = "v")]
    pub(crate) version: Version,
    #[serde(rename = "k")]
    pub(crate) bucket: BucketId,
    #[serde(rename = "q")]
    pub(crate) bucket_epoch: u64,
    #[serde(rename = "o")]
    pub(crate) object: Option<LiveObject>,
    /// When the version was written, if before this row: it may be current again, or have other locks.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub(crate) written: Option<HybridTime>,
    /// Which version the object is, since its bucket has versions. A row with neither is a tombstone,
    /// one without an object the delete marker of this version.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub(crate) lineup: Option<Lineup>,
}

impl Format for ObjectRow {
    const NAME: &'static str = "object head";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = 2;

    /// A release that knows nothing of encryption would serve the encrypted bytes.
    fn number(&self) -> u16 {
        let is_encrypted = self.object.as_ref().is_some_and(LiveObject::is_encrypted);
        if is_encrypted { Self::NEWEST } else { Self::NUMBER }
    }
}

impl Record for ObjectRow {
    const TABLE: TableId = TableId::Objects;

    fn version(&self) -> &Version {
        &self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn revision(&self) -> u32 {
        Encryption::revision_of(
            self.object.as_ref().and_then(|object| object.encryption.as_deref()),
        )
    }

    fn inline(&self) -> Option<InlineFacts> {
        match self.object.as_ref()?.body {
            BodyPlace::Inline { crc, length } => Some(InlineFacts { length, crc }),
            _ => None,
        }
    }

    fn is_tombstone(&self) -> bool {
        self.object.is_none() && self.lineup.is_none()
    }

    fn emptied(&self) -> Option<Self> {
        Some(Self::nothing(self.bucket, self.bucket_epoch))
    }

    fn is_hidden(&self) -> bool {
        self.object.is_none()
    }

    fn names_extents(&self) -> bool {
        self.object.as_ref().is_some_and(|object| !matches!(object.body, BodyPlace::Inline { .. }))
    }

    /// Not where it repeats an older version, whose bytes are in its row: it is current again.
    fn brings_bytes(&self) -> bool {
        let repeats = |body: &BodyPlace| matches!(body, BodyPlace::Extents(all) if all.is_empty());
        self.object.as_ref().is_some_and(|object| !repeats(&object.body))
    }

    fn bucket_epoch(&self) -> Option<u64> {
        Some(self.bucket_epoch)
    }
}

impl ObjectRow {
    /// The tombstone of a key, as a bucket of that epoch writes it.
    pub(crate) fn nothing(bucket: BucketId, bucket_epoch: u64) -> Self {
        let version = Version::unminted();
        Self { version, bucket, bucket_epoch, object: None, written: None, lineup: None }
    }

    /// The row that a plain write begins with: it supersedes all that rounds decided while its bucket was strong,
    /// whatever their stamps were.
    pub(crate) fn plain(bucket: &BucketRecord) -> Self {
        let era = bucket.plain_since.map_or(0, era_of);
        let version = Version { era, ..Version::unminted() };
        Self { version, ..Self::nothing(bucket.id, bucket.epoch) }
    }

    /// When the contents were written: changes of what is set on an object do not count.
    pub(crate) fn written(&self) -> HybridTime {
        let settings = self.object.as_ref().map(|object| &object.settings);
        let before = settings.and_then(|settings| settings.written);
        let before = self.written.or(before.map(|time| HybridTime::from_millis(time.0)));
        before.unwrap_or_else(|| self.version.written())
    }

    /// The write that brought the bytes: it stays when headers or settings are changed. Of an object with
    /// versions it is this very write, for an older one may be current again.
    pub(crate) fn first_write(&self) -> Order {
        let object = self.object.as_ref().filter(|_| self.lineup.is_none());
        object.and_then(|object| object.first).unwrap_or_else(|| self.version.first_order())
    }

    /// The object as the fronts see it; `None` for a tombstone or a delete marker.
    pub(crate) fn head(&self, key: &Key) -> Option<ObjectHead> {
        let modified = UnixMillis(self.written().millis());
        let version = self.lineup.as_ref().map(Lineup::id);
        Some(ObjectHead { version, ..self.object.as_ref()?.head(key, modified) })
    }

    /// As [`ObjectRow::head`], of a stored row. Its version is half of it, and only the time is decoded of that.
    pub(crate) fn head_in(stored: &[u8], key: Key) -> Result<Option<ObjectHead>, FormatError> {
        let row = Self::shown_of(stored).map_or_else(|| decode_format(stored), Ok)?;
        let modified = UnixMillis(row.written().millis());
        let version = row.lineup.as_ref().map(Lineup::id);
        Ok(row.object.map(|object| ObjectHead { version, ..object.into_head(key, modified) }))
    }

    /// A row that has the same object as the stored one; damage in what is not decoded goes unnoticed. `None` where
    /// no object is found: only a whole decoding may say that, for damage must not be taken for absence.
    fn shown_of(stored: &[u8]) -> Option<Self> {
        let mut row = Self::nothing(BucketId::from_bytes([0; 16]), 0);
        let (mut written, mut rest) = (None, stored);
        for field in fields(payload_of::<Self>(stored)?) {
            let Named { name, value, after } = field?;
            rest = after;
            match name {
                b"v" => written = Version::written_in(value),
                b"o" => row.object = decode_message(value).ok()?,
                b"t" => row.written = decode_message(value).ok()?,
                b"w" => row.lineup = decode_message(value).ok()?,
                b"k" | b"q" => {}
                _ => return None,
            }
        }
        row.version.stamp.time = written?;
        (rest.is_empty() && row.object.is_some()).then_some(row)
    }
}
