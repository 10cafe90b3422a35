//! Packing, which stores the bodies of many small objects in one erasure-coded extent.
//!
//! A *pack* is an ordinary erasure-coded extent. It begins with an [index] of its *members*,
//! which are object versions of one index shard, and continues with their bodies. A member's record
//! references a byte range of the pack. A member is *live* while a GET of it would read that range.
//!
//! Each node reads its job index, and packs the bodies of the rows for which it is the first live
//! replica. A write that drops a reference to a pack stores a [note](notes) in the same batch. The
//! pack collector (`gc/packs.rs`) gathers the notes of a pack and reads the rows of its members. It
//! frees a pack without live members, and *repacks* a sparse one by moving its live members out.
//!
//! # Invariants
//! 1. Packs are written only in `strong` buckets. A record changes only if it still references the
//!    body that was copied, so packing never overrides a client's write.
//! 2. Every fragment of a pack is durable before a record references the pack.
//! 3. Only the task that wrote a pack creates references to it, only for the versions in its index,
//!    and only under the pack's start time. Once the purge watermarks of all members have passed
//!    that time, the set of live members can therefore only shrink.
//! 4. A pack is freed only if two checks, one read grace period apart, find no live member. Each
//!    check first confirms those watermarks. It then reads each member by its own row key from all
//!    replicas of that row.
//! 5. Only the location of a body changes. The stored bytes are copied unchanged, so no encryption
//!    key is needed.
//! 6. No pack is written while this node is short of space.
//!
//! # Failure cases
//! - *The packer crashes before or while it updates the records.* Each member references either its
//!   old body or the pack. A note that was stored before the first update makes the collector
//!   review the pack. If that note is lost too, the orphan scan finds an unreferenced pack.
//! - *The packer stalls, and the collector frees its pack.* The fence rejects its late updates.
//! - *A client overwrites or deletes a member while it is packed.* The swap fails, and the member's
//!   range is dead from the start.
//! - *Two nodes pack the same bodies because their liveness views differ.* Each record takes one of
//!   the packs, and the collector repacks or frees the sparse results.
//! - *A split divides the members of a pack among several ranges.* The collector checks the watermark
//!   and the rows of each range. The re-encoder of each range moves only that range's members.
//! - *A body cannot be read.* The pack is written without it.
//! - *A member becomes a noncurrent version during a check.* The version's row is read after the
//!   object record, and a version never moves back.
//! - *An interrupted PUT left a copy of a member's record in the versions table.* No GET reads that
//!   copy, so it does not keep the pack alive.
//! - *The index is lost, or the pack was never completely written.* The name of the pack holds the
//!   first and last key of its members, and a scan of that interval replaces the index.
//! - *The pack's code stops matching a member's storage class.* The re-encoder repacks the member.
//! - *Too little live data remains for a pack, or the bucket is no longer `strong`.* Repacking
//!   stores each body as a replicated extent, which the packer may pack again later.
//! - *The bucket is deleted.* Its rows do not count as references.

mod batch;
mod index;
mod members;
mod metrics;
mod notes;
mod packer;
mod scan;
mod write;

pub use index::PackIndex;
pub(super) use index::member_partitions;
pub(super) use members::{PackMember, PackRef, RowVersion};
pub(super) use metrics::{DEAD_BYTES, PACKING_FAILURES, PACKS_FREED, PACKS_REPACKED};
pub(super) use notes::{PackNotes, ReviewDelays};
