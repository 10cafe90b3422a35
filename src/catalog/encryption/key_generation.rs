//! Generations of master keys, and their fences. A *fence* makes a node reject new references to a
//! generation while that generation is being retired.

use std::fmt;
use std::time::Duration;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use quorate_base::env::Monotonic;
use quorate_base::types::{OperationId, SortedMap};
use quorate_registry::KeyName;

/// The lifetime of a fence that is not lifted. The count of references must finish within this
/// time. After a retirement, the fence remains long enough to reject every write that was in
/// flight.
const FENCE_LIFETIME: Duration = Duration::from_secs(3_600);

/// The location of a master key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeySource {
    /// The key is stored in the cluster, encrypted under `cluster.secret`.
    Cluster,
    /// The key is stored in Vault's transit engine.
    Vault,
}

/// One generation of a master key. For a Vault key, the generation is Vault's key version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyGeneration {
    /// The location of the key.
    pub source: KeySource,
    /// The key's name.
    pub name: KeyName,
    /// The generation, starting at 1.
    pub generation: u32,
}

impl KeyGeneration {
    /// Returns a generation of a cluster key.
    #[must_use]
    pub const fn of_cluster(name: KeyName, generation: u32) -> Self {
        Self { source: KeySource::Cluster, name, generation }
    }
}

impl fmt::Display for KeyGeneration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source, name, generation } = self;
        match source {
            KeySource::Cluster => write!(f, "generation {generation} of key '{name}'"),
            KeySource::Vault => write!(f, "version {generation} of Vault key '{name}'"),
        }
    }
}

struct Fence {
    key: KeyGeneration,
    expires: Monotonic,
}

/// This node's fences, by the ID of the retirement that set them. They exist only in memory, so a
/// restart removes them. After a retirement has counted the references, it therefore confirms that
/// every fence is still in place.
#[derive(Default)]
pub struct KeyFences(RwLock<SortedMap<OperationId, Fence>>);

impl KeyFences {
    /// Rejects new references to `key` for the retirement `id`.
    pub fn set_fence(&self, id: OperationId, key: KeyGeneration, now: Monotonic) {
        let mut fences = self.0.write();
        fences.retain(|_, fence| now < fence.expires);
        fences.insert(id, Fence { key, expires: now + FENCE_LIFETIME });
    }

    /// Restarts a fence's lifetime. Returns whether the fence has been in place since it was set.
    pub fn confirm_fence(&self, id: OperationId, now: Monotonic) -> bool {
        let mut fences = self.0.write();
        let fence = fences.get_mut(&id).filter(|fence| now < fence.expires);
        fence.map(|fence| fence.expires = now + FENCE_LIFETIME).is_some()
    }

    /// Removes the fence of the retirement `id`.
    pub fn lift_fence(&self, id: OperationId) {
        self.0.write().remove(&id);
    }

    /// Returns the fenced generations. Every write calls this, so the clock is read only if a fence
    /// exists.
    pub(crate) fn fenced_keys(&self, now: impl Fn() -> Monotonic) -> Vec<KeyGeneration> {
        let fences = self.0.read();
        let active = fences.values().filter(|fence| now() < fence.expires);
        active.map(|fence| fence.key.clone()).collect()
    }
}

/// Returns the key version in a transit ciphertext (`vault:v3:...`), or 0 if it has none.
pub fn vault_key_version(encrypted: &str) -> u32 {
    let version = encrypted.split(':').nth(1).and_then(|field| field.strip_prefix('v'));
    version.and_then(|number| number.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{FENCE_LIFETIME, KeyFences, KeyGeneration};
    use quorate_base::env::Monotonic;
    use quorate_base::types::OperationId;
    use quorate_registry::KeyName;

    #[test]
    fn a_fence_that_expired_or_was_lifted_is_not_confirmed() {
        let (fences, start) = (KeyFences::default(), Monotonic(Duration::ZERO));
        let [kept, expired, lifted] = [1, 2, 3].map(|id| OperationId::from_bytes([id; 16]));
        let key = |generation| KeyGeneration::of_cluster(KeyName::default_key(), generation);
        for (id, generation) in [(kept, 1), (expired, 2), (lifted, 3)] {
            fences.set_fence(id, key(generation), start);
        }

        fences.lift_fence(lifted);

        assert!(fences.confirm_fence(kept, start + FENCE_LIFETIME / 2));
        assert!(!fences.confirm_fence(lifted, start));
        assert!(!fences.confirm_fence(expired, start + FENCE_LIFETIME));
        assert_eq!(fences.fenced_keys(|| start + FENCE_LIFETIME), [key(1)]);
    }
}
