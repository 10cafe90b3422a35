//! The released names of [`Registry::require`].

use quorate_cluster::membership::Feature;

use super::error::RegistryError;
use super::service::Registry;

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
}
