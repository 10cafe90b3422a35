//! The job that fills a bucket from an [archive](crate::archive). It copies the items that the bucket lacks,
//! and then compares all of them, with their data.
//!
//! # Invariants
//! 1. A bucket has its settings before its first item. The job writes below the S3 API, so it lifts nothing.
//! 2. A client's write wins, unless the operator has forced a restore in place. It counts as a difference.
//! 3. The versions of a key become visible together.
//! 4. A job without differences has read every item back.
//!
//! # Failure cases
//! - *The node dies.* The next live member continues from the stored position. Every write can be repeated.
//! - *The provider is unreachable.* The job reports that and waits. The other jobs take their turns.
//! - *A file is damaged.* Its items are differences, and all others are restored.

mod expiry;
mod job;
mod pass;
mod start;
mod store;
mod worker;

pub use expiry::{Expiry, ExpiryPreview};
pub use job::{RestoreMode, RestoreState, RestoreStatus, cancel_restore, restore_statuses};
pub use start::{PreparedRestore, RestoreBackupRequest, RestoredBucket};
pub use worker::restore_worker;
