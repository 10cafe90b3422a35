//! The end of a migration: the last comparison, the operator's decision, and the removal of old files.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::log;
use quorate_base::types::NodeId;
use quorate_catalog::is_migrating;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::record::{Migration, SourceSpec, Stage};
use super::status::{MigrationState, MigrationStatus};
use super::{DirectoryKind, Leftovers, LossKind, Removal, Source};
use crate::bucket_import::progress::Progress;
use crate::bucket_import::{ImportError, ImportPhase, Importer};

/// The interval at which the leader checks the stage and the drives.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a failed removal.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Returns whether the finish removes a second copy of the data.
fn keeps_old_files(migration: &Migration) -> bool {
    migration.source.kind() == Some(DirectoryKind::TakenOver)
}

impl Importer {
    fn migrating_buckets(&self, migration: &Migration) -> Vec<Arc<BucketRecord>> {
        let buckets = migration.buckets.iter().filter_map(|name| self.registry().bucket(name));
        buckets.filter(|bucket| is_migrating(bucket)).collect()
    }

    /// Starts a new comparison in each bucket whose first pass has ended. It gives up the
    /// `accepted` losses of the keys that have failed so far, which are `None` unless the operator has
    /// requested it. A takeover then also reads its copies again, which may have been damaged since.
    ///
    /// # Errors
    /// Returns an error if there is no migration, or if the registry is unavailable.
    #[boxed]
    pub async fn compare_migration(
        &self,
        accepted: Option<&[LossKind]>,
    ) -> Result<MigrationStatus, ImportError> {
        let migration = self.existing_migration()?;
        let (buckets, now) = (self.migrating_buckets(&migration), self.clock().wall());
        for bucket in buckets.iter().filter(|_| migration.stage == Stage::Running) {
            let generation = self.new_generation();
            let restart = |progress: &mut Progress| {
                // The error has shown the deletions to the operator.
                if progress.verification.has_deleted && progress.error.is_some() {
                    (progress.generation, progress.error) = (generation, None);
                    progress.verification.has_deleted = false;
                    progress.verification.keeps_deleted =
                        accepted.is_some_and(|it| it.contains(&LossKind::Changes));
                } else if progress.verification.unverified.is_some() {
                    progress.compare_again(generation, accepted.unwrap_or_default());
                    progress.verification.rereads |=
                        accepted.is_some() && keeps_old_files(&migration);
                }
                Ok(())
            };
            self.change_progress(bucket.id, restart).await?;
        }
        self.edit_migration(Stage::Running, &|it| it.compared = Some(now)).await?;
        Ok(self.describe_migration(&migration))
    }

    /// Finishes a migration whose requested comparison was clean. A worker does the rest. If the
    /// settings could not be compared, which `accepted` shows with `Changes`, all old files stay.
    ///
    /// # Errors
    /// Returns [`ImportError::Conflict`] if the comparison is missing or was not clean, or if the
    /// source has buckets that were not migrated and that loss is not `accepted`.
    #[boxed]
    pub async fn finish_migration(
        &self,
        accepted: &[LossKind],
    ) -> Result<MigrationStatus, ImportError> {
        let forced = accepted.contains(&LossKind::Buckets);
        let migration = self.existing_migration()?;
        let status = self.describe_migration(&migration);
        if matches!(migration.stage, Stage::Removing | Stage::Finished) {
            return Ok(status);
        }
        let is_compared = |bucket: &Arc<BucketRecord>| {
            let progress = self.progress(bucket.id).filter(|it| it.is_confirmed);
            progress.is_some_and(|it| it.verification.rereads || !keeps_old_files(&migration))
        };
        if status.state != MigrationState::Ready
            || !self.migrating_buckets(&migration).iter().all(is_compared)
        {
            let reason = "cannot finish the migration, because no requested comparison has found both sides equal";
            return Err(ImportError::Conflict(reason.to_owned()));
        }
        let state_of = |name: &String| status.buckets.iter().find(|it| it.name == *name);
        let names = async { self.source().await?.bucket_names().await }.await;
        let is_unreachable = forced && (names.is_err() || accepted.contains(&LossKind::Changes));
        let mut incomplete = if is_unreachable { migration.buckets.clone() } else { names? };
        let is_missing = |name: &&String| {
            state_of(name).map_or(!migration.omitted_buckets.contains(*name), |it| {
                it.state != MigrationState::Ready
            })
        };
        let missing: Vec<&str> = incomplete.iter().filter(is_missing).map(String::as_str).collect();
        if !missing.is_empty() && !forced {
            return Err(ImportError::Conflict(format!(
                "cannot finish the migration, because these buckets of the source are new or were \
                 cancelled: {}; run 'quorate migrate start' to add new buckets, or leave them behind \
                 with --force",
                missing.join(", ")
            )));
        }
        incomplete.retain(|name| {
            is_unreachable
                || state_of(name)
                    .is_none_or(|it| it.state != MigrationState::Ready || it.has_skipped)
        });
        let decide = |stored: &mut Option<Migration>| {
            let stored = stored.as_mut().filter(|it| **it == *migration);
            let stored = stored.ok_or_else(|| {
                ImportError::Conflict("the migration has changed; repeat the command".to_owned())
            })?;
            (stored.stage, stored.incomplete_buckets) = (Stage::Removing, incomplete.clone());
            Ok(())
        };
        self.change_migration(&decide).await?;
        Ok(self.describe_migration(&*self.existing_migration()?))
    }

    /// Watches the drives of a takeover, and completes a migration that the operator has finished.
    #[boxed]
    pub(in crate::bucket_import) async fn lead_migration(self: Arc<Self>) {
        loop {
            let result = match self.existing_migration() {
                Ok(migration) if migration.stage == Stage::Removing => {
                    self.complete(&migration).await
                }
                Ok(migration) => self.watch_drives(&migration).await,
                Err(error) => Err(error),
            };
            self.clock().sleep(if result.is_ok() { POLL_INTERVAL } else { RETRY_DELAY }).await;
        }
    }

    async fn watch_drives(&self, migration: &Migration) -> Result<(), ImportError> {
        if self.migrating_buckets(migration).iter().all(|it| self.uncopied_margin(it, 0).is_none())
        {
            return Ok(());
        }
        let losses = async { self.source().await?.call(|it| Ok(it.drive_losses())).await }.await;
        // Drives that cannot be opened serve nothing.
        let losses = losses.unwrap_or(super::DriveLosses { absent: u8::MAX, replaced: 0 });
        self.edit_migration(Stage::Running, &|it| it.drive_losses = losses).await
    }

    /// Returns the drives of a takeover if none of them is absent or replaced.
    #[boxed]
    pub async fn intact_drives(&self) -> Option<Source> {
        self.migration().ok()??.source.kind().filter(|it| it.is_taken_over())?;
        let source = self.source().await.ok()?;
        let losses = source.call(|it| Ok(it.drive_losses())).await.ok()?;
        (losses == super::DriveLosses::default()).then_some(source)
    }

    /// Returns the number of further disks that the keys survive which are only on the drives of a
    /// takeover, if the bucket has such keys. It is negative if some are unreadable. `down` is the number
    /// of failed disks, which the check of the drives may not have noticed.
    #[must_use]
    pub fn uncopied_margin(&self, bucket: &BucketRecord, down: usize) -> Option<i64> {
        let migration = self.migration().ok()?.filter(|_| is_migrating(bucket))?;
        migration.source.kind().filter(|it| DirectoryKind::is_taken_over(*it))?;
        let (progress, losses) = (self.progress(bucket.id)?, migration.drive_losses);
        let state = Some(&progress.verification).filter(|it| !it.has_copied_all)?;
        let lost = i64::from(losses.replaced) + i64::from(losses.absent).max(down as i64);
        let is_empty = state.total.is_some_and(|it| it.keys == 0);
        (!is_empty).then(|| state.spare.map_or(0, |spare| i64::from(spare) - lost))
    }

    /// Returns whether the bucket has uncopied keys in directories that only `nodes` are known to reach.
    #[must_use]
    pub fn has_uncopied_only_on(&self, bucket: &BucketRecord, nodes: &BTreeSet<NodeId>) -> bool {
        let Ok(layout) = self.catalog.coordinator().layout() else { return false };
        let is_gone = |reader: &NodeId| nodes.contains(reader) || layout.member(*reader).is_none();
        let is_cut_off = |it: Arc<Migration>| {
            it.readers.iter().any(|reader| nodes.contains(reader)) && it.readers.iter().all(is_gone)
        };
        is_migrating(bucket)
            && self.existing_migration().is_ok_and(is_cut_off)
            && self.may_need_copy(bucket)
    }

    /// Ends the imports, removes the old files, and records the result.
    async fn complete(&self, migration: &Migration) -> Result<(), ImportError> {
        let removed = self.remove_source(migration).await;
        let record = |stored: &mut Migration| {
            stored.error = removed.as_ref().err().map(ToString::to_string);
            if let Ok(leftovers) = &removed {
                (stored.stage, stored.leftovers) = (Stage::Finished, leftovers.clone());
                stored.source.forget_secrets();
            }
        };
        self.edit_migration(Stage::Removing, &record).await?;
        removed?;
        log::info!("migration finished");
        self.close_source();
        Ok(())
    }

    async fn remove_source(&self, migration: &Migration) -> Result<Leftovers, ImportError> {
        for bucket in self.migrating_buckets(migration) {
            self.end(&bucket, ImportPhase::Finished).await?;
        }
        match migration.source.clone() {
            SourceSpec::Directory(spec) if spec.kind.is_taken_over() => {
                let ((access, caller), kept) = (self.opener()?, &migration.incomplete_buckets);
                let removal = Removal {
                    buckets: migration
                        .buckets
                        .iter()
                        .filter(|it| !kept.contains(it))
                        .cloned()
                        .collect(),
                    keeps_metadata: !kept.is_empty(),
                    compared: migration.compared.unwrap_or_else(|| self.clock().wall()),
                };
                caller.call(move || (access.remove)(&spec, &removal)).await
            }
            _ => Ok(Leftovers::default()),
        }
    }
}
