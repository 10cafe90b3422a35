//! The stored record of a version that is not current, or of what was one.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::catalog::encryption::Encryption;
use crate::causality::HybridTime;
use crate::codec::Format;
use crate::replication::{Order, Record, TableId, Version};
use crate::types::{BucketId, UploadId};

use super::object::{BodyPlace, Lineup, LiveObject, ObjectRow};

/// A version that is not current.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::catalog) struct KeptVersion {
    /// The object; `None` for a delete marker.
    #[serde(rename = "o")]
    pub(in crate::catalog) object: Option<LiveObject>,
    /// Whether clients call it `null`.
    #[serde(rename = "n")]
    pub(in crate::catalog) is_null: bool,
    /// When it was written.
    #[serde(rename = "t")]
    pub(in crate::catalog) written: HybridTime,
    /// The bytes of a small object.
    #[serde(rename = "i", default, skip_serializing_if = "Bytes::is_empty")]
    pub(in crate::catalog) inline: Bytes,
}

impl KeptVersion {
    /// The version that a head holds.
    pub(in crate::catalog) fn of(row: &ObjectRow, lineup: &Lineup, inline: Bytes) -> Self {
        let (is_null, written) = (lineup.is_null, row.written());
        Self { object: row.object.clone(), is_null, written, inline }
    }
}

/// A version that is not current, or its tombstone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::catalog) struct VersionRow {
    #[serde(rename = "v")]
    pub(in crate::catalog) version: Version,
    #[serde(rename = "k")]
    pub(in crate::catalog) bucket: BucketId,
    #[serde(rename = "q")]
    pub(in crate::catalog) bucket_epoch: u64,
    /// The write of the head that it is a copy of, or that the deletion saw.
    #[serde(rename = "s")]
    pub(in crate::catalog) source: Order,
    /// The version; `None` once it was deleted.
    #[serde(rename = "o")]
    pub(in crate::catalog) kept: Option<KeptVersion>,
}

impl VersionRow {
    /// The upload that the version was completed from, if it was.
    pub(in crate::catalog) fn upload(&self) -> Option<UploadId> {
        self.kept.as_ref()?.object.as_ref()?.upload
    }
}

impl Format for VersionRow {
    const NAME: &'static str = "version";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = 2;

    fn number(&self) -> u16 {
        let object = self.kept.as_ref().and_then(|kept| kept.object.as_ref());
        let is_encrypted = object.is_some_and(LiveObject::is_encrypted);
        if is_encrypted { Self::NEWEST } else { Self::NUMBER }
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
        let object = self.kept.as_ref().and_then(|kept| kept.object.as_ref());
        Encryption::revision_of(object.and_then(|object| object.encryption.as_deref()))
    }

    const LISTED_ABRIDGED: bool = true;

    /// Nobody reads bytes in listings.
    fn abridged(mut self) -> Self {
        if let Some(kept) = &mut self.kept {
            kept.inline = Bytes::new();
        }
        self
    }

    fn is_intact(&self) -> bool {
        let Some(kept) = &self.kept else { return true };
        match kept.object.as_ref().map(|object| &object.body) {
            // Listings leave the bytes out.
            Some(BodyPlace::Inline { crc, .. }) => {
                kept.inline.is_empty() || crc.matches(&kept.inline)
            }
            _ => true,
        }
    }

    fn names_extents(&self) -> bool {
        let object = self.kept.as_ref().and_then(|kept| kept.object.as_ref());
        object.is_some_and(|object| !matches!(object.body, BodyPlace::Inline { .. }))
    }

    fn bucket_epoch(&self) -> Option<u64> {
        Some(self.bucket_epoch)
    }

    fn is_tombstone(&self) -> bool {
        self.kept.is_none()
    }

    /// It speaks of no write of the head: that nobody stored the version here does not delete it there.
    fn emptied(&self) -> Option<Self> {
        let source = Version::unminted().order();
        Some(Self { kept: None, source, ..self.clone() })
    }
}
