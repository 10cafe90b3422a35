//! Request and response types for anti-entropy repair.

use serde::{Deserialize, Serialize};

use quorate_base::types::NodeId;

/// A command for anti-entropy repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RepairAction {
    /// Starts comparing and repairing replicas immediately.
    Start,
    /// Stops starting new repair rounds.
    Pause,
    /// Resumes repair after a pause.
    Resume,
}

/// The body of `POST /v1/repair`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RepairRequest {
    /// The action to perform.
    pub action: RepairAction,
    /// The partition to repair. By default, all partitions are repaired.
    #[serde(default)]
    pub partition: Option<u32>,
}

/// A summary of how many partitions are verified in sync.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redundancy {
    /// The number of partitions, including ranges.
    pub partitions: u32,
    /// The number of partitions whose replicas were all verified to be in sync and complete within
    /// the last `fresh_seconds`.
    pub proven: u32,
    /// The number of partitions that have never been verified across all replicas.
    pub never_proven: u32,
    /// The number of partitions whose latest verification covered only some of the replicas.
    pub short: u32,
    /// The number of rows whose data is missing on at least one replica.
    pub rows_missing: u64,
    /// The age of the oldest full verification, in seconds; `null` if a partition has never been
    /// fully verified.
    pub oldest_proof_seconds: Option<u64>,
    /// The maximum age at which a verification counts as recent, in seconds.
    pub fresh_seconds: u64,
}

/// The progress of a repair that an operator started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairRun {
    /// The start time, in milliseconds since the Unix epoch.
    pub started_unix_ms: u64,
    /// The time since the start, in seconds.
    pub elapsed_seconds: u64,
    /// The number of partitions that were verified across all replicas since this repair started.
    pub done: u32,
    /// The number of partitions that were compared since this repair started but were not fully
    /// verified, because replicas were down or data is missing.
    pub short: u32,
    /// The estimated remaining time at the current rate, in seconds; `null` until a partition is
    /// done.
    pub left_seconds: Option<u64>,
}

/// The repair status of one node. The counters reset when the node restarts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairNode {
    /// The node name.
    pub name: String,
    /// The node ID.
    pub node_id: NodeId,
    /// Whether an operator paused repair on the node.
    pub paused: bool,
    /// Whether the node is still building its Merkle trees.
    pub building: bool,
    /// The number of repair rounds in progress.
    pub rounds_under_way: u64,
    /// The number of rows that the node received from other replicas.
    pub rows_pulled: u64,
    /// The number of rows that the node sent to other replicas.
    pub rows_pushed: u64,
    /// The number of tombstones that the node purged.
    pub tombstones_purged: u64,
    /// The number of Merkle leaves whose stored hash was wrong and was corrected.
    pub leaves_corrected: u64,
    /// The total size of the repair messages that the node sent, in bytes.
    pub bytes_sent: u64,
    /// The reason why tombstones cannot be purged; `null` if purging is not blocked.
    pub purge_blocked: Option<String>,
}

/// A partition without a recent verification of all its replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnverifiedPartition {
    /// The partition number.
    pub partition: u32,
    /// The number of replicas that the latest verification covered.
    pub copies: u8,
    /// The number of replicas that the partition should have.
    pub wanted: u8,
    /// The age of the latest full verification, in seconds; `null` if there has been none.
    pub full_proof_seconds: Option<u64>,
    /// The number of rows whose data is missing on at least one replica.
    pub rows_missing: u64,
}

/// The response to `GET /v1/repair` and `POST /v1/repair`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairReport {
    /// The verification status of the replicas.
    pub redundancy: Redundancy,
    /// The interval between verifications of each partition, in seconds.
    pub interval_seconds: u64,
    /// The latest repair that an operator started; `null` if there has been none.
    pub run: Option<RepairRun>,
    /// The repair status of each node that responded, sorted by name.
    pub nodes: Vec<RepairNode>,
    /// The members that did not respond.
    pub silent: Vec<String>,
    /// The first 100 partitions that are not verified in sync.
    pub unproven: Vec<UnverifiedPartition>,
}
