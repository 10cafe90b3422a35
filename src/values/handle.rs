//! The entry point to the key-value store.

use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::Catalog;
use quorate_cluster::tables::Coordinator;
use quorate_registry::{BucketRecord, Registry};

/// The prefix of the registry documents that record which entries a subscription has been sent.
pub const ENTRY_COVERAGE_PREFIX: &str = "local/entries:";

/// A key and its bucket.
pub(crate) type KeyInBucket<'a> = (&'a BucketRecord, &'a Key);

/// Operations on the keys of the key-value API.
#[derive(Clone, Copy)]
pub struct KvStore<'a> {
    pub(crate) coordinator: &'a Coordinator,
    pub(crate) registry: &'a Registry,
    pub(crate) catalog: &'a Catalog,
}

impl KvStore<'_> {
    /// Returns the time from which remaining lifetimes are reported.
    pub fn now(self) -> UnixMillis {
        self.coordinator.context().time_of_day()
    }

    /// Returns the time by which values count as expired.
    pub(crate) fn expiry_time(self) -> UnixMillis {
        self.coordinator.context().confirmed_time().get()
    }
}

/// The access to the key-value store of a catalog.
pub trait Values {
    /// Returns the entry point to the key-value store.
    fn kv(&self) -> KvStore<'_>;
}

impl Values for Catalog {
    fn kv(&self) -> KvStore<'_> {
        KvStore { coordinator: self.coordinator(), registry: self.registry(), catalog: self }
    }
}
