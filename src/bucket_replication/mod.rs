//! Bucket replication: asynchronous copies of a bucket's objects on another S3 endpoint.
//!
//! The outbox in `catalog/` records each change together with the write, and its dispatcher calls
//! this module to apply the change at the destination.

mod backfill;
pub mod exact;
mod metrics;

pub use backfill::{BackfillProgress, backfill_worker};
