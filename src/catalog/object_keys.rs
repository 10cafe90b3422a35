//! Data keys of encrypted objects: generates, unwraps and rewraps them under their master keys.

use crate::cipher::{CannotDecrypt, ObjectKey, SALT_BYTES, Salt, WrappingKey};
use crate::directory::{BucketRecord, Directory, KeyName, NamedKey};
use crate::replication::{Coordinator, Outcome};
use crate::types::Key;

use super::encryption::{Encryption, KeptBy, NewEncryption};
use super::encryption_error::EncryptionError;
use super::error::CatalogError;
use super::key_generation::KeyGeneration;
use super::service::Catalog;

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
        refuse_old_members(&self.coordinator)?;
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
                        let outer = self.kms().newest_outer_key(&name).await?;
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
                let outer = self.kms().newest_outer_key(&used.name).await?;
                encrypted.clone_from(&outer.encrypted);
                outer.wrapping_key()
            }
            KeptBy::Cluster { generation } | KeptBy::Named { generation, .. } => {
                let Some(newest) = self.directory.newest_key(&used.name) else {
                    return Err(missing_key(&self.directory, used).into());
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
            None => cluster_key(&self.directory, name, generation),
        };
        let secret = match &encryption.kept_by {
            KeptBy::Client => clients.cloned().ok_or(EncryptionError::NeedsClientsKey)?,
            KeptBy::Cluster { generation } => named(&KeyName::usual(), *generation)?,
            KeptBy::Named { name, generation } => named(name, *generation)?,
            KeptBy::Outer { .. } if clients.is_some() => {
                return Err(EncryptionError::NoClientsKey.into());
            }
            KeptBy::Outer { name, encrypted } => self.kms().open_outer_key(name, encrypted).await?,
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
        cluster_key(&self.directory, &name, generation).map(drop)
    }
}

/// The secret of one generation of a cluster key.
pub(super) fn cluster_key(
    directory: &Directory,
    name: &KeyName,
    generation: u32,
) -> Result<WrappingKey, CatalogError> {
    match directory.named_key(name, generation) {
        Some(key) => Ok(key.secret),
        None => {
            Err(missing_key(directory, KeyGeneration::of_cluster(name.clone(), generation)).into())
        }
    }
}

fn missing_key(directory: &Directory, key: KeyGeneration) -> EncryptionError {
    match directory.is_key_retired(&key.name, key.generation) {
        true => EncryptionError::Retired(key),
        false => EncryptionError::NotLoaded(key),
    }
}

/// Refuses to encrypt while a member does not know how.
pub(super) fn refuse_old_members(coordinator: &Coordinator) -> Result<(), CatalogError> {
    let Some(name) = coordinator.member_behind()? else { return Ok(()) };
    let reason = format!("{name} is of a release that cannot encrypt: upgrade it first");
    Err(CatalogError::Unavailable { outcome: Outcome::None, reason })
}
