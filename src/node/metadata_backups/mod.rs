//! Periodic backups of the metadata of a sole storage node to another disk.
//!
//! Without its metadata, the object data on a node's other disks is unreadable. Only `quorate salvage`
//! reads a backup, so a backup cannot roll back a Paxos promise.
//!
//! # Failure handling
//! - *A disk is full or fails.* The next disk is tried. If none works, health reports the cause.
//! - *No backup succeeds for a long time.* Backups expire because they retain deleted inline bodies
//!   and retired keys. The last one stays while the node needs it, and health reports that.
//! - *The metadata store is stopped or corrupt.* No backup is replaced or expires.
//! - *The cluster secret is rotated.* A new backup replaces those that the old secret opens.
//! - *A data disk is stolen.* The cluster secret is copied only into a directory that the operator
//!   chose, because it would decrypt the objects beside it.

mod directory;

use std::cmp::Reverse;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use prometheus::IntGauge;

use quorate_admin::backend::published::BACKUP_FAULT;
use quorate_base::env::metrics::gauge;
use quorate_base::env::{
    Idleness, NextStep, PerNode, Step, Worker, blocking, deadline_in, log, timeout_at,
};
use quorate_base::types::SortSmall;
use quorate_cluster::membership::IDENTITY_FILE;
use quorate_store::{CommitId, DiskCondition, StoreError};

use super::config::Config;
use super::start::Node;
use super::storage::disk_size::drive_of;
use directory::{BackupDirectory, BackupError, STORE_ID_FILE, remove_if_present};

const FAULT_CHARACTERS_MAX: usize = 400;
/// The longest pause between two checks, which is also the delay before a retry.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// The pause between two checks while the cluster secret is being rotated.
const ROTATION_INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const AGE_MAX: Duration = Duration::from_secs(15 * 24 * 3_600);
/// The time after which one file operation is reported as hung.
const HUNG_AFTER: Duration = Duration::from_secs(600);
const BACKUPS_KEPT: usize = 2;
/// The checkpoint that is being copied. It consists of hard links, so it is inside the store.
const CHECKPOINT: &str = "meta/checkpoint";

static NEWEST: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_store_backup_seconds",
        "Time of the newest metadata backup, in seconds since the Unix epoch, or 0 if there is none.",
    )
});
static FAILING: PerNode<IntGauge> = PerNode::new(|| {
    gauge("quorate_store_backup_failed", "1 if the last metadata backup failed, otherwise 0.")
});

#[derive(Clone)]
struct Settings {
    data_dir: PathBuf,
    /// The value of `node.metadata_backup_dir`.
    directory: Option<PathBuf>,
    /// The time between backups, or `None` if they are off.
    interval: Option<Duration>,
    age_max: Duration,
    is_rotating: bool,
}

/// What the earlier checks found, so that an idle node need not look at its disks again.
#[derive(Clone, Copy, Default)]
struct Progress {
    /// The last commit that a backup is known to contain.
    saved: Option<CommitId>,
    /// The time of the newest backup in Unix seconds, or `None` if this node makes no backups.
    newest: Option<u64>,
    /// The value of `Round::valid_from` at the last check.
    valid_from: u64,
    /// The time of the last check in Unix seconds.
    checked: u64,
    /// Whether the last check succeeded.
    has_succeeded: bool,
}

/// The rule for keeping backups. Times are in Unix seconds.
#[derive(Clone, Copy)]
struct Retention {
    now: u64,
    cutoff: u64,
    /// The number of backups that are kept even if they have expired.
    count_min: usize,
}

impl Retention {
    const fn is_expired(self, time: u64) -> bool {
        time < self.cutoff && time != self.now
    }

    /// Returns the times of the backups to keep, starting with the newest.
    fn select(self, mut times: Vec<u64>) -> Vec<u64> {
        // A backup from the future stems from a wrong clock, and must not displace current ones.
        times.sort_small_by_key(|time| time.abs_diff(self.now));
        let ranked = times.into_iter().take(BACKUPS_KEPT).enumerate();
        let kept = ranked.filter(|(rank, time)| *rank < self.count_min || !self.is_expired(*time));
        kept.map(|(_, time)| time).collect()
    }
}

/// A disk that may hold backups.
struct Destination {
    disk: PathBuf,
    accepts_backups: bool,
    backups: Result<BackupDirectory, BackupError>,
}

impl Destination {
    fn times(&self) -> &[u64] {
        self.backups.as_ref().map(BackupDirectory::times).unwrap_or_default()
    }
}

/// Returns the worker that creates and expires the backups.
pub(super) fn worker(node: &Arc<Node>, config: &Config) -> Worker {
    // A backup retains deleted inline bodies and retired keys.
    let limit = Some(config.packing.repack_after / 2).filter(|it| !it.is_zero());
    let age_max = limit.unwrap_or(AGE_MAX).clamp(INTERVAL_MIN * 2, AGE_MAX);
    let interval = Some(config.node.metadata_backup_interval).filter(|it| !it.is_zero());
    let settings = Settings {
        data_dir: config.node.data_dir.clone(),
        directory: config.node.metadata_backup_dir.clone(),
        interval: interval.map(|it| it.clamp(INTERVAL_MIN, age_max / 2)),
        age_max,
        is_rotating: config.cluster.previous_secret.is_some(),
    };
    let step: Step<(Weak<Node>, Settings, Progress)> = |(node, settings, progress)| {
        async move {
            let round = Round { node: node.upgrade()?, settings: settings.clone() };
            if round.may_skip(*progress) {
                return Some(settings.next_check());
            }
            let result = round.run(progress).await;
            progress.has_succeeded = result.is_ok();
            round.report(result.as_ref().err().map(|error| format!("{error:#}")));
            Some(settings.next_check().with_error_of(&result))
        }
        .boxed()
    };
    let first = settings.next_check();
    Worker::new(
        "metadata backup",
        first,
        (Arc::downgrade(node), settings, Progress::default()),
        step,
    )
}

impl Settings {
    fn next_check(&self) -> NextStep {
        let longest = if self.is_rotating { ROTATION_INTERVAL } else { CHECK_INTERVAL };
        NextStep::after(self.interval.unwrap_or(longest).min(longest))
    }
}

/// Deletes the checkpoint in `data_dir`, which would keep the space of obsolete tables in use.
pub(super) fn remove_checkpoint(data_dir: &Path) -> std::io::Result<()> {
    remove_if_present(&data_dir.join(CHECKPOINT).with_extension("tmp"))?;
    remove_if_present(&data_dir.join(CHECKPOINT))
}

/// One check of the backups.
struct Round {
    node: Arc<Node>,
    settings: Settings,
}

impl Round {
    fn latest_commit(&self) -> Option<CommitId> {
        self.node.membership.witness().map(|witness| witness.history().latest())
    }

    /// Returns the age in seconds at which the newest backup is replaced. An idle node that has not
    /// changed since that backup only keeps it from expiring.
    fn age_limit(&self, progress: Progress) -> Option<u64> {
        let is_saved = self.node.idleness().is_idle() && progress.saved == self.latest_commit();
        self.settings
            .interval
            .map(|it| if is_saved { self.settings.age_max / 2 } else { it }.as_secs())
    }

    /// Returns the earliest time of a backup that has nothing under a previous cluster secret.
    fn valid_from(&self, now: u64) -> u64 {
        self.node.registry().old_secrets_erased_at().filter(|it| *it < now).map_or(0, |it| it + 1)
    }

    /// Returns whether the check is not due, or the disks rest and it can wait for the maintenance window.
    fn may_skip(&self, progress: Progress) -> bool {
        let now = self.node.environment().clock.wall().0 / 1_000;
        if self.valid_from(now) != progress.valid_from {
            return false;
        }
        let pause = self.settings.interval.unwrap_or(CHECK_INTERVAL).min(CHECK_INTERVAL);
        if self.settings.is_rotating && now.abs_diff(progress.checked) < pause.as_secs() {
            return true;
        }
        let ages = progress.newest.map(|time| time.abs_diff(now)).zip(self.age_limit(progress));
        self.node.idleness().do_disks_rest()
            && !Idleness::postponement_max(self.settings.age_max).is_zero()
            && progress.has_succeeded
            && ages.is_none_or(|(age, limit)| age < limit)
    }

    async fn run(&self, progress: &mut Progress) -> anyhow::Result<()> {
        let (replica, context) = (self.node.coordinator.replica(), self.node.coordinator.context());
        let is_sole = self.node.admin().is_sole_storage_node();
        let interval = self.age_limit(*progress).filter(|_| is_sole);
        let mut destinations = self.destinations().await?;
        destinations.retain(|it| it.accepts_backups);
        let now = self.node.environment().clock.wall().0 / 1_000;
        let valid_from = self.valid_from(now);
        (progress.valid_from, progress.checked) = (valid_from, now);
        let is_due = !destinations.is_empty()
            && interval.is_some_and(|interval| {
                let mut times = destinations.iter().flat_map(Destination::times);
                times.all(|time| *time < valid_from || time.abs_diff(now) >= interval)
            });
        if replica.rows().stopped().is_some() || !replica.corrupt_reads().is_empty() {
            anyhow::ensure!(!is_due, "the metadata store is damaged, so its backups are preserved");
            return Ok(());
        }
        let (commit, makes_backups) = (self.latest_commit(), is_sole && !destinations.is_empty());
        let created = if is_due { self.back_up(destinations, now).await } else { Ok(()) };
        if is_due && created.is_ok() {
            progress.saved = commit;
        }
        let confirmed = context.confirmed_time().get().0 / 1_000;
        let cutoff = confirmed.saturating_sub(self.settings.age_max.as_secs()).max(valid_from);
        let retention = Retention { now, cutoff, count_min: interval.is_some().into() };
        let newest = self.expire(retention).await;
        progress.newest =
            makes_backups.then(|| newest.as_ref().ok().copied().flatten().unwrap_or(0));
        if matches!(newest, Ok(Some(time)) if retention.is_expired(time)) {
            let cause = created.err().unwrap_or_else(|| anyhow::anyhow!("no disk accepts backups"));
            anyhow::bail!(
                "{cause:#}; the last backup is kept beyond its retention period, with any deleted data in it"
            );
        }
        created.and(newest.map(drop))
    }

    /// Returns the disks, starting with the one that has the newest backup.
    async fn destinations(&self) -> Result<Vec<Destination>, BackupError> {
        let mut disks = self.node.blobs.segments().facts();
        disks.retain(|it| it.space.is_some() && it.condition != DiskCondition::Failed);
        let Settings { data_dir, directory, .. } = self.settings.clone();
        self.access(move || {
            remove_checkpoint(&data_dir)?;
            let store_id = fs::read(data_dir.join("meta").join(STORE_ID_FILE))?;
            let home = drive_of(&data_dir.join("meta"));
            let mut all: Vec<(PathBuf, bool)> =
                directory.iter().map(|it| (it.clone(), true)).collect();
            for disk in disks {
                let path = PathBuf::from(disk.folder);
                let is_in_service =
                    matches!(disk.condition, DiskCondition::Ok | DiskCondition::Full);
                let accepts = directory.is_none() && is_in_service && drive_of(&path) != home;
                let canonical = fs::canonicalize(&path).ok();
                let is_new = all.iter().all(|(other, _)| fs::canonicalize(other).ok() != canonical);
                all.extend(is_new.then_some((path, accepts)));
            }
            let open = |(disk, accepts_backups): (PathBuf, bool)| Destination {
                backups: BackupDirectory::open(&disk, &store_id),
                disk,
                accepts_backups,
            };
            let mut all: Vec<Destination> = all.into_iter().map(open).collect();
            all.sort_small_by_key(|it| Reverse(it.times().last().copied()));
            Ok(all)
        })
        .await
    }

    /// Writes a backup to the first of `destinations` that accepts it.
    async fn back_up(&self, destinations: Vec<Destination>, now: u64) -> anyhow::Result<()> {
        let (files, mut failures) = (self.checkpoint().await?, Vec::new());
        for Destination { disk, backups, .. } in destinations {
            let written = match backups {
                Ok(backups) => self.write(backups, files.clone(), now).await,
                Err(error) => Err(error),
            };
            match written {
                Ok(()) => return Ok(()),
                Err(error) => failures.push(format!("{}: {error}", disk.display())),
            }
        }
        anyhow::bail!("{}", failures.join("; "))
    }

    /// Creates a checkpoint, and returns the files of a backup.
    async fn checkpoint(&self) -> Result<Vec<PathBuf>, BackupError> {
        let Settings { data_dir, directory, .. } = self.settings.clone();
        let meta = Arc::clone(&self.node.environment().meta);
        self.access(move || {
            meta.write_checkpoint(&data_dir.join(CHECKPOINT))?;
            let mut files =
                vec![data_dir.join("meta").join(STORE_ID_FILE), data_dir.join(IDENTITY_FILE)];
            files.extend(directory.map(|_| data_dir.join("node.toml")).filter(|it| it.exists()));
            for entry in fs::read_dir(data_dir.join(CHECKPOINT))? {
                files.push(entry?.path());
            }
            Ok(files)
        })
        .await
    }

    async fn write(
        &self,
        backups: BackupDirectory,
        files: Vec<PathBuf>,
        now: u64,
    ) -> Result<(), BackupError> {
        let (clock, target) = (&self.node.environment().clock, backups.clone());
        for file in self.access(move || target.begin(files)).await? {
            let (started, target) = (clock.monotonic(), backups.clone());
            self.access(move || target.copy(&file)).await?;
            // Clients keep at least half of the time of both disks.
            clock.sleep(clock.monotonic().since(started)).await;
        }
        self.access(move || backups.finish(now)).await
    }

    /// Deletes the checkpoint and all obsolete backups. Returns the time of the newest backup.
    async fn expire(&self, retention: Retention) -> anyhow::Result<Option<u64>> {
        let destinations = self.destinations().await?;
        let kept =
            retention.select(destinations.iter().flat_map(Destination::times).copied().collect());
        let newest = kept.first().copied();
        NEWEST.set(newest.and_then(|time| i64::try_from(time).ok()).unwrap_or(0));
        let remove = move || {
            let mut all = destinations.into_iter().filter_map(|it| it.backups.ok());
            all.try_for_each(|backups| backups.remove(|time| !kept.contains(&time)))
        };
        self.access(remove).await?;
        Ok(newest)
    }

    /// Runs `work` on a blocking thread, and reports a hang while it lasts.
    async fn access<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, BackupError> {
        let (clock, tasks) = (&*self.node.environment().clock, &self.node.environment().tasks);
        let wait = tasks.disk_wait();
        let measured = wait.clone();
        let mut running = Box::pin(blocking(tasks, move || measured.measure(work)));
        loop {
            match timeout_at(clock, deadline_in(clock, HUNG_AFTER), &mut running).await {
                Some(result) => return result.unwrap_or(Err(StoreError::Stopping.into())),
                None if wait.total() < HUNG_AFTER / 2 => {}
                None => self.report(Some("a disk does not respond".to_owned())),
            }
        }
    }

    fn report(&self, fault: Option<String>) {
        // A node that needs no backups only looks for expired ones.
        let is_needed =
            self.settings.interval.is_some() && self.node.admin().is_sole_storage_node();
        let fault = fault.filter(|_| is_needed);
        FAILING.set(fault.is_some().into());
        if let Some(error) = &fault {
            log::warn!(%error, "failed to back up the metadata");
        }
        let text = fault.unwrap_or_default().chars().take(FAULT_CHARACTERS_MAX).collect();
        self.node.membership.gossip().publish(BACKUP_FAULT, text);
    }
}

#[cfg(test)]
mod tests {
    use super::Retention;

    #[test]
    fn the_last_backup_expires_only_if_the_node_needs_none() {
        let kept = |count_min, times: &[u64]| {
            Retention { now: 100, cutoff: 50, count_min }.select(times.to_vec())
        };

        assert_eq!(kept(1, &[60, 70, 80, 900]), [80, 70]);
        assert_eq!(kept(1, &[49, 50]), [50]);
        assert_eq!(kept(1, &[10, 20]), [20]);
        assert!(kept(0, &[10, 20]).is_empty());
    }
}
