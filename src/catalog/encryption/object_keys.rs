//! Data keys of encrypted objects. This module generates each data key, wraps it under a master
//! key, unwraps it, and rewraps it after a key rotation.

use quorate_base::cipher::{CannotDecrypt, ObjectKey, SALT_BYTES, Salt, WrappingKey};
use quorate_base::env::log;
use quorate_base::types::{BucketId, Key};
use quorate_macros::boxed;
use quorate_registry::{BucketRecord, KeyName, NamedKey, Registry};

use super::error::EncryptionError;
use super::key_generation::KeyGeneration;
use crate::encryption::{Encryption, MasterKeyRef, NewEncryption};
use crate::error::CatalogError;
use crate::service::Catalog;

/// Returns the associated data that binds a data key to its bucket and object key.
fn associated_data(bucket: &BucketRecord, key: &Key) -> Vec<u8> {
    [&bucket.id.as_bytes()[..], key.as_bytes()].concat()
}

impl Encryption {
    /// Unwraps the data key of the object `key` with its master key `secret`.
    pub fn unwrap_with(
        &mut self,
        secret: &WrappingKey,
        bucket: BucketId,
        key: &Key,
    ) -> Result<(), CatalogError> {
        let bucket = self.bound_to.as_deref().unwrap_or(&bucket);
        let key = self.bound_key.as_deref().unwrap_or(key);
        let subject = [&bucket.as_bytes()[..], key.as_bytes()].concat();
        let data_key = secret.unwrap_key(&self.wrapped, &subject);
        let data_key = data_key.map_err(|CannotDecrypt| EncryptionError::OtherKey)?;
        if let Some(kms) = &self.kms {
            kms.verify(&data_key)?;
        }
        self.data_key = Some(data_key);
        Ok(())
    }
}

impl Catalog {
    /// Generates the data key of a new object and wraps it under the requested master key.
    ///
    /// # Errors
    /// Returns [`EncryptionError::NoSuchKey`] if the named key does not exist. Returns
    /// [`CatalogError::Unavailable`] if the cluster has no key yet and cannot create one.
    #[boxed]
    pub async fn new_encryption(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        requested: &NewEncryption,
    ) -> Result<Encryption, CatalogError> {
        let (master_key_ref, secret) = match requested {
            NewEncryption::Client(secret) => (MasterKeyRef::Client, secret.clone()),
            NewEncryption::Cluster => {
                let NamedKey { generation, secret, .. } = self.registry.default_key().await?;
                (MasterKeyRef::Cluster { generation }, secret)
            }
            NewEncryption::Named(name) => {
                let data_key = match name {
                    None => Some(self.registry.default_key().await?),
                    Some(name) => self.registry.newest_key(name),
                };
                match (data_key, name) {
                    (Some(NamedKey { name, generation, secret, .. }), _) => {
                        (MasterKeyRef::Named { name, generation }, secret)
                    }
                    (None, name) => {
                        let name = name.clone().unwrap_or_else(KeyName::default_key);
                        let intermediate = self.kms().current_intermediate_key(&name).await?;
                        let secret = intermediate.wrapping_key();
                        (MasterKeyRef::Outer { name, encrypted: intermediate.encrypted }, secret)
                    }
                }
            }
        };
        let entropy = &self.coordinator.context().entropy;
        let mut random = [0; 2 * SALT_BYTES];
        random[..SALT_BYTES].copy_from_slice(&entropy.next_id());
        random[SALT_BYTES..].copy_from_slice(&entropy.next_id());
        let (data_key, salt) = (ObjectKey::new(random), Salt::new(entropy.next_id()));
        let wrapped = secret.wrap_key(&data_key, &associated_data(bucket, key), salt)?.into();
        Ok(Encryption {
            kept_by: master_key_ref,
            wrapped,
            salts: Vec::new(),
            sizes: Vec::new(),
            bound_to: None,
            bound_key: None,
            kms: None,
            data_key: Some(data_key),
        })
    }

    /// Derives an SSE-S3 data key from `seed` and the cluster key `master_key`, so that several
    /// gateways compute the same key without coordination.
    pub(crate) fn derive_encryption(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        master_key: &NamedKey,
        seed: Salt,
    ) -> Result<Encryption, CatalogError> {
        let associated_data = associated_data(bucket, key);
        let data_key = master_key.secret.derive_key(seed, &associated_data)?;
        let salt = Salt::new(self.coordinator.context().entropy.next_id());
        let wrapped = master_key.secret.wrap_key(&data_key, &associated_data, salt)?.into();
        let master_key_ref = MasterKeyRef::Cluster { generation: master_key.generation };
        Ok(Encryption {
            kept_by: master_key_ref,
            wrapped,
            salts: Vec::new(),
            sizes: Vec::new(),
            bound_to: None,
            bound_key: None,
            kms: None,
            data_key: None,
        })
    }

    /// Rewraps an object's data key under the current generation of its master key. Returns whether
    /// the data key was wrapped under an earlier generation. Only the wrapping changes.
    #[boxed]
    pub async fn rewrap_key(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        encryption: &mut Encryption,
    ) -> Result<bool, CatalogError> {
        let Some((master_key_ref, secret)) = self.successor_key(&encryption.kept_by).await? else {
            return Ok(false);
        };
        let mut unwrapped = Some(Box::new(encryption.clone()));
        if encryption.data_key.is_none() {
            self.open_key(bucket, key, &mut unwrapped, None).await?;
        }
        let data_key =
            unwrapped.and_then(|unwrapped| unwrapped.data_key).ok_or(EncryptionError::OtherKey)?;
        let salt = Salt::of_wrapped(&encryption.wrapped)?;
        encryption.wrapped =
            secret.wrap_key(&data_key, &associated_data(bucket, key), salt)?.into();
        encryption.kept_by = master_key_ref;
        Ok(true)
    }

    /// Returns the current generation of the same master key. Returns `None` if `old` is already
    /// current or is a customer-provided key.
    async fn successor_key(
        &self,
        old: &MasterKeyRef,
    ) -> Result<Option<(MasterKeyRef, WrappingKey)>, CatalogError> {
        let Some(used) = old.key_generation() else { return Ok(None) };
        let mut new = old.clone();
        let secret = match &mut new {
            MasterKeyRef::Client => return Ok(None),
            MasterKeyRef::Outer { encrypted, .. } => {
                let intermediate = self.kms().current_intermediate_key(&used.name).await?;
                encrypted.clone_from(&intermediate.encrypted);
                intermediate.wrapping_key()
            }
            MasterKeyRef::Cluster { generation } | MasterKeyRef::Named { generation, .. } => {
                let Some(newest) = self.registry.newest_key(&used.name) else {
                    return Err(missing_key(&self.registry, used).into());
                };
                *generation = newest.generation;
                newest.secret
            }
        };
        let is_later = new.key_generation().is_some_and(|new| new.generation > used.generation);
        Ok(is_later.then_some((new, secret)))
    }

    /// Rewraps a new object's data key if its master key was rotated during the upload. `original`
    /// still holds the unwrapped data key, so this works even if the earlier generation has been
    /// retired.
    pub async fn follow_rotation(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        stored: &mut Encryption,
        original: Encryption,
    ) {
        stored.data_key = original.data_key;
        if let Err(error) = self.rewrap_key(bucket, key, stored).await {
            // The earlier wrapping is still valid, and the next rewrap finds it.
            log::debug!(%error, "failed to check a new object's master key for rotation");
        }
        stored.data_key = None;
    }

    /// Unwraps the data key of an object or upload for the current request. `customer_key` is the
    /// request's customer-provided key, which must be present if and only if the object uses SSE-C.
    ///
    /// # Errors
    /// Returns an [`EncryptionError`] if the master key is missing, wrong or unavailable.
    #[boxed]
    pub async fn open_key(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        encryption: &mut Option<Box<Encryption>>,
        customer_key: Option<&WrappingKey>,
    ) -> Result<(), CatalogError> {
        let Some(encryption) = encryption else {
            return customer_key.map_or(Ok(()), |_| Err(EncryptionError::NoClientsKey.into()));
        };
        let named = |name: &KeyName, generation| match customer_key {
            Some(_) => Err(EncryptionError::NoClientsKey.into()),
            None => cluster_key(&self.registry, name, generation),
        };
        let secret = match &encryption.kept_by {
            MasterKeyRef::Client => {
                customer_key.cloned().ok_or(EncryptionError::NeedsClientsKey)?
            }
            MasterKeyRef::Cluster { generation } => named(&KeyName::default_key(), *generation)?,
            MasterKeyRef::Named { name, generation } => named(name, *generation)?,
            MasterKeyRef::Outer { .. } if customer_key.is_some() => {
                return Err(EncryptionError::NoClientsKey.into());
            }
            MasterKeyRef::Outer { name, encrypted } => {
                self.kms().decrypt_intermediate_key(name, encrypted).await?
            }
        };
        encryption.unwrap_with(&secret, bucket.id, key)
    }

    /// Checks that the object's cluster key still exists. It may have been retired while the body
    /// was uploaded.
    pub fn check_master_key_exists(
        &self,
        encryption: Option<&Encryption>,
    ) -> Result<(), CatalogError> {
        let (name, generation) = match encryption.map(|encryption| &encryption.kept_by) {
            Some(MasterKeyRef::Cluster { generation }) => (KeyName::default_key(), *generation),
            Some(MasterKeyRef::Named { name, generation }) => (name.clone(), *generation),
            _ => return Ok(()),
        };
        cluster_key(&self.registry, &name, generation).map(drop)
    }
}

/// Returns the secret of one generation of a cluster key.
pub fn cluster_key(
    registry: &Registry,
    name: &KeyName,
    generation: u32,
) -> Result<WrappingKey, CatalogError> {
    match registry.named_key(name, generation) {
        Some(key) => Ok(key.secret),
        None => {
            Err(missing_key(registry, KeyGeneration::of_cluster(name.clone(), generation)).into())
        }
    }
}

fn missing_key(registry: &Registry, key: KeyGeneration) -> EncryptionError {
    match registry.is_key_retired(&key.name, key.generation) {
        true => EncryptionError::Retired(key),
        false => EncryptionError::NotLoaded(key),
    }
}
