//! The entry point to the key-value store.

use crate::catalog::service::{BodyLimiter, Catalog};
use crate::registry::Registry;
use crate::replication::Coordinator;

/// Operations on the keys of the key-value API.
#[derive(Clone, Copy)]
pub struct KvStore<'a> {
    pub(super) coordinator: &'a Coordinator,
    pub(super) registry: &'a Registry,
    pub(super) bodies: &'a BodyLimiter,
}

impl Catalog {
    /// Returns the entry point to the key-value store.
    #[must_use]
    pub fn kv(&self) -> KvStore<'_> {
        KvStore { coordinator: &self.coordinator, registry: &self.registry, bodies: &self.bodies }
    }
}
