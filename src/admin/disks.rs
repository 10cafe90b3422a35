//! The disks of the node that is asked: `/v1/disks`.

use std::sync::Arc;

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use crate::store::DiskCondition;
use crate::types::{ByteCount, DiskId};

use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};

/// A change: `POST /v1/disks`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskChange {
    /// Have the bytes of this disk go to the others. It is named by its folder or its id.
    Retire(String),
    /// Take that back.
    Keep(String),
    /// Use the empty disk in this folder, and give up the one that was there.
    Replace(String),
}

/// The disks of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisksReport {
    /// The node's name.
    pub node: String,
    /// Its capacity.
    pub capacity: ByteCount,
    /// Whether it refuses more than that.
    pub capacity_is_limit: bool,
    /// The size of all disks that take bytes.
    pub total: ByteCount,
    /// Its disks, and folders that are named and hold none; by folder.
    pub disks: Vec<DiskInfo>,
}

/// One disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskInfo {
    /// Where it is, or was last.
    pub folder: String,
    /// Its id; absent if the folder is unused.
    pub id: Option<DiskId>,
    /// How it stands.
    pub state: DiskCondition,
    /// Why it cannot be used, if so.
    pub reason: Option<String>,
    /// What to do about it, if anything.
    pub next: Option<String>,
    /// The size of its file system.
    pub total: Option<ByteCount>,
    /// Bytes free there.
    pub free: Option<ByteCount>,
    /// Bytes of the extents on it, if it works.
    pub held: Option<ByteCount>,
    /// Extents that are still to be brought to other disks, once they were counted.
    pub extents_left: Option<u64>,
}

type Control = State<Arc<dyn ClusterControl>>;

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new().route("/v1/disks", get(list).post(change))
}

async fn list(State(control): Control) -> Result<Json<DisksReport>, AdminError> {
    control.disks(None).await.map(Json)
}

async fn change(
    State(control): Control,
    request: Result<Json<DiskChange>, JsonRejection>,
) -> Result<Json<DisksReport>, AdminError> {
    let Json(change) =
        request.map_err(|fault| AdminError::new(ErrorKind::Invalid, fault.body_text()))?;
    control.disks(Some(change)).await.map(Json)
}
