//! The migration of a whole installation, which is one import for each of its buckets. Unlike a plain
//! import, it copies all versions, reads each copy back, and ends only at the operator's request.
//! `quorate_node` creates the buckets and identities, and reads directories.
//!
//! # Invariants
//! 1. A key's versions become visible together, and only if each of them could be read. Only the
//!    operator can give up an unreadable version.
//! 2. The files of a key are removed only after its copy was read back, or after a client replaced it.
//! 3. The files of a bucket are removed only after a comparison that the operator requested was clean.
//!
//! # Failure cases
//! - *A copy is interrupted.* The next one skips the versions that are stored.
//! - *A node cannot open the source's directory.* It answers 503 until everything is copied.
//! - *The source changes a key after it was copied.* The comparison reports the key.
//! - *The removal is interrupted.* The stage is stored first, so a worker repeats it.

mod changes;
mod copy;
mod directory;
mod finish;
mod leftovers;
mod record;
mod remote_versions;
mod resume;
mod scan;
mod source;
mod status;
mod survey;
mod verify;

pub use changes::{ChangeKind, ChangesPage, LaterChange};
pub use directory::{
    Directory, DirectoryOpener, Listed, Pieces, StoredObject, StoredVersion, Visit,
};
pub use finish::Losses;
pub use record::{DirectoryKind, DirectorySpec, Migration, SourceSpec, Stage};
pub use source::Source;
pub use status::{MigratedBucket, MigrationState, MigrationStatus};
pub use survey::{BucketSurvey, SurveyDepth};

pub(super) use copy::SourceCache;
pub(super) use scan::Verification;
