//! Exact replicas: reading the state that another cluster must receive, and applying such a state
//! idempotently and in any order. `docs/internals/replication.md` describes the design.
//!
//! An unversioned key keeps the object or the deletion with the greatest stamp. The versions of a
//! key form a union, which is ordered by their names.
//!
//! # Invariants
//! 1. Every decision is made inside the Paxos round that writes its result.
//! 2. A replica of a version is stored in its own row before the object record refers to it.
//! 3. A received deletion leaves a tombstone even if the object is unknown, and the tombstone stays
//!    until the other sites have the deletion.
//! 4. A write that could restore an object starts at the sender's ticket, so the replicas reject it
//!    once a later tombstone may have been purged.
//!
//! # Failure cases
//! - *The receiver crashes after it stored a version's row.* The sender repeats the change, which
//!   links the row. In a bucket with copies, the dispatcher also links it, because the sender may be
//!   lost. Garbage collection counts the row as a reference in the meantime.
//! - *The current version is deleted while an older replica is linked.* The link rewrites the object
//!   record, so the deletion searches again for the newest remaining version.
//! - *A version is deleted while it is linked.* The link is followed by the step that finishes an
//!   interrupted deletion.
//! - *A transfer in chunks is interrupted.* The chunks are the parts of an upload, which the next
//!   attempt finds by its ID.

mod admission;
mod change;
mod conflict;
mod data;
mod data_check;
mod deletion;
mod digests;
mod healing;
mod merge;
mod metadata;
mod outgoing;
mod pending_link;
mod receiver;
mod set_aside;
mod staging;
mod unversioned;
mod versioned;
mod withdrawal;

pub use admission::{ReplicaRights, ReplicaSender};

pub use change::{ReplicaChange, ReplicaError, ReplicaOutcome, SourceEncryption, SourceObject};
pub use data::ReplicaData;
pub use data_check::{CheckDepth, DamagedBody, DataCursor, DataPage, DataQuery};
pub use digests::{
    DigestPage, DigestQuery, DigestScope, INSPECTED_VERSIONS_MAX, Leaves, VersionCoordinate,
    VersionDigest, VersionStatus,
};
pub use healing::{FETCHED_BYTES, ReadCheck};
pub use outgoing::OutgoingReplica;
pub use receiver::ReplicaReceiver;
pub use staging::{StagedReplica, is_staging_upload};
