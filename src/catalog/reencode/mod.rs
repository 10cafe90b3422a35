//! The background job that brings stored bodies to the form that their storage class has now.
//!
//! The first live replica of each index shard is responsible for it. The job counts the bodies of the shard that differ
//! from the [policy](super::encoding_policy), rewrites them, and counts again. It checks a shard when the node starts,
//! when the policy changes, when a record with a mismatching extent arrives, and once a day.
//!
//! # Invariants
//! 1. A record names a new extent only after every replica or fragment of that extent is durable, and only if the record
//!    still names the body that was copied. The old extents are collected like those of an overwritten object.
//! 2. Only the location of the body changes. The stored bytes are copied as they are, so no key is needed.
//! 3. A rewrite never overrides a client's write: Paxos decides it in strong buckets, and elsewhere it is a
//!    [revision](crate::replication::Stamps::revise).
//! 4. A shard is cleared for a shrinking plan only by a complete count that found nothing too wide, and that began after
//!    all requests had ended that could still commit such a body.
//!
//! # Failures
//! - *A node crashes.* The records hold all progress. Extents that no record names are collected as orphans.
//! - *Two nodes rewrite one body,* because they see different nodes alive. One rewrite wins, and the extents of the other
//!   are collected.
//! - *A body moves during a count.* Bodies move from uploads to current objects to old versions, and the count visits the
//!   tables in that order.
//! - *A PUT that began before a plan ends after the count.* The writer stores extents that no longer fit as replicas
//!   before the PUT commits.
//! - *A body cannot be read.* The job retries with backoff and reports the key. The body blocks a shrinking plan unless
//!   all remaining nodes confirm that too few fragments exist to reconstruct it.

mod progress;
mod rewrite;
mod scan;
mod schedule;
mod worker;
