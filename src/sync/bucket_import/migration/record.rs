//! The stored description of the cluster's latest migration.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_base::types::{NodeId, SortedMap};
use quorate_catalog::MIGRATION_TARGET;
use quorate_macros::boxed;
use quorate_registry::identities::Secret;
use quorate_registry::settings::{BucketSettings, Purpose, SubscriptionRules};
use quorate_registry::{BucketRecord, Registry, Target, Versioning};

use super::{DriveLosses, Leftovers};
use crate::bucket_import::progress::Progress;
use crate::bucket_import::remote::RemoteOrigin;
use crate::bucket_import::{ImportError, ImportOptions, Importer};

/// The format of a source's directories. The kind of a migration can only increase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DirectoryKind {
    /// The drives of a stopped MinIO server, which are only read.
    #[default]
    Drives,
    /// Drives on which this server runs. MinIO's files are removed at the end.
    TakenOver,
    /// Drives on which this server runs. Each key's files are removed once it is copied.
    Freed,
    /// The result of `quorate salvage export`.
    Salvaged,
}

impl DirectoryKind {
    /// Returns whether this server runs on the source's drives.
    #[must_use]
    pub const fn is_taken_over(self) -> bool {
        matches!(self, Self::TakenOver | Self::Freed)
    }
}

/// The directories of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectorySpec {
    /// The format.
    pub kind: DirectoryKind,
    /// The absolute paths.
    pub paths: Vec<PathBuf>,
    /// The identity of the installation, or nothing before it was first opened.
    pub id: String,
    /// The value of `MINIO_KMS_SECRET_KEY`.
    pub kms_key: Option<Secret>,
    /// MinIO's root user and its password, separated by a colon.
    pub root: Option<Secret>,
}

/// The source of a migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceSpec {
    /// A running S3 server. The bucket of the target has no meaning.
    Server(Box<Target>),
    /// Directories on one of the cluster's machines.
    Directory(DirectorySpec),
}

impl SourceSpec {
    /// Returns whether both describe one installation, even if its secrets or paths have changed.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Directory(one), Self::Directory(other)) => one.id == other.id,
            _ => self.to_string() == other.to_string(),
        }
    }

    /// Returns the format of the directories, or `None` for a server.
    #[must_use]
    pub const fn kind(&self) -> Option<DirectoryKind> {
        if let Self::Directory(spec) = self { Some(spec.kind) } else { None }
    }

    pub(super) fn forget_secrets(&mut self) {
        match self {
            Self::Server(target) => target.s3 = None,
            Self::Directory(spec) => (spec.kms_key, spec.root) = (None, None),
        }
    }
}

impl fmt::Display for SourceSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(target) => f.write_str(target.url.to_string().trim_end_matches('/')),
            Self::Directory(spec) => {
                let paths: Vec<_> = spec.paths.iter().map(|it| it.to_string_lossy()).collect();
                f.write_str(&paths.join(" "))
            }
        }
    }
}

/// The step that a migration has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The buckets and identities are being created.
    Preparing,
    /// The imports are running.
    Running,
    /// The operator has finished the migration, and the imports and old files are being removed.
    Removing,
    /// Nothing depends on the source.
    Finished,
}

/// The subject that stands for all others in a migration that version 0.4.0 began. It has always changed.
pub const UNRECORDED: &str = "an unknown part of its settings and identities";

/// The subject that stands for all others while they cannot be read.
pub const UNREADABLE: &str = "settings or identities that can no longer be read";

fn unrecorded() -> SortedMap<String, u32> {
    [(UNRECORDED.to_owned(), 0)].into_iter().collect()
}

fn only_unrecorded() -> Vec<String> {
    vec![UNRECORDED.to_owned()]
}

/// A migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The source.
    pub source: SourceSpec,
    /// The stage.
    pub stage: Stage,
    /// The start, in milliseconds since the Unix epoch.
    pub started_unix_ms: u64,
    /// The buckets whose imports have started.
    pub buckets: Vec<String>,
    /// The buckets whose names the cluster cannot use.
    pub omitted_buckets: Vec<String>,
    /// The settings and identities that the operator has agreed to lose.
    pub not_kept: Vec<String>,
    /// The nodes that are known to reach the source's directories.
    pub readers: Vec<NodeId>,
    /// The buckets of the source that may have data which the cluster lacks.
    pub incomplete_buckets: Vec<String>,
    /// The reason why the old files cannot be removed.
    pub error: Option<String>,
    /// The only buckets to migrate, or nothing for all.
    #[serde(default)]
    pub selected: Vec<String>,
    /// The regions of the buckets that are not in that of the source.
    #[serde(default)]
    pub regions: SortedMap<String, String>,
    /// The digests of the source's settings and identities when they were copied, by subject.
    #[serde(default = "unrecorded")]
    pub fingerprints: SortedMap<String, u32>,
    /// The creation times of the copied identities, which distinguish them from others with their names.
    #[serde(default)]
    pub copy_times: Vec<UnixMillis>,
    /// The subjects of the copies that the source has deleted. They are disabled, and belong to this cluster.
    #[serde(default)]
    pub released: Vec<String>,
    /// The subjects that the source has changed since then.
    #[serde(default = "only_unrecorded")]
    pub changed: Vec<String>,
    /// The files outside the buckets that no version accounts for, or all that the end has left.
    #[serde(default)]
    pub leftovers: Leftovers,
    /// The drives that lack the source's data, while some keys are only there.
    #[serde(default)]
    pub drive_losses: DriveLosses,
    /// The start of the latest comparison that was requested.
    #[serde(default)]
    pub compared: Option<UnixMillis>,
}

impl Migration {
    /// Returns a migration that has no buckets yet.
    #[must_use]
    pub fn new(source: SourceSpec, started: UnixMillis) -> Self {
        let (buckets, omitted_buckets, not_kept, readers, incomplete_buckets, error) =
            <_>::default();
        let (selected, regions, fingerprints, copy_times, changed, leftovers, drive_losses) =
            <_>::default();
        let (stage, started_unix_ms) = (Stage::Preparing, started.0);
        Self {
            source,
            stage,
            started_unix_ms,
            buckets,
            omitted_buckets,
            not_kept,
            readers,
            incomplete_buckets,
            error,
            selected,
            regions,
            fingerprints,
            copy_times,
            changed,
            leftovers,
            drive_losses,
            released: Vec::new(),
            compared: None,
        }
    }
}

impl Importer {
    /// Returns the cluster's latest migration.
    ///
    /// # Errors
    /// Returns an error if this node cannot decrypt its record.
    pub fn migration(&self) -> Result<Option<Arc<Migration>>, ImportError> {
        Ok(self.registry().document(Registry::MIGRATION_DOCUMENT)?)
    }

    pub(in crate::bucket_import) fn existing_migration(
        &self,
    ) -> Result<Arc<Migration>, ImportError> {
        self.migration()?
            .ok_or_else(|| ImportError::Conflict("no migration has been started".to_owned()))
    }

    /// Changes the record of the migration atomically.
    ///
    /// # Errors
    /// Returns the error of `edit`, or an error if the registry is unavailable.
    #[boxed]
    pub async fn change_migration(
        &self,
        edit: &(dyn Fn(&mut Option<Migration>) -> Result<(), ImportError> + Sync),
    ) -> Result<(), ImportError> {
        self.registry().change_document(Registry::MIGRATION_DOCUMENT, edit).await
    }

    /// Applies `edit` to the record of the migration, if it is in `stage`.
    ///
    /// # Errors
    /// Returns an error if the registry is unavailable.
    #[boxed]
    pub async fn edit_migration(
        &self,
        stage: Stage,
        edit: &(dyn Fn(&mut Migration) + Sync),
    ) -> Result<(), ImportError> {
        let change = |stored: &mut Option<Migration>| {
            stored.iter_mut().filter(|it| it.stage == stage).for_each(edit);
            Ok(())
        };
        let Some(known) = self.migration()? else { return Ok(()) };
        let mut edited = Migration::clone(&known);
        edit(&mut edited);
        if edited == *known { Ok(()) } else { self.change_migration(&change).await }
    }

    /// Starts the import of a bucket from the migration's source, or changes its bandwidth.
    /// `versioning` is the bucket's state at the source.
    ///
    /// # Errors
    /// Returns an error if the bucket has another import, or if too many members are down.
    #[boxed]
    pub async fn migrate_bucket(
        &self,
        bucket: &BucketRecord,
        versioning: Versioning,
        bandwidth: Option<u64>,
    ) -> Result<(), ImportError> {
        crate::bucket_import::control::check_bucket(bucket)?;
        let is_running = quorate_catalog::is_migrating(bucket);
        let is_unsorted = match self.source().await?.client(bucket.name.as_str()).map(RemoteOrigin)
        {
            Some(origin) if !is_running && versioning == Versioning::Never => {
                origin.is_product(&["SeaweedFS"]).await
            }
            _ => false,
        };
        let frees = self.existing_migration()?.source.kind() == Some(DirectoryKind::Freed);
        let options = ImportOptions { bandwidth, manual_finish: true };
        let is_current =
            |it: Arc<Progress>| it.options == options && it.verification.frees == frees;
        if is_running && self.progress(bucket.id).is_some_and(is_current) {
            return Ok(());
        }
        let (generation, started_unix_ms) = (self.new_generation(), self.clock().wall().0);
        let reset = |progress: &mut Progress| {
            if !is_running {
                let target = MIGRATION_TARGET.to_owned();
                *progress =
                    Progress { target, started_unix_ms, is_unsorted, ..Progress::default() };
                progress.verification.is_versioned = versioning != Versioning::Never;
            }
            // The keys that are already copied give back their space first.
            if frees && !std::mem::replace(&mut progress.verification.frees, true) {
                progress.rewind();
                progress.verification.restart();
                progress.verification.awaits_recount = true;
                (progress.last, progress.error) = (None, None);
            }
            (progress.options, progress.generation, progress.is_confirmed) =
                (options, generation, false);
            Ok(())
        };
        self.change_progress(bucket.id, reset).await?;
        if !is_running {
            let subscribe = |settings: &mut BucketSettings| {
                let import = (MIGRATION_TARGET.into(), SubscriptionRules::Import);
                settings.subscriptions.replace(Purpose::Import, vec![import]);
                Ok(())
            };
            self.registry().change_settings_fenced(bucket, subscribe).await?;
        }
        Ok(())
    }
}
