//! The entry point to garbage collection.

use crate::service::Catalog;

/// The garbage collector, which provides the workers that free unreferenced data and apply
/// lifecycle rules. It holds its own clone of the catalog, because the workers outlive the caller.
#[derive(Clone)]
pub struct GarbageCollector {
    pub(super) catalog: Catalog,
}

impl Catalog {
    /// Returns the entry point to garbage collection.
    #[must_use]
    pub fn garbage_collector(&self) -> GarbageCollector {
        GarbageCollector { catalog: self.clone() }
    }
}
