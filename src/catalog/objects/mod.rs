//! Object operations: PUT, GET, listing and deletion, in both versioned and unversioned buckets.

mod bodies;
mod change;
mod codes;
mod delete;
mod get;
mod history;
mod inspect;
mod keeping;
mod list;
mod location;
mod put;
mod reclassing;
mod settings;

pub use get::{ByteStream, ObjectReader};
pub use history::{ObjectHistory, StandingWrite};
pub use inspect::{
    InspectError, InspectedPage, ObjectAtRisk, PartHealth, ShardCursor, WeakestPart,
};
pub use keeping::{KeptBody, KeptExtent};
pub use list::{ListEntry, ListObjects, ListPage};
pub use location::{KeyLocation, OwnerHolds};
pub use settings::ObjectSettingsChange;

pub(super) use bodies::{StoredBody, new_bytes};
#[cfg(test)]
pub(super) use get::decode_manifest;
pub(super) use get::load_manifest;
pub(super) use reclassing::Subject;
