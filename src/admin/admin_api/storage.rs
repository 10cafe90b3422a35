//! API types for the servers and disks of the cluster, its usable space and its redundancy.

use serde::{Deserialize, Serialize};

use quorate_base::ring::FailuresSurvived;
use quorate_base::types::ByteCount;

use super::model::Finding;

/// The response to `GET /v1/storage`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageReport {
    /// The name of the responding server; `null` if an ordinary node responded.
    pub server: Option<String>,
    /// The servers that run one node for each disk, sorted by name.
    pub servers: Vec<StorageServer>,
    /// The usable space and the redundancy; `null` without servers, or without a layout.
    pub summary: Option<StorageSummary>,
    /// Risks of the installation that do not affect its health. Their level is `HEALTH_OK`.
    pub notices: Vec<Finding>,
}

/// A server that runs one node for each disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageServer {
    /// The server's name.
    pub name: String,
    /// The server's disks, in the order of their numbers.
    pub disks: Vec<StorageDisk>,
}

impl StorageServer {
    /// Returns whether any disk of the server is up.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.disks.iter().any(|disk| disk.is_up)
    }
}

/// One disk of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageDisk {
    /// The disk's directory; `null` if no running node knows it.
    pub path: Option<String>,
    /// The name of the disk's node, which is empty if the disk is unused.
    pub node: String,
    /// Whether the disk's node is up.
    pub is_up: bool,
    /// Whether the disk's node is a member of the cluster.
    pub is_member: bool,
    /// The state: `ok`, `nearfull`, `full`, `stopped`, `rebuilding`, `leaving`, `waiting`, `removed`,
    /// `down`, `starting`, `hung`, `failed`, `missing`, `empty`, `foreign` or `unused`.
    pub state: String,
    /// The cause of the state; `null` if none is known.
    pub reason: Option<String>,
    /// The recommended action; `null` if none is needed.
    pub next: Option<String>,
    /// The size of the disk's file system; `null` if the disk is down.
    pub total: Option<ByteCount>,
    /// The space that the node uses; `null` if the disk is down.
    pub used: Option<ByteCount>,
    /// The free space; `null` if the disk is down.
    pub free: Option<ByteCount>,
}

impl StorageDisk {
    /// Returns whether the disk's node is up and the disk has not failed.
    #[must_use]
    pub fn is_working(&self) -> bool {
        self.is_up && !["failed", "stopped"].contains(&self.state.as_str())
    }

    /// Returns the disk's directory, or else the name of its node.
    #[must_use]
    pub fn label(&self) -> &str {
        self.path.as_deref().unwrap_or(&self.node)
    }
}

/// The space and redundancy of the class `STANDARD` in a default bucket, while all members are up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageSummary {
    /// The erasure code, such as `8+4`; `null` if objects are replicated.
    pub code: Option<String>,
    /// The number of replicas of an object that is not erasure-coded.
    pub replicas: u32,
    /// The total size of the objects that fit before the first disk is full.
    pub usable: ByteCount,
    /// The total size of the large objects that can be added now.
    #[serde(default)]
    pub free: Option<ByteCount>,
    /// The failures after which requests are still served.
    pub requests: ToleratedFailures,
    /// The losses that large and packed objects survive.
    pub large_objects: ToleratedFailures,
    /// The losses that small objects survive until they are packed.
    pub small_objects: ToleratedFailures,
    /// The promise of servers with an erasure code; `null` in any other cluster.
    #[serde(default)]
    pub protection: Option<ServerProtection>,
    /// The protection of all stored data at this moment. An earlier release does not report it.
    #[serde(default)]
    pub now: Option<CurrentProtection>,
}

/// The further failures after which every acknowledged write is still readable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CurrentProtection {
    /// The failures that the weakest data survives; `null` if some data may be unreadable already.
    pub survives: Option<ToleratedFailures>,
    /// Descriptions of that data, if it survives less than the data of a healthy cluster.
    pub weakest: Vec<String>,
    /// The number of working disks that are not yet known to have all their data.
    pub unverified_disks: u32,
}

/// The losses that all acknowledged data on servers survives, and the exceptions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerProtection {
    /// The number of disks without which everything can still be read and listed.
    pub disks: u32,
    /// The number of objects that are yet to be rewritten; `null` until they are counted.
    pub weaker_objects: Option<u64>,
    /// The number of buckets that are being widened, or whose level or replication factor gives less.
    pub weaker_buckets: u64,
    /// The storage classes whose codes have fewer parity fragments.
    pub weaker_classes: Vec<String>,
    /// Whether the registry of buckets and credentials is still gaining voters.
    pub is_registry_weaker: bool,
}

/// The numbers of failures that are survived. They are alternatives and do not add up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ToleratedFailures {
    /// The number of disks. An ordinary node counts as one disk.
    pub disks: u32,
    /// The number of servers.
    pub servers: u32,
    /// The number of zones.
    pub zones: u32,
}

impl From<FailuresSurvived> for ToleratedFailures {
    fn from(FailuresSurvived { disks, servers, zones }: FailuresSurvived) -> Self {
        Self { disks: disks as u32, servers: servers as u32, zones: zones as u32 }
    }
}

/// The failures of disks, servers and zones that a bucket survives now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSurvival {
    /// The whole bucket, followed by its parts. The list is empty if the cluster has no servers.
    pub parts: Vec<PartSurvival>,
}

/// The failures that a bucket or one of its parts survives. A figure is `null` once it is exceeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartSurvival {
    /// The name: `whole bucket`, or that of a part in the bucket's `redundancy`.
    pub name: String,
    /// The failures through which metadata stays readable and writable, and bodies stay readable.
    pub available: Option<ToleratedFailures>,
    /// The permanent failures that lose no data that has reached all of its disks.
    pub durable: Option<ToleratedFailures>,
    /// The permanent failures that lose no write that was only just acknowledged.
    pub recent_writes: Option<ToleratedFailures>,
}
