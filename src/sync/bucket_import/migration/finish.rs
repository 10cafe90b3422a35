//! The end of a migration: the last comparison, the operator's decision, and the removal of old files.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::log;
use quorate_catalog::is_migrating;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::record::{Migration, SourceSpec, Stage};
use super::status::{MigrationState, MigrationStatus};
use crate::bucket_import::progress::Progress;
use crate::bucket_import::{ImportError, ImportPhase, Importer};

/// The delay after a failed removal.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The treatment of data that the cluster lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Losses {
    /// They keep the migration from finishing.
    Refuse,
    /// The operator accepts them.
    Accept,
}

impl Importer {
    fn migrating_buckets(&self, migration: &Migration) -> Vec<Arc<BucketRecord>> {
        let buckets = migration.buckets.iter().filter_map(|name| self.registry().bucket(name));
        buckets.filter(|bucket| is_migrating(bucket)).collect()
    }

    /// Starts a new comparison in each bucket whose first pass has ended. With [`Losses::Accept`],
    /// the keys that have failed so far are copied without their unreadable versions.
    ///
    /// # Errors
    /// Returns an error if there is no migration, or if the registry is unavailable.
    #[boxed]
    pub async fn compare_migration(&self, losses: Losses) -> Result<MigrationStatus, ImportError> {
        let migration = self.existing_migration()?;
        let buckets = self.migrating_buckets(&migration);
        for bucket in buckets.iter().filter(|_| migration.stage == Stage::Running) {
            let generation = self.new_generation();
            let restart = |progress: &mut Progress| {
                if progress.verification.unverified.is_none() {
                    return Ok(());
                }
                let has_failed = progress.last.take().is_some_and(|pass| pass.unresolved() > 0);
                if has_failed && losses == Losses::Accept {
                    progress.verification.abandon_failed();
                }
                progress.rewind();
                (progress.generation, progress.error, progress.is_confirmed) =
                    (generation, None, true);
                Ok(())
            };
            self.change_progress(bucket.id, restart).await?;
        }
        Ok(self.describe_migration(&migration))
    }

    /// Finishes a migration whose requested comparison was clean. A worker does the rest.
    ///
    /// # Errors
    /// Returns [`ImportError::Conflict`] if the comparison is missing or was not clean, or if the
    /// source has buckets that were not migrated and `losses` are refused.
    #[boxed]
    pub async fn finish_migration(&self, losses: Losses) -> Result<MigrationStatus, ImportError> {
        let migration = self.existing_migration()?;
        let status = self.describe_migration(&migration);
        if matches!(migration.stage, Stage::Removing | Stage::Finished) {
            return Ok(status);
        }
        let is_compared =
            |bucket: &Arc<BucketRecord>| self.progress(bucket.id).is_some_and(|it| it.is_confirmed);
        if status.state != MigrationState::Ready
            || !self.migrating_buckets(&migration).iter().all(is_compared)
        {
            let reason = "cannot finish the migration, because no requested comparison has found both sides equal";
            return Err(ImportError::Conflict(reason.to_owned()));
        }
        let state_of = |name: &String| status.buckets.iter().find(|it| it.name == *name);
        let names = async { self.source().await?.bucket_names().await }.await;
        let is_unreachable = names.is_err() && losses == Losses::Accept;
        let mut incomplete = if is_unreachable { migration.buckets.clone() } else { names? };
        let is_missing = |name: &&String| {
            state_of(name).map_or(!migration.omitted_buckets.contains(*name), |it| {
                it.state != MigrationState::Ready
            })
        };
        let missing: Vec<&str> = incomplete.iter().filter(is_missing).map(String::as_str).collect();
        if !missing.is_empty() && losses == Losses::Refuse {
            return Err(ImportError::Conflict(format!(
                "cannot finish the migration, because these buckets of the source are new or were \
                 cancelled: {}; start the migration again to add new buckets, or leave them behind \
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

    /// Ends the imports and removes the old files of a finished migration, until that succeeds.
    #[boxed]
    pub(in crate::bucket_import) async fn complete_migration(self: Arc<Self>) {
        loop {
            let error = self.remove_source().await.err().map(|error| error.to_string());
            let record = |stored: &mut Option<Migration>| {
                if let Some(stored) = stored.as_mut().filter(|it| it.stage == Stage::Removing) {
                    stored.error.clone_from(&error);
                    if error.is_none() {
                        stored.stage = Stage::Finished;
                        stored.source.forget_secrets();
                    }
                }
                Ok(())
            };
            let is_known =
                error.is_some() && self.existing_migration().is_ok_and(|it| it.error == error);
            if !is_known && self.change_migration(&record).await.is_ok() && error.is_none() {
                log::info!("migration finished");
                return self.close_source();
            }
            self.clock().sleep(RETRY_DELAY).await;
        }
    }

    async fn remove_source(&self) -> Result<(), ImportError> {
        let migration = self.existing_migration()?;
        for bucket in self.migrating_buckets(&migration) {
            let (generation, now) = (self.new_generation(), self.clock().wall());
            let end = |progress: &mut Progress| {
                progress.generation = generation;
                progress.outcome.get_or_insert((ImportPhase::Finished, now));
                Ok(())
            };
            self.change_progress(bucket.id, end).await?;
            self.unsubscribe(&bucket).await?;
        }
        match migration.source.clone() {
            SourceSpec::Directory(spec) if spec.kind.is_taken_over() => {
                let ((access, caller), kept) =
                    (self.opener()?, migration.incomplete_buckets.clone());
                let buckets: Vec<String> =
                    migration.buckets.iter().filter(|it| !kept.contains(it)).cloned().collect();
                caller.call(move || (access.remove)(&spec, &buckets, &kept)).await
            }
            _ => Ok(()),
        }
    }
}
