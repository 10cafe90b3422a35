//! API types for objects below full redundancy and recorded data loss.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use quorate_blob::Availability;

/// The number of object versions in each availability state. Each version counts once, under its
/// worst state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectCounts {
    /// The number of versions that the latest scans examined.
    pub examined: u64,
    /// The number of versions that are readable but have a missing or unreachable replica or
    /// fragment.
    pub degraded: u64,
    /// The number of versions that cannot be read until nodes or disks return.
    pub unreadable: u64,
    /// The number of versions whose data is lost.
    pub lost: u64,
    /// The number of key-value entries that cannot be read until nodes or disks return.
    #[serde(default)]
    pub unreadable_entries: u64,
    /// Whether every object was examined. If not, the counts are lower bounds.
    pub complete: bool,
}

/// The query parameters of `GET /v1/objects`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObjectListQuery {
    /// The least severe state to list: `degraded`, `unreadable` or `lost`. Objects in a worse state
    /// are also listed.
    pub state: Availability,
    /// The bucket to examine. By default, all buckets are examined.
    #[serde(default)]
    pub bucket: Option<String>,
    /// The `next` value of the previous page.
    #[serde(default)]
    pub cursor: Option<String>,
}

/// The part of an object that has the least redundancy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ObjectPart {
    /// The replicas of the object's metadata.
    Metadata,
    /// The replicas of the object's data.
    Replicas,
    /// The fragments of the object's erasure-coded data.
    Fragments,
}

/// An object version that is not at full redundancy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedObject {
    /// The bucket name.
    pub bucket: String,
    /// The object key.
    pub key: String,
    /// The version ID; `null` if the bucket is not versioned.
    pub version_id: Option<String>,
    /// The object size in bytes.
    pub size: u64,
    /// The availability of the object.
    pub state: Availability,
    /// The part that `available` and `wanted` describe.
    pub part: ObjectPart,
    /// The number of reachable replicas or fragments.
    pub available: usize,
    /// The number of replicas or fragments that should exist.
    pub wanted: usize,
}

/// An index shard whose objects could not be examined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedShard {
    /// The bucket name.
    pub bucket: String,
    /// The number of the index shard within the bucket.
    pub shard: u16,
    /// The reason why the shard was skipped.
    pub reason: String,
}

/// The response to `GET /v1/objects`. A page can be empty even if more pages follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectList {
    /// The matching objects, ordered by bucket, index shard and key.
    pub objects: Vec<ListedObject>,
    /// The number of object versions that were examined.
    pub examined: u64,
    /// The number of unreadable objects that were omitted because only lost objects were requested.
    pub unreadable_omitted: u64,
    /// The known number of unreadable key-value entries in each bucket that has any. It is empty
    /// before the last page, and if only lost objects were requested.
    #[serde(default)]
    pub unreadable_entries: BTreeMap<String, u64>,
    /// The index shards that could not be examined.
    pub skipped: Vec<SkippedShard>,
    /// The cursor of the next page; `null` after the last page.
    pub next: Option<String>,
}

/// The data that one bucket has lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketLoss {
    /// The bucket name.
    pub bucket: String,
    /// The partitions that lost all replicas of this bucket's metadata, excluding acknowledged
    /// losses.
    pub partitions: Vec<u32>,
    /// The number of the bucket's index shards in those partitions. Requests for objects and values
    /// in these shards return 404, and listings omit the keys in these shards.
    pub lost_shards: u16,
    /// The total number of index shards in the bucket.
    pub shards: u16,
    /// The time at which the latest loss was detected, in milliseconds since the Unix epoch.
    pub detected_unix_ms: Option<u64>,
    /// The number of object versions that are still listed but whose data is lost.
    pub lost_objects: u64,
    /// Whether the operator has acknowledged all of these losses.
    pub acknowledged: bool,
}

/// A bucket that may have lost acknowledged writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PossibleLoss {
    /// The bucket name.
    pub bucket: String,
    /// The time of the latest detection, in milliseconds since the Unix epoch.
    pub detected_unix_ms: u64,
}

/// The response to `GET /v1/losses` and `POST /v1/losses/acknowledge`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossReport {
    /// The buckets that have lost data, sorted by name.
    pub buckets: Vec<BucketLoss>,
    /// Whether every object was examined. If not, more objects may be lost.
    pub complete: bool,
    /// The buckets that lost a majority of some replicas, or in which a corrupt write was discarded.
    pub possible: Vec<PossibleLoss>,
}

/// An operation on the recorded losses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossAction {
    /// Reports the losses.
    Report,
    /// Acknowledges the losses and reports the ones that were acknowledged.
    Acknowledge,
}
