//! Admin API for objects that are not at full redundancy, and for recorded data loss.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use crate::blob::Availability;

use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};

/// Object versions by availability. Each version counts once, under its worst state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectCounts {
    /// Versions that the last scans examined.
    pub examined: u64,
    /// Versions that are readable, with a replica or fragment missing or unreachable.
    pub degraded: u64,
    /// Versions that cannot be read until nodes or disks return.
    pub unreadable: u64,
    /// Versions whose bytes are lost.
    pub lost: u64,
    /// Whether every object was examined. Otherwise the counts are lower bounds.
    pub complete: bool,
}

/// The parameters of `GET /v1/objects`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ObjectListQuery {
    /// Objects in this state or a worse one are listed.
    pub state: Availability,
    /// The bucket to examine; all buckets by default.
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
    /// The replicas of its metadata.
    Metadata,
    /// The replicas of its bytes.
    Replicas,
    /// The fragments of its erasure-coded bytes.
    Fragments,
}

/// An object version that is not at full redundancy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedObject {
    /// The bucket's name.
    pub bucket: String,
    /// The object's key.
    pub key: String,
    /// The version id, if the bucket has versions.
    pub version_id: Option<String>,
    /// The object's size in bytes.
    pub size: u64,
    /// How well it can be served.
    pub state: Availability,
    /// The part that `available` and `wanted` describe.
    pub part: ObjectPart,
    /// Replicas or fragments that are reachable.
    pub available: usize,
    /// Replicas or fragments that should exist.
    pub wanted: usize,
}

/// An index shard whose objects could not be examined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedShard {
    /// The bucket's name.
    pub bucket: String,
    /// The shard's number in the bucket.
    pub shard: u16,
    /// The cause.
    pub reason: String,
}

/// The response to `GET /v1/objects`. A page may be empty although more pages follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectList {
    /// The matching objects, ordered by bucket, index shard and key.
    pub objects: Vec<ListedObject>,
    /// Object versions that were examined.
    pub examined: u64,
    /// Unreadable objects that were omitted because only lost ones were requested.
    pub unreadable_omitted: u64,
    /// Shards that could not be examined.
    pub skipped: Vec<SkippedShard>,
    /// The cursor of the next page; `null` at the end.
    pub next: Option<String>,
}

/// The data that one bucket has lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketLoss {
    /// The bucket's name.
    pub bucket: String,
    /// Partitions that lost all replicas of this bucket's metadata, and whose loss is not acknowledged.
    pub partitions: Vec<u32>,
    /// The bucket's index shards in those partitions. Their objects and values answer 404 and cannot be named.
    pub lost_shards: u16,
    /// All index shards of the bucket.
    pub shards: u16,
    /// When the latest of those losses was detected, in milliseconds since 1970.
    pub detected_unix_ms: Option<u64>,
    /// Object versions that are still listed but whose bytes are lost.
    pub lost_objects: u64,
    /// Whether the operator has acknowledged all of this.
    pub acknowledged: bool,
}

/// The response to `GET /v1/losses` and `POST /v1/losses/acknowledge`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossReport {
    /// The buckets that have lost data, by name.
    pub buckets: Vec<BucketLoss>,
    /// Whether every object was examined. Otherwise more objects may be lost.
    pub complete: bool,
}

/// What to do with the recorded losses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossAction {
    /// Report them.
    Report,
    /// Acknowledge them, and report what was acknowledged.
    Acknowledge,
}

type Control = State<Arc<dyn ClusterControl>>;

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new()
        .route("/v1/objects", get(list))
        .route("/v1/losses", get(losses))
        .route("/v1/losses/acknowledge", post(acknowledge))
}

async fn list(
    State(control): Control,
    query: Result<Query<ObjectListQuery>, QueryRejection>,
) -> Result<Json<ObjectList>, AdminError> {
    let Query(query) =
        query.map_err(|fault| AdminError::new(ErrorKind::Invalid, fault.body_text()))?;
    if query.state == Availability::Complete {
        let message = "state must be degraded, unreadable or lost";
        return Err(AdminError::new(ErrorKind::Invalid, message));
    }
    control.objects_at_risk(query).await.map(Json)
}

async fn losses(State(control): Control) -> Result<Json<LossReport>, AdminError> {
    control.losses(LossAction::Report).await.map(Json)
}

async fn acknowledge(State(control): Control) -> Result<Json<LossReport>, AdminError> {
    control.losses(LossAction::Acknowledge).await.map(Json)
}
