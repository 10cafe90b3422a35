//! The routes that show and change the sites of buckets.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};

use quorate_sync::sites::{
    BucketPlacement, ConflictAction, ConflictReport, CopiesReport, FailoverReport, FailoverRequest,
    PlacementError, Placements, SetPlacementRequest, SwitchKind, SwitchReport, SwitchRequest,
    VerifyCopiesRequest,
};

use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};

type Control = State<Arc<dyn ClusterControl>>;
type ApiResult<T> = Result<Json<T>, AdminError>;
type JsonBody<T> = Result<Json<T>, JsonRejection>;

impl From<PlacementError> for AdminError {
    fn from(error: PlacementError) -> Self {
        let kind = match error {
            PlacementError::NotFound(_) => ErrorKind::NotFound,
            PlacementError::Refused(_) => ErrorKind::Conflict,
            PlacementError::Unavailable { .. } => ErrorKind::Unavailable,
        };
        Self::new(kind, error.to_string())
    }
}

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new()
        .route("/v1/placements", get(list))
        .route("/v1/buckets/{name}/placement", get(show).patch(configure))
        .route("/v1/buckets/{name}/switch", post(switch).delete(cancel_switch))
        .route("/v1/buckets/{name}/move", post(move_bucket))
        .route("/v1/buckets/{name}/placement/verify", post(verify))
        .route("/v1/failover", post(fail_over))
        .route("/v1/conflicts", get(conflicts).delete(delete_conflicts))
}

fn placements(control: &Arc<dyn ClusterControl>) -> Result<&Arc<Placements>, AdminError> {
    let unsupported = || AdminError::new(ErrorKind::NotFound, "this node does not support sites");
    control.placements().ok_or_else(unsupported)
}

fn parsed<T>(body: JsonBody<T>) -> Result<T, AdminError> {
    let invalid = |it: JsonRejection| AdminError::new(ErrorKind::Invalid, it.body_text());
    body.map(|Json(value)| value).map_err(invalid)
}

async fn list(State(control): Control) -> ApiResult<Vec<BucketPlacement>> {
    Ok(Json(placements(&control)?.list().await))
}

async fn show(State(control): Control, Path(name): Path<String>) -> ApiResult<BucketPlacement> {
    Ok(Json(placements(&control)?.show(&name).await?))
}

async fn configure(
    State(control): Control,
    Path(name): Path<String>,
    body: JsonBody<SetPlacementRequest>,
) -> ApiResult<BucketPlacement> {
    Ok(Json(placements(&control)?.configure(&name, parsed(body)?).await?))
}

async fn switch(
    State(control): Control,
    Path(name): Path<String>,
    body: JsonBody<SwitchRequest>,
) -> ApiResult<SwitchReport> {
    Ok(Json(placements(&control)?.switch(&name, SwitchKind::Switch, parsed(body)?).await?))
}

async fn cancel_switch(
    State(control): Control,
    Path(name): Path<String>,
) -> ApiResult<BucketPlacement> {
    Ok(Json(placements(&control)?.cancel_switch(&name).await?))
}

async fn move_bucket(
    State(control): Control,
    Path(name): Path<String>,
    body: JsonBody<SwitchRequest>,
) -> ApiResult<SwitchReport> {
    Ok(Json(placements(&control)?.switch(&name, SwitchKind::Move, parsed(body)?).await?))
}

async fn verify(
    State(control): Control,
    Path(name): Path<String>,
    body: JsonBody<VerifyCopiesRequest>,
) -> ApiResult<CopiesReport> {
    Ok(Json(placements(&control)?.verify(&name, parsed(body)?).await?))
}

async fn fail_over(
    State(control): Control,
    body: JsonBody<FailoverRequest>,
) -> ApiResult<FailoverReport> {
    Ok(Json(placements(&control)?.fail_over(parsed(body)?).await?))
}

async fn conflicts(State(control): Control) -> ApiResult<ConflictReport> {
    Ok(Json(placements(&control)?.conflicts(ConflictAction::List).await?))
}

async fn delete_conflicts(State(control): Control) -> ApiResult<ConflictReport> {
    Ok(Json(placements(&control)?.conflicts(ConflictAction::Delete).await?))
}
