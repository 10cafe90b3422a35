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
use super::key_generation::{KeyGeneration, KeySource};
use super::kms_attributes::{BoundAttributes, KmsAttributes};
use super::outer_keys::{KeeperError, vault_key_version};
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
    /// The generation that the data is encrypted under was retired.
    #[error(
        "the data is encrypted under {0}, which was retired: restore it from a backup, or delete it"
    )]
    Retired(KeyGeneration),
    /// This node does not have the generation, although it was not retired.
    #[error("this node cannot use {0}: retry, and see 'quorate status' if the error persists")]
    NotLoaded(KeyGeneration),
    /// Vault did not encrypt or decrypt.
    #[error("cannot use Vault key '{name}': {error}; 'quorate status' shows the remedy")]
    Vault {
        /// The key's name.
        name: String,
        /// The cause.
        error: KeeperError,
    },
}

impl EncryptionError {
    /// Whether the same request may succeed later without a change to keys, tokens or policies.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::NotLoaded(_) => true,
            Self::Vault { error, .. } => error.is_outage(),
            _ => false,
        }
    }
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
                        let outer = self.newest_outer_key(&name).await?;
                        let secret = outer.wrapping_key();
                        (KeptBy::Outer { name, encrypted: outer.encrypted }, secret)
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

    /// Wraps an object's key under the current generation of its master key. Returns whether it was under an earlier
    /// one. Everything but the wrapping stays as it is.
    pub(super) async fn rewrap_key(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        encryption: &mut Encryption,
    ) -> Result<bool, CatalogError> {
        let Some((kept_by, secret)) = self.successor_key(&encryption.kept_by).await? else {
            return Ok(false);
        };
        let mut opened = Some(Box::new(encryption.clone()));
        if encryption.own.is_none() {
            self.open_key(bucket, key, &mut opened, None).await?;
        }
        let own = opened.and_then(|opened| opened.own).ok_or(EncryptionError::OtherKey)?;
        let salt = Salt::of_wrapped(&encryption.wrapped)?;
        encryption.wrapped = secret.wrap_key(&own, &subject(bucket, key), salt)?.into();
        encryption.kept_by = kept_by;
        Ok(true)
    }

    /// The current generation of the same master key; `None` if that is `old`, or if `old` is a client's own key.
    async fn successor_key(
        &self,
        old: &KeptBy,
    ) -> Result<Option<(KeptBy, WrappingKey)>, CatalogError> {
        let Some(used) = old.key_generation() else { return Ok(None) };
        let mut new = old.clone();
        let secret = match &mut new {
            KeptBy::Client => return Ok(None),
            KeptBy::Outer { encrypted, .. } => {
                let outer = self.newest_outer_key(&used.name).await?;
                encrypted.clone_from(&outer.encrypted);
                outer.wrapping_key()
            }
            KeptBy::Cluster { generation } | KeptBy::Named { generation, .. } => {
                let Some(newest) = self.directory.newest_key(&used.name) else {
                    return Err(self.missing_key(used).into());
                };
                *generation = newest.generation;
                newest.secret
            }
        };
        let is_later = new.key_generation().is_some_and(|new| new.generation > used.generation);
        Ok(is_later.then_some((new, secret)))
    }

    /// Moves a new object to the current generation if its master key was rotated while the body was uploaded.
    /// `drawn` still holds the object's own key, so the earlier generation may already be retired.
    pub(super) async fn follow_rotation(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        stored: &mut Encryption,
        drawn: Encryption,
    ) {
        stored.own = drawn.own;
        if let Err(error) = self.rewrap_key(bucket, key, stored).await {
            // The earlier wrapping is still valid, and the next rewrap finds it.
            tracing::debug!(%error, "could not check a new object's key for a rotation");
        }
        stored.own = None;
    }

    /// The secret of one generation of a cluster key.
    pub(super) fn cluster_key(
        &self,
        name: &KeyName,
        generation: u32,
    ) -> Result<WrappingKey, CatalogError> {
        match self.directory.named_key(name, generation) {
            Some(key) => Ok(key.secret),
            None => {
                Err(self.missing_key(KeyGeneration::of_cluster(name.clone(), generation)).into())
            }
        }
    }

    fn missing_key(&self, key: KeyGeneration) -> EncryptionError {
        match self.directory.is_key_retired(&key.name, key.generation) {
            true => EncryptionError::Retired(key),
            false => EncryptionError::NotLoaded(key),
        }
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
        let named = |name: &KeyName, generation| match clients {
            Some(_) => Err(EncryptionError::NoClientsKey.into()),
            None => self.cluster_key(name, generation),
        };
        let secret = match &encryption.kept_by {
            KeptBy::Client => clients.cloned().ok_or(EncryptionError::NeedsClientsKey)?,
            KeptBy::Cluster { generation } => named(&KeyName::usual(), *generation)?,
            KeptBy::Named { name, generation } => named(name, *generation)?,
            KeptBy::Outer { .. } if clients.is_some() => {
                return Err(EncryptionError::NoClientsKey.into());
            }
            KeptBy::Outer { name, encrypted } => self.open_outer_key(name, encrypted).await?,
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
        self.cluster_key(&name, generation).map(drop)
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
