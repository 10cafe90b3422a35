//! The job that fills a bucket from a *source*, or *origin*, while clients already use the bucket. An
//! import takes the current objects of one S3 bucket. A [migration] runs one job for each bucket of an
//! installation, and takes all versions.
//!
//! A job is a subscription of the bucket. While the subscription exists, the catalog consults the
//! [`Importer`] about every key that was neither copied, written nor deleted. A background scan counts
//! the source, copies the remaining keys, reads each copy back, and compares both sides.
//!
//! # Invariants
//! 1. A client's write or deletion always wins over the origin's object. The outbox retains
//!    deletions until the import ends.
//! 2. A key is reported as missing only if the origin has confirmed that it does not have the key.
//! 3. A copy is committed only if its length and checksums match, and its bytes yield its ETag or were
//!    read twice.
//! 4. A key's versions become visible together, with all attributes. Only the operator can give up a
//!    version or an attribute.
//! 5. A job ends only after a pass has compared every key and found nothing to do. The pass does not
//!    depend on the order in which the origin lists.
//! 6. An object that a client has read is kept, even if the origin does not list it. If the origin may
//!    hide keys, only the operator ends the import.
//!
//! # Failure cases
//! - *The origin is unreachable.* Requests that need it fail with 503. Other requests are served.
//! - *The scanning node dies.* The next live member resumes from the stored position, and skips the
//!   versions that are stored.
//! - *Two nodes scan or copy the same key.* One copy is committed, and the other is collected.
//! - *The origin changes a key after it was copied.* The comparison reports the key, and the import
//!   does not end until the operator has resolved it.
//! - *A node dies while it ends the import.* The outcome is stored first, so the next scanning node
//!   removes the subscription.

mod body;
mod control;
mod copier;
mod directory;
mod error;
mod importer;
mod leftovers;
mod listing;
mod locks;
mod metrics;
pub mod migration;
mod pass;
mod progress;
mod remote;
mod remote_versions;
mod resume;
mod scan;
mod scheduler;
mod settle;
mod source;
mod unlisted;
mod verification;
mod verify;

pub use control::{CancelReport, ImportLoss};
pub use error::ImportError;
pub use importer::Importer;
pub use progress::{ImportOptions, ImportPhase, ImportProblem, ImportStatus, PassCounts};
pub use remote::{importer_agent, with_attributes};
