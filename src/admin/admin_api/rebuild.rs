//! The handler for `/v1/nodes/{name}/rebuild`, which approves the rebuild of one member.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::post;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use quorate_base::types::NodeId;

use super::control::ClusterControl;
use super::error::AdminError;

/// A recorded approval to rebuild a member from an empty data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebuildApproval {
    /// The member's name.
    pub name: String,
    /// The member's node ID, which does not change in the rebuild.
    pub id: NodeId,
    /// The name of the node that holds the approval. That node must be running when the member
    /// starts.
    pub held_by: String,
    /// The time within which the member must start, in seconds.
    pub valid_seconds: u64,
}

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new().route("/v1/nodes/{name}/rebuild", post(approve))
}

async fn approve(
    State(control): State<Arc<dyn ClusterControl>>,
    Path(name): Path<String>,
) -> Result<Json<RebuildApproval>, AdminError> {
    control.approve_rebuild(&name).map(Json)
}
