//! API types for the disks of the node that receives the request, and for the cluster's usage.

use serde::{Deserialize, Serialize};

use quorate_base::types::{ByteCount, DiskId, Medium};
use quorate_registry::settings::StorageClass;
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

/// The disks of one node, with their media and read times.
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
    /// The usage of each medium on this node.
    pub media: Vec<MediumUsage>,
}

/// One disk of a node, with its medium and read time.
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
    /// The configured kind of the disk.
    pub medium: Medium,
    /// Whether reads from the disk persistently take too long, which suggests a hardware fault.
    pub slow: bool,
    /// The mean duration of recent reads in milliseconds; `null` if there were none.
    pub read_millis: Option<u64>,
}

/// The usage of all disks of one medium, on one node or in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MediumUsage {
    /// The medium.
    pub medium: Medium,
    /// The number of disks in service.
    pub disks: u64,
    /// The total size of those disks.
    pub total: ByteCount,
    /// The free space on those disks.
    pub free: ByteCount,
    /// The size of the segment files, including deleted data that awaits compaction.
    pub raw: ByteCount,
    /// The total size of the stored replicas and fragments.
    pub held: ByteCount,
    /// The size of the replicas and fragments that belong on this medium but are on the other one.
    pub misplaced: ByteCount,
    /// Whether a node is still counting, so that `misplaced` may be inaccurate.
    pub is_counting: bool,
}

impl MediumUsage {
    /// Adds the disks and amounts of `other`.
    pub fn absorb(&mut self, other: &Self) {
        for (sum, amount) in [
            (&mut self.disks, other.disks),
            (&mut self.total.0, other.total.0),
            (&mut self.free.0, other.free.0),
            (&mut self.raw.0, other.raw.0),
            (&mut self.held.0, other.held.0),
            (&mut self.misplaced.0, other.misplaced.0),
        ] {
            *sum = sum.saturating_add(amount);
        }
        self.is_counting |= other.is_counting;
    }
}

/// The usage of one storage class.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassUsage {
    /// The storage class.
    pub class: StorageClass,
    /// The medium that receives the new objects of the class.
    pub medium: Medium,
    /// The total size of the objects and versions in the class.
    pub logical: ByteCount,
}

/// The logical and raw bytes of the cluster. Raw amounts can be ten seconds old.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageReport {
    /// The total size of all objects, versions, values and uploaded parts, as clients wrote them.
    pub logical: ByteCount,
    /// Whether all buckets were counted. Otherwise the logical amounts are lower bounds.
    pub is_counted: bool,
    /// The space that all nodes use for segment files and metadata.
    pub raw: ByteCount,
    /// The part of `raw` that the metadata stores use. It includes values and inline objects.
    pub metadata: ByteCount,
    /// The members that the raw amounts omit, because they are down or starting.
    pub unreported: Vec<String>,
    /// The usage of each medium.
    pub media: Vec<MediumUsage>,
    /// The storage classes that hold data or use fast disks.
    pub classes: Vec<ClassUsage>,
}
