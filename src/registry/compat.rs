//! Forwarders that keep the released names of renamed methods available.

use quorate_cluster::membership::Feature;

use super::error::RegistryError;
use super::named_keys::{KeyName, NamedKey};
use super::records::{BucketRecord, OwnerId};
use super::service::Registry;
use super::settings::{Right, StorageClass};

impl Registry {
    #[doc(hidden)]
    pub fn require_upgraded_members(&self, usage: &str) -> Result<(), RegistryError> {
        self.require(Feature::EncryptionChanges, usage)
    }

    #[doc(hidden)]
    pub fn require_identity_support(&self, usage: &str) -> Result<(), RegistryError> {
        self.require(Feature::Identities, usage)
    }

    #[doc(hidden)]
    pub fn require_outbox_support(&self, usage: &str) -> Result<(), RegistryError> {
        self.require(Feature::Outbox, usage)
    }

    #[doc(hidden)]
    pub async fn usual_key(&self) -> Result<NamedKey, RegistryError> {
        self.default_key().await
    }
}

impl KeyName {
    #[doc(hidden)]
    pub fn usual() -> Self {
        Self::default_key()
    }
}

impl BucketRecord {
    #[doc(hidden)]
    pub fn lets(&self, owner: &OwnerId, right: Right) -> bool {
        self.allows(owner, right)
    }
}

impl StorageClass {
    #[doc(hidden)]
    pub const fn told(self) -> Self {
        self.reported()
    }
}
