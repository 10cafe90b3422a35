//! The handlers for `/v1/nodes`, which list the members and put them into maintenance.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use quorate_topology::HealingReport;

use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};

/// The body of `POST /v1/nodes/{name}/maintenance`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MaintenanceRequest {
    /// The length of the maintenance period from now, in seconds and at most 30 days. 0 ends the
    /// period.
    pub seconds: u64,
}

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new()
        .route("/v1/nodes", get(list))
        .route("/v1/nodes/{name}/maintenance", post(set_maintenance))
}

async fn list(
    State(control): State<Arc<dyn ClusterControl>>,
) -> Result<Json<HealingReport>, AdminError> {
    control.nodes(None).await.map(Json)
}

async fn set_maintenance(
    State(control): State<Arc<dyn ClusterControl>>,
    Path(name): Path<String>,
    request: Result<Json<MaintenanceRequest>, JsonRejection>,
) -> Result<Json<HealingReport>, AdminError> {
    let Json(request) =
        request.map_err(|rejection| AdminError::new(ErrorKind::Invalid, rejection.body_text()))?;
    control.nodes(Some((&name, request))).await.map(Json)
}
