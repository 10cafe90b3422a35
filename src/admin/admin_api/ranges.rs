//! API types for ranges and for the failures that a bucket survives.

use serde::{Deserialize, Serialize};

use quorate_base::types::NodeId;
use quorate_registry::settings::{AccessLogging, RateLimits, StorageAmount, Website};

use super::api::BucketInfo;
use super::charts::PartitionInfo;

/// The response to `GET /v1/ring/partitions`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionMap {
    /// The version of the layout that this report describes.
    pub layout_version: u64,
    /// The node IDs. Each partition refers to nodes by their index in this list.
    pub nodes: Vec<NodeId>,
    /// All ring partitions. After a doubling, the upper halves follow the lower halves.
    pub partitions: Vec<PartitionInfo>,
    /// The partition number of each entry of `partitions`. It equals the entry's index until the
    /// ring doubles.
    pub numbers: Vec<u32>,
    /// The ranges of all split index shards.
    pub ranges: Vec<RangeInfo>,
}

/// One range of an index shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeInfo {
    /// The range's partition number.
    pub partition: u32,
    /// The name of the range's bucket; `null` if the bucket was deleted.
    pub bucket: Option<String>,
    /// The range's replicas, whose number does not depend on the replication factor.
    #[serde(flatten)]
    pub placement: PartitionInfo,
}

/// The redundancy of a bucket, computed from the current placement and the nodes that are down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRedundancy {
    /// The number of ranges; 0 if no index shard is split or widened.
    pub ranges: u32,
    /// The smallest number of metadata replicas of any index shard or range.
    pub metadata_replicas: u8,
    /// The number of metadata replicas that the bucket's erasure codes need.
    pub metadata_replicas_wanted: u8,
    /// The reason why the cluster does not add the missing metadata replicas, if there is one.
    pub narrow_because: Option<String>,
    /// The number of members that are down. The tolerances count further failures.
    pub nodes_down: u32,
    /// The failures that all parts survive.
    pub survives: Survival,
    /// The names of the parts that survive the fewest node failures while staying available.
    pub limited_by: Vec<String>,
    /// The metadata, the replicated bodies, and the bodies in each erasure code.
    pub parts: Vec<BucketPart>,
}

/// One way in which a bucket stores data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketPart {
    /// The name: `metadata`, `replicated bodies`, a code such as `4+2 bodies`, or `metadata voters`
    /// if the voters tolerate fewer failures than the data.
    pub name: String,
    /// The failures that this part survives.
    pub survives: Survival,
}

/// The simultaneous failures that data survives, whichever nodes or zones fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survival {
    /// The failures through which metadata stays readable and writable, and bodies stay readable;
    /// `null` if some data is already unavailable.
    pub available: Option<Tolerance>,
    /// The permanent failures that lose no data that has reached all of its nodes; `null` if some
    /// data already depends on nodes that are down.
    pub durable: Option<Tolerance>,
    /// The permanent failures that lose no write that was only just acknowledged; `null` if such a
    /// write may already depend on nodes that are down.
    pub recent_writes: Option<Tolerance>,
}

/// A number of node failures, or alternatively of zone failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tolerance {
    /// The number of nodes.
    pub nodes: u8,
    /// The number of whole zones.
    pub zones: u8,
}

/// A bucket with its settings, usage, redundancy, rate limits and key-value entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketOverview {
    /// The bucket and its settings.
    #[serde(flatten)]
    pub bucket: BucketInfo,
    /// The bucket's current redundancy; `null` if the responding node has no layout.
    pub redundancy: Option<BucketRedundancy>,
    /// The bucket's rate limits.
    pub rate_limits: RateLimits,
    /// The destination of the bucket's server access logs; `null` if logging is disabled.
    pub logging: Option<AccessLogging>,
    /// The bucket's static website configuration; `null` if the bucket is not a website.
    pub website: Option<Website>,
    /// The part of `holds` that belongs to the key-value API. Each key counts as one object.
    pub values: Option<StorageAmount>,
}
