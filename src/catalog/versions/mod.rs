//! Object versioning, which is available in strong buckets (S3 user guide, "Using S3 Versioning").
//!
//! A key's object record stores its current version in full. Noncurrent versions are rows of the
//! `versions` table, with the same routing key, sorted newest first. A write that changes the
//! current version updates the object record, and a write that changes a noncurrent version updates
//! that version's row. Each update is a Paxos round.
//!
//! # Invariants
//! 1. *Store, then swap.* A version's row is on a majority of the replicas before the version
//!    leaves the object record. The object record is replaced only if it still matches the stored
//!    copy.
//! 2. A version moves from the object record to its own row once, and never moves back. If such a
//!    version becomes current again, the object record points to its row
//!    (`VersionLocation::OwnRow`). A version's tags and locks are therefore updated in only one
//!    place at a time.
//! 3. A key without an object record, or with a tombstone, has no versions. The object records
//!    alone determine whether a bucket is empty.
//! 4. At most one version has the ID `null`: either the current version, or the version that the
//!    object record identifies as `null`.
//! 5. The current version is the newest one that is not withdrawn. Any other row above it is either
//!    withdrawn, or was received and has yet to be linked.
//!
//! # Failure cases
//! - *Two PUTs race.* Both store identical copies of the current version, and one of them swaps the
//!   object record. The other PUT finds that the record has changed and retries with the new
//!   record. Both PUTs become versions.
//! - *A slow PUT stores a version that has since been deleted or changed.* Each version row records
//!   the write that it was copied from. Only a copy of a later write can replace the row. A deleted
//!   version leaves a tombstone. After tombstones are purged, writes that started earlier are
//!   rejected.
//! - *The current version is deleted.* The deletion first writes a tombstone to the version's row.
//!   The tombstone identifies the write of the object record that it applies to. The deletion then
//!   points the object record to the newest remaining row. If the deletion is interrupted between
//!   these steps, the object record is unchanged, and the next deletion or read that encounters the
//!   tombstone finishes the work. If the object record was changed in the meantime, for example by
//!   a legal hold, the tombstone has no effect.
//! - *A version is deleted just as it becomes current.* The deleting request checks the object
//!   record afterwards and corrects it before responding.
//! - *A lock is set while the version is being deleted.* Both requests update the same record, so
//!   Paxos orders them.
//! - *A gateway crashes after writing the object record but before responding.* The next read
//!   settles the outcome, as for any object in a strong bucket.
//! - *A `null` version is replaced, and its row remains.* The object record no longer references
//!   the row, so clients never see it, and the collector deletes it.
//! - *An object with many versions is overwritten.* The write touches one version row and the
//!   object record, regardless of the number of versions.

mod absent;
mod add;
mod amend;
mod cursor;
mod exposure;
mod fence;
mod find;
mod list;
mod remove;
mod rows;

pub use add::OutgoingVersion;
pub use amend::ChangeLock;
pub use cursor::VersionCursor;
pub use find::minus_clock_skew;
pub use list::{ListVersions, ListedVersion, VersionEntry, VersionsPage};
pub use remove::{DeletionRequest, DeletionResult};
pub use rows::{VersionUpdate, version_row};

pub(super) use amend::UpdateObjectFn;
pub(super) use find::{FoundVersion, earliest_version_time};
