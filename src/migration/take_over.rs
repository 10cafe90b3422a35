//! The migration that a server starts by itself, from the drives of MinIO on which it runs.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{bail, ensure};

use quorate_admin::admin_api::MigrationPlan;
use quorate_base::env::{UnixMillis, blocking, deadline_in, log, timeout_at};
use quorate_cluster::membership::IDENTITY_FILE;
use quorate_macros::boxed;
use quorate_registry::identities::Secret;
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{
    DirectoryKind, DirectorySpec, LossKind, Migration, SourceSpec, Stage, UNREADABLE, UNRECORDED,
};

use super::changed_settings::changed;
use super::inventory::{Inventory, OpenDirectory};
use super::minio_config::MinioSettings;
use super::start::{Migrator, StartOptions, continued};

/// The directory in which a node runs on a drive that it has taken over. MinIO ignores it, because no
/// bucket can have this name.
pub const OWN_DIRECTORY: &str = ".quorate";
/// The path of the migration guide, which error messages refer MinIO users to.
pub const MIGRATION_GUIDE: &str = "docs/guides/migrating-from-minio.md";

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The time within which each node closes its ports after a comparison has found a change.
pub(super) const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which a hung drive can delay a restart.
pub(super) const SETTINGS_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which a node waits until the leader has added MinIO's new buckets, which it may refuse.
const NEW_BUCKETS_TIMEOUT: Duration = Duration::from_secs(10);
const INTERRUPTED: &str = "the takeover of MinIO's drives was interrupted before it created all \
                           buckets; restart the server with --take-over";

/// The operator's request to take MinIO's drives over.
#[derive(Clone)]
pub struct TakeOver {
    spec: DirectorySpec,
    options: StartOptions,
}

fn refusal(plan: &MigrationPlan, accepted: &[LossKind]) -> String {
    let kinds = LossKind::names(&[accepted, &plan.unaccepted].concat());
    format!(
        "cannot take over MinIO's drives without losing:\n- {}\nNothing of MinIO was changed. Correct \
         this, or accept it with --skip-unsupported={kinds} (QUORATE_SKIP_UNSUPPORTED={kinds}); see {MIGRATION_GUIDE}",
        plan.not_kept.join("\n- ")
    )
}

/// Returns whether these changes of the source keep the ports closed at a start.
pub(super) fn blocks(changed: &[String]) -> bool {
    changed.iter().any(|it| it != UNRECORDED)
}

fn has_new_buckets(inventory: &Inventory, migration: &Migration) -> bool {
    inventory.buckets.iter().any(|plan| migration.buckets.iter().all(|it| it != plan.name.as_str()))
}

impl TakeOver {
    /// Describes the takeover of `drives`.
    #[must_use]
    pub fn new(drives: Vec<PathBuf>, kind: DirectoryKind, settings: MinioSettings) -> Self {
        let kms_key = settings.kms_key.clone();
        Self {
            spec: DirectorySpec { kind, paths: drives, kms_key, ..DirectorySpec::default() },
            options: StartOptions { environment: Some(settings), ..StartOptions::default() },
        }
    }

    /// Returns the environment in which MinIO ran.
    pub fn settings_mut(&mut self) -> &mut MinioSettings {
        self.options.environment.get_or_insert_default()
    }

    /// Limits each bucket's background copy to this many bytes per second, and accepts these losses.
    pub fn set_options(&mut self, bandwidth: Option<u64>, accepted: Vec<LossKind>) {
        (self.options.bandwidth, self.options.accepted) =
            (bandwidth.filter(|it| *it > 0), accepted);
    }

    /// Adds the root credential as `USER:PASSWORD`. Old releases of MinIO encrypted their identities
    /// with it.
    #[must_use]
    pub fn with_root(mut self, root: Option<Secret>) -> Self {
        self.spec.root = root;
        self
    }

    /// Checks, before the first start writes anything, that the takeover can keep everything.
    /// It blocks.
    ///
    /// # Errors
    /// Returns an error that lists what would be lost.
    pub fn check(&self, root: Option<Secret>, now: UnixMillis) -> anyhow::Result<()> {
        let has_node = |directory: PathBuf| directory.join(IDENTITY_FILE).exists();
        if self.spec.paths.iter().any(|drive| has_node(drive.join(OWN_DIRECTORY))) {
            return Ok(());
        }
        if let Some(used) = self.spec.paths.iter().find(|drive| has_node((*drive).clone())) {
            bail!(
                "cannot take over '{}', because it already holds Quorate's data; remove --take-over",
                used.display()
            );
        }
        let (mut spec, mut inventory) =
            (self.clone().with_root(root).spec, Inventory::new(&[], now));
        let read = inventory.read_directory(&mut spec, "minioadmin");
        read.map_err(|error| anyhow::anyhow!("cannot take over MinIO's drives: {error}"))?;
        let StartOptions { environment, accepted, .. } = &self.options;
        inventory.judge_config(environment.as_ref());
        let plan = inventory.plan(environment.as_ref().map_or(&[], |it| &it.targets), accepted);
        ensure!(plan.unaccepted.is_empty(), refusal(&plan, accepted));
        plan.not_kept.iter().for_each(|it| log::warn!("the takeover leaves out {it}"));
        plan.notes.iter().for_each(|it| log::info!("{it}"));
        Ok(())
    }
}

impl Migrator<'_> {
    /// Clears `is_closed`, which keeps the S3 port closed, if every bucket of the takeover exists, and
    /// returns whether the port is open. MinIO may have run since the last start, and withdrawn access
    /// that this cluster still gives, so the call first waits until the operator has resolved that.
    #[boxed]
    pub async fn open_after_take_over(
        &self,
        request: Option<&TakeOver>,
        is_closed: &AtomicBool,
    ) -> bool {
        let is_takeover =
            |it: &Migration| it.source.kind().is_some_and(DirectoryKind::is_taken_over);
        let migration = self.importer.migration().ok().flatten();
        let migration = migration.filter(|it| it.stage != Stage::Preparing || !is_takeover(it));
        let Some(migration) = migration.filter(|_| is_closed.load(Ordering::Relaxed)) else {
            return !is_closed.load(Ordering::Relaxed);
        };
        let clock = &*self.catalog.coordinator().context().clock;
        let read = Box::pin(async {
            let source = self.source_after_restart(request, &migration).await;
            let source = source.unwrap_or_else(|_| migration.source.clone());
            let (inventory, _) = self.reread(source.clone(), &migration.selected).await?;
            Ok::<_, ImportError>((inventory, source))
        });
        if migration.stage == Stage::Running && is_takeover(&migration) {
            // Failed drives must not keep the copies from being served, unless a change is known.
            let read = timeout_at(clock, deadline_in(clock, SETTINGS_TIMEOUT), read).await;
            let read = read.and_then(Result::ok);
            if let Some((inventory, source)) = &read {
                self.record_changes(&migration, source, inventory.as_ref()).await;
            }
            while self.importer.migration().ok().flatten().is_some_and(|it| blocks(&it.changed)) {
                clock.sleep(RETRY_DELAY).await;
            }
            if let (Some(request), Some((Some(inventory), source))) = (request, &read) {
                self.await_new_buckets(inventory, source, &request.options).await;
            }
        }
        is_closed.store(false, Ordering::Relaxed);
        true
    }

    /// Records the changes of MinIO's settings and identities, or that MinIO has undone them.
    #[boxed]
    async fn record_changes(
        &self,
        migration: &Migration,
        source: &SourceSpec,
        inventory: Option<&Inventory>,
    ) {
        let (importer, now) = (self.importer, inventory.map(|it| &it.fingerprints));
        let subjects = changed(migration, now);
        if blocks(&subjects) {
            log::error!(
                "the S3 port stays closed, because MinIO has changed {} since the takeover; see 'quorate migrate status'",
                subjects.join(", ")
            );
        } else if !blocks(&migration.changed) {
            return;
        }
        // The operator must see the new losses, on the drives of this start, before accepting them.
        drop(importer.edit_migration(Stage::Running, &|it| it.source = source.clone()).await);
        let clock = &*self.catalog.coordinator().context().clock;
        drop(
            timeout_at(clock, deadline_in(clock, SETTINGS_TIMEOUT), self.compare_settings(&[]))
                .await,
        );
        let record = |stored: &mut Migration| stored.changed = changed(stored, now);
        while importer.edit_migration(Stage::Running, &record).await.is_err() {
            clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Gives the leader time to add MinIO's new buckets, before a client misses one or takes its name.
    #[boxed]
    async fn await_new_buckets(
        &self,
        inventory: &Inventory,
        source: &SourceSpec,
        options: &StartOptions,
    ) {
        let clock = &*self.catalog.coordinator().context().clock;
        let deadline = deadline_in(clock, NEW_BUCKETS_TIMEOUT);
        // The targets that variables define may not exist yet, so a lost setting is not final.
        let mut options = options.clone();
        options.accepted.retain(|it| *it != LossKind::Settings);
        while let Ok(Some(current)) = self.importer.migration()
            && has_new_buckets(inventory, &current)
            && clock.monotonic() < deadline
        {
            // `update_take_over` repeats this, and reports a refusal.
            if self.importer.leads_migration()
                && self.start_from(source.clone(), &options).await.is_ok()
            {
                return;
            }
            clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Sets `is_closed` whenever a later comparison finds changed settings, which a slow drive may have
    /// hidden at the start. It returns once no takeover is running.
    #[boxed]
    pub async fn watch_take_over(&self, is_closed: &AtomicBool) {
        let is_running = |it: &Arc<Migration>| {
            it.stage == Stage::Running && it.source.kind().is_some_and(DirectoryKind::is_taken_over)
        };
        while let Some(migration) = self.importer.migration().ok().flatten().filter(is_running) {
            let has_changed =
                migration.changed.iter().any(|it| it != UNRECORDED && it != UNREADABLE);
            // A failed read neither closes the ports nor opens them.
            if has_changed || migration.changed.iter().all(|it| it != UNREADABLE) {
                is_closed.store(has_changed, Ordering::Relaxed);
            }
            self.catalog.coordinator().context().clock.sleep(WATCH_INTERVAL).await;
        }
        is_closed.store(false, Ordering::Relaxed);
    }

    /// Starts the migration of a takeover, or waits until another node of the server has done so.
    #[boxed]
    pub async fn take_over(&self, request: Option<&TakeOver>, is_closed: &AtomicBool) {
        let mut reported = None;
        while !self.open_after_take_over(request, is_closed).await {
            let is_leader = self.importer.leads_migration();
            let source = |request: &TakeOver| SourceSpec::Directory(request.spec.clone());
            let problem = match request.filter(|_| is_leader) {
                None if is_leader => Some(INTERRUPTED.to_owned()),
                Some(it) => match self.start_from(source(it), &it.options).await {
                    Ok(plan) if plan.started => continue,
                    Ok(plan) => Some(refusal(&plan, &it.options.accepted)),
                    Err(error) => Some(format!("cannot take over MinIO's drives yet: {error}")),
                },
                None => None,
            };
            if let Some(text) = problem.as_ref().filter(|_| problem != reported) {
                log::warn!("{text}");
            }
            let delay = if problem.is_some() { RETRY_DELAY * 10 } else { RETRY_DELAY };
            reported = problem;
            self.catalog.coordinator().context().clock.sleep(delay).await;
        }
    }

    /// Gives a running takeover the drives, the key and the mode of this start, and compares it again.
    #[boxed]
    pub async fn update_take_over(&self, request: Option<&TakeOver>) {
        let (mut is_reported, mut is_compared) = (false, false);
        while let Err(error) = self.try_to_update(request, &mut is_compared).await {
            if !std::mem::replace(&mut is_reported, true) {
                log::warn!(%error, "failed to apply the options of the takeover; retrying");
            }
            self.catalog.coordinator().context().clock.sleep(RETRY_DELAY * 25).await;
        }
    }

    /// Returns the source of `current` with the drives, the key and the mode of this start.
    #[boxed]
    async fn source_after_restart(
        &self,
        request: Option<&TakeOver>,
        current: &Migration,
    ) -> Result<SourceSpec, ImportError> {
        let Some(spec) = request.map(|it| it.spec.clone()) else {
            return Ok(current.source.clone());
        };
        let identify =
            move || OpenDirectory::of(&spec)?.id().map(|id| DirectorySpec { id, ..spec });
        let stopped = || Err(ImportError::Unavailable("this node is shutting down".to_owned()));
        let spec = blocking(self.tasks, identify).await.unwrap_or_else(stopped)?;
        let mut source = SourceSpec::Directory(spec);
        continued(Some(current), &mut source)?;
        Ok(source)
    }

    async fn try_to_update(
        &self,
        request: Option<&TakeOver>,
        is_compared: &mut bool,
    ) -> Result<(), ImportError> {
        let importer = self.importer;
        let Some(current) =
            importer.migration().ok().flatten().filter(|it| it.stage == Stage::Running)
        else {
            return Ok(());
        };
        let source = self.source_after_restart(request, &current).await?;
        if let Some(request) = request {
            importer.edit_migration(Stage::Running, &|it| it.source = source.clone()).await?;
            self.set_bandwidth(&current, request.options.bandwidth).await?;
        }
        // MinIO may have run since the last comparison.
        if source.kind().is_some_and(DirectoryKind::is_taken_over) && importer.leads_migration() {
            // A retry must not cancel that comparison.
            if !*is_compared && source.kind() == Some(DirectoryKind::TakenOver) {
                importer.compare_migration(None).await?;
                *is_compared = true;
            }
            self.compare_settings(&[]).await?;
            if let Some(request) = request {
                self.add_new_buckets(&current, source, &request.options).await?;
            }
        }
        Ok(())
    }

    /// Adds the buckets that MinIO has created since the takeover. The finish reports any that are left.
    #[boxed]
    async fn add_new_buckets(
        &self,
        current: &Migration,
        source: SourceSpec,
        options: &StartOptions,
    ) -> Result<(), ImportError> {
        let (inventory, _) = self.reread(source.clone(), &current.selected).await?;
        if !inventory.is_some_and(|it| has_new_buckets(&it, current)) {
            return Ok(());
        }
        match self.start_from(source, options).await {
            Ok(plan) if plan.started => {}
            Ok(plan) => log::warn!("{}", refusal(&plan, &options.accepted)),
            Err(error @ ImportError::Unavailable(_)) => return Err(error),
            Err(error) => log::warn!(%error, "cannot add MinIO's new buckets to the takeover"),
        }
        Ok(())
    }
}
