//! API types for confirming a node's time.

use serde::{Deserialize, Serialize};

/// A request to trust the system clock of the responding node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConfirmTimeRequest {
    /// The current time according to the caller, in milliseconds since the Unix epoch. The request
    /// is rejected if the node's system clock differs by more than a minute.
    pub now_unix_ms: u64,
    /// The consent to deleting everything that has expired by that time. Without it, the request
    /// is rejected with an error that shows the time.
    #[serde(default)]
    pub force: bool,
}

/// The time of the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeReport {
    /// The node's name.
    pub node: String,
    /// The node's cluster time, in milliseconds since the Unix epoch.
    pub now_unix_ms: u64,
}
