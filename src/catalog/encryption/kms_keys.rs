//! The cache of keys that are protected by an external key management service (KMS). The only
//! supported KMS is Vault. Vault never reveals its master keys, so each node generates an
//! intermediate key, has Vault encrypt it, and wraps data keys under the intermediate key.
//!
//! # Invariants
//! 1. While Vault responds, a cached key is used for at most [`KEY_FRESH_TIME`] after Vault
//!    confirmed it.
//! 2. While Vault is sealed or unreachable, a cached key can decrypt objects for another
//!    [`KEY_FRESH_TIME`] on every node. A node that lacks the key requests it from its peers. An
//!    object therefore stays readable for at least [`KEY_FRESH_TIME`] after its key was generated.
//!    A rejection by Vault is never overridden in this way.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;

use quorate_base::cipher::WrappingKey;
use quorate_base::env::Monotonic;
use quorate_cluster::tables::Coordinator;
use quorate_macros::boxed;
use quorate_registry::KeyName;

use super::error::{EncryptionError, KmsError};
use super::key_generation::vault_key_version;
use super::key_messages::{KeyReply, KeyRequest, SharedKey, send_key_request, storage_members};
use crate::error::CatalogError;

/// How long a key is used before Vault must confirm it again.
const KEY_FRESH_TIME: Duration = Duration::from_secs(300);
/// How long a key can decrypt objects while Vault is sealed or unreachable.
const KEY_USABLE_TIME: Duration = KEY_FRESH_TIME.saturating_mul(2);
/// The maximum number of entries in each cache.
const ENTRIES_MAX: usize = 4_096;
/// The timeout for requesting a key from peers. If no peer had the key, this is also the delay
/// before the next request.
const SHARE_TIMEOUT: Duration = Duration::from_secs(2);

impl KmsError {
    fn for_key(self, name: &KeyName) -> CatalogError {
        let name = name.as_str().to_owned();
        match self {
            Self::NoSuchKey => EncryptionError::NoSuchKey { name }.into(),
            error => EncryptionError::Vault { name, error }.into(),
        }
    }
}

/// An external key management service (KMS).
#[async_trait]
pub trait KeyManagementService: Send + Sync + 'static {
    /// Encrypts a short plaintext under the latest version of the named key.
    async fn encrypt(&self, name: &KeyName, plaintext: &[u8]) -> Result<String, KmsError>;

    /// Decrypts the result of [`KeyManagementService::encrypt`].
    async fn decrypt(&self, name: &KeyName, encrypted: &str) -> Result<Vec<u8>, KmsError>;
}

/// An intermediate key.
#[derive(Clone)]
pub(crate) struct IntermediateKey {
    secret: [u8; 32],
    /// The key as encrypted by Vault.
    pub(crate) encrypted: String,
    /// The expiry time, which is [`KEY_USABLE_TIME`] after Vault last confirmed the key.
    expires: Monotonic,
}

impl IntermediateKey {
    pub(crate) const fn wrapping_key(&self) -> WrappingKey {
        WrappingKey::new(self.secret)
    }

    fn is_fresh(&self, now: Monotonic) -> bool {
        now + (KEY_USABLE_TIME - KEY_FRESH_TIME) < self.expires
    }
}

/// The name of a Vault key, and an intermediate key that it encrypted.
pub(crate) type Ciphertext = (KeyName, String);

/// This node's intermediate keys.
#[derive(Default)]
pub struct KmsKeyCache {
    kms: OnceLock<Arc<dyn KeyManagementService>>,
    /// The keys for new objects.
    newest: Mutex<BTreeMap<KeyName, IntermediateKey>>,
    /// The keys for reading, including those in `newest`.
    decrypted: Mutex<BTreeMap<Ciphertext, IntermediateKey>>,
    /// Keys that no peer had, each with the earliest time for the next request.
    unshared: Mutex<BTreeMap<Ciphertext, Monotonic>>,
}

/// Inserts into a bounded cache, and evicts the entry that expires first.
fn insert_bounded<K: Ord + Clone, V>(
    cache: &Mutex<BTreeMap<K, V>>,
    (key, value): (K, V),
    expires: fn(&V) -> Monotonic,
) {
    let mut cache = cache.lock();
    if cache.len() >= ENTRIES_MAX
        && let Some(oldest) = cache.iter().min_by_key(|entry| expires(entry.1))
    {
        let oldest = oldest.0.clone();
        cache.remove(&oldest);
    }
    cache.insert(key, value);
}

impl KmsKeyCache {
    /// Sets the KMS. Only the first call has an effect.
    pub(crate) fn set_kms(&self, kms: Arc<dyn KeyManagementService>) {
        drop(self.kms.set(kms));
    }

    fn configured_kms(&self) -> Result<&Arc<dyn KeyManagementService>, KmsError> {
        self.kms.get().ok_or(KmsError::NoSuchKey)
    }

    fn cache_for_reading(&self, name: &KeyName, key: &IntermediateKey) {
        let entry = ((name.clone(), key.encrypted.clone()), key.clone());
        insert_bounded(&self.decrypted, entry, |key| key.expires);
    }

    /// Uses `key` for new objects, unless a concurrent request has obtained a later version.
    fn cache_for_writing(&self, name: &KeyName, key: &IntermediateKey, now: Monotonic) {
        self.cache_for_reading(name, key);
        let is_later = |cached: &IntermediateKey| {
            cached.is_fresh(now)
                && vault_key_version(&cached.encrypted) > vault_key_version(&key.encrypted)
        };
        if !self.newest.lock().get(name).is_some_and(is_later) {
            insert_bounded(&self.newest, (name.clone(), key.clone()), |key| key.expires);
        }
    }

    /// Returns a usable cached key for a peer that cannot reach Vault.
    pub fn share_key(&self, ciphertext: &Ciphertext, now: Monotonic) -> Option<SharedKey> {
        let key = self.decrypted.lock().get(ciphertext).filter(|key| now < key.expires).cloned()?;
        let age = KEY_USABLE_TIME.saturating_sub(key.expires.since(now)).as_millis();
        Some(SharedKey { secret: key.secret, age_millis: u64::try_from(age).ok()? })
    }
}

/// A client that obtains intermediate keys from the cache, from Vault, or from peers.
pub struct KmsClient<'a> {
    pub(crate) coordinator: &'a Coordinator,
    pub(crate) kms_keys: &'a KmsKeyCache,
}

impl KmsClient<'_> {
    fn monotonic_now(&self) -> Monotonic {
        self.coordinator.context().clock.monotonic()
    }

    /// Returns the intermediate key for new objects under the named Vault key.
    ///
    /// # Errors
    /// Returns [`EncryptionError::NoSuchKey`] if the key does not exist or Vault is not configured,
    /// and [`EncryptionError::Vault`] for other failures.
    pub(crate) async fn current_intermediate_key(
        &self,
        name: &KeyName,
    ) -> Result<IntermediateKey, CatalogError> {
        let cached = self.kms_keys.newest.lock().get(name).cloned();
        if let Some(cached) = cached.filter(|cached| cached.is_fresh(self.monotonic_now())) {
            return Ok(cached);
        }
        let key =
            self.generate_intermediate_key(name).await.map_err(|error| error.for_key(name))?;
        self.kms_keys.cache_for_writing(name, &key, self.monotonic_now());
        Ok(key)
    }

    async fn generate_intermediate_key(&self, name: &KeyName) -> Result<IntermediateKey, KmsError> {
        let entropy = &self.coordinator.context().entropy;
        let mut secret = [0; 32];
        secret[..16].copy_from_slice(&entropy.next_id());
        secret[16..].copy_from_slice(&entropy.next_id());
        let encrypted = self.kms_keys.configured_kms()?.encrypt(name, &secret).await?;
        Ok(IntermediateKey { secret, encrypted, expires: self.monotonic_now() + KEY_USABLE_TIME })
    }

    /// Replaces each intermediate key whose Vault key has been rotated. Only the keys that are used
    /// for new objects are replaced.
    ///
    /// # Errors
    /// Returns [`EncryptionError::Vault`] if the latest version of a key in use cannot be
    /// determined.
    #[boxed]
    pub async fn refresh_intermediate_keys(&self) -> Result<(), CatalogError> {
        let mut in_use = self.kms_keys.newest.lock().clone();
        in_use.retain(|_, key| key.is_fresh(self.monotonic_now()));
        for (name, old) in in_use {
            match self.generate_intermediate_key(&name).await {
                Ok(new)
                    if vault_key_version(&new.encrypted) > vault_key_version(&old.encrypted) =>
                {
                    self.kms_keys.cache_for_writing(&name, &new, self.monotonic_now());
                }
                Ok(_) => {}
                Err(KmsError::NoSuchKey) => drop(self.kms_keys.newest.lock().remove(&name)),
                Err(error) => return Err(error.for_key(&name)),
            }
        }
        Ok(())
    }

    /// Decrypts an intermediate key.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::current_intermediate_key`].
    pub(crate) async fn decrypt_intermediate_key(
        &self,
        name: &KeyName,
        encrypted: &str,
    ) -> Result<WrappingKey, CatalogError> {
        let ciphertext = (name.clone(), encrypted.to_owned());
        let cached = self.kms_keys.decrypted.lock().get(&ciphertext).cloned();
        if let Some(cached) = cached.as_ref().filter(|key| key.is_fresh(self.monotonic_now())) {
            return Ok(cached.wrapping_key());
        }
        let kms = self.kms_keys.configured_kms().map_err(|error| error.for_key(name))?;
        let key = match kms.decrypt(name, encrypted).await {
            Ok(secret) => IntermediateKey {
                secret: secret.try_into().map_err(|_| EncryptionError::OtherKey)?,
                encrypted: encrypted.to_owned(),
                expires: self.monotonic_now() + KEY_USABLE_TIME,
            },
            Err(error) if error.is_outage() => {
                match cached.filter(|key| self.monotonic_now() < key.expires) {
                    Some(key) => key,
                    None => {
                        self.key_from_peers(ciphertext).await.ok_or_else(|| error.for_key(name))?
                    }
                }
            }
            Err(error) => {
                self.kms_keys.decrypted.lock().remove(&ciphertext);
                return Err(error.for_key(name));
            }
        };
        self.kms_keys.cache_for_reading(name, &key);
        Ok(key.wrapping_key())
    }

    /// Requests a cached key from all other members, and returns the first one that arrives.
    async fn key_from_peers(&self, ciphertext: Ciphertext) -> Option<IntermediateKey> {
        let requested_at = self.monotonic_now();
        if self
            .kms_keys
            .unshared
            .lock()
            .get(&ciphertext)
            .is_some_and(|retry_at| requested_at < *retry_at)
        {
            return None;
        }
        let (name, encrypted) = ciphertext.clone();
        let request = KeyRequest::ShareVaultKey { name, encrypted };
        let me = self.coordinator.context().node;
        let peers = storage_members(self.coordinator).ok()?.into_iter().filter(|node| *node != me);
        let mut replies: FuturesUnordered<_> = peers
            .map(|peer| send_key_request(self.coordinator, peer, &request, SHARE_TIMEOUT))
            .collect();
        while let Some(reply) = replies.next().await {
            if let Ok(KeyReply::Shared(Some(SharedKey { secret, age_millis }))) = reply {
                let expires = requested_at
                    + KEY_USABLE_TIME.saturating_sub(Duration::from_millis(age_millis));
                return Some(IntermediateKey { secret, encrypted: ciphertext.1, expires });
            }
        }
        let retry_at = self.monotonic_now() + SHARE_TIMEOUT;
        insert_bounded(&self.kms_keys.unshared, (ciphertext, retry_at), |retry_at| *retry_at);
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{IntermediateKey, KEY_FRESH_TIME, KEY_USABLE_TIME, KmsKeyCache, vault_key_version};
    use quorate_base::env::Monotonic;
    use quorate_registry::KeyName;

    const START: Monotonic = Monotonic(Duration::ZERO);

    fn key(encrypted: &str) -> IntermediateKey {
        IntermediateKey {
            secret: [1; 32],
            encrypted: encrypted.to_owned(),
            expires: START + KEY_USABLE_TIME,
        }
    }

    #[test]
    fn the_key_version_is_read_from_the_ciphertext() {
        assert_eq!(vault_key_version("vault:v12:GKkNUd1W"), 12);
        assert_eq!(vault_key_version("something else"), 0);
    }

    #[test]
    fn a_key_is_shared_with_its_age_until_it_expires() {
        let (keys, key) = (KmsKeyCache::default(), key("vault:v1:a"));
        keys.cache_for_writing(&KeyName::default_key(), &key, START);
        let ciphertext = (KeyName::default_key(), key.encrypted.clone());

        let shared = keys.share_key(&ciphertext, START + KEY_FRESH_TIME).unwrap();

        assert!(key.is_fresh(START) && !key.is_fresh(START + KEY_FRESH_TIME));
        assert_eq!(Duration::from_millis(shared.age_millis), KEY_FRESH_TIME);
        assert!(keys.share_key(&ciphertext, START + KEY_USABLE_TIME).is_none());
    }

    #[test]
    fn a_late_response_does_not_move_writes_back_to_an_earlier_version() {
        let (keys, name) = (KmsKeyCache::default(), KeyName::default_key());

        keys.cache_for_writing(&name, &key("vault:v2:a"), START);
        keys.cache_for_writing(&name, &key("vault:v1:b"), START);

        assert_eq!(keys.newest.lock()[&name].encrypted, "vault:v2:a");
    }
}
