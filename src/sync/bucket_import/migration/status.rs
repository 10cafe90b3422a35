//! The state of a migration, which is derived from the progress of its imports.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_catalog::is_migrating;

use super::record::{DirectoryKind, Migration, Stage};
use super::{Leftovers, LossKind};
use crate::bucket_import::progress::Progress;
use crate::bucket_import::verification::remaining_seconds;
use crate::bucket_import::{ImportError, ImportPhase, ImportProblem, Importer};

/// The state of a migration or of one of its buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MigrationState {
    /// The buckets and identities are being created.
    Preparing,
    /// The objects are being counted, copied and read back.
    Copying,
    /// A later pass is comparing both sides.
    Comparing,
    /// The source cannot be read, the drives are too full, or some keys differ.
    Blocked,
    /// Both sides are equal, and the migration waits for the operator.
    Ready,
    /// The imports are ending, and the old files of a takeover are being removed.
    Finishing,
    /// Nothing depends on the source.
    Finished,
    /// The operator has cancelled the bucket's import.
    Cancelled,
}

impl MigrationState {
    /// Returns the name used in reports.
    #[must_use]
    pub fn name(self) -> String {
        format!("{self:?}").to_ascii_lowercase()
    }
}

/// The progress of one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigratedBucket {
    /// The bucket name.
    pub name: String,
    /// The state.
    pub state: MigrationState,
    /// The number of keys in the source; `null` while they are being counted.
    pub total_keys: Option<u64>,
    /// The size of all their versions, in bytes; `null` while they are being counted.
    pub total_bytes: Option<u64>,
    /// The number of keys that the first pass, or a requested comparison, has handled.
    pub done_keys: u64,
    /// The size of all their versions, in bytes.
    pub done_bytes: u64,
    /// The number of versions that were read back and equal those of the source.
    pub verified_versions: u64,
    /// The number of versions that were deleted or replaced here before they could be read back.
    pub superseded_versions: u64,
    /// The number of keys that cannot be copied or differ.
    pub failed_keys: u64,
    /// The first 20 of those keys.
    pub problems: Vec<ImportProblem>,
    /// Whether the operator has given up unreadable versions.
    pub has_skipped: bool,
    /// The reason why the copy cannot continue; `null` if it can.
    pub error: Option<String>,
}

/// The state of the cluster's latest migration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationStatus {
    /// The address or the directories of the source.
    pub source: String,
    /// The format of the directories; `null` for a server.
    pub kind: Option<DirectoryKind>,
    /// The state.
    pub state: MigrationState,
    /// The start, in milliseconds since the Unix epoch.
    pub started_unix_ms: u64,
    /// The size of the versions that the first pass, or a requested comparison, has not reached, in bytes.
    pub remaining_bytes: u64,
    /// The estimated duration of the rest of the first pass, in seconds; `null` if it is unknown.
    pub remaining_seconds: Option<u64>,
    /// The progress of each bucket.
    pub buckets: Vec<MigratedBucket>,
    /// The settings and identities that were left out.
    pub not_kept: Vec<String>,
    /// The settings and identities that the source has changed since they were copied.
    #[serde(default)]
    pub changed: Vec<String>,
    /// The files that no version accounts for, which a takeover leaves on the drives.
    #[serde(default)]
    pub leftovers: Leftovers,
    /// The buckets whose data must stay at the source, because the cluster may lack some of it.
    pub incomplete_buckets: Vec<String>,
    /// The reason why the old files cannot be removed; `null` if there is none.
    pub error: Option<String>,
}

impl MigrationStatus {
    /// Returns whether the acceptance of `kinds` covers only the changed settings and identities. They keep
    /// clients out of a takeover, so the operator has had no chance to repeat the changes of objects.
    #[must_use]
    pub fn accepts_settings_first(&self, kinds: &[LossKind]) -> bool {
        kinds.contains(&LossKind::Changes)
            && !self.changed.is_empty()
            && self.kind.is_some_and(DirectoryKind::is_taken_over)
    }
}

impl Importer {
    fn migrated_bucket(&self, name: &str) -> (MigratedBucket, Arc<Progress>) {
        let bucket = self.registry().bucket(name);
        let progress = bucket.as_ref().and_then(|it| self.progress(it.id)).unwrap_or_default();
        let status = bucket
            .as_ref()
            .and_then(|it| self.status(it))
            .filter(|it| it.target == quorate_catalog::MIGRATION_TARGET);
        let state = match &status {
            Some(status) if status.state == ImportPhase::Finished => MigrationState::Finished,
            _ if !bucket.as_deref().is_some_and(is_migrating) => MigrationState::Cancelled,
            _ if progress.error.is_some() => MigrationState::Blocked,
            _ if progress.verification.unverified.is_none() => MigrationState::Copying,
            _ if progress.is_clean() => MigrationState::Ready,
            // The first pass may meet transient failures, which the next pass retries at once.
            _ if progress.passes >= 2
                && progress.last.as_ref().is_some_and(|it| it.unresolved() > 0) =>
            {
                MigrationState::Blocked
            }
            _ => MigrationState::Comparing,
        };
        let (verification, mut done) = (&progress.verification, progress.verification.reached());
        if state == MigrationState::Comparing && progress.is_confirmed {
            let pass = progress.partial.as_ref().unwrap_or(&progress.current);
            (done.keys, done.bytes) = (done.keys.min(pass.objects), done.bytes.min(pass.bytes));
        }
        let pass =
            progress.last.as_ref().or(progress.partial.as_ref()).unwrap_or(&progress.current);
        let migrated = MigratedBucket {
            name: name.to_owned(),
            state,
            total_keys: verification.total.map(|it| it.keys),
            total_bytes: verification.total.map(|it| it.bytes),
            done_keys: done.keys,
            done_bytes: done.bytes,
            verified_versions: verification.tally.verified,
            superseded_versions: verification.tally.superseded,
            failed_keys: pass.unresolved(),
            problems: pass.problems.clone(),
            has_skipped: verification.abandoned.is_some(),
            error: progress.error.clone(),
        };
        (migrated, progress)
    }

    pub(super) fn describe_migration(&self, migration: &Migration) -> MigrationStatus {
        let (buckets, progress): (Vec<_>, Vec<_>) =
            migration.buckets.iter().map(|it| self.migrated_bucket(it)).unzip();
        let is_blocked = buckets.iter().any(|it| it.state == MigrationState::Blocked);
        let state = match (migration.stage, buckets.iter().map(|it| it.state).min()) {
            (Stage::Preparing, _) => MigrationState::Preparing,
            (Stage::Removing, _) => MigrationState::Finishing,
            (Stage::Finished, _) => MigrationState::Finished,
            _ if (is_blocked && buckets.iter().any(|it| it.error.is_some()))
                || !migration.changed.is_empty() =>
            {
                MigrationState::Blocked
            }
            (Stage::Running, least) => {
                least.map_or(MigrationState::Ready, |it| it.min(MigrationState::Ready))
            }
        };
        let running =
            buckets.iter().zip(&progress).filter(|it| it.0.state != MigrationState::Cancelled);
        let jobs: Vec<_> = running.clone().map(|it| &it.1.verification).collect();
        let left = running.map(|(it, _)| it.total_bytes.unwrap_or(0).saturating_sub(it.done_bytes));
        let mut leftovers = migration.leftovers.clone();
        for job in jobs.iter().filter(|_| migration.stage != Stage::Finished) {
            leftovers.merge(&job.leftovers);
        }
        MigrationStatus {
            source: migration.source.to_string(),
            kind: migration.source.kind(),
            state,
            started_unix_ms: migration.started_unix_ms,
            remaining_bytes: left.fold(0, u64::saturating_add),
            remaining_seconds: remaining_seconds(&jobs)
                .filter(|_| state == MigrationState::Copying),
            changed: migration
                .changed
                .iter()
                .filter(|_| migration.stage == Stage::Running)
                .cloned()
                .collect(),
            leftovers,
            buckets,
            not_kept: migration.not_kept.clone(),
            incomplete_buckets: migration.incomplete_buckets.clone(),
            error: migration.error.clone(),
        }
    }

    /// Returns the state of the latest migration, if there has been one.
    ///
    /// # Errors
    /// Returns an error if this node cannot decrypt its record.
    pub fn migration_status(&self) -> Result<Option<MigrationStatus>, ImportError> {
        Ok(self.migration()?.map(|migration| self.describe_migration(&migration)))
    }
}
