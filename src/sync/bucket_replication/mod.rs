//! Bucket replication: asynchronous copies of a bucket's objects on another S3 endpoint.
//!
//! The outbox in `catalog/` records each change together with the write, and the dispatcher calls
//! the [`Replicator`] to apply the change at the destination. Another Quorate cluster receives exact
//! replicas (`exact/`), and any other endpoint receives plain S3 requests (`plain/`). The backfill
//! queues objects that are older than a rule, and a verification compares both sides.
//!
//! # Invariants
//! 1. After each delivery, the current object at the destination equals the current object at the
//!    source.

mod backfill;
mod differences;
mod entry_coverage;
mod entry_line;
pub mod exact;
mod incarnation;
mod listing_cursor;
mod metrics;
mod plain;
mod plain_copies;
mod rejections;
mod replicator;
mod reports;
mod saved_body;
mod status;
mod target_damage;
mod upload_probe;
mod verification;
mod witness;

pub use backfill::{BackfillProgress, backfill_worker};
pub use differences::describe_differences;
pub(crate) use listing_cursor::ListingCursor;
pub(crate) use plain::{is_irregular_key, lacks_tagging};
pub use rejections::describe_rejections;
pub use replicator::Replicator;
pub use reports::{
    ReplicaComparison, ReplicaDifference, ReplicaMismatch, ReplicaVerification,
    ReplicationCondition, ReplicationMode, ReplicationReport, ReplicationState, ResyncRequest,
    VerifyReplicasRequest,
};
pub(crate) use saved_body::SavedBody;
pub use status::ReplicatorError;
pub use target_damage::recorded_damage;
