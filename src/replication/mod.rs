//! Replicated tables, and requests over the owners of their rows (Dynamo §4.5, §4.6).
//!
//! In layers, each of which knows only those before it: one node's copy (`copy`), a request over the owners by stamps
//! (`stamps`) and by rounds of ballots (`ballots`), and what brings owners together that have parted (`repair`).
//!
//! # Invariants
//! 1. An acknowledged write is on stable storage on the owners that its level asks for (I1).
//! 2. Absence is answered by a quorum only; "cannot read" is never "not there" (I9).
//! 3. Replicas that have merged the same writes, in whatever order, hold the same record (I3).
//!
//! # What can go wrong, and what answers it
//! - *An owner dies after it took a write, before it answered.* Its answer counts as uncertain;
//!   the write is acknowledged only if others make the quorum, else it is `unknown`.
//! - *Two gateways write one key at once.* Owners mint, each under its own lock, so both writes
//!   have dots and stamps; every replica keeps the greater stamp, whatever the order of arrival.
//! - *A gateway's clock is behind.* The minting owner stamps above the record that it holds.
//! - *An owner was down and comes back stale.* A read quorum meets the write quorum in an owner
//!   that has the newer record; the merge wins and repairs the stale one.
//! - *A replica's row is damaged.* It answers `Damaged`, which counts as no answer, and mends it
//!   with another owner's copy.
//! - *A late message of an older layout arrives.* Requests carry the layout's version.
//! - *An owner is of an older release, and does not know all fields of a record.* It keeps the bytes that came,
//!   and copies that differ by such a field agree on the fuller one: see `merging`.
//!
//! An owner that missed a write is brought up by its hint, by reads of that key, and by anti-entropy. At
//! level `strong` rounds of ballots decide what stands.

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
