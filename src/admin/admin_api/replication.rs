//! The routes that report on bucket replication, verify it and start a resync.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};

use quorate_sync::bucket_replication::{
    ReplicaVerification, ReplicationReport, Replicator, ReplicatorError, ResyncRequest,
    VerifyReplicasRequest,
};

use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};

type Control = State<Arc<dyn ClusterControl>>;
type ApiResult<T> = Result<Json<T>, AdminError>;

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new()
        .route("/v1/replication", get(status))
        .route("/v1/buckets/{name}/replication", get(bucket_status))
        .route("/v1/buckets/{name}/replication/verify", get(verification).post(verify))
        .route("/v1/buckets/{name}/replication/resync", post(resync))
}

fn replicator(control: &dyn ClusterControl) -> Result<&Arc<Replicator>, AdminError> {
    let unsupported =
        || AdminError::new(ErrorKind::NotFound, "this node does not support bucket replication");
    control.replicator().ok_or_else(unsupported)
}

fn parsed<T>(body: Result<Json<T>, JsonRejection>) -> Result<T, AdminError> {
    let invalid =
        |rejection: JsonRejection| AdminError::new(ErrorKind::Invalid, rejection.body_text());
    body.map(|Json(body)| body).map_err(invalid)
}

fn respond<T>(result: Result<T, ReplicatorError>) -> ApiResult<T> {
    result.map(Json).map_err(|error| {
        let (kind, next) = match error {
            ReplicatorError::NotFound(_) => (ErrorKind::NotFound, "quorate replication status"),
            ReplicatorError::Busy(_) => (ErrorKind::Conflict, "retry later, or use another node"),
            ReplicatorError::Catalog(_) | ReplicatorError::Registry(_) => {
                (ErrorKind::Unavailable, "quorate status")
            }
        };
        AdminError::new(kind, error.to_string()).next(next)
    })
}

async fn status(State(control): Control) -> ApiResult<ReplicationReport> {
    respond(replicator(&*control)?.status(None).await)
}

async fn bucket_status(
    State(control): Control,
    Path(name): Path<String>,
) -> ApiResult<ReplicationReport> {
    respond(replicator(&*control)?.status(Some(&name)).await)
}

async fn verify(
    State(control): Control,
    Path(name): Path<String>,
    body: Result<Json<VerifyReplicasRequest>, JsonRejection>,
) -> ApiResult<ReplicaVerification> {
    respond(replicator(&*control)?.start_verification(&name, parsed(body)?))
}

async fn verification(
    State(control): Control,
    Path(name): Path<String>,
) -> ApiResult<ReplicaVerification> {
    respond(replicator(&*control)?.verification(&name))
}

async fn resync(
    State(control): Control,
    Path(name): Path<String>,
    body: Result<Json<ResyncRequest>, JsonRejection>,
) -> ApiResult<ReplicationReport> {
    let request = parsed(body)?;
    respond(replicator(&*control)?.resync(&name, &request).await)
}
