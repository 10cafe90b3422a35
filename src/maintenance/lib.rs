//! The background jobs that maintain the catalog's data: garbage collection, lifecycle rules,
//! packing, re-encoding and key rotation.

mod gc;
mod handles;
mod messages;
mod pack;
mod reencode;
mod rotation;
mod start;

pub use gc::GcSettings;
pub use handles::{GarbageCollector, KeyRotation, Maintenance, Packs, Reencoding};
pub use pack::PackIndex;
pub use reencode::PlanReencoder;
pub use rotation::{KeyCensus, RetireError, RewrapResult, WhenInUse};
pub use start::serve;

#[cfg(test)]
#[path = "../../tests/fuzz/maintenance.rs"]
mod fuzz;
