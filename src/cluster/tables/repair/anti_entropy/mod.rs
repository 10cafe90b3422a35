//! Anti-entropy with Merkle trees (Dynamo §4.7). Replicas compare their data, transfer the
//! differences, and verify that they are in sync. An *exchange* synchronizes two replicas of a
//! partition. In a *repair round*, one replica is the [`hub`] and runs exchanges with all others.
//! A [`comparison`] of digests finds the partitions that need a round before their routine one.
//!
//! # Invariants
//! 1. A partition is verified as of time T only if every pair of its replicas was synchronized by
//!    exchanges that started after T, directly or through the hub. The exchanges must cover both
//!    directions, every table, and the object data. A purge requires only the rows to be in sync,
//!    because object data may be permanently lost.
//! 2. An exchange merges records like any other write. It erases a row only if the peer is known to
//!    have purged it.
//! 3. Two replicas that are in sync exchange one small message in each direction, regardless of how
//!    much data they hold.
//! 4. Each Merkle leaf always equals the sum of its rows, because both change in the same batch. If
//!    a leaf is found to be wrong, the difference is added to it, which is correct even with
//!    concurrent writes.
//!
//! # Failure handling
//! - *Rows change during an exchange.* A verification applies to its start time, and each side
//!   reads its leaves after that time. Later repair rounds cover later writes.
//! - *A replica crashes during an exchange.* Records that were merged stay merged. The exchange is
//!   incomplete, so the round verifies fewer replicas and is retried with exponential backoff.
//! - *The leaves differ but the rows do not.* Either a write was in flight when one side read its
//!   leaves, or a sum is wrong. If the leaf has not been written since it was read, both sides
//!   recompute it. A leaf that is written constantly is recomputed when it becomes idle, and until
//!   then every exchange compares its rows.
//! - *Both sides have the same wrong leaves.* Each node checks its leaves and indexes against its
//!   rows in a slow cycle (see [`maintenance`]).
//! - *The journal lacks a differing row.* The row's leaf still differs after the listed rows are
//!   subtracted, so both sides scan the partition (see [`journal_search`]).
//! - *A disk was written by a release without Merkle leaves.* The marker that records a completed
//!   build of the leaves is then missing, so the node computes all leaves and rejects exchanges
//!   until it has finished.
//! - *A row's data is missing on both replicas.* Their roots match, but each replica also counts
//!   such rows, and a partition with any such row is not verified.
//! - *A local row is corrupt.* The row is skipped and the exchange is incomplete. The peer's copy
//!   replaces the row if their digests differ.
//! - *Millions of rows differ.* Keys are sent in pages and records in batches of 1 MiB. Each batch
//!   is followed by the pause that the busier side requests.
//! - *Two nodes both drive a repair round.* This is harmless, because merges are idempotent and the
//!   later verification wins.
//! - *A peer purges during an exchange.* The other replica adopts the watermark that the peer had
//!   at the start, because rows purged after that were not compared.
//! - *A clock was ahead and is corrected.* A verification dated in the future is ignored. The
//!   partition is due immediately, and any other verification replaces the future one.
//! - *The layout changes during a round.* Messages carry the layout version, so the round ends.
//! - *A peer sends rows of another partition, or invalid data.* They are rejected. Each record is
//!   validated like a client write.

mod announcement;
mod backlog;
mod bucket_view;
mod catch_up;
mod comparison;
mod debts;
mod diff;
mod fence;
mod handoff;
mod hub;
mod index_check;
mod initiator;
mod inventory;
mod journal_expiry;
mod journal_search;
mod local;
mod maintenance;
mod message;
mod metrics;
mod open_exchanges;
mod priority;
mod purge;
mod purge_demand;
mod rebuild_leaves;
mod recovery;
mod responder;
mod root_cache;
mod round;
mod sample;
mod scheduler;
mod service;
mod sources;
mod stale_leaves;
mod tree_summary;
mod verification;

pub use backlog::RepairBacklog;
pub use bucket_view::{BucketView, SloppyBuckets};
pub use inventory::{Inventory, NodeRepairStatus, PartitionRedundancy, RedundancySummary};
pub use message::{ExchangeSummary, OperatorCommand, REPAIR_SERVICE};
pub use service::{Repair, RepairSettings, ReplicationFactorRange};
pub use verification::{Verification, VerificationState};

#[cfg(test)]
#[path = "../../../../../tests/fuzz/anti_entropy.rs"]
mod fuzz;
