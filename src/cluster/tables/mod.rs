//! Replicated tables, and the coordination of requests across the replicas of a row (Dynamo §4.5,
//! §4.6).
//!
//! The module has four layers, and each layer depends only on those listed before it:
//! - `replica` stores this node's local replica.
//! - `quorum` coordinates last-write-wins reads and writes.
//! - `paxos` coordinates linearizable operations with CASPaxos.
//! - `repair` makes diverged replicas converge.
//!
//! # Invariants
//! 1. An acknowledged write is on stable storage on as many replicas as its consistency level
//!    requires (I1).
//! 2. Only a quorum can report a row as absent. A failed read is never reported as "not found"
//!    (I9).
//! 3. Replicas that have merged the same writes hold the same record, regardless of the merge order
//!    (I3).
//!
//! # Failure handling
//! - *A replica crashes after it stores a write but before it responds.* The coordinator counts
//!   that replica as uncertain. The write is acknowledged only if the other replicas form a quorum.
//!   Otherwise its outcome is `unknown`.
//! - *Two gateways write the same key concurrently.* A replica assigns each write its version under
//!   the row lock, so both writes have a dot and an HLC timestamp. Every replica keeps the write
//!   with the greater timestamp, regardless of arrival order.
//! - *A gateway's clock is behind.* The replica that assigns the version picks a timestamp that is
//!   later than the timestamp of its stored record.
//! - *A replica returns from an outage with stale data.* The read quorum overlaps the write quorum
//!   in a replica that has the newer record. That record wins the merge, and read repair updates
//!   the stale replica.
//! - *A row is corrupt on one replica.* The replica responds with `Damaged`, which does not count
//!   toward the quorum, and repairs the row from another replica.
//! - *A delayed message from an older layout arrives.* Every request carries its layout version, so
//!   the receiver can detect this.
//! - *A replica runs an older release that does not know every field of a record.* The replica
//!   stores the bytes as received. If two copies differ only in such a field, they converge on the
//!   more complete copy (see `replica/merge.rs`).
//!
//! A replica that missed a write catches up through hinted handoff, read repair and anti-entropy.
//! At consistency level `strong`, Paxos rounds decide the current value.

mod paxos;
mod quorum;
mod repair;
mod replica;

pub use paxos::VOTER_SYNC_AGE_MAX;
pub use paxos::{
    ChangeOutcome, Coordinator, NewRow, OperationKind, PaxosOperation, PaxosReceipt, Resolution,
    RowChange, RowDecision, RowToChange, TURN_SERVICE, max_registry_staleness,
};
pub use quorum::ScanGaps;
pub use quorum::inspect::RowCopies;
pub use quorum::level::{Level, ParseLevelError, ServiceLevel};
pub use quorum::plan::{PeerView, ReplicaPlan};
pub use quorum::row_batch::RowBatch;
pub use quorum::row_locks::RowLocks;
pub use quorum::stored_values::StoredValues;
pub use quorum::tally::{ReadDecision, ReadTally, WriteAnswer, WriteDecision, WriteTally};
pub use quorum::{
    CoordinatorParts, Fanout, HeldBy, NewWrite, Payload, QuorumCoordinator, QuorumFailure,
    ReadReceipt, ScanEntry, ScanPage, ScanQuery, Timeouts, WriteReceipt, WriteResponse,
};
pub use repair::anti_entropy::{BucketView, SloppyBuckets};
pub use repair::anti_entropy::{
    ExchangeSummary, Inventory, NodeRepairStatus, OperatorCommand, PartitionRedundancy,
    REPAIR_SERVICE, RedundancySummary, Repair, RepairBacklog, RepairSettings,
    ReplicationFactorRange, Verification, VerificationState,
};
pub use repair::hints::{ExtentPusher, Hints};
pub use replica::catch_up::{CatchUpState, METADATA_PARTITION, had_caught_up};
pub use replica::damage::LossRecorder;
pub use replica::digest::Digest;
pub use replica::error::{Outcome, ReplicationError};
pub use replica::hint_ledger::{HintLedger, HintLimits, HintStats};
pub use replica::hooks::{
    Change, DataPresence, Guard, IncomingWrite, RowWrite, Verdict, WriteHook, WritePurpose,
};
pub use replica::key_intervals::{KeyIntervals, scan_ranges};
pub use replica::last_keys::LastKeys;
pub use replica::local::{HYBRID_TIME_KEY, Replica, ReplicaParts, Watcher};
pub use replica::message::{QuorumStatus, REPLICA_SERVICE, ReadDetail, ScanVisibility};
pub use replica::mode::{ReplicationMode, era_of};
pub use replica::node_context::{CLOCK_DRIFT_MAX, NodeContext};
pub use replica::read::RowContents;
pub use replica::rebuild::RebuildProgress;
pub use replica::replica_set::ReplicaSet;
pub use replica::revision::{LocalRow, Revision};
pub use replica::row_format::{leaf_key, record_in};
pub use replica::row_key::RowKey;
pub use replica::status::{LocalStatus, PartitionStatus};
pub use replica::table::{InlineInfo, Record, TableId, Tables};
pub use replica::version::{Version, VersionOrder};
pub use replica::votes::learner::{TableSnapshot, UndecidedRows};
pub use replica::watermarks::stored_watermark;

#[cfg(test)]
#[path = "../../../tests/fuzz/replication.rs"]
mod fuzz;
