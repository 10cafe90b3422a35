//! The entry point to the key-value store.

use crate::service::Catalog;
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_cluster::tables::Coordinator;
use quorate_registry::{BucketRecord, Registry};

/// The prefix of the registry documents that record which entries a subscription has been sent.
pub const ENTRY_COVERAGE_PREFIX: &str = "local/entries:";

/// A key and its bucket.
pub(super) type KeyInBucket<'a> = (&'a BucketRecord, &'a Key);

/// Operations on the keys of the key-value API.
#[derive(Clone, Copy)]
pub struct KvStore<'a> {
    pub(super) coordinator: &'a Coordinator,
    pub(super) registry: &'a Registry,
    pub(super) catalog: &'a Catalog,
}

impl KvStore<'_> {
    /// Returns the time from which remaining lifetimes are reported.
    pub fn now(self) -> UnixMillis {
        self.coordinator.context().time_of_day()
    }

    /// Returns the time by which values count as expired.
    pub(super) fn expiry_time(self) -> UnixMillis {
        self.coordinator.context().confirmed_time().get()
    }
}

impl Catalog {
    /// Returns the entry point to the key-value store.
    #[must_use]
    pub fn kv(&self) -> KvStore<'_> {
        KvStore { coordinator: &self.coordinator, registry: &self.registry, catalog: self }
    }
}
