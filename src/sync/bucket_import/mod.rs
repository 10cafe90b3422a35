//! Import of a bucket from another S3 endpoint, its *origin*, while clients already use the bucket.
//!
//! An import is a subscription of the bucket. While the subscription exists, the catalog consults
//! the [`Importer`] about every key that was neither copied, written nor deleted. A background scan
//! copies the remaining objects, and then compares both sides until it finds nothing to copy. It
//! then removes the subscription.
//!
//! # Invariants
//! 1. A client's write or deletion always wins over the origin's object. The outbox retains
//!    deletions until the import ends.
//! 2. A key is reported as missing only if the origin has confirmed that it does not have the key.
//! 3. A copy is committed only after its length and all digests that the origin offers match.
//! 4. An import ends by itself only after a complete pass over the origin has found every key
//!    settled. The pass does not depend on the order in which the origin lists.
//! 5. An object that a client has read is kept, even if the origin does not list it.
//! 6. Once MinIO is seen to hide a key, the import ends only at the request of the operator.
//!
//! # Failure cases
//! - *The origin is unreachable.* Requests that need it fail with 503. Other requests are served.
//! - *The scanning node dies.* The next live member resumes from the stored position.
//! - *Two nodes scan or copy the same key.* One copy is committed, and the other is collected.
//! - *The origin is written after a key was copied.* The comparison reports the key, and the import
//!   does not end until the operator has resolved it.
//! - *A node dies while it ends the import.* The outcome is stored first, so the next scanning node
//!   removes the subscription.

mod body;
mod control;
mod error;
mod importer;
mod listing;
mod locks;
mod metrics;
pub mod migration;
mod pass;
mod progress;
mod remote;
mod scan;
mod unlisted;

pub use control::{CancelReport, ImportLoss};
pub use error::ImportError;
pub use importer::Importer;
pub use progress::{ImportOptions, ImportPhase, ImportProblem, ImportStatus, PassCounts};
pub use remote::{importer_agent, stored_headers};
