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

use crate::cipher::{
    Body, CannotDecrypt, Encryptor, ObjectKey, SALT_BYTES, Salt, WrappingKey, encrypt_whole,
};
use crate::directory::{BucketRecord, KeyName, NamedKey};
use crate::env::Entropy;
use crate::replication::Outcome;
use crate::types::Key;

use super::error::CatalogError;
use super::kms_attributes::{BoundAttributes, KmsAttributes};
use super::records::PartFacts;
use super::service::Catalog;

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

impl fmt::Display for KeptBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster { generation } => write!(f, "the cluster's key, generation {generation}"),
            Self::Named { name, generation } => write!(f, "key {name}, generation {generation}"),
            Self::Outer { name, .. } => write!(f, "key {name} of the outer keeper"),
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

/// Why encrypted bytes cannot be written or read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncryptionError {
    /// The object needs its client's key, and none came.
    #[error(
        "the object is encrypted under a key of its client's, which must come with the request"
    )]
    NeedsClientsKey,
    /// A key came that is not the one under which the object was encrypted.
    #[error("the object was encrypted under another key")]
    OtherKey,
    /// A key came, and the object is encrypted under none of its client's.
    #[error("the object is not encrypted under a key of its client's")]
    NoClientsKey,
    /// There is no such key, or no more.
    #[error("there is no key '{name}': 'quorate encryption list' shows which there are")]
    NoSuchKey {
        /// What was asked for.
        name: String,
    },
}

/// How the bytes of an object are encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encryption {
    /// Under whose key the object's own is wrapped.
    #[serde(rename = "k")]
    pub kept_by: KeptBy,
    /// The object's own key, wrapped.
    #[serde(rename = "w")]
    wrapped: Bytes,
    /// The salt of each of its bodies: of its parts, or of the whole.
    #[serde(rename = "s", default, skip_serializing_if = "Vec::is_empty")]
    salts: Vec<Salt>,
    /// The SSE-KMS attributes, if the writer set any.
    #[serde(rename = "a", default, skip_serializing_if = "Option::is_none")]
    kms: Option<Box<BoundAttributes>>,
    /// The object's own key while a request has it. It is never stored.
    #[serde(skip)]
    own: Option<ObjectKey>,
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

    /// Whether it is the same key of the same object, wrapped alike.
    pub(super) fn is_wrapped_as(&self, other: &Self) -> bool {
        self.wrapped == other.wrapped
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
    pub(super) fn bodies(
        &self,
        size: u64,
        parts: &[PartFacts],
    ) -> Result<(ObjectKey, Vec<Body>), CatalogError> {
        let key = self.own.clone().ok_or(EncryptionError::NeedsClientsKey)?;
        let sizes: Vec<u64> = match parts {
            [] => vec![size],
            parts => parts.iter().map(|part| part.size).collect(),
        };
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

/// What an object's key is wrapped for.
fn subject(bucket: &BucketRecord, key: &Key) -> Vec<u8> {
    [&bucket.id.as_bytes()[..], key.as_bytes()].concat()
}

impl Catalog {
    /// Draws a key for a new object.
    ///
    /// # Errors
    /// [`EncryptionError::NoSuchKey`], or unavailable: as long as a member does not know encryption, or if the cluster
    /// has no key yet and cannot make one.
    pub async fn new_encryption(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        wanted: &NewEncryption,
    ) -> Result<Encryption, CatalogError> {
        self.refuse_old_members()?;
        let (kept_by, secret) = match wanted {
            NewEncryption::Client(secret) => (KeptBy::Client, secret.clone()),
            NewEncryption::Cluster => {
                let NamedKey { generation, secret, .. } = self.directory.usual_key().await?;
                (KeptBy::Cluster { generation }, secret)
            }
            NewEncryption::Named(name) => {
                let own = match name {
                    None => Some(self.directory.usual_key().await?),
                    Some(name) => self.directory.newest_key(name),
                };
                match (own, name) {
                    (Some(NamedKey { name, generation, secret, .. }), _) => {
                        (KeptBy::Named { name, generation }, secret)
                    }
                    (None, name) => {
                        let name = name.clone().unwrap_or_else(KeyName::usual);
                        let site = self.coordinator.site();
                        let seams = (&*site.clock, &*site.entropy);
                        let outer = self.outer_keys.newest(&name, seams).await?;
                        (KeptBy::Outer { name, encrypted: outer.encrypted }, outer.secret)
                    }
                }
            }
        };
        let entropy = &self.coordinator.site().entropy;
        let mut random = [0; 2 * SALT_BYTES];
        random[..SALT_BYTES].copy_from_slice(&entropy.next_id());
        random[SALT_BYTES..].copy_from_slice(&entropy.next_id());
        let (own, salt) = (ObjectKey::new(random), Salt::new(entropy.next_id()));
        let wrapped = secret.wrap_key(&own, &subject(bucket, key), salt)?.into();
        Ok(Encryption { kept_by, wrapped, salts: Vec::new(), kms: None, own: Some(own) })
    }

    /// Derives an SSE-S3 object key from `seed` and the cluster key `under`, so that several gateways arrive at the
    /// same key without coordination.
    pub(super) fn derive_encryption(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        under: &NamedKey,
        seed: Salt,
    ) -> Result<Encryption, CatalogError> {
        let subject = subject(bucket, key);
        let own = under.secret.derive_key(seed, &subject)?;
        let salt = Salt::new(self.coordinator.site().entropy.next_id());
        let wrapped = under.secret.wrap_key(&own, &subject, salt)?.into();
        let kept_by = KeptBy::Cluster { generation: under.generation };
        Ok(Encryption { kept_by, wrapped, salts: Vec::new(), kms: None, own: None })
    }

    /// The same with its key under the newest generation of the one that it is wrapped under; `None` if it is, or if
    /// that is its client's.
    pub(super) async fn under_newest(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        old: &Encryption,
    ) -> Result<Option<Box<Encryption>>, CatalogError> {
        let (name, generation) = match &old.kept_by {
            // Their keepers look after them.
            KeptBy::Client | KeptBy::Outer { .. } => return Ok(None),
            KeptBy::Cluster { generation } => (KeyName::usual(), *generation),
            KeptBy::Named { name, generation } => (name.clone(), *generation),
        };
        let Some(newest) = self.directory.newest_key(&name) else { return Ok(None) };
        if newest.generation == generation {
            return Ok(None);
        }
        let mut opened = Some(Box::new(old.clone()));
        self.open_key(bucket, key, &mut opened, None).await?;
        let Some(own) = opened.and_then(|opened| opened.own) else { return Ok(None) };
        let salt = Salt::new(self.coordinator.site().entropy.next_id());
        let wrapped = newest.secret.wrap_key(&own, &subject(bucket, key), salt)?.into();
        let kept_by = match old.kept_by {
            KeptBy::Named { .. } => KeptBy::Named { name, generation: newest.generation },
            _ => KeptBy::Cluster { generation: newest.generation },
        };
        Ok(Some(Box::new(Encryption { kept_by, wrapped, own: None, ..old.clone() })))
    }

    /// Opens the key of an object, or of an upload, for the request at hand. `clients` is the key that came with the
    /// request; it must be there if the object needs it, and only then.
    ///
    /// # Errors
    /// [`EncryptionError`].
    pub async fn open_key(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        encryption: &mut Option<Box<Encryption>>,
        clients: Option<&WrappingKey>,
    ) -> Result<(), CatalogError> {
        let Some(encryption) = encryption else {
            return clients.map_or(Ok(()), |_| Err(EncryptionError::NoClientsKey.into()));
        };
        let named = |name: &KeyName, generation| {
            if clients.is_some() {
                return Err(EncryptionError::NoClientsKey);
            }
            let found = self.directory.named_key(name, generation).map(|key| key.secret);
            let name = format!("{name}, generation {generation}");
            found.ok_or(EncryptionError::NoSuchKey { name })
        };
        let secret = match &encryption.kept_by {
            KeptBy::Client => clients.cloned().ok_or(EncryptionError::NeedsClientsKey)?,
            KeptBy::Cluster { generation } => named(&KeyName::usual(), *generation)?,
            KeptBy::Named { name, generation } => named(name, *generation)?,
            KeptBy::Outer { .. } if clients.is_some() => {
                return Err(EncryptionError::NoClientsKey.into());
            }
            KeptBy::Outer { name, encrypted } => {
                let clock = &*self.coordinator.site().clock;
                self.outer_keys.open(name, encrypted, clock).await?
            }
        };
        let own = secret.unwrap_key(&encryption.wrapped, &subject(bucket, key));
        let own = own.map_err(|CannotDecrypt| EncryptionError::OtherKey)?;
        if let Some(kms) = &encryption.kms {
            kms.verify(&own)?;
        }
        encryption.own = Some(own);
        Ok(())
    }

    /// Refuses to make an object whose key nobody can open any more: it was drawn before its body came.
    pub(super) fn check_kept(&self, encryption: Option<&Encryption>) -> Result<(), CatalogError> {
        let (name, generation) = match encryption.map(|encryption| &encryption.kept_by) {
            Some(KeptBy::Cluster { generation }) => (KeyName::usual(), *generation),
            Some(KeptBy::Named { name, generation }) => (name.clone(), *generation),
            _ => return Ok(()),
        };
        if self.directory.named_key(&name, generation).is_some() {
            return Ok(());
        }
        let reason = format!("generation {generation} of key '{name}' was retired meanwhile");
        Err(CatalogError::Unavailable { outcome: Outcome::None, reason })
    }

    /// Refuses to encrypt while a member does not know how.
    pub(super) fn refuse_old_members(&self) -> Result<(), CatalogError> {
        let Some(name) = self.coordinator.member_behind()? else { return Ok(()) };
        let reason = format!("{name} is of a release that cannot encrypt: upgrade it first");
        Err(CatalogError::Unavailable { outcome: Outcome::None, reason })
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
