//! The migration that a server starts by itself, from the drives of MinIO on which it runs.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{bail, ensure};

use quorate_base::env::{UnixMillis, blocking, log};
use quorate_cluster::membership::IDENTITY_FILE;
use quorate_macros::boxed;
use quorate_registry::identities::Secret;
use quorate_sync::bucket_import::ImportError;
use quorate_sync::bucket_import::migration::{
    DirectoryKind, DirectorySpec, Losses, Migration, SourceSpec, Stage,
};

use super::inventory::{Inventory, OpenDirectory};
use super::start::{Migrator, StartOptions, continued};

/// The directory in which a node runs on a drive that it has taken over. MinIO ignores it, because no
/// bucket can have this name.
pub const OWN_DIRECTORY: &str = ".quorate";
/// The path of the migration guide, which error messages refer MinIO users to.
pub const MIGRATION_GUIDE: &str = "docs/guides/migrating-from-minio.md";

const RETRY_DELAY: Duration = Duration::from_millis(200);
const INTERRUPTED: &str = "the takeover of MinIO's drives was interrupted before it created all \
                           buckets; restart the server with --take-over";

/// The operator's request to take MinIO's drives over.
#[derive(Clone)]
pub struct TakeOver {
    spec: DirectorySpec,
    options: StartOptions,
    /// The names of the event targets that MinIO's variables define.
    targets: Vec<String>,
}

/// The settings with which MinIO ran.
pub struct MinioSettings {
    /// The key of its built-in KMS.
    pub kms_key: Option<Secret>,
    /// Whether it compressed new objects.
    pub compresses: bool,
    /// The names of its event targets.
    pub targets: Vec<String>,
}

fn refusal(not_kept: &[String]) -> String {
    format!(
        "cannot take over MinIO's drives without losing:\n- {}\nNothing of MinIO was changed. Correct \
         this, or accept it with --skip-unsupported (QUORATE_SKIP_UNSUPPORTED=true); see {MIGRATION_GUIDE}",
        not_kept.join("\n- ")
    )
}

impl TakeOver {
    /// Describes the takeover of `drives`.
    #[must_use]
    pub fn new(drives: Vec<PathBuf>, kind: DirectoryKind, settings: MinioSettings) -> Self {
        let MinioSettings { kms_key, compresses, targets } = settings;
        Self {
            spec: DirectorySpec { kind, paths: drives, kms_key, ..DirectorySpec::default() },
            options: StartOptions { compresses, ..StartOptions::default() },
            targets,
        }
    }

    /// Limits each bucket's background copy to this many bytes per second.
    pub fn limit(&mut self, bandwidth: Option<u64>) {
        self.options.bandwidth = bandwidth.filter(|rate| *rate > 0);
    }

    /// Accepts the loss of the settings and identities that cannot be kept.
    pub const fn skip_unsupported(&mut self) {
        self.options.skips_unsupported = true;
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
        let mut spec = self.clone().with_root(root).spec;
        let read = Inventory::of_directory(&mut spec, "minioadmin", now);
        let plan = read
            .map_err(|error| anyhow::anyhow!("cannot take over MinIO's drives: {error}"))?
            .0
            .plan(&self.targets);
        ensure!(
            plan.not_kept.is_empty() || self.options.skips_unsupported,
            refusal(&plan.not_kept)
        );
        plan.not_kept.iter().for_each(|it| log::warn!("the takeover leaves out {it}"));
        plan.notes.iter().for_each(|it| log::info!("{it}"));
        Ok(())
    }
}

impl Migrator<'_> {
    /// Clears `is_closed`, which keeps the S3 port closed, if every bucket of the takeover exists.
    /// Returns whether the port is open.
    pub fn open_after_take_over(&self, is_closed: &AtomicBool) -> bool {
        let migration = self.importer.migration().ok().flatten();
        let is_started = migration.is_some_and(|it| it.stage != Stage::Preparing);
        !is_closed.fetch_and(!is_started, Ordering::Relaxed) || is_started
    }

    /// Starts the migration of a takeover, or waits until another node of the server has done so.
    #[boxed]
    pub async fn take_over(&self, request: Option<&TakeOver>, is_closed: &AtomicBool) {
        let mut reported = None;
        while !self.open_after_take_over(is_closed) {
            let is_leader = self.importer.leads_migration();
            let source = |request: &TakeOver| SourceSpec::Directory(request.spec.clone());
            let problem = match request.filter(|_| is_leader) {
                None if is_leader => Some(INTERRUPTED.to_owned()),
                Some(it) => match self.start_from(source(it), &it.options).await {
                    Ok(plan) if plan.started => continue,
                    Ok(plan) => Some(refusal(&plan.not_kept)),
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

    /// Gives a running takeover the drives, the key and the mode of this start.
    #[boxed]
    pub async fn update_take_over(&self, request: &TakeOver) {
        let mut is_reported = false;
        while let Err(error) = self.try_to_update(request).await {
            if !std::mem::replace(&mut is_reported, true) {
                log::warn!(%error, "failed to apply the options of the takeover; retrying");
            }
            self.catalog.coordinator().context().clock.sleep(RETRY_DELAY * 25).await;
        }
    }

    async fn try_to_update(&self, request: &TakeOver) -> Result<(), ImportError> {
        let importer = self.importer;
        let Some(current) = importer.migration()?.filter(|it| it.stage == Stage::Running) else {
            return Ok(());
        };
        let mut spec = request.spec.clone();
        let identify = move || {
            OpenDirectory::of(&spec)?.id().map(|id| {
                spec.id = id;
                SourceSpec::Directory(spec)
            })
        };
        let Some(mut source) = blocking(self.tasks, identify).await.transpose()? else {
            return Ok(());
        };
        continued(Some(&current), &mut source)?;
        if source != current.source {
            let update = |stored: &mut Option<Migration>| {
                stored
                    .iter_mut()
                    .filter(|it| it.stage == Stage::Running)
                    .for_each(|it| it.source = source.clone());
                Ok(())
            };
            importer.change_migration(&update).await?;
        }
        self.set_bandwidth(&current, request.options.bandwidth).await?;
        // MinIO may have run since the last comparison.
        if source.kind() == Some(DirectoryKind::TakenOver) && importer.leads_migration() {
            importer.compare_migration(Losses::Refuse).await?;
        }
        Ok(())
    }
}
