//! The object record, which stores an object's metadata and the location of its data.

use serde::{Deserialize, Serialize};

use crate::encryption::Encryption;
use crate::model::locks::ObjectLock;
use crate::model::records::{ObjectRecord, ObjectSettings, PartMetadata};
use crate::model::version_name::{VersionId, VersionName};
use quorate_base::causality::HybridTime;
use quorate_base::cipher::stored_length;
use quorate_base::codec::object_checksum::Checksum;
use quorate_base::codec::{
    Crc32c, Format, FormatError, MapField, decode_format, decode_message, map_fields, payload_of,
};
use quorate_base::compression::Compression;
use quorate_base::env::UnixMillis;
use quorate_blob::ExtentRef;
use quorate_cluster::tables::{InlineInfo, Record, TableId, Version, VersionOrder, era_of};
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageClass;

use super::outbox::{OUTBOX_FORMAT, Outbox, OutboxRow};
use super::stamps::Stamps;
use quorate_base::types::{BucketId, ByteCount, Key, UploadId};

/// The format number of an object record or a version row with a compressed body.
pub(super) const COMPRESSED_FORMAT: u16 = 5;

/// The location of an object's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BodyLocation {
    /// Stored with the object record, in the same batch.
    #[serde(rename = "i")]
    Inline {
        /// The checksum of the data.
        crc: Crc32c,
        /// The length of the data, in bytes.
        length: u32,
    },
    /// Stored in one extent in the segment logs of the object record's replicas. Only earlier
    /// releases write this form.
    #[serde(rename = "a")]
    Attached(ExtentRef),
    /// Stored in these extents, in order. Each extent is placed by its own ID.
    #[serde(rename = "x")]
    Extents(Vec<ExtentRef>),
    /// Stored in many extents, which a manifest lists. The extents in this variant hold the
    /// manifest itself.
    #[serde(rename = "m")]
    Manifest(Vec<ExtentRef>),
    /// Stored in a pack, which is an extent that several objects share.
    #[serde(rename = "p")]
    Packed(PackedBody),
}

/// The byte range of a pack that holds one body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedBody {
    /// The extent of the pack.
    #[serde(rename = "x")]
    pub pack: ExtentRef,
    /// The position of the body in the pack, in bytes.
    #[serde(rename = "o")]
    pub offset: u64,
    /// The stored length, after compression and encryption.
    #[serde(rename = "l")]
    pub length: u64,
}

/// The stored metadata of an existing object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredObject {
    /// The size, in bytes.
    #[serde(rename = "z")]
    pub size: u64,
    /// The entity tag.
    #[serde(rename = "e")]
    pub etag: String,
    /// The headers that a GET returns.
    #[serde(rename = "h")]
    pub headers: Vec<(String, String)>,
    /// The checksums of the five original algorithms.
    #[serde(rename = "c")]
    pub checksums: Vec<Checksum>,
    /// Checksums of all but the five original algorithms. See
    /// `object_checksum::split_by_compatibility`.
    #[serde(rename = "d", default, skip_serializing_if = "Vec::is_empty")]
    pub later_checksums: Vec<Checksum>,
    /// The parts of a multipart object.
    #[serde(rename = "p")]
    pub parts: Vec<PartMetadata>,
    /// The location of the data.
    #[serde(rename = "b")]
    pub body: BodyLocation,
    /// The upload from which the object was completed. It prevents a resumed completion from
    /// creating the object twice.
    #[serde(rename = "u")]
    pub upload: Option<UploadId>,
    /// The object lock settings.
    #[serde(rename = "l", default, skip_serializing_if = "ObjectLock::is_none")]
    pub lock: ObjectLock,
    /// The tags and other settings.
    #[serde(rename = "s", default, skip_serializing_if = "ObjectSettings::is_default")]
    pub settings: ObjectSettings,
    /// The write that stored the data. It is set only if the headers or settings have changed since
    /// that write.
    #[serde(rename = "f", default, skip_serializing_if = "Option::is_none")]
    pub data_write: Option<VersionOrder>,
    /// The [digest](crate::OriginObject::attributes) of the attributes with which an import copied
    /// the object. It tells a later change of the origin from a client's change of the copy.
    #[serde(rename = "im", default, skip_serializing_if = "Option::is_none")]
    pub imported: Option<u32>,
    /// The storage class.
    #[serde(rename = "g", default, skip_serializing_if = "StorageClass::is_standard")]
    pub class: StorageClass,
    /// The encryption metadata, or `None` for a plaintext object.
    #[serde(rename = "y", default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Box<Encryption>>,
    /// The logical stamps of a replica, or of an object in a bucket that is replicated.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub stamps: Option<Box<Stamps>>,
    /// The compressed lengths. An encrypted object has one section for each of its first salts.
    #[serde(rename = "j", default, skip_serializing_if = "Compression::is_empty")]
    pub compression: Compression,
}

impl StoredObject {
    /// Returns the size of the data after compression and before encryption.
    pub(crate) fn compressed_size(&self) -> u64 {
        self.compression.stored_size(self.size)
    }

    /// Returns the size of the data after compression and encryption.
    pub fn stored_length(&self) -> u64 {
        let Some(encryption) = &self.encryption else { return self.compressed_size() };
        let sizes = self.compression.stored_sizes(encryption.body_sizes(self.size, &self.parts));
        sizes.into_iter().map(stored_length).sum()
    }

    /// Returns whether the body is replicated and has at most `max` bytes. Such a body is never
    /// erasure-coded on its own, whatever its storage class.
    pub fn has_small_body(&self, max: ByteCount) -> bool {
        match &self.body {
            BodyLocation::Inline { .. } | BodyLocation::Attached(_) => true,
            BodyLocation::Extents(extents) => {
                self.compressed_size() <= max.0
                    && matches!(&extents[..], [extent] if extent.code.is_none())
            }
            BodyLocation::Manifest(_) | BodyLocation::Packed(_) => false,
        }
    }

    /// Returns the format number of a record that holds this object. Each number makes the releases
    /// that would misread the object reject the record: they would serve ciphertext or compressed
    /// data, or report a packed object as corrupt.
    pub(super) fn format_number(&self) -> u16 {
        match self.body {
            _ if !self.compression.is_empty() => COMPRESSED_FORMAT,
            _ if self.stamps.is_some() => OUTBOX_FORMAT,
            _ if self.encryption.as_deref().is_some_and(Encryption::is_received) => OUTBOX_FORMAT,
            BodyLocation::Packed(_) => 3,
            _ if self.is_encrypted() => 2,
            _ => 1,
        }
    }

    /// Returns whether the data is encrypted.
    pub const fn is_encrypted(&self) -> bool {
        self.encryption.is_some()
    }

    /// Returns whether both objects were completed from the same upload with the same parts.
    pub(crate) fn is_same_completion(&self, other: &Self) -> bool {
        self.upload.is_some() && self.upload == other.upload && self.etag == other.etag
    }

    /// Returns the checksums from both fields.
    pub(crate) fn all_checksums(&self) -> Vec<Checksum> {
        [&self.checksums[..], &self.later_checksums].concat()
    }

    /// Returns the object's metadata for the frontends.
    pub fn to_record(&self, key: &Key, modified: UnixMillis) -> ObjectRecord {
        self.clone().into_record(key.clone(), modified)
    }

    /// Works like [`StoredObject::to_record`], but without cloning.
    fn into_record(mut self, key: Key, modified: UnixMillis) -> ObjectRecord {
        self.checksums.append(&mut self.later_checksums);
        ObjectRecord {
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

/// The location of the current version's data, tags and locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionLocation {
    /// The object record itself.
    #[serde(rename = "h")]
    ObjectRecord,
    /// The version's own row. The object record duplicates only the fields that listings show.
    #[serde(rename = "r")]
    OwnRow,
}

/// The versioning state of a key, stored in its object record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionState {
    /// The name of the current version.
    #[serde(rename = "c")]
    pub name: VersionName,
    /// Whether the current version has the ID `null`.
    #[serde(rename = "n", default, skip_serializing_if = "is_false")]
    pub is_null: bool,
    /// The row that stores the version.
    #[serde(rename = "p")]
    pub location: VersionLocation,
    /// The noncurrent version that has the ID `null`, if any.
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub noncurrent_null: Option<VersionName>,
    /// The version that this write replaced and moved to its own row.
    #[serde(rename = "k", default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<VersionName>,
    /// Whether rows of other versions may exist.
    #[serde(rename = "o", default, skip_serializing_if = "is_false")]
    pub has_others: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
const fn is_false(flag: &bool) -> bool {
    !*flag
}

impl VersionState {
    /// Returns the ID of the current version.
    pub const fn id(&self) -> VersionId {
        if self.is_null { VersionId::Null } else { VersionId::Named(self.name) }
    }
}

/// An object record or a tombstone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRow {
    /// The causal version of the row.
    #[serde(rename = "v")]
    pub version: Version,
    /// The bucket.
    #[serde(rename = "k")]
    pub bucket: BucketId,
    /// The epoch of the bucket record that the writer knew.
    #[serde(rename = "q")]
    pub bucket_epoch: u64,
    /// The object, or `None` for a deletion.
    #[serde(rename = "o")]
    pub object: Option<StoredObject>,
    /// The time at which the version was written, if that is earlier than this record. This is the
    /// case if the version became current again or its locks changed.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub written: Option<HybridTime>,
    /// The versioning state, set once the bucket is versioned. A record with this state but no
    /// object is a delete marker, and a record with neither is a tombstone.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub version_state: Option<VersionState>,
    /// The pending changes, in a bucket with subscriptions. A deleted key that has any is hidden,
    /// but it is not a tombstone.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub outbox: Option<Box<Outbox>>,
}

impl OutboxRow for ObjectRow {
    fn blank(bucket: &BucketRecord) -> Self {
        Self::tombstone(bucket.id, bucket.epoch)
    }

    fn outbox(&self) -> Option<&Outbox> {
        self.outbox.as_deref()
    }

    fn with_outbox(self, outbox: Outbox, bucket_epoch: u64) -> Self {
        Self { outbox: outbox.stored(), bucket_epoch, ..self }
    }
}

impl Format for ObjectRow {
    const NAME: &'static str = "object record";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = COMPRESSED_FORMAT;

    fn number(&self) -> u16 {
        let number = self.object.as_ref().map_or(Self::NUMBER, StoredObject::format_number);
        if self.outbox.is_some() { number.max(OUTBOX_FORMAT) } else { number }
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

    fn set_date(&mut self, date: HybridTime) {
        match &mut self.object {
            _ if self.written.is_some() => {}
            Some(object) if object.settings.written.is_none() => {
                object.settings.written = Some(UnixMillis(date.millis()));
                // An object that has a date but no data write would count as imported.
                object.data_write.get_or_insert(self.version.first_order());
            }
            None if self.version_state.is_some() => self.written = Some(date),
            _ => {}
        }
    }

    fn revision(&self) -> u32 {
        Encryption::revision_of(
            self.object.as_ref().and_then(|object| object.encryption.as_deref()),
        )
    }

    fn inline(&self) -> Option<InlineInfo> {
        match self.object.as_ref()?.body {
            BodyLocation::Inline { crc, length } => Some(InlineInfo { length, crc }),
            _ => None,
        }
    }

    fn is_tombstone(&self) -> bool {
        self.object.is_none() && self.version_state.is_none() && !Outbox::has_entries(self.outbox())
    }

    fn emptied(&self) -> Option<Self> {
        Some(Self::tombstone(self.bucket, self.bucket_epoch))
    }

    fn is_hidden(&self) -> bool {
        self.object.is_none()
    }

    fn names_extents(&self) -> bool {
        self.object
            .as_ref()
            .is_some_and(|object| !matches!(object.body, BodyLocation::Inline { .. }))
    }

    /// Returns `false` for a record that points to a version row, because that row holds the data.
    fn brings_bytes(&self) -> bool {
        self.own_object().is_some()
    }

    fn bucket_epoch(&self) -> Option<u64> {
        Some(self.bucket_epoch)
    }
}

impl ObjectRow {
    /// Returns the object, unless this record only points to a version row. The body alone cannot
    /// decide this, because an empty multipart object has no extents either.
    pub(crate) fn own_object(&self) -> Option<&StoredObject> {
        let location = self.version_state.map(|state| state.location);
        self.object.as_ref().filter(|_| location != Some(VersionLocation::OwnRow))
    }

    /// Returns a tombstone for the given bucket and bucket epoch.
    pub(crate) fn tombstone(bucket: BucketId, bucket_epoch: u64) -> Self {
        let version = Version::unminted();
        Self {
            version,
            bucket,
            bucket_epoch,
            object: None,
            written: None,
            version_state: None,
            outbox: None,
        }
    }

    /// Returns the initial record for a last-write-wins write. It supersedes everything that Paxos
    /// committed while the bucket was strong, regardless of timestamps.
    pub(crate) fn last_write_wins(bucket: &BucketRecord) -> Self {
        let era = bucket.plain_since.map_or(0, era_of);
        let version = Version { era, ..Version::unminted() };
        Self { version, ..Self::tombstone(bucket.id, bucket.epoch) }
    }

    /// Notes the time of the request in a new record. That time becomes the record's date if the
    /// key's timestamps lie in the future.
    pub(crate) const fn requested_at(mut self, now: UnixMillis) -> Self {
        self.version.stamp.time = HybridTime::from_millis(now.0);
        self
    }

    /// Returns the time at which the data was written, ignoring later metadata changes.
    pub fn written(&self) -> HybridTime {
        let settings = self.object.as_ref().map(|object| &object.settings);
        let before = settings.and_then(|settings| settings.written);
        let before = self.written.or(before.map(|time| HybridTime::from_millis(time.0)));
        before.unwrap_or_else(|| self.version.written())
    }

    /// Returns the write that stored the data, which is unaffected by header and settings changes.
    /// For a versioned object, it returns this record's own write, because an older version may
    /// have become current again.
    pub fn original_write(&self) -> VersionOrder {
        let object = self.object.as_ref().filter(|_| self.version_state.is_none());
        object.and_then(|object| object.data_write).unwrap_or_else(|| self.version.first_order())
    }

    /// Returns the object's metadata for the frontends, or `None` for a tombstone or a delete
    /// marker.
    pub fn to_record(&self, key: &Key) -> Option<ObjectRecord> {
        let modified = UnixMillis(self.written().millis());
        let version = self.version_state.as_ref().map(VersionState::id);
        Some(ObjectRecord { version, ..self.object.as_ref()?.to_record(key, modified) })
    }

    /// Works like [`ObjectRow::to_record`] on an encoded row. The `version` field makes up half of a
    /// row, so only its time is decoded.
    pub(crate) fn decode_listing_entry(
        stored: &[u8],
        key: Key,
    ) -> Result<Option<ObjectRecord>, FormatError> {
        let row = Self::decode_partial(stored).map_or_else(|| decode_format(stored), Ok)?;
        let modified = UnixMillis(row.written().millis());
        let version = row.version_state.as_ref().map(VersionState::id);
        Ok(row.object.map(|object| ObjectRecord { version, ..object.into_record(key, modified) }))
    }

    /// Decodes only the fields that a listing needs, so corruption in other fields goes undetected.
    /// Returns `None` if it finds no object. The caller must then decode the full row, so that
    /// corruption is never mistaken for absence.
    fn decode_partial(stored: &[u8]) -> Option<Self> {
        let mut row = Self::tombstone(BucketId::from_bytes([0; 16]), 0);
        let (mut written, mut rest) = (None, stored);
        for field in map_fields(payload_of::<Self>(stored)?) {
            let MapField { name, value, after } = field?;
            rest = after;
            match name {
                b"v" => written = Version::written_in(value),
                b"o" => row.object = decode_message(value).ok()?,
                b"t" => row.written = decode_message(value).ok()?,
                b"w" => row.version_state = decode_message(value).ok()?,
                b"k" | b"q" | b"x" => {}
                _ => return None,
            }
        }
        row.version.stamp.time = written?;
        (rest.is_empty() && row.object.is_some()).then_some(row)
    }
}
