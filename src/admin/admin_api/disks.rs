//! API types for the disks of the node that receives the request.

use serde::{Deserialize, Serialize};

use quorate_base::types::{ByteCount, DiskId};
use quorate_store::DiskCondition;

/// The body of `POST /v1/disks`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskChange {
    /// Moves the data on a disk to the node's other disks. The value is the disk's directory or ID.
    Retire(String),
    /// Cancels the retirement of a disk. The value is the disk's directory or ID.
    Keep(String),
    /// Starts using the empty disk that is mounted at this directory, and abandons the disk that
    /// was there before.
    Replace(String),
}

/// The disks of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisksReport {
    /// The node name.
    pub node: String,
    /// The node's capacity.
    pub capacity: ByteCount,
    /// Whether the node rejects new data once it reaches its capacity.
    pub capacity_is_limit: bool,
    /// The total size of the disks that accept new data.
    pub total: ByteCount,
    /// The node's disks and any configured directories that contain no disk, sorted by directory.
    pub disks: Vec<DiskInfo>,
}

/// One disk of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskInfo {
    /// The disk's current or last known directory.
    pub folder: String,
    /// The disk ID; `null` if the directory is unused.
    pub id: Option<DiskId>,
    /// The state of the disk.
    pub state: DiskCondition,
    /// The reason why the disk is unusable; `null` if it is usable.
    pub reason: Option<String>,
    /// The recommended action; `null` if none is needed.
    pub next: Option<String>,
    /// The size of the disk's file system, without the free blocks that it reserves for root.
    pub total: Option<ByteCount>,
    /// The free space on the disk's file system.
    pub free: Option<ByteCount>,
    /// The total size of the extents on the disk; `null` unless the disk is working.
    pub held: Option<ByteCount>,
    /// The number of extents that must still be moved to other disks; `null` until they have been
    /// counted.
    pub extents_left: Option<u64>,
}
