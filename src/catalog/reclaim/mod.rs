//! Garbage collection and lifecycle rules. Background workers free unreferenced extents, delete
//! closed uploads, and expire or transition objects.

mod claims;
mod collector;
mod handle;
mod leftovers;
mod lifecycle;
mod orphans;
mod references;
mod transitions;
mod unref;

pub use collector::CollectionSettings;
pub use handle::GarbageCollector;

pub(super) use unref::note_unrefs;

#[cfg(test)]
pub(super) use unref::{
    Holding, Namers, UnrefName, UnrefRow, Unreferenced, names_of_head, names_of_upload,
    names_of_version,
};
