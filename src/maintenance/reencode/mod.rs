//! The background job that re-encodes stored bodies to match the current form of their storage
//! class. A form is either replication or a specific erasure code.
//!
//! The job works on scan ranges, and this module calls each of them a
//! shard. A split replaces a scan range with new ones, which are counted from the start.
//!
//! The first live replica of each shard is responsible for that shard. The job counts the
//! shard's bodies that differ from the policy, rewrites them, and counts
//! again.
//! It finds those bodies in the job index. Only a shrinking plan makes it scan the
//! records, because the plan must not depend on the index.
//!
//! A *shrinking plan* is a membership change that shortens the preference lists by removing nodes.
//! An extent is *too wide* if it has more fragments than storage nodes would remain. The plan waits
//! until every shard is *cleared*, which means that it is known to hold no such extent.
//!
//! # Invariants
//! 1. A record references a new extent only after every replica or fragment of that extent is
//!    durable, and only if the record still references the body that was copied. The old extents
//!    are garbage collected like those of an overwritten object.
//! 2. Only the location of the body changes. The stored bytes are copied unchanged, so no
//!    encryption key is needed.
//! 3. A rewrite never overrides a client's write. It uses Paxos in strong buckets, and a
//!    [revision](quorate_cluster::tables::QuorumCoordinator::revise) elsewhere.
//! 4. A shard is cleared for a shrinking plan only if a complete count finds that none of its
//!    extents is too wide. That count must start after all requests that could still commit an
//!    extent that is too wide have ended.
//!
//! # Failure cases
//! - *A node crashes.* All progress is stored in the records. Unreferenced extents are collected as
//!   orphans.
//! - *Two nodes rewrite one body because their liveness views differ.* One rewrite wins, and the
//!   extents of the other are garbage collected.
//! - *A body moves during a count.* Bodies move from uploads to current objects to noncurrent
//!   versions, and the count visits the tables in that order.
//! - *A PUT starts before a plan and ends after the count.* Before the PUT commits, the writer
//!   falls back to replication for each extent whose code no longer fits.
//! - *A body is packed.* It moves to a new pack together with its neighbours.
//! - *A body cannot be read.* The job retries with backoff and reports the key. The body blocks a
//!   shrinking plan unless all remaining nodes confirm that too few fragments exist to reconstruct
//!   it.

mod manifests;
mod membership;
mod packs;
mod progress;
mod protection;
mod rewrite;
mod scan;
mod schedule;
mod suspects;
mod worker;

pub use membership::PlanReencoder;
