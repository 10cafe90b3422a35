//! Cache of derived signing keys. A key is valid for one day, and deriving it costs four HMACs.

use std::collections::BTreeMap;

use parking_lot::RwLock;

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

type Keys = RwLock<BTreeMap<String, CachedKey>>;

/// Returns the index of a key. It is unambiguous because only the access key ID can have slashes.
fn name_of(credential: &impl SigningCredential, day: &str, region: &str) -> String {
    [day, region, credential.access_key_id()].join("/")
}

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
        self.cached(credential, day, region)
            .unwrap_or_else(|| SigningKey::derive(credential.secret_access_key(), day, region))
    }

    /// Returns the signing key for the credential, date and region, if it is cached.
    pub(super) fn cached(
        &self,
        credential: &impl SigningCredential,
        day: &str,
        region: &str,
    ) -> Option<SigningKey> {
        let name = name_of(credential, day, region);
        let keys = self.keys_for(credential).read();
        // Compare the secret, because a credential may have been deleted and recreated with the
        // same ID.
        let cached =
            keys.get(&name).filter(|cached| cached.secret == credential.secret_access_key());
        cached.map(|cached| cached.key.clone())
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
        let name = name_of(credential, day, region);
        let mut keys = self.keys_for(credential).write();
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

#[cfg(test)]
mod tests {
    use super::{KeyCache, SigningCredential};

    struct Credential(&'static str, &'static str);

    impl SigningCredential for Credential {
        fn access_key_id(&self) -> &str {
            self.0
        }

        fn secret_access_key(&self) -> &str {
            self.1
        }
    }

    #[test]
    fn a_cached_key_serves_only_its_secret_date_and_region() {
        let (cache, credential) = (KeyCache::default(), Credential("id", "secret"));
        cache.insert(&credential, "20260101", "eu", &cache.key(&credential, "20260101", "eu"));

        assert!(cache.cached(&credential, "20260101", "eu").is_some());
        assert!(cache.cached(&credential, "20260102", "eu").is_none());
        assert!(cache.cached(&credential, "20260101", "us").is_none());
        assert!(cache.cached(&Credential("id", "recreated"), "20260101", "eu").is_none());
        assert!(cache.cached(&Credential("uid", "secret"), "20260101", "e").is_none());
    }
}
