//! A stored value: its bytes with their checksum, and its type, content type and expiry time.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::cipher::WRAPPING_BYTES;
use quorate_base::codec::Crc32c;
use quorate_base::env::UnixMillis;
use quorate_registry::KeyName;

/// The format number of a row with an encrypted value.
const ENCRYPTED_FORMAT: u16 = 2;
/// The format number of a row with [`Attributes`].
pub const ATTRIBUTES_FORMAT: u16 = 3;
/// The format number of a row with lifetimes or with the state of its replication.
pub(super) const MERGE_FORMAT: u16 = crate::rows::OUTBOX_FORMAT;

/// The type of the data under a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KvType {
    /// Opaque bytes.
    #[default]
    Bytes,
    /// A PN-counter.
    Counter,
    /// An observed-remove set of strings.
    Set,
}

impl KvType {
    /// Returns the name that clients see.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::Counter => "counter",
            Self::Set => "set",
        }
    }
}

/// The properties of a value that replicas can read, because they are never encrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    /// The type of the value.
    #[serde(rename = "k", default, skip_serializing_if = "is_bytes")]
    pub kind: KvType,
    /// The content type that the writer specified.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The time from which the value is absent.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<UnixMillis>,
    /// The lifetimes whose expiry time this update of a counter or a set
    /// determines. The value belongs to the first one. An empty list stands for the lifetime zero.
    #[serde(rename = "l", default, skip_serializing_if = "Vec::is_empty")]
    pub lifetimes: Vec<u64>,
}

fn is_bytes(kind: &KvType) -> bool {
    *kind == KvType::Bytes
}

/// A value with its checksum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StoredValue", into = "StoredValue")]
pub struct KvValue {
    /// The checksum of the stored bytes, computed by the gateway.
    pub crc: Crc32c,
    /// The stored length, in bytes.
    pub length: u32,
    /// The stored bytes, which listings omit.
    pub bytes: Option<Bytes>,
    /// The generation of the cluster key that encrypts the value, or `None` for plaintext.
    pub generation: Option<u32>,
    /// The name of that key, or `None` for the key `default`.
    pub key_name: Option<Box<KeyName>>,
    /// The attributes, or `None` if all of them have their defaults.
    pub attributes: Option<Box<Attributes>>,
}

#[derive(Clone, Serialize, Deserialize)]
struct StoredValue {
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    attributes: Option<Box<Attributes>>,
    #[serde(rename = "c")]
    crc: Crc32c,
    #[serde(rename = "n")]
    length: u32,
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    bytes: Option<Bytes>,
    #[serde(rename = "y", default, skip_serializing_if = "Option::is_none")]
    generation: Option<u32>,
    #[serde(rename = "z", default, skip_serializing_if = "Option::is_none")]
    key_name: Option<Box<KeyName>>,
}

/// A value whose bytes do not match its checksum or length.
#[derive(Debug, thiserror::Error)]
#[error("the stored value does not match its checksum")]
struct CorruptValue;

impl TryFrom<StoredValue> for KvValue {
    type Error = CorruptValue;

    fn try_from(stored: StoredValue) -> Result<Self, CorruptValue> {
        let StoredValue { attributes, crc, length, bytes, generation, key_name } = stored;
        let intact = bytes
            .as_ref()
            .is_none_or(|bytes| u32::try_from(bytes.len()) == Ok(length) && crc.matches(bytes));
        intact
            .then_some(Self { crc, length, bytes, generation, key_name, attributes })
            .ok_or(CorruptValue)
    }
}

impl From<KvValue> for StoredValue {
    fn from(value: KvValue) -> Self {
        let KvValue { crc, length, bytes, generation, key_name, attributes } = value;
        Self { attributes, crc, length, bytes, generation, key_name }
    }
}

impl KvValue {
    /// Creates a plaintext value.
    pub fn new(bytes: Bytes) -> Self {
        let (crc, length) = (Crc32c::of(&bytes), u32::try_from(bytes.len()).unwrap_or(u32::MAX));
        Self { crc, length, bytes: Some(bytes), generation: None, key_name: None, attributes: None }
    }

    /// Creates a value that is encrypted under `generation` of the key `default`.
    pub fn encrypted(bytes: Bytes, generation: u32) -> Self {
        Self { generation: Some(generation), ..Self::new(bytes) }
    }

    /// Returns the name and the generation of the key that encrypts the value.
    pub fn master_key(&self) -> Option<(KeyName, u32)> {
        let generation = self.generation?;
        Some((self.key_name.as_deref().cloned().unwrap_or_else(KeyName::default_key), generation))
    }

    /// Returns this value with other attributes.
    pub fn with(self, attributes: Attributes) -> Self {
        let attributes = (attributes != Attributes::default()).then(|| Box::new(attributes));
        Self { attributes, ..self }
    }

    /// Returns the plaintext length, in bytes.
    pub fn plaintext_length(&self) -> u32 {
        match self.generation {
            Some(_) => self.length.saturating_sub(WRAPPING_BYTES),
            None => self.length,
        }
    }

    /// Returns the type of the value.
    pub fn kind(&self) -> KvType {
        self.attributes.as_ref().map_or(KvType::Bytes, |attributes| attributes.kind)
    }

    /// Returns the content type that the writer specified.
    pub fn content_type(&self) -> Option<&str> {
        self.attributes.as_ref()?.content_type.as_deref()
    }

    /// Returns the expiry time.
    pub fn expires(&self) -> Option<UnixMillis> {
        self.attributes.as_ref()?.expires
    }

    /// Returns whether the value has expired at `now`.
    pub fn is_expired(&self, now: UnixMillis) -> bool {
        self.expires().is_some_and(|expires| expires <= now)
    }

    /// Returns whether this value expires no earlier than `other`.
    pub fn outlives(&self, other: &Self) -> bool {
        self.expires().is_none_or(|own| other.is_expired(own))
    }

    /// Returns whether both values are opaque, and have the same stored bytes and content type.
    /// Abridged values are compared by their checksums.
    pub(super) fn is_identical(&self, other: &Self) -> bool {
        (self.crc, self.length, &self.bytes) == (other.crc, other.length, &other.bytes)
            && self.generation == other.generation
            && (self.kind(), other.kind()) == (KvType::Bytes, KvType::Bytes)
            && self.content_type() == other.content_type()
    }

    /// Returns the lowest format number of a row that contains this value.
    pub(super) const fn format(&self) -> u16 {
        match (&self.attributes, self.generation) {
            (Some(attributes), _) if !attributes.lifetimes.is_empty() => MERGE_FORMAT,
            (Some(_), _) => ATTRIBUTES_FORMAT,
            (None, Some(_)) => ENCRYPTED_FORMAT,
            (None, None) => 1,
        }
    }
}
