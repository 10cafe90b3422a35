//! The operator's changes of the backup plan.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_catalog::Catalog;
use quorate_cluster::membership::Feature;
use quorate_macros::boxed;
use quorate_network::client::s3::RemoteError;
use quorate_registry::backup::{BackupCopy, BackupPlan, BackupTest, CopyStage, INVENTORY_BUCKET};
use quorate_registry::identities::Secret;
use quorate_registry::{
    BucketRecord, ExportError, Registry, RegistryError, RemoteBucket, Target, TargetError,
};

use super::enrollment::withdraw;
use super::state::ArchiveState;

/// The maximum number of damaged files that a test records.
const DAMAGED_MAX: usize = 1_000;
/// The maximum length of the recorded fault of a test, in characters.
const FAILURE_CHARS_MAX: usize = 500;

/// The reason that a step of a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The plan or a bucket could not be changed.
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// The passphrase is too short, or the settings could not be exported.
    #[error(transparent)]
    Export(#[from] ExportError),
    /// The address of the backup is invalid, or a target could not be stored.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// A request to the backup failed.
    #[error("cannot write to the backup: {0}")]
    Remote(#[from] RemoteError),
    /// Another cause, with its remedy.
    #[error("{0}")]
    Other(String),
}

impl BackupError {
    pub(super) fn other(cause: impl Display) -> Self {
        Self::Other(cause.to_string())
    }
}

/// A bucket at the backup that the operator has prepared, or from which a bucket was restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExistingCopy {
    /// The name of the local bucket.
    pub bucket: String,
    /// The name of the bucket at the backup.
    pub copy: String,
    /// Whether the copy has exact replicas.
    pub is_exact: bool,
}

/// A request to start or change the backup of the cluster.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetBackupRequest {
    /// The identity of the backup. With another one than before, all copies start again.
    pub id: String,
    /// The URL of its S3 API.
    pub url: String,
    /// Its region.
    pub region: String,
    /// The ID of an access key that can only add to the backup.
    pub access_key_id: String,
    /// The secret of that key.
    pub secret_access_key: String,
    /// The PEM certificates to trust; `null` for the system's root certificates.
    pub ca_pem: Option<String>,
    /// Whether versioned buckets also get exact copies, which only a Quorate cluster accepts.
    pub accepts_exact: bool,
    /// The bucket of the archive; `null` for `quorate-backup-plain-archive`.
    #[serde(default)]
    pub archive_bucket: Option<String>,
    /// The number of days for which the archive keeps a past state; `null` to keep all.
    #[serde(default)]
    pub retention_days: Option<u32>,
    /// The limit of the uploads to the archive, in bytes per second; `null` for none.
    #[serde(default)]
    pub bandwidth: Option<u64>,
    /// The passphrase that protects the archive. Only a key that is derived from it is stored.
    pub passphrase: String,
    /// The names of the buckets to back up; `null` for all present and future buckets.
    pub chosen: Option<Vec<String>>,
    /// The copies to use for buckets that have none yet.
    pub copies: Vec<ExistingCopy>,
}

/// The result of a test, as `quorate backup test` reports it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RecordTestRequest {
    /// Whether all data was read, instead of a sample.
    pub is_full: bool,
    /// The number of versions and entries that were read.
    pub items: u64,
    /// Their size, in bytes.
    pub bytes: u64,
    /// The first fault; `null` if the test passed.
    pub failure: Option<String>,
    /// The paths of the archive's files that could not be read. The cluster uploads their data again.
    pub damaged: Vec<String>,
    /// The retention, for a backup that version 0.4.0 has set up without one.
    pub retention_days: Option<u32>,
}

/// A request to save all pending changes now.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SaveBackupRequest {
    /// Whether to compare all buckets and files with the archive too, and to repair it.
    pub compare: bool,
}

impl SetBackupRequest {
    fn destination(&self) -> Result<Target, BackupError> {
        let remote = RemoteBucket {
            bucket: INVENTORY_BUCKET.to_owned(),
            region: self.region.clone(),
            access_key_id: self.access_key_id.clone(),
            secret_access_key: Secret(self.secret_access_key.clone()),
        };
        let target = Target::new(INVENTORY_BUCKET, self.url.parse().map_err(BackupError::other)?);
        Ok(Target { s3: Some(remote), ca_pem: self.ca_pem.clone(), ..target })
    }

    fn first_copy(&self, bucket: &BucketRecord) -> BackupCopy {
        let new = BackupPlan::new_copy(bucket);
        match self.copies.iter().find(|it| it.bucket == bucket.name.as_str() && it.is_exact) {
            Some(it) => BackupCopy { bucket: it.copy.clone(), ..new },
            None => new,
        }
    }
}

/// Stores a new plan, under which every copy is checked again.
///
/// # Errors
/// Returns an error if the request is invalid, or if the plan cannot be stored.
#[boxed]
pub async fn set_up(catalog: &Catalog, request: &SetBackupRequest) -> Result<(), BackupError> {
    let (registry, context) = (catalog.registry(), catalog.coordinator().context());
    let destination = request.destination()?;
    destination.validate()?;
    if !catalog.coordinator().supports(Feature::Archive) {
        return Err(BackupError::other(
            "cannot set up a backup during an upgrade; see 'quorate upgrade status'",
        ));
    }
    if request.retention_days == Some(0) || request.bandwidth == Some(0) {
        return Err(BackupError::other("the retention and the bandwidth must not be 0"));
    }
    // The same passphrase must yield the same key, or everything would be uploaded again.
    let (state, mut export_key) = (ArchiveState::stored(registry).unwrap_or_default(), None);
    if !state.salt.is_empty() {
        export_key = Some(registry.derive_key(&request.passphrase, state.salt.clone()).await?);
    }
    let export_key = match export_key.filter(|it| state.has_key(it)) {
        Some(key) => key,
        None => registry.export_key(&request.passphrase).await?,
    };
    let saves =
        registry.backup_plan().map_or(0, |it| it.saves).max(state.saves).max(state.compared_save)
            + 1;
    let new = BackupPlan {
        id: request.id.clone(),
        // The document is JSON, whose readers may not represent larger integers.
        generation: context.entropy.next_u64() >> 12,
        created: context.clock.wall(),
        destination,
        accepts_exact: request.accepts_exact,
        export_key,
        chosen: request.chosen.clone(),
        copies: <_>::default(),
        archive_bucket: request.archive_bucket.clone(),
        retention_days: request.retention_days,
        bandwidth: request.bandwidth,
        saves,
        compared_save: saves,
        damaged: Vec::new(),
        last_test: None,
        last_pass: None,
    };
    let replace = |stored: &mut Option<BackupPlan>| {
        let (old, mut plan) = (stored.take().filter(|it| it.id == new.id), new.clone());
        for bucket in
            registry.buckets().iter().filter(|it| new.covers(it) && new.copies_exactly(it))
        {
            let kept = old.as_ref().and_then(|it| it.copy_of(bucket)).cloned();
            let copy = kept.unwrap_or_else(|| request.first_copy(bucket));
            let copy = BackupCopy { stage: CopyStage::New, problem: None, ..copy };
            plan.copies.insert(bucket.name.to_string(), copy);
        }
        if let Some(BackupPlan { created, last_test, last_pass, .. }) = old {
            (plan.created, plan.last_test, plan.last_pass) = (created, last_test, last_pass);
        }
        *stored = Some(plan);
    };
    registry.change_backup_plan(&replace).await?;
    let is_wanted = |name: &str| {
        registry.bucket(name).is_some_and(|it| new.covers(&it) && new.copies_exactly(&it))
    };
    withdraw_all(registry, &is_wanted).await
}

/// Removes the rules and targets of backups, except for the buckets that `is_wanted` selects.
async fn withdraw_all(
    registry: &Registry,
    is_wanted: &(dyn Fn(&str) -> bool + Sync),
) -> Result<(), BackupError> {
    for target in registry.targets() {
        let is_backup = target.connection.role.is_some_and(|it| it.is_backup());
        let is_own = |name: &&String| registry.bucket(name).is_none_or(|it| it.settings.is_home());
        for name in target.allow.iter().filter(|it| is_backup && !is_wanted(it)).filter(is_own) {
            withdraw(registry, name).await?;
        }
    }
    Ok(())
}

/// Asks the writer for a commit. The status shows when it is done.
///
/// # Errors
/// Returns an error if the metadata voters have no quorum.
#[boxed]
pub async fn request_save(
    catalog: &Catalog,
    request: SaveBackupRequest,
) -> Result<(), BackupError> {
    let count = |stored: &mut Option<BackupPlan>| {
        let Some(plan) = stored else { return };
        plan.saves += 1;
        if request.compare {
            plan.compared_save = plan.saves;
        }
    };
    Ok(catalog.registry().change_backup_plan(&count).await?)
}

/// Removes the plan, and the rules and targets of backups. The backup keeps its data.
///
/// # Errors
/// Returns an error if the metadata voters have no quorum.
#[boxed]
pub async fn stop(catalog: &Catalog) -> Result<(), BackupError> {
    catalog.registry().change_backup_plan(&|stored| *stored = None).await?;
    withdraw_all(catalog.registry(), &|_| false).await
}

/// Records the result of a test.
///
/// # Errors
/// Returns an error if the metadata voters have no quorum.
#[boxed]
pub async fn record_test(catalog: &Catalog, request: RecordTestRequest) -> Result<(), BackupError> {
    let RecordTestRequest { is_full, items, bytes, failure, mut damaged, retention_days } = request;
    damaged.truncate(DAMAGED_MAX);
    let failure = failure.map(|it| it.chars().take(FAILURE_CHARS_MAX).collect());
    let finished_unix_ms = catalog.coordinator().context().clock.wall().0;
    let test = BackupTest { finished_unix_ms, is_full, items, bytes, failure };
    let pass = test.failure.is_none().then_some(UnixMillis(test.finished_unix_ms));
    let record = |stored: &mut Option<BackupPlan>| {
        if let Some(plan) = stored {
            (plan.last_test, plan.last_pass) = (Some(test.clone()), pass.or(plan.last_pass));
            plan.retention_days = plan.retention_days.or(retention_days.filter(|it| *it > 0));
            if !damaged.is_empty() {
                plan.saves += 1;
                (plan.compared_save, plan.damaged) = (plan.saves, damaged.clone());
            }
        }
    };
    Ok(catalog.registry().change_backup_plan(&record).await?)
}
