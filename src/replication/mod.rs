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
//! - *A gateway's clock is behind.* The replica that assigns the version picks a timestamp above
//!   that of its stored record.
//! - *A replica returns from an outage with stale data.* The read quorum overlaps the write quorum
//!   in a replica that has the newer record. That record wins the merge, and read repair updates
//!   the stale replica.
//! - *A row is corrupt on one replica.* The replica responds with `Damaged`, which does not count
//!   toward the quorum, and repairs the row from another replica.
//! - *A delayed message from an older layout arrives.* Every request carries its layout version, so
//!   the receiver can detect this.
//! - *A replica runs an older release that does not know every field of a record.* The replica
//!   stores the bytes as received. If two copies differ only in such a field, they converge on the
//!   more complete copy (see `merging`).
//!
//! A replica that missed a write catches up through hinted handoff, read repair and anti-entropy.
//! At consistency level `strong`, Paxos rounds decide the current value.

mod ballots;
mod copy;
mod repair;
mod stamps;

pub use ballots::{
    Changed, Coordinator, NewRow, Question, Resolution, Resolved, RowChange, RowDecision,
    RowToChange, Wanted, still_trusting,
};
pub use copy::companion::{
    BytesHere, Change, Companion, Guard, Incoming, Purpose, RowWrite, Verdict,
};
pub use copy::digest::Digest;
pub use copy::error::{Outcome, ReplicationError};
pub use copy::held::HeldRow;
pub use copy::hint_ledger::{HintFigures, HintLedger, HintLimits};
pub use copy::keepers::Keepers;
pub use copy::message::{REPLICA_SERVICE, ReplicaStanding, Shown, Want};
pub use copy::rebuilt::Progress;
pub use copy::regime::{Regime, era_of};
pub use copy::replica::{HYBRID_TIME_KEY, Replica, ReplicaParts, Watcher};
pub(crate) use copy::revision::{LocalRow, Revision};
pub use copy::site::{CLOCK_DRIFT_MAX, Site};
pub use copy::standing::{OwnStanding, OwnStandings};
pub use copy::stored::leaf_key;
pub use copy::table::{InlineFacts, Record, RowKey, TableId, Tables};
pub use copy::tenures::{EVERYBODY, Tenures};
pub use copy::version::{Order, Version};
pub use copy::votes::decided::{FullCopyRows, Undecided};
pub use repair::antientropy::{
    Command, CopiesInUse, Inventory, Met, NodeRepair, PartitionRedundancy, Proof, Proven,
    REPAIR_SERVICE, RedundancySummary, Repair, RepairSettings,
};
pub use repair::hints::{BytesPusher, Hints};
pub use stamps::level::{Level, ParseLevelError, Served};
pub use stamps::message::COORDINATE_SERVICE;
pub use stamps::plan::{PeerView, ReplicaPlan};
pub use stamps::tally::{Decision, ReadDecision, ReadTally, WriteAnswer, WriteTally};
pub use stamps::turns::Turns;
pub use stamps::{
    Answered, Cargo, CoordinatorParts, HeldBy, NewWrite, Patience, ReadReceipt, Refused, ScanEntry,
    ScanPage, ScanQuery, Spreading, Stamps, WriteReceipt,
};

#[cfg(test)]
#[path = "../../tests/fuzz/replication.rs"]
mod fuzz;
