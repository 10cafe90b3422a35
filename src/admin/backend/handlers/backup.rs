//! The handlers for the backup of the cluster. No response contains a secret.

use quorate_registry::{ExportError, TargetError};
use quorate_sync::backup::{
    self, BackupError, BackupStatus, RecordTestRequest, SetBackupRequest, backup_status,
};

use super::replication::replicator;
use super::sites::registry_error;
use crate::admin_api::{AdminError, ApiResult, ErrorKind, endpoints};
use crate::backend::dispatch::{Call, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::GET_BACKUP, status)
        .serve(endpoints::SET_BACKUP, set_up)
        .serve(endpoints::STOP_BACKUP, stop)
        .serve(endpoints::RECORD_BACKUP_TEST, record_test)
}

fn backup_error(error: BackupError) -> AdminError {
    match error {
        BackupError::Registry(error)
        | BackupError::Target(TargetError::Registry(error))
        | BackupError::Export(ExportError::Registry(error)) => registry_error(&error),
        error => AdminError::new(ErrorKind::Invalid, error.to_string()),
    }
}

async fn status(Call { control, .. }: Call) -> ApiResult<BackupStatus> {
    let catalog = replicator(&control)?.catalog();
    let versioned = catalog.registry().buckets().into_iter().filter(|it| it.is_versioned());
    Ok(BackupStatus {
        versioned: versioned.map(|it| it.name.to_string()).collect(),
        ..backup_status(catalog)
    })
}

async fn set_up(Call { control, input, .. }: Call<0, SetBackupRequest>) -> ApiResult<BackupStatus> {
    let (catalog, request) = (replicator(&control)?.catalog(), input?);
    backup::set_up(catalog, &request).await.map_err(backup_error)?;
    Ok(backup_status(catalog))
}

async fn stop(Call { control, .. }: Call) -> ApiResult<()> {
    backup::stop(replicator(&control)?).await.map_err(backup_error)
}

async fn record_test(
    Call { control, input, .. }: Call<0, RecordTestRequest>,
) -> ApiResult<BackupStatus> {
    let (catalog, test) = (replicator(&control)?.catalog(), input?);
    backup::record_test(catalog, test).await.map_err(backup_error)?;
    Ok(backup_status(catalog))
}
