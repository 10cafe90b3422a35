//! Encryption metadata of objects. Each object has its own data key, which is stored wrapped under
//! a master key.
//!
//! Data is encrypted before it is split into extents, so no disk, hint or inline body holds
//! plaintext, and repair needs no key. [`cipher`](quorate_base::cipher) defines the format.
//!
//! # Failure cases
//! - *A member runs a release without encryption support.* It would serve ciphertext, and would
//!   drop the key when it changes an object's tags. Encryption is therefore rejected while such a
//!   member exists.
//! - *A row is substituted for another row.* The data key is bound to its bucket and object key, so
//!   unwrapping fails.

pub(crate) mod error;
pub(crate) mod key_generation;
pub(crate) mod key_messages;
pub(crate) mod kms_attributes;
pub(crate) mod kms_keys;
pub(crate) mod object_keys;
pub(crate) mod references;

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::cipher::{Body, Encryptor, ObjectKey, Salt, WrappingKey, encrypt_body};
use quorate_base::env::Entropy;
use quorate_base::types::{BucketId, Key};
use quorate_registry::KeyName;

use crate::encryption::error::EncryptionError;
use crate::encryption::key_generation::{KeyGeneration, KeySource, vault_key_version};
use crate::encryption::kms_attributes::{BoundAttributes, KmsAttributes};
use crate::error::CatalogError;
use crate::model::records::PartMetadata;

/// The master key that wraps an object's data key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MasterKeyRef {
    /// The cluster's default key (SSE-S3).
    #[serde(rename = "s")]
    Cluster {
        /// The generation of the default key.
        #[serde(rename = "g")]
        generation: u32,
    },
    /// A named cluster key (SSE-KMS).
    #[serde(rename = "k")]
    Named {
        /// The name of the key.
        #[serde(rename = "n")]
        name: KeyName,
        /// The generation of the key.
        #[serde(rename = "g")]
        generation: u32,
    },
    /// An intermediate key that an external KMS has encrypted (SSE-KMS).
    #[serde(rename = "o")]
    Outer {
        /// The name of the KMS key.
        #[serde(rename = "n")]
        name: KeyName,
        /// The intermediate key, as encrypted by the KMS.
        #[serde(rename = "e")]
        encrypted: String,
    },
    /// A customer-provided key, which is sent with each request and never stored (SSE-C).
    #[serde(rename = "c")]
    Client,
}

impl MasterKeyRef {
    /// Returns the master key generation, or `None` for a customer-provided key.
    pub(super) fn key_generation(&self) -> Option<KeyGeneration> {
        match self {
            Self::Cluster { generation } => {
                Some(KeyGeneration::of_cluster(KeyName::default_key(), *generation))
            }
            Self::Named { name, generation } => {
                Some(KeyGeneration::of_cluster(name.clone(), *generation))
            }
            Self::Outer { name, encrypted } => {
                let generation = vault_key_version(encrypted);
                Some(KeyGeneration { source: KeySource::Vault, name: name.clone(), generation })
            }
            Self::Client => None,
        }
    }
}

impl fmt::Display for MasterKeyRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster { generation } => write!(f, "the cluster's key, generation {generation}"),
            Self::Named { name, generation } => write!(f, "key {name}, generation {generation}"),
            Self::Outer { name, encrypted } => {
                write!(f, "Vault key {name}, version {}", vault_key_version(encrypted))
            }
            Self::Client => f.write_str("a customer-provided key"),
        }
    }
}

/// The encryption that a client requests for a new object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NewEncryption {
    /// Encryption under the cluster's default key (SSE-S3).
    Cluster,
    /// Encryption under a named key, or under the default key if no name is given (SSE-KMS).
    Named(Option<KeyName>),
    /// Encryption under a customer-provided key (SSE-C).
    Client(WrappingKey),
}

/// The encryption metadata of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encryption {
    /// The master key that wraps the data key.
    #[serde(rename = "k")]
    pub kept_by: MasterKeyRef,
    /// The wrapped data key.
    #[serde(rename = "w")]
    pub wrapped: Bytes,
    /// One salt per part, or a single salt for an object without parts.
    #[serde(rename = "s", default, skip_serializing_if = "Vec::is_empty")]
    pub salts: Vec<Salt>,
    /// The plaintext size that each salt covers, if the data was not encrypted part by part. That
    /// applies to replicas, which are encrypted in the chunks of their transfer.
    #[serde(rename = "z", default, skip_serializing_if = "Vec::is_empty")]
    pub sizes: Vec<u64>,
    /// The bucket to which the data key is bound, if the object is the replica of an SSE-C object.
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub bound_to: Option<Box<BucketId>>,
    /// The object key to which the data key is bound, if an SSE-C write was set aside under another key.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub bound_key: Option<Box<Key>>,
    /// The SSE-KMS attributes, if the writer set any.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub kms: Option<Box<BoundAttributes>>,
    /// The unwrapped data key, present only during a request. It is never stored.
    #[serde(skip)]
    pub data_key: Option<ObjectKey>,
}

impl Encryption {
    /// Returns the stored form, with the given salts and without the unwrapped key.
    pub fn with_salts(&self, salts: Vec<Salt>) -> Self {
        Self { salts, data_key: None, ..self.clone() }
    }

    /// Attaches SSE-KMS attributes to the result of
    /// [`Catalog::new_encryption`](crate::Catalog::new_encryption).
    ///
    /// # Errors
    /// Returns [`EncryptionError::NeedsClientsKey`] if the data key is not unwrapped.
    pub fn with_kms_attributes(self, attributes: KmsAttributes) -> Result<Self, CatalogError> {
        if attributes == KmsAttributes::default() {
            return Ok(self);
        }
        let key = self.data_key.as_ref().ok_or(EncryptionError::NeedsClientsKey)?;
        let kms = Some(Box::new(BoundAttributes::bind(attributes, key)?));
        Ok(Self { kms, ..self })
    }

    /// Records the KMS key of a replica's original, so that a restore can use that key again.
    pub fn with_original_key(mut self, name: &KeyName, attributes: &KmsAttributes) -> Self {
        self.kms.get_or_insert_default().original = Some((name.clone(), attributes.clone()));
        self
    }

    /// Returns the KMS key and the attributes of the original, if this replica uses another key.
    pub fn original_key(&self) -> Option<(KeyName, KmsAttributes)> {
        self.kms.as_ref()?.original.clone()
    }

    /// Returns the SSE-KMS attributes, if the writer set any.
    #[must_use]
    pub fn kms_attributes(&self) -> Option<&KmsAttributes> {
        self.kms.as_ref().map(|bound| &bound.attributes)
    }

    /// Returns the [revision](quorate_cluster::tables::Record::revision) of a record with this
    /// encryption. Each rewrap increases it.
    pub(super) fn revision_of(encryption: Option<&Self>) -> u32 {
        encryption.and_then(|it| it.kept_by.key_generation()).map_or(0, |key| key.generation)
    }

    /// Returns whether the metadata has fields that only replicas have.
    pub(super) fn is_received(&self) -> bool {
        !self.sizes.is_empty() || self.bound_to.is_some()
    }

    /// Returns the plaintext size that each salt covers, in an object with this size and parts.
    pub fn body_sizes(&self, size: u64, parts: &[PartMetadata]) -> Vec<u64> {
        match (&self.sizes[..], parts) {
            ([], []) => vec![size],
            ([], parts) => parts.iter().map(|part| part.size).collect(),
            (sizes, _) => sizes.to_vec(),
        }
    }

    /// Returns the salt of a single-part body.
    pub(super) fn salt(&self) -> Option<Salt> {
        self.salts.first().copied()
    }

    /// Returns whether the ETag must not reveal the MD5 of the plaintext (S3 API reference,
    /// "Object", `ETag`).
    const fn hides_md5(&self) -> bool {
        !matches!(self.kept_by, MasterKeyRef::Cluster { .. })
    }

    /// Returns the key for encrypting a new body, with a new random salt.
    pub(super) fn new_body(&self, entropy: &dyn Entropy) -> Result<BodyKey, CatalogError> {
        let key = self.data_key.clone().ok_or(EncryptionError::NeedsClientsKey)?;
        Ok(BodyKey { key, salt: Salt::new(entropy.next_id()), hides_md5: self.hides_md5() })
    }

    /// Returns the data key and the body descriptors for decryption. `sizes` has the size of each
    /// part, or the object's size if it has no parts.
    pub fn bodies(&self, sizes: Vec<u64>) -> Result<(ObjectKey, Vec<Body>), CatalogError> {
        let key = self.data_key.clone().ok_or(EncryptionError::NeedsClientsKey)?;
        if sizes.len() != self.salts.len() {
            let reason = format!(
                "the number of encrypted parts ({}) does not match the number of salts ({})",
                sizes.len(),
                self.salts.len()
            );
            return Err(CatalogError::Internal { reason });
        }
        let bodies = sizes.into_iter().zip(&self.salts).map(|(size, &salt)| Body { size, salt });
        Ok((key, bodies.collect()))
    }
}

/// The key and salt that encrypt one new body.
pub(super) struct BodyKey {
    key: ObjectKey,
    pub(super) salt: Salt,
    hides_md5: bool,
}

impl BodyKey {
    pub(super) fn encryptor(&self) -> Result<Encryptor, CatalogError> {
        Ok(Encryptor::new(&self.key, self.salt)?)
    }

    pub(super) fn encrypt_whole(&self, plaintext: &[u8]) -> Result<Bytes, CatalogError> {
        Ok(encrypt_body(&self.key, self.salt, plaintext)?)
    }

    /// Returns the ETag for a plaintext with this MD5.
    pub(super) fn etag(&self, md5: &[u8; 16]) -> Result<String, CatalogError> {
        match self.hides_md5 {
            true => Ok(hex::encode(self.key.tag(md5)?)),
            false => Ok(hex::encode(md5)),
        }
    }
}

#[cfg(test)]
impl Encryption {
    /// Returns sample metadata for a single-part object.
    pub(super) fn sample() -> Self {
        let (master_key, wrapped) =
            (MasterKeyRef::Cluster { generation: 1 }, Bytes::from_static(b"wrapped"));
        Self {
            kept_by: master_key,
            wrapped,
            salts: vec![Salt::new([7; 16])],
            sizes: Vec::new(),
            bound_to: None,
            bound_key: None,
            kms: None,
            data_key: None,
        }
    }
}
