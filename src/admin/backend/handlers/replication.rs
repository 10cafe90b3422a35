//! The routes that report on bucket replication, verify it and start a resync.

use std::sync::Arc;

use quorate_sync::bucket_replication::{
    ReplicaVerification, ReplicationReport, Replicator, ReplicatorError, ResyncRequest,
    VerifyReplicasRequest,
};

use crate::admin_api::{AdminError, ApiResult, ErrorKind, endpoints};
use crate::backend::AdminBackend;
use crate::backend::dispatch::{Call, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::REPLICATION, status)
        .serve(endpoints::BUCKET_REPLICATION, bucket_status)
        .serve(endpoints::REPLICATION_VERIFICATION, verification)
        .serve(endpoints::VERIFY_REPLICATION, verify)
        .serve(endpoints::RESYNC_REPLICATION, resync)
}

pub(super) fn replicator(control: &AdminBackend) -> Result<&Arc<Replicator>, AdminError> {
    let unsupported =
        || AdminError::new(ErrorKind::NotFound, "this node does not support bucket replication");
    control.node.replicator().ok_or_else(unsupported)
}

fn respond<T>(result: Result<T, ReplicatorError>) -> ApiResult<T> {
    result.map_err(|error| {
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

async fn report(control: &AdminBackend, bucket: Option<&str>) -> ApiResult<ReplicationReport> {
    respond(control.placements.replication_report(replicator(control)?, bucket).await)
}

async fn status(Call { control, .. }: Call) -> ApiResult<ReplicationReport> {
    report(&control, None).await
}

async fn bucket_status(
    Call { control, path: [name], .. }: Call<1>,
) -> ApiResult<ReplicationReport> {
    report(&control, Some(&name)).await
}

async fn verify(
    Call { control, path: [name], input }: Call<1, VerifyReplicasRequest>,
) -> ApiResult<ReplicaVerification> {
    if let Some(message) = control.placements.describe_missing_copy(&name) {
        return Err(AdminError::new(ErrorKind::Conflict, message));
    }
    respond(replicator(&control)?.verify_replicas(&name, input?))
}

async fn verification(
    Call { control, path: [name], .. }: Call<1>,
) -> ApiResult<ReplicaVerification> {
    respond(replicator(&control)?.latest_verification(&name))
}

async fn resync(
    Call { control, path: [name], input }: Call<1, ResyncRequest>,
) -> ApiResult<ReplicationReport> {
    let request = input?;
    respond(replicator(&control)?.start_resync(&name, &request).await)
}
