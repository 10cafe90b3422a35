//! The operator's changes of the backup plan.

use std::fmt::Display;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::env::{UnixMillis, deadline_in, timeout_at};
use quorate_catalog::Catalog;
use quorate_macros::boxed;
use quorate_network::client::s3::RemoteError;
use quorate_registry::backup::{BackupCopy, BackupPlan, BackupTest, CopyStage, INVENTORY_BUCKET};
use quorate_registry::identities::Secret;
use quorate_registry::{
    BucketRecord, ExportError, RegistryError, RemoteBucket, Target, TargetError,
};

use crate::bucket_replication::Replicator;

use super::enrollment::withdraw;
use super::manifest::Draft;

/// The time for the last manifest, which tells a restore that the copies are no longer complete.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(5);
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
    /// Whether the backup is a Quorate cluster, which accepts exact replicas.
    pub accepts_exact: bool,
    /// The passphrase that protects the settings. Only a key that is derived from it is stored.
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

    fn first_copy(&self, plan: &BackupPlan, bucket: &BucketRecord) -> BackupCopy {
        let new = plan.new_copy(bucket);
        match self.copies.iter().find(|it| it.bucket == bucket.name.as_str()) {
            Some(it) => BackupCopy { bucket: it.copy.clone(), is_exact: it.is_exact, ..new },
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
    let new = BackupPlan {
        id: request.id.clone(),
        // The document is JSON, whose readers may not represent larger integers.
        generation: context.entropy.next_u64() >> 12,
        created: context.clock.wall(),
        destination,
        accepts_exact: request.accepts_exact,
        export_key: registry.export_key(&request.passphrase).await?,
        chosen: request.chosen.clone(),
        copies: <_>::default(),
        saved: None,
        problem: None,
        last_test: None,
        last_pass: None,
    };
    let replace = |stored: &mut Option<BackupPlan>| {
        let (old, mut plan) = (stored.take().filter(|it| it.id == new.id), new.clone());
        for bucket in registry.buckets().iter().filter(|it| new.covers(it)) {
            let kept = old.as_ref().and_then(|it| it.copy_of(bucket)).cloned();
            let copy = kept.unwrap_or_else(|| request.first_copy(&new, bucket));
            let copy = BackupCopy { stage: CopyStage::New, problem: None, ..copy };
            plan.copies.insert(bucket.name.to_string(), copy);
        }
        if let Some(BackupPlan { created, last_test, last_pass, .. }) = old {
            (plan.created, plan.last_test, plan.last_pass) = (created, last_test, last_pass);
        }
        *stored = Some(plan);
    };
    Ok(registry.change_backup_plan(&replace).await?)
}

/// Removes the plan, and the rules and targets of backups. The backup keeps its data.
///
/// # Errors
/// Returns an error if the metadata voters have no quorum.
#[boxed]
pub async fn stop(replicator: &Replicator) -> Result<(), BackupError> {
    let (registry, clock) =
        (replicator.catalog.registry(), &*replicator.catalog.coordinator().context().clock);
    let last = registry.backup_plan();
    registry.change_backup_plan(&|stored| *stored = None).await?;
    if let Some(mut plan) = last.map(|it| BackupPlan { saved: None, ..BackupPlan::clone(&it) }) {
        plan.copies.values_mut().for_each(|it| it.is_complete = false);
        // An unreachable backup must not prevent the stop. Its last manifest becomes outdated instead.
        if let Some(draft) = Draft::if_changed(replicator, &plan) {
            drop(
                timeout_at(
                    clock,
                    deadline_in(clock, FAREWELL_TIMEOUT),
                    draft.upload(replicator, &plan),
                )
                .await,
            );
        }
    }
    for target in registry.targets() {
        let is_backup = target.connection.role.is_some_and(|it| it.is_backup());
        let is_own = |name: &&String| registry.bucket(name).is_none_or(|it| it.settings.is_home());
        for name in target.allow.iter().filter(|_| is_backup).filter(is_own) {
            withdraw(registry, name).await?;
        }
    }
    Ok(())
}

/// Records the result of a test.
///
/// # Errors
/// Returns an error if the metadata voters have no quorum.
#[boxed]
pub async fn record_test(catalog: &Catalog, request: RecordTestRequest) -> Result<(), BackupError> {
    let RecordTestRequest { is_full, items, bytes, failure } = request;
    let failure = failure.map(|it| it.chars().take(FAILURE_CHARS_MAX).collect());
    let finished_unix_ms = catalog.coordinator().context().clock.wall().0;
    let test = BackupTest { finished_unix_ms, is_full, items, bytes, failure };
    let pass = test.failure.is_none().then_some(UnixMillis(test.finished_unix_ms));
    let record = |stored: &mut Option<BackupPlan>| {
        if let Some(plan) = stored {
            (plan.last_test, plan.last_pass) = (Some(test.clone()), pass.or(plan.last_pass));
        }
    };
    Ok(catalog.registry().change_backup_plan(&record).await?)
}
