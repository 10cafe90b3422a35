//! The registry document of one bucket's restore.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::types::BucketId;
use quorate_macros::boxed;
use quorate_registry::settings::KvMode;
use quorate_registry::settings::lifecycle::LifecycleRule;
use quorate_registry::{ExportKey, OwnerId, Registry, RegistryError, Target};

use super::expiry::Expiry;

const PREFIX: &str = "local/restore/";
/// The number of differences that a job names.
const EXAMPLES_MAX: usize = 10;

/// The treatment of the bucket that a restore fills.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreMode {
    /// The restore creates it, with all versions and settings.
    #[default]
    New,
    /// It exists, and gets the current objects and entries that it lacks.
    InPlace,
    /// It exists, and its current objects and entries become those of the backup.
    Overwrite,
}

/// The stage of a restore. Later releases may add values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreState {
    /// The command was interrupted before it had created the bucket, and must be repeated.
    #[default]
    Preparing,
    /// The cluster copies or compares items.
    Running,
    /// The comparison has ended.
    Finished,
}

/// The progress of one bucket's restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreStatus {
    /// The name of the restored bucket.
    pub bucket: String,
    /// Its name in the backup.
    pub from: String,
    /// The time of the restored commit, in Unix milliseconds.
    pub saved_unix_ms: u64,
    /// Whether that commit was chosen for being the last one.
    pub is_latest: bool,
    /// Whether the bucket is part of the restore of a whole cluster.
    pub with_settings: bool,
    /// The stage.
    pub state: RestoreState,
    /// The number of versions and entries in the whole archived bucket, and at the end that of the restored ones.
    pub items: u64,
    /// The number of those that were written.
    pub copied: u64,
    /// Their size, in bytes.
    pub copied_bytes: u64,
    /// The number of those that were compared.
    pub compared: u64,
    /// The number of items that differ from the backup.
    pub differences: u64,
    /// The first ten differences, and their causes.
    pub examples: Vec<String>,
    /// The reason that the restore does not advance.
    pub problem: Option<String>,
    /// The effect of the paused lifecycle rules; `null` if none is paused.
    pub expiry: Option<Expiry>,
}

impl RestoreStatus {
    pub(super) fn note(&mut self, example: String) {
        self.examples.extend((self.examples.len() < EXAMPLES_MAX).then_some(example));
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Job {
    /// A number that each command changes, so that it discards the work in progress.
    pub(super) generation: u64,
    /// The bucket and the key of the archive, until the job has finished.
    pub(super) access: Option<(Target, ExportKey)>,
    /// The path of the commit.
    pub(super) commit: String,
    pub(super) slot: u32,
    /// The prefix of the restored keys.
    pub(super) prefix: String,
    pub(super) mode: RestoreMode,
    /// The account that must own a new bucket.
    pub(super) owner: OwnerId,
    pub(super) kv: KvMode,
    /// The bucket, once it exists.
    pub(super) id: Option<BucketId>,
    pub(super) paused_rules: Vec<LifecycleRule>,
    /// Whether the settings were imported without some access, which a repetition cannot bring back.
    #[serde(default)]
    pub(super) has_withheld: bool,
    pub(super) is_comparing: bool,
    /// The position from which the current pass continues, in hexadecimal.
    pub(super) position: String,
    pub(super) status: RestoreStatus,
}

impl Job {
    pub(super) fn of(registry: &Registry, bucket: &str) -> Option<Arc<Self>> {
        registry.document(&format!("{PREFIX}{bucket}")).ok().flatten()
    }

    pub(super) fn all(registry: &Registry) -> Vec<Arc<Self>> {
        registry
            .document_names(PREFIX)
            .iter()
            .filter_map(|it| registry.document(it).ok().flatten())
            .collect()
    }

    /// Changes the job of `bucket`.
    #[boxed]
    pub(super) async fn change(
        registry: &Registry,
        bucket: &str,
        edit: &(dyn Fn(&mut Option<Self>) + Sync),
    ) -> Result<(), RegistryError> {
        let change = |stored: &mut Option<Self>| {
            edit(stored);
            Ok(())
        };
        registry.change_document(&format!("{PREFIX}{bucket}"), change).await
    }

    /// Stores the progress, unless a command has replaced the job or another node has finished it.
    pub(super) async fn store(&self, registry: &Registry) -> Result<(), RegistryError> {
        let is_own = |it: &&mut Self| {
            it.generation == self.generation && it.status.state == RestoreState::Running
        };
        let edit = |stored: &mut Option<Self>| {
            stored.iter_mut().filter(is_own).for_each(|it| it.clone_from(self))
        };
        Self::change(registry, &self.status.bucket, &edit).await
    }

    /// Returns whether its bucket was deleted.
    pub(super) fn is_obsolete(&self, registry: &Registry) -> bool {
        self.id.is_some_and(|id| registry.bucket_by_id(id).is_none())
    }
}

/// Returns the last restore of each bucket.
#[must_use]
pub fn restore_statuses(registry: &Registry) -> Vec<RestoreStatus> {
    Job::all(registry)
        .iter()
        .filter(|it| !it.is_obsolete(registry))
        .map(|it| it.status.clone())
        .collect()
}

/// Ends and forgets the restore of `bucket`, which keeps what it has. Returns whether there was one.
///
/// # Errors
/// Returns an error if the metadata voters have no quorum.
#[boxed]
pub async fn cancel_restore(registry: &Registry, bucket: &str) -> Result<bool, RegistryError> {
    let existed = Job::of(registry, bucket).is_some();
    Job::change(registry, bucket, &|stored| *stored = None).await.map(|()| existed)
}
