//! The migration of a whole installation, which is one import for each of its buckets, and ends only at
//! the operator's request. `quorate_migration` creates the buckets and identities, and reads directories.
//!
//! # Invariants
//! 1. The files of a key are removed only after its copy was read back, or after a client replaced it.
//! 2. The files of a bucket are removed only after a comparison that the operator requested was clean.
//!
//! # Failure cases
//! - *A node cannot open the source's directory.* It answers 503 until everything is copied.
//! - *The removal is interrupted.* The stage is stored first, so a worker repeats it.

mod changes;
mod finish;
mod record;
mod status;
mod survey;

pub use super::directory::{
    Directory, DirectoryOpener, DriveLosses, Leftovers, Listed, Pieces, Removal, StoredObject,
    StoredVersion, Visit,
};
pub use super::error::LossKind;
pub use super::source::Source;
pub use changes::{ChangeKind, ChangesPage, LaterChange};
pub use record::{
    DirectoryKind, DirectorySpec, Migration, SourceSpec, Stage, UNREADABLE, UNRECORDED,
};
pub use status::{MigratedBucket, MigrationState, MigrationStatus};
pub use survey::{BucketSurvey, SurveyDepth};
