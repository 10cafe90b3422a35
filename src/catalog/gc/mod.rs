//! Garbage collection and lifecycle rules. Background workers free unreferenced extents, delete
//! closed uploads, reclaim the space of packs, and expire or transition objects.

mod cleanup;
mod collector;
mod delays;
mod handle;
mod key_references;
mod known_references;
mod lifecycle;
mod lifecycle_keys;
mod lifecycle_schedule;
mod orphans;
mod packs;
mod queue;
mod queued_manifests;
mod screening;
mod site_consent;
mod stranded;
mod sweep;
mod transitions;

pub use collector::GcSettings;
pub use handle::GarbageCollector;

pub(super) use queue::{queue_garbage, queue_object_garbage};

#[cfg(test)]
pub(super) use queue::{
    ExtentRole, GcEntry, GcEntryKey, GcEntryKind, Referrers, extents_of_object, extents_of_upload,
    extents_of_version,
};
