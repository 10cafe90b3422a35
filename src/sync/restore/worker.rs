//! The worker that advances the restores, one at a time. Only the first live member acts.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use prometheus::IntGauge;

use quorate_base::env::{Monotonic, NextStep, PerNode, Step, Worker, metrics};
use quorate_base::types::SortedMap;
use quorate_macros::boxed;

use crate::archive::{ArchiveError, ArchiveKey, Commit, CommitName, Provider, is_leader};
use crate::bucket_replication::Replicator;
use crate::target_clients::s3_client;

use super::job::{Job, RestoreState};
use super::pass::Pass;

static RUNNING: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge("quorate_backup_restores", "Buckets that are being restored from an archive.")
});

const INTERVAL: Duration = Duration::from_millis(500);
/// The time for which a job that has failed lets the others run.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// The time between two records of a job's progress.
const STORE_INTERVAL: Duration = Duration::from_secs(2);

struct Restorer {
    replicator: Arc<Replicator>,
    /// The pass of one job, and the time at which its progress is stored next.
    pass: Option<(Pass, Monotonic)>,
    /// The last job that needed a commit, and that commit. The jobs of one command share it.
    source: Option<(Arc<Job>, Provider, Commit)>,
    /// The time of the next attempt of each job that has failed, by bucket.
    retries: SortedMap<String, Monotonic>,
}

/// Returns the worker that restores buckets from archives.
#[must_use]
pub fn restore_worker(replicator: Arc<Replicator>) -> Worker {
    let step: Step<Restorer> = |worker| worker.step().map(Some).boxed();
    let worker = Restorer { replicator, pass: None, source: None, retries: SortedMap::new() };
    Worker::new("restore", NextStep::after(INTERVAL), worker, step)
}

impl Restorer {
    async fn step(&mut self) -> NextStep {
        let catalog = self.replicator.catalog.clone();
        let (registry, now) =
            (catalog.registry(), catalog.coordinator().context().clock.monotonic());
        let (obsolete, mut jobs): (Vec<_>, Vec<_>) =
            Job::all(registry).into_iter().partition(|it| it.is_obsolete(registry));
        jobs.retain(|it| it.status.state == RestoreState::Running);
        RUNNING.set(i64::try_from(jobs.len()).unwrap_or(i64::MAX));
        if let Some(job) = obsolete.first().filter(|_| is_leader(&catalog)) {
            let remove = |stored: &mut Option<Job>| {
                drop(stored.take_if(|it| it.generation == job.generation))
            };
            drop(Job::change(registry, &job.status.bucket, &remove).await);
        }
        if jobs.is_empty() || !is_leader(&catalog) {
            (self.pass, self.source, self.retries) = <_>::default();
            return if jobs.is_empty() {
                NextStep::after(INTERVAL).unless_idle()
            } else {
                NextStep::after(INTERVAL)
            };
        }
        let current = self.pass.as_ref().map(|it| it.0.job.generation);
        let due = || {
            jobs.iter().filter(|it| self.retries.get(&it.status.bucket).is_none_or(|at| *at <= now))
        };
        let next = due().find(|it| Some(it.generation) == current);
        let Some(job) =
            next.or_else(|| due().min_by_key(|it| self.retries.get(&it.status.bucket))).cloned()
        else {
            return NextStep::after(INTERVAL);
        };
        let result = self.advance(&job).await;
        if let Err(error) = &result {
            let stored =
                Job::of(registry, &job.status.bucket).filter(|it| it.generation == job.generation);
            let mut failed = Job::clone(&stored.unwrap_or(job));
            self.retries.insert(
                failed.status.bucket.clone(),
                catalog.coordinator().context().clock.monotonic() + RETRY_DELAY,
            );
            if error.is_transient() {
                failed.status.problem = Some(error.to_string());
            } else {
                failed.status.note(format!("the restore has stopped: {error}"));
                failed.status.differences += 1;
                (failed.status.state, failed.access) = (RestoreState::Finished, None);
            }
            drop(failed.store(registry).await);
        }
        NextStep::after(Duration::from_millis(1)).with_error_of(&result)
    }

    async fn open(&mut self, job: &Arc<Job>) -> Result<Pass, ArchiveError> {
        let catalog = &self.replicator.catalog;
        let source = match self
            .source
            .take()
            .filter(|it| (&it.0.commit, &it.0.access) == (&job.commit, &job.access))
        {
            Some(source) => source,
            None => {
                let ((target, key), name) = job
                    .access
                    .as_ref()
                    .zip(CommitName::parse(&job.commit))
                    .ok_or(ArchiveError::Format)?;
                let context = catalog.coordinator().context();
                let client = s3_client(target, &self.replicator.connector, &context.clock);
                let client = client.map_err(|error| ArchiveError::Other(error.to_string()))?;
                let provider = Provider::new(
                    client,
                    ArchiveKey::of(key),
                    &name.lineage,
                    Some(context.tasks.clone()),
                );
                let commit = provider.commit(&name).await?;
                (Arc::clone(job), provider, commit)
            }
        };
        let (_, provider, commit) = self.source.insert(source);
        Pass::open(catalog, provider, commit, Job::clone(job)).await
    }

    #[boxed]
    async fn advance(&mut self, job: &Arc<Job>) -> Result<(), ArchiveError> {
        let catalog = self.replicator.catalog.clone();
        let clock = &catalog.coordinator().context().clock;
        let (mut pass, mut due) =
            match self.pass.take().filter(|it| it.0.job.generation == job.generation) {
                Some(pass) => pass,
                None => (Box::pin(self.open(job)).await?, clock.monotonic()),
            };
        let (progress, has_ended) = pass.advance(&catalog).await?;
        if let Some(mut next) = progress.filter(|_| has_ended || due <= clock.monotonic()) {
            if has_ended && std::mem::replace(&mut next.is_comparing, true) {
                (next.status.state, next.access) = (RestoreState::Finished, None);
                next.status.items = next.status.compared;
            }
            next.status.problem = None;
            next.store(catalog.registry()).await?;
            due = clock.monotonic() + STORE_INTERVAL;
        }
        self.pass = (!has_ended).then_some((pass, due));
        Ok(())
    }
}
