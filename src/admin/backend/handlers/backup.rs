//! The handlers for the backup of the cluster. No response contains a secret.

use quorate_registry::{ExportError, OnConflict, TargetError};
use quorate_sync::archive::ArchiveError;
use quorate_sync::backup::{
    self, BackupError, BackupStatus, RecordTestRequest, SaveBackupRequest, SetBackupRequest,
    backup_status, detailed_backup_status,
};
use quorate_sync::restore::{
    RestoreBackupRequest, RestoreStatus, cancel_restore, restore_statuses,
};

use super::identity::find_account;
use super::replication::replicator;
use super::sites::registry_error;
use crate::admin_api::{
    AdminError, ApiResult, ErrorKind, RestoreReport, StartedRestore, endpoints,
};
use crate::backend::dispatch::{Call, Routes};

/// The maximum size of a request, in bytes. A restore names every bucket.
const BODY_BYTES_MAX: usize = 16 << 20;

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::GET_BACKUP, status)
        .serve(endpoints::SET_BACKUP, set_up)
        .serve(endpoints::STOP_BACKUP, stop)
        .serve(endpoints::RECORD_BACKUP_TEST, record_test)
        .serve(endpoints::SAVE_BACKUP, save)
        .serve(endpoints::LIST_RESTORES, restores)
        .serve(endpoints::CANCEL_RESTORE, cancel)
        .serve(endpoints::START_RESTORE, restore)
        .body_limit(BODY_BYTES_MAX)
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
    Ok(detailed_backup_status(replicator(&control)?).await)
}

async fn set_up(Call { control, input, .. }: Call<0, SetBackupRequest>) -> ApiResult<BackupStatus> {
    let (catalog, request) = (replicator(&control)?.catalog(), input?);
    backup::set_up(catalog, &request).await.map_err(backup_error)?;
    Ok(backup_status(catalog))
}

async fn stop(Call { control, .. }: Call) -> ApiResult<()> {
    backup::stop(replicator(&control)?.catalog()).await.map_err(backup_error)
}

async fn record_test(
    Call { control, input, .. }: Call<0, RecordTestRequest>,
) -> ApiResult<BackupStatus> {
    let (catalog, test) = (replicator(&control)?.catalog(), input?);
    backup::record_test(catalog, test).await.map_err(backup_error)?;
    Ok(backup_status(catalog))
}

async fn save(Call { control, input, .. }: Call<0, SaveBackupRequest>) -> ApiResult<BackupStatus> {
    let (catalog, request) = (replicator(&control)?.catalog(), input?);
    backup::request_save(catalog, request).await.map_err(backup_error)?;
    Ok(backup_status(catalog))
}

async fn restores(Call { control, .. }: Call) -> ApiResult<Vec<RestoreStatus>> {
    Ok(restore_statuses(replicator(&control)?.catalog().registry()))
}

async fn cancel(Call { control, path: [bucket], .. }: Call<1>) -> ApiResult<()> {
    let cancelled = cancel_restore(replicator(&control)?.catalog().registry(), &bucket).await;
    let missing =
        || AdminError::new(ErrorKind::NotFound, format!("bucket {bucket} has no restore"));
    let existed = cancelled.map_err(|error| registry_error(&error))?;
    existed.then_some(()).ok_or_else(|| missing().next("quorate backup status"))
}

fn archive_error(error: ArchiveError) -> AdminError {
    let kind = if error.is_transient() { ErrorKind::Unavailable } else { ErrorKind::Invalid };
    AdminError::new(kind, format!("cannot restore: {error}"))
}

async fn restore(
    Call { control, input, .. }: Call<0, RestoreBackupRequest>,
) -> ApiResult<StartedRestore> {
    let (replicator, request) = (replicator(&control)?, input?);
    let registry = replicator.catalog().registry();
    let owner = request.account.as_deref().map(|it| find_account(registry, it)).transpose()?;
    let mut prepared = request.prepare(replicator, owner).await.map_err(archive_error)?;
    let (entries, dry_run) =
        (std::mem::take(&mut prepared.entries), request.dry_run || request.resume_lifecycle);
    let plan = match dry_run {
        false => control.sites.plan_import(entries, OnConflict::Keep).await?,
        true => registry.plan_restore(entries, OnConflict::Keep),
    };
    let (withheld, doubt) = (std::mem::take(&mut prepared.withheld), prepared.doubt.take());
    if !dry_run {
        prepared.announce(registry).await.map_err(archive_error)?;
        registry.restore(&plan).await.map_err(|error| registry_error(&error))?;
        prepared.begin(registry).await.map_err(archive_error)?;
    } else if !request.dry_run {
        prepared.resume_lifecycle(registry).await.map_err(archive_error)?;
    }
    Ok(StartedRestore {
        settings: RestoreReport {
            dry_run,
            entries: plan.entries,
            withheld: withheld.revoked,
            narrowed: withheld.narrowed,
        },
        doubt,
    })
}
