//! Object operations: PUT, GET, listing and deletion, in both versioned and unversioned buckets.

mod append;
mod bodies;
mod body_swap;
mod change;
mod codes;
mod compression;
mod delete;
#[cfg(test)]
mod future_size_tests;
mod get;
mod history;
mod import;
mod inspect;
mod list;
mod location;
mod placement;
mod put;
mod settings;
mod sloppy_bodies;
mod transition;

pub use append::{AppendError, AppendTarget};
pub use get::{ByteStream, ObjectReader};
pub use history::{CurrentWrite, ObjectHistory};
pub use inspect::{
    InspectError, InspectedPage, ObjectAtRisk, PartHealth, ShardCursor, WeakestPart,
};
pub use list::{ListEntry, ListObjects, ListPage};
pub use location::{KeyLocation, ReplicaContents};
pub use placement::{BodyPlacement, ExtentPlacement};
pub use settings::ObjectSettingsChange;

pub(super) use bodies::{SmallBodies, StoredBody};
pub(super) use body_swap::BodySwap;
#[cfg(test)]
pub(super) use get::decode_manifest;
pub(super) use get::load_manifest;
pub(super) use import::adopt_checksums;
pub(super) use sloppy_bodies::queue_sloppy_body;
pub(super) use transition::VersionTarget;
