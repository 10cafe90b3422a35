//! Response types for the console's charts: the partition map and the traffic of the last hour.

use serde::{Deserialize, Serialize};

/// The placement of one range, or of one ring partition at replication factor 3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionInfo {
    /// The current replicas in preference order, as indexes into `nodes`.
    pub owners: Vec<usize>,
    /// The replicas that the partition will have after the current membership change, as indexes
    /// into `nodes`; omitted if they equal `owners`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub goal: Option<Vec<usize>>,
    /// The time since all replicas were last verified in sync, in seconds; `null` if they never
    /// were.
    pub proof_seconds: Option<u64>,
}

/// The response to `GET /v1/traffic`: combined statistics of the S3 and key-value requests on all
/// nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrafficReport {
    /// The interval that each sample covers, in seconds.
    pub step_seconds: u64,
    /// The samples of the last hour, oldest first. There are no samples for periods in which the
    /// responding node was not running.
    pub samples: Vec<TrafficSample>,
}

/// The client traffic during one interval, summed over the nodes that were up.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrafficSample {
    /// The time of the sample, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The number of requests that received a response.
    pub requests: u64,
    /// The number of requests that were rejected with a 4xx status.
    pub refused: u64,
    /// The number of requests that failed with a 5xx status.
    pub failed: u64,
    /// The bytes received in S3 request bodies.
    pub bytes_in: u64,
    /// The bytes of object data sent to clients.
    pub bytes_out: u64,
    /// The median latency until the response starts, in seconds, estimated from a histogram; `null`
    /// if there were no requests.
    pub p50_seconds: Option<f64>,
    /// The p99 latency until the response starts, in seconds, estimated from a histogram; `null` if
    /// there were no requests.
    pub p99_seconds: Option<f64>,
}
