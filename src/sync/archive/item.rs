//! The record of one version or entry in an archive. This module performs no I/O.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::codec::decode_message;
use quorate_base::env::UnixMillis;
use quorate_catalog::{OriginVersion, VersionName};
use quorate_delivery::SourceObject;

use super::cipher::{Blob, Mac};
use super::error::ArchiveError;

/// Returns the key of the item at the encoded [position](quorate_catalog::Position) in a bucket.
#[must_use]
pub fn item_key(slot: u32, position: &[u8]) -> Bytes {
    [&slot.to_be_bytes(), position].concat().into()
}

/// Reverses [`item_key`].
pub(crate) fn split_item_key(key: &Bytes) -> Option<(u32, Bytes)> {
    key.first_chunk().map(|slot| (u32::from_be_bytes(*slot), key.slice(4..)))
}

/// A version or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedVersion {
    pub(crate) name: VersionName,
    pub(crate) is_null: bool,
    /// The modification time.
    pub modified: UnixMillis,
    /// The object, or `None` for a delete marker.
    pub object: Option<SourceObject>,
    /// Whether the version is newer than the current one. Only an exact copy retains such a version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_above_current: bool,
}

impl SavedVersion {
    /// Returns its name, ID and date.
    #[must_use]
    pub const fn identity(&self) -> OriginVersion {
        OriginVersion { name: self.name, is_null: self.is_null, modified: self.modified }
    }
}

/// Everything about an item except its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Facts {
    /// A version, whose data is that of its object.
    Version(Box<SavedVersion>),
    /// A key-value entry, whose data is a [`SavedEntry`](quorate_values::SavedEntry).
    Entry {
        /// The entity tag, which identifies the writes.
        #[serde(with = "serde_bytes")]
        tag: [u8; 16],
        /// The digest of the values. A listing does not know it.
        #[serde(with = "serde_bytes")]
        content: Mac,
        /// The size of the values, in bytes.
        size: u64,
        /// The time of the latest write.
        modified: UnixMillis,
        /// The time at which the last value expires.
        expires: Option<UnixMillis>,
    },
}

impl Facts {
    /// Returns the version, unless this is an entry.
    #[must_use]
    pub fn version(&self) -> Option<&SavedVersion> {
        match self {
            Self::Version(version) => Some(version),
            Self::Entry { .. } => None,
        }
    }

    /// Returns the size that clients see, in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        match self {
            Self::Version(version) => version.object.as_ref().map_or(0, |it| it.size),
            Self::Entry { size, .. } => *size,
        }
    }

    /// Returns whether both describe the same state.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Entry { tag, .. }, Self::Entry { tag: other, .. }) => tag == other,
            _ => self == other,
        }
    }

    /// Returns whether both describe the same write of an object, whose tags or locks may differ.
    pub(crate) fn has_same_data(&self, other: &Self) -> bool {
        fn identity(facts: &Facts) -> Option<impl PartialEq> {
            let (version, object) =
                facts.version().and_then(|it| Some((it, it.object.as_ref()?)))?;
            Some((version.modified, object.size, &object.etag, &object.encryption))
        }
        identity(self).is_some() && identity(self) == identity(other)
    }
}

/// A version or an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The description.
    #[serde(rename = "f")]
    pub facts: Facts,
    /// The pieces of the data, in order.
    #[serde(rename = "b")]
    pub body: Vec<Blob>,
}

impl Item {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, ArchiveError> {
        decode_message(bytes).map_err(|_| ArchiveError::Format)
    }

    /// Returns the length of the data, in bytes.
    pub(crate) fn length(&self) -> u64 {
        self.body.iter().map(|it| u64::from(it.size)).sum()
    }
}
