//! Object operations: PUT, GET, listing and deletion, in both versioned and unversioned buckets.

mod append;
mod backfill;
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
mod restore;
mod settings;
mod sloppy_bodies;
mod transition;

pub use append::{AppendError, AppendTarget};
pub use bodies::SmallBodies;
pub use body_swap::BodySwap;
pub use get::{ByteStream, ObjectReader, load_manifest};
pub use history::{CurrentWrite, ObjectHistory};
pub use inspect::{
    InspectError, InspectedPage, ObjectAtRisk, PartHealth, ShardCursor, WeakestPart,
};
pub use list::{ListEntry, ListObjects, ListPage};
pub use location::{KeyLocation, ReplicaContents};
pub use placement::{BodyPlacement, ExtentPlacement};
pub use restore::RestoredPlace;
pub use settings::ObjectSettingsChange;
pub use transition::VersionTarget;

pub(super) use bodies::StoredBody;
#[cfg(test)]
pub(super) use get::decode_manifest;
pub(super) use import::adopt_checksums;
pub(super) use sloppy_bodies::queue_sloppy_body;
