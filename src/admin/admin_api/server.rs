//! API types for a server that runs one node for each of its disks.

use serde::{Deserialize, Serialize};

/// The disks of one server, as its supervisor sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerReport {
    /// The server's name.
    pub name: String,
    /// The disks in the order of their numbers, followed by the unused directories.
    pub disks: Vec<ServerDisk>,
}

/// One disk of a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerDisk {
    /// The disk's directory.
    pub path: String,
    /// The name of the disk's node; empty for an unused directory.
    pub node: String,
    /// The state of the disk and its node.
    pub state: ServerDiskState,
    /// The cause of the state; empty if the disk is ready.
    pub reason: String,
    /// The number of times that the node has exited since the server started.
    pub restarts: u32,
    /// The directory of another disk on the same file system, if there is one.
    pub shares_device_with: Option<String>,
}

/// The state of one disk of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerDiskState {
    /// The node serves requests.
    Ready,
    /// The node is starting.
    Starting,
    /// The node runs, but is not a member of the cluster.
    Waiting,
    /// The node is a member and its disk works, but it is not ready.
    Unready,
    /// The disk or its node does not respond.
    Hung,
    /// The disk returns errors, or its node cannot start.
    Failed,
    /// The directory does not exist.
    Missing,
    /// The disk is not mounted, or was erased or exchanged.
    Empty,
    /// The directory holds other data, such as a disk of another server.
    Foreign,
    /// The directory is configured, but was never added or has been retired.
    Unused,
}

impl ServerDiskState {
    /// Returns the name that JSON and tables use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Waiting => "waiting",
            Self::Unready => "unready",
            Self::Hung => "hung",
            Self::Failed => "failed",
            Self::Missing => "missing",
            Self::Empty => "empty",
            Self::Foreign => "foreign",
            Self::Unused => "unused",
        }
    }
}

/// The body of `POST /v1/server/disks`. Each value is the absolute path of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServerDiskChange {
    /// Rebuilds the disk that was at this directory, which must now be empty.
    Replace(String),
    /// Starts a node on this empty directory. The node waits to be added to the cluster.
    Add(String),
    /// Stops using this disk permanently. Its node must not be a member of the cluster.
    Forget(String),
}
