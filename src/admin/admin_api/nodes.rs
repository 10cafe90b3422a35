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
