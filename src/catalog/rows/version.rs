//! The stored record of a noncurrent version, or its tombstone.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::encryption::Encryption;
use crate::model::locks::ObjectLock;
use quorate_base::causality::HybridTime;
use quorate_base::codec::Format;
use quorate_base::env::UnixMillis;
use quorate_base::types::{BucketId, UploadId};
use quorate_base::types::{Dated, Lifetime};
use quorate_cluster::tables::{InlineInfo, Record, TableId, Version, VersionOrder};
use quorate_registry::BucketRecord;
use quorate_registry::backup::Arrival;
use quorate_registry::settings::Tags;

use super::Withdrawal;
use super::object::{BodyLocation, COMPRESSED_FORMAT, ObjectRow, StoredObject, VersionState};
use super::outbox::{OUTBOX_FORMAT, Outbox, OutboxRow};

/// The contents of an object version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionContents {
    /// The object, or `None` for a delete marker.
    #[serde(rename = "o")]
    pub object: Option<StoredObject>,
    /// Whether the version has the ID `null`.
    #[serde(rename = "n")]
    pub is_null: bool,
    /// The time at which the version was written.
    #[serde(rename = "t")]
    pub written: HybridTime,
    /// The inline data of a small object.
    #[serde(rename = "i", default, skip_serializing_if = "Bytes::is_empty")]
    pub inline: Bytes,
    /// The arrival of a replica whose sender may not delete versions, with its earlier tags and locks.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub arrival: Option<Box<Arrival<(Tags, ObjectLock)>>>,
    /// The part of a migrated version's former ID that the row key omits.
    #[serde(rename = "u", default, skip_serializing_if = "Option::is_none")]
    pub tail: Option<u64>,
}

impl VersionContents {
    /// Copies the version from an object record.
    pub fn of(row: &ObjectRow, version_state: &VersionState, inline: Bytes) -> Self {
        let (is_null, written) = (version_state.is_null, row.written());
        let tail = version_state.name.tail();
        Self { object: row.object.clone(), is_null, written, inline, arrival: None, tail }
    }

    /// Returns the time from which the version makes older ones age. A sender cannot backdate it.
    pub fn effective(&self) -> UnixMillis {
        let arrived =
            self.arrival.as_ref().map(|it| it.revived.unwrap_or(it.time)).unwrap_or_default();
        arrived.max(UnixMillis(self.written.millis()))
    }

    /// Returns the times that decide in which past states of a backup the version exists.
    pub fn lifetime(&self, withdrawal: Option<Withdrawal>) -> Lifetime {
        let stated = self.written.millis() / 1_000;
        let arrived = self.arrival.as_ref().map_or(stated, |it| it.time.0 / 1_000);
        Lifetime {
            created: Dated { stated, arrived },
            absence: self.arrival.as_ref().and_then(|it| it.absence),
            deleted: withdrawal.and_then(Withdrawal::dated),
        }
    }

    /// Describes the inline data that was omitted, either for a listing or because it is lost.
    pub fn omitted_inline(&self) -> Option<InlineInfo> {
        let BodyLocation::Inline { crc, length } = self.object.as_ref()?.body else { return None };
        (self.inline.is_empty() && length > 0).then_some(InlineInfo { length, crc })
    }
}

/// The row of a noncurrent version, or its tombstone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRow {
    /// The causal version of the row.
    #[serde(rename = "v")]
    pub version: Version,
    /// The bucket.
    #[serde(rename = "k")]
    pub bucket: BucketId,
    /// The epoch of the bucket record that the writer knew.
    #[serde(rename = "q")]
    pub bucket_epoch: u64,
    /// The write that this row was copied from, as identified in the object record. For a
    /// tombstone, it is the write to which the deletion applied.
    #[serde(rename = "s")]
    pub source: VersionOrder,
    /// The version, or `None` if it was deleted.
    #[serde(rename = "o")]
    pub stored: Option<VersionContents>,
    /// The pending changes of this version, or those that overflowed from the object record.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub outbox: Option<Box<Outbox>>,
}

impl OutboxRow for VersionRow {
    fn blank(bucket: &BucketRecord) -> Self {
        let (version, bucket_epoch) = (Version::unminted(), bucket.epoch);
        let source = version.order();
        Self { version, bucket: bucket.id, bucket_epoch, source, stored: None, outbox: None }
    }

    fn outbox(&self) -> Option<&Outbox> {
        self.outbox.as_deref()
    }

    fn with_outbox(self, outbox: Outbox, bucket_epoch: u64) -> Self {
        Self { outbox: outbox.stored(), bucket_epoch, ..self }
    }
}

impl VersionRow {
    /// Returns the object, or `None` for a delete marker or a deleted version.
    pub fn object(&self) -> Option<&StoredObject> {
        self.stored.as_ref()?.object.as_ref()
    }

    /// Returns the version's mark, if the version is withdrawn.
    pub fn withdrawal(&self) -> Option<Withdrawal> {
        self.outbox()?.withdrawal.as_deref().copied()
    }

    /// Returns the source of `row`. That of a missing row applies to no write.
    pub fn source_of(row: Option<&Self>) -> VersionOrder {
        row.map_or_else(|| Version::unminted().order(), |row| row.source)
    }

    /// Returns the source of a row that was not copied from the object record. It sorts before every
    /// write, and differs from the source of a row that only restates absence.
    pub fn received_source() -> VersionOrder {
        let mut version = Version::unminted();
        version.dot.counter = 1;
        version.order()
    }

    /// Returns the upload from which the version was completed, if any.
    pub(crate) fn upload(&self) -> Option<UploadId> {
        self.stored.as_ref()?.object.as_ref()?.upload
    }
}

impl Format for VersionRow {
    const NAME: &'static str = "version";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = COMPRESSED_FORMAT;

    fn number(&self) -> u16 {
        let number = self.object().map_or(Self::NUMBER, StoredObject::format_number);
        if self.outbox.is_some() { number.max(OUTBOX_FORMAT) } else { number }
    }
}

impl Record for VersionRow {
    const TABLE: TableId = TableId::Versions;

    fn version(&self) -> &Version {
        &self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn revision(&self) -> u32 {
        let object = self.stored.as_ref().and_then(|stored| stored.object.as_ref());
        Encryption::revision_of(object.and_then(|object| object.encryption.as_deref()))
    }

    const LISTED_ABRIDGED: bool = true;

    /// Removes the inline data, which listings do not need.
    fn abridged(mut self) -> Self {
        if let Some(stored) = &mut self.stored {
            stored.inline = Bytes::new();
        }
        self
    }

    /// Demands the omitted data, so that no replica stores an abridged record.
    fn inline(&self) -> Option<InlineInfo> {
        self.stored.as_ref()?.omitted_inline()
    }

    fn is_intact(&self) -> bool {
        let Some(stored) = &self.stored else { return true };
        match stored.object.as_ref().map(|object| &object.body) {
            // Listings omit the inline data.
            Some(BodyLocation::Inline { crc, .. }) => {
                stored.inline.is_empty() || crc.matches(&stored.inline)
            }
            _ => true,
        }
    }

    fn refilled(mut self, data: &Bytes) -> Option<Self> {
        self.stored.as_mut().filter(|it| it.inline.len() == data.len())?.inline = data.clone();
        Some(self)
    }

    fn names_extents(&self) -> bool {
        let object = self.stored.as_ref().and_then(|stored| stored.object.as_ref());
        object.is_some_and(|object| !matches!(object.body, BodyLocation::Inline { .. }))
    }

    fn bucket_epoch(&self) -> Option<u64> {
        Some(self.bucket_epoch)
    }

    fn is_tombstone(&self) -> bool {
        self.stored.is_none() && !Outbox::has_entries(self.outbox())
    }

    fn is_hidden(&self) -> bool {
        self.stored.is_none()
    }

    fn brings_bytes(&self) -> bool {
        self.stored.is_some()
    }

    /// Returns a tombstone that applies to no write of the object record. A missing version row
    /// must not delete the version that the object record holds.
    fn emptied(&self) -> Option<Self> {
        let source = Version::unminted().order();
        Some(Self { stored: None, outbox: None, source, ..self.clone() })
    }
}
