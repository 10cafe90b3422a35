//! Garbage collection and lifecycle rules. Background workers free unreferenced extents, delete
//! closed uploads, reclaim the space of packs, and expire or transition objects.

mod cleanup;
mod collector;
mod delays;
mod key_references;
mod known_references;
mod lifecycle;
mod lifecycle_keys;
mod lifecycle_schedule;
mod orphans;
mod packs;
mod queued_manifests;
mod screening;
mod site_consent;
mod stranded;
mod sweep;
mod transitions;

pub use collector::GcSettings;
