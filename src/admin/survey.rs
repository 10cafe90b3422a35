//! What the admin API says for pictures: of every partition, and of the last hour.

use serde::{Deserialize, Serialize};

use crate::types::NodeId;

/// The answer to `GET /v1/ring/partitions`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionsReport {
    /// The layout that this describes.
    pub layout_version: u64,
    /// The nodes that partitions name by their places in this list.
    pub nodes: Vec<NodeId>,
    /// All partitions, in the order of the ring.
    pub partitions: Vec<PartitionInfo>,
}

/// One partition, at three copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionInfo {
    /// Its owners, in preference order.
    pub owners: Vec<usize>,
    /// Those that the plan gives it which is being carried out; absent if they are the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub goal: Option<Vec<usize>>,
    /// The age of the last proof that all its copies agree; `null` if there is none.
    pub proof_seconds: Option<u64>,
}

/// The answer to `GET /v1/traffic`: requests of clients to all nodes, S3 and key-value together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrafficReport {
    /// The time that a sample covers.
    pub step_seconds: u64,
    /// Those of the last hour in which the node that answers was running, the latest last.
    pub samples: Vec<TrafficSample>,
}

/// What the nodes that were up did in one step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrafficSample {
    /// When it was taken: milliseconds since 1970 UTC.
    pub unix_ms: u64,
    /// Requests that were answered.
    pub requests: u64,
    /// Of these, those that were refused for what they asked: 4xx.
    pub refused: u64,
    /// Those that failed: 5xx.
    pub failed: u64,
    /// Bytes of S3 bodies that came.
    pub bytes_in: u64,
    /// Bytes of objects that went.
    pub bytes_out: u64,
    /// The time within which half of the answers began, estimated from a histogram; `null` without requests.
    pub p50_seconds: Option<f64>,
    /// The same for 99 of 100.
    pub p99_seconds: Option<f64>,
}
