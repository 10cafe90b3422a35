//! Encrypted objects: under whose key theirs is wrapped, and how a request gets at it.
//!
//! The bytes are encrypted before they are cut into extents, so no disk, hint or row beside a head has them in clear,
//! and repair needs no key. [`cipher`](crate::cipher) has the format.
//!
//! # What can go wrong, and what answers it
//! - *A member is of a release that does not know encryption.* It would serve the encrypted bytes, and forget the key
//!   when it changes the object's tags: nothing is encrypted as long as there is one.
//! - *A row is put in the place of another.* Its key is wrapped for its own bucket and name, and does not open.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::cipher::{Body, Encryptor, ObjectKey, Salt, WrappingKey, encrypt_whole};
use crate::directory::KeyName;
use crate::env::Entropy;

use super::encryption_error::EncryptionError;
use super::error::CatalogError;
use super::key_generation::{KeyGeneration, KeySource, vault_key_version};
use super::kms_attributes::{BoundAttributes, KmsAttributes};

/// Under whose key that of an object is wrapped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptBy {
    /// The cluster's own (SSE-S3): that generation of the usual key.
    #[serde(rename = "s")]
    Cluster {
        /// The generation.
        #[serde(rename = "g")]
        generation: u32,
    },
    /// A named one of the cluster's (SSE-KMS).
    #[serde(rename = "k")]
    Named {
        /// Its name.
        #[serde(rename = "n")]
        name: KeyName,
        /// Its generation.
        #[serde(rename = "g")]
        generation: u32,
    },
    /// One that a keeper outside the cluster encrypted (SSE-KMS).
    #[serde(rename = "o")]
    Outer {
        /// The name of the keeper's own key.
        #[serde(rename = "n")]
        name: KeyName,
        /// The key as the keeper encrypted it.
        #[serde(rename = "e")]
        encrypted: String,
    },
    /// The client's, which comes with each request and is kept nowhere (SSE-C).
    #[serde(rename = "c")]
    Client,
}

impl KeptBy {
    /// The master key generation; `None` for a client's own key.
    pub(super) fn key_generation(&self) -> Option<KeyGeneration> {
        match self {
            Self::Cluster { generation } => {
                Some(KeyGeneration::of_cluster(KeyName::usual(), *generation))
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

impl fmt::Display for KeptBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster { generation } => write!(f, "the cluster's key, generation {generation}"),
            Self::Named { name, generation } => write!(f, "key {name}, generation {generation}"),
            Self::Outer { name, encrypted } => {
                write!(f, "Vault key {name}, version {}", vault_key_version(encrypted))
            }
            Self::Client => f.write_str("its client's own key"),
        }
    }
}

/// How a client wants a new object to be encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NewEncryption {
    /// Under the cluster's own key.
    Cluster,
    /// Under this key of the cluster's; under the usual one if none is named.
    Named(Option<KeyName>),
    /// Under its own.
    Client(WrappingKey),
}

/// How the bytes of an object are encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encryption {
    /// Under whose key the object's own is wrapped.
    #[serde(rename = "k")]
    pub kept_by: KeptBy,
    /// The object's own key, wrapped.
    #[serde(rename = "w")]
    pub(super) wrapped: Bytes,
    /// The salt of each of its bodies: of its parts, or of the whole.
    #[serde(rename = "s", default, skip_serializing_if = "Vec::is_empty")]
    pub(super) salts: Vec<Salt>,
    /// The SSE-KMS attributes, if the writer set any.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    pub(super) kms: Option<Box<BoundAttributes>>,
    /// The object's own key while a request has it. It is never stored.
    #[serde(skip)]
    pub(super) own: Option<ObjectKey>,
}

impl Encryption {
    /// As it is stored, of bodies with these salts.
    pub(super) fn of_bodies(&self, salts: Vec<Salt>) -> Self {
        Self { salts, own: None, ..self.clone() }
    }

    /// Attaches SSE-KMS attributes to the result of [`Catalog::new_encryption`].
    ///
    /// # Errors
    /// [`EncryptionError::NeedsClientsKey`] if the object's key is not unwrapped.
    pub fn with_kms_attributes(self, attributes: KmsAttributes) -> Result<Self, CatalogError> {
        if attributes == KmsAttributes::default() {
            return Ok(self);
        }
        let key = self.own.as_ref().ok_or(EncryptionError::NeedsClientsKey)?;
        let kms = Some(Box::new(BoundAttributes::bind(attributes, key)?));
        Ok(Self { kms, ..self })
    }

    /// The SSE-KMS attributes, if the writer set any.
    #[must_use]
    pub fn kms_attributes(&self) -> Option<&KmsAttributes> {
        self.kms.as_ref().map(|bound| &bound.attributes)
    }

    /// The [revision](crate::replication::Record::revision) of a record with this encryption: each rewrap raises it.
    pub(super) fn revision_of(encryption: Option<&Self>) -> u32 {
        encryption.and_then(|it| it.kept_by.key_generation()).map_or(0, |key| key.generation)
    }

    /// The salt of its only body.
    pub(super) fn salt(&self) -> Option<Salt> {
        self.salts.first().copied()
    }

    /// Whether ETags must not tell the MD5 of the text (S3 API reference, "Object", `ETag`).
    const fn hides_md5(&self) -> bool {
        !matches!(self.kept_by, KeptBy::Cluster { .. })
    }

    /// What encrypts a new body.
    pub(super) fn new_body(&self, entropy: &dyn Entropy) -> Result<BodyKey, CatalogError> {
        let key = self.own.clone().ok_or(EncryptionError::NeedsClientsKey)?;
        Ok(BodyKey { key, salt: Salt::new(entropy.next_id()), hides_md5: self.hides_md5() })
    }

    /// What decrypts an object of that size, with these parts.
    pub(super) fn bodies(&self, sizes: Vec<u64>) -> Result<(ObjectKey, Vec<Body>), CatalogError> {
        let key = self.own.clone().ok_or(EncryptionError::NeedsClientsKey)?;
        if sizes.len() != self.salts.len() {
            let reason = format!("{} bodies have {} salts", sizes.len(), self.salts.len());
            return Err(CatalogError::Internal { reason });
        }
        let bodies = sizes.into_iter().zip(&self.salts).map(|(size, &salt)| Body { size, salt });
        Ok((key, bodies.collect()))
    }
}

/// Encrypts one new body.
pub(super) struct BodyKey {
    key: ObjectKey,
    pub(super) salt: Salt,
    hides_md5: bool,
}

impl BodyKey {
    pub(super) fn encryptor(&self) -> Result<Encryptor, CatalogError> {
        Ok(Encryptor::new(&self.key, self.salt)?)
    }

    pub(super) fn encrypt_whole(&self, text: &[u8]) -> Result<Bytes, CatalogError> {
        Ok(encrypt_whole(&self.key, self.salt, text)?)
    }

    /// The ETag of the text that has this MD5.
    pub(super) fn etag(&self, md5: &[u8; 16]) -> Result<String, CatalogError> {
        match self.hides_md5 {
            true => Ok(hex::encode(self.key.tag(md5)?)),
            false => Ok(hex::encode(md5)),
        }
    }
}

#[cfg(test)]
impl Encryption {
    /// That of an object with one body.
    pub(super) fn sample() -> Self {
        let (kept_by, wrapped) =
            (KeptBy::Cluster { generation: 1 }, Bytes::from_static(b"wrapped"));
        Self { kept_by, wrapped, salts: vec![Salt::new([7; 16])], kms: None, own: None }
    }
}
