//! The entry points of this crate.

use quorate_catalog::Catalog;

/// The garbage collector, which provides the workers that free unreferenced data and apply
/// lifecycle rules. It holds its own clone of the catalog, because the workers outlive the caller.
#[derive(Clone)]
pub struct GarbageCollector {
    pub(crate) catalog: Catalog,
}

/// Operations that write, read and replace the packs of small objects.
#[derive(Clone, Copy)]
pub struct Packs<'a> {
    pub(crate) catalog: &'a Catalog,
}

/// Operations that rewrite bodies in the form of their storage class, and report the progress.
#[derive(Clone, Copy)]
pub struct Reencoding<'a> {
    pub(crate) catalog: &'a Catalog,
}

/// Operations that count, rewrap and retire the generations of master keys.
#[derive(Clone, Copy)]
pub struct KeyRotation<'a> {
    pub(crate) catalog: &'a Catalog,
}

/// The access to the background jobs of a catalog.
pub trait Maintenance {
    /// Returns the entry point to garbage collection.
    fn garbage_collector(&self) -> GarbageCollector;

    /// Returns the entry point to packing.
    fn packs(&self) -> Packs<'_>;

    /// Returns the entry point to re-encoding.
    fn reencoding(&self) -> Reencoding<'_>;

    /// Returns the entry point to key rotation.
    fn key_rotation(&self) -> KeyRotation<'_>;
}

impl Maintenance for Catalog {
    fn garbage_collector(&self) -> GarbageCollector {
        GarbageCollector { catalog: self.clone() }
    }

    fn packs(&self) -> Packs<'_> {
        Packs { catalog: self }
    }

    fn reencoding(&self) -> Reencoding<'_> {
        Reencoding { catalog: self }
    }

    fn key_rotation(&self) -> KeyRotation<'_> {
        KeyRotation { catalog: self }
    }
}
