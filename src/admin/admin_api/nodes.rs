//! API types for the maintenance of members.

use serde::{Deserialize, Serialize};

/// The body of `POST /v1/nodes/{name}/maintenance`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MaintenanceRequest {
    /// The length of the maintenance period from now, in seconds and at most 30 days. 0 ends the
    /// period.
    pub seconds: u64,
}

/// The members that would stop together. Without `nodes` and `zone`, the request refers to the node
/// that receives it, with all other disks of its server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StopRequest {
    /// The names or IDs of members, or the names of servers.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// A zone whose members would all stop.
    #[serde(default)]
    pub zone: Option<String>,
    /// The buckets whose outage is acceptable.
    #[serde(default)]
    pub ignored_buckets: Vec<String>,
}

/// The result of a check before stopping members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopReport {
    /// Whether the members may stop now.
    pub is_ok: bool,
    /// The names of the members that were checked.
    pub nodes: Vec<String>,
    /// The reasons why the members must not stop.
    pub obstacles: Vec<StopObstacle>,
}

/// A reason why members must not stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopObstacle {
    /// A stable code, such as `BUCKETS_UNAVAILABLE`.
    pub code: String,
    /// A description for operators.
    pub summary: String,
    /// The suggested next step.
    pub next: String,
    /// Whether the obstacle would remain even if all other members were healthy.
    pub is_permanent: bool,
    /// The names of all buckets in which requests would fail.
    pub buckets: Vec<String>,
}
