//! Cache of derived signing keys. A key is valid for one day, and deriving it costs four HMACs.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::authenticated::SigningCredential;
use super::signing_key::SigningKey;

/// Maximum number of cached keys. The cache is cleared when it is full.
const KEYS_MAX: usize = 1024;
/// Maximum length of a region name in the cache. Real regions are shorter, but clients can send
/// arbitrary names.
const REGION_BYTES_MAX: usize = 64;

struct CachedKey {
    secret: String,
    key: SigningKey,
}

/// Signing keys indexed by access key ID, date and region.
#[derive(Default)]
pub(super) struct KeyCache {
    long_term: Keys,
    /// The keys of sessions. Clients can create any number of sessions, which must not evict the keys
    /// of other clients.
    temporary: Keys,
}

type Keys = Mutex<BTreeMap<(String, String, String), CachedKey>>;

impl KeyCache {
    fn keys_for(&self, credential: &impl SigningCredential) -> &Keys {
        if credential.is_temporary() { &self.temporary } else { &self.long_term }
    }

    /// Returns the signing key for the credential, date and region. On a cache miss, the key is
    /// derived but not cached.
    pub(super) fn key(
        &self,
        credential: &impl SigningCredential,
        day: &str,
        region: &str,
    ) -> SigningKey {
        let secret = credential.secret_access_key();
        let name = (credential.access_key_id().to_owned(), day.to_owned(), region.to_owned());
        // Compare the secret, because a credential may have been deleted and recreated with the
        // same ID.
        let cached = self
            .keys_for(credential)
            .lock()
            .get(&name)
            .filter(|cached| cached.secret == secret)
            .map(|cached| cached.key.clone());
        cached.unwrap_or_else(|| SigningKey::derive(secret, day, region))
    }

    /// Caches a key. Servers call this only after a request's signature has been verified with the
    /// key.
    pub(super) fn insert(
        &self,
        credential: &impl SigningCredential,
        day: &str,
        region: &str,
        key: &SigningKey,
    ) {
        if region.len() > REGION_BYTES_MAX {
            return;
        }
        let name = (credential.access_key_id().to_owned(), day.to_owned(), region.to_owned());
        let mut keys = self.keys_for(credential).lock();
        if keys.get(&name).is_some_and(|cached| cached.secret == credential.secret_access_key()) {
            return;
        }
        if keys.len() >= KEYS_MAX {
            keys.clear();
        }
        let secret = credential.secret_access_key().to_owned();
        keys.insert(name, CachedKey { secret, key: key.clone() });
    }
}
