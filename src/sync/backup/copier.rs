//! The worker that gives each versioned bucket its exact copy.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;

use quorate_base::env::{Monotonic, NextStep, Step, Worker};
use quorate_base::types::{BucketId, SortedMap};
use quorate_cluster::membership::Feature;
use quorate_delivery::ChangeDelivery;
use quorate_macros::boxed;
use quorate_registry::backup::{BackupCopy, BackupPlan, CopyStage};
use quorate_registry::{BucketRecord, Registry};

use crate::archive::is_leader;
use crate::bucket_replication::{ReplicationCondition as Condition, ReplicationState, Replicator};

use super::enrollment::{Enrollment, subscription_of, withdraw};
use super::metrics;
use super::setup::BackupError;
use super::status::{Lag, backup_status};
use super::verification::{Progress, Verification};

const INTERVAL: Duration = Duration::from_secs(1);
const COPYING_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after the backup has rejected or missed a request.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which idle copies are probed and failed comparisons are repeated.
const PROBE_INTERVAL: Duration = Duration::from_secs(3_600);

/// The state that this node has about one copy.
#[derive(Default)]
struct Attempt {
    not_before: Option<Monotonic>,
    verification: Option<Verification>,
}

struct BackupWorker {
    replicator: Arc<Replicator>,
    /// The generation of the plan to which `attempts` belong.
    generation: u64,
    attempts: SortedMap<BucketId, Attempt>,
}

/// Returns the worker that keeps the exact copies complete.
#[must_use]
pub fn backup_worker(replicator: Arc<Replicator>) -> Worker {
    let step: Step<BackupWorker> = |worker| worker.step().map(Some).boxed();
    let worker = BackupWorker { replicator, generation: 0, attempts: <_>::default() };
    Worker::new("backup", NextStep::after(INTERVAL), worker, step)
}

impl BackupWorker {
    fn registry(&self) -> &Registry {
        self.replicator.catalog.registry()
    }

    fn now(&self) -> Monotonic {
        self.replicator.catalog.coordinator().context().clock.monotonic()
    }

    async fn step(&mut self) -> NextStep {
        metrics::publish(&backup_status(&self.replicator.catalog));
        let Some(plan) =
            self.registry().backup_plan().filter(|_| is_leader(&self.replicator.catalog))
        else {
            self.attempts.clear();
            return NextStep::after(INTERVAL).unless_idle();
        };
        if self.generation != plan.generation {
            (self.generation, self.attempts) = (plan.generation, <_>::default());
        }
        let copied = self.advance_copies(&plan).await;
        let next = match &copied {
            Ok(Some(pause)) => NextStep::after(*pause),
            Ok(None) if self.replicator.catalog.outboxes().target_backlogs().is_empty() => {
                NextStep::after(INTERVAL).unless_idle_for(PROBE_INTERVAL)
            }
            _ => NextStep::after(INTERVAL),
        };
        next.with_error_of(&copied)
    }

    /// Changes the plan, unless a setup has replaced it.
    async fn edit(&self, edit: &(dyn Fn(&mut BackupPlan) + Sync)) -> Result<(), BackupError> {
        let generation = self.generation;
        let change = |stored: &mut Option<BackupPlan>| {
            stored.iter_mut().filter(|it| it.generation == generation).for_each(edit);
        };
        Ok(self.registry().change_backup_plan(&change).await?)
    }

    /// Advances all copies, and returns the time after which one of them has more work.
    #[boxed]
    async fn advance_copies(&mut self, plan: &BackupPlan) -> Result<Option<Duration>, BackupError> {
        let (registry, mut pause) = (self.registry().clone(), None);
        // A rollback needs the archives of version 0.4.0, with their pending changes.
        let is_upgraded = self.replicator.catalog.coordinator().supports(Feature::Archive);
        let is_obsolete = |name: &str, copy: &BackupCopy| {
            registry.bucket(name).is_none() || (is_upgraded && !copy.is_exact)
        };
        for (name, _) in plan.copies.iter().filter(|(name, copy)| is_obsolete(name, copy)) {
            withdraw(&registry, name).await?;
            self.edit(&|plan| drop(plan.copies.remove(name))).await?;
        }
        self.attempts.retain(|id, _| registry.bucket_by_id(*id).is_some());
        for bucket in
            registry.buckets().iter().filter(|it| plan.covers(it) && plan.copies_exactly(it))
        {
            let stored = plan.copy_of(bucket);
            let wall = self.replicator.catalog.coordinator().context().clock.wall();
            let mut copy = stored.cloned().unwrap_or_else(|| BackupPlan::new_copy(bucket));
            // A lapse must be durable before the rule returns, because nothing else would show it.
            if stored == Some(&copy) && !self.note_lapse(plan, bucket, &mut copy) {
                self.advance(plan, bucket, &mut copy).await;
            } else {
                self.attempts.remove(&bucket.id);
            }
            let lag = Lag::of(&self.replicator.catalog, bucket).filter(|_| copy.is_complete);
            copy.gaps.observe(lag.map(|it| it.since), wall.0 / 1_000);
            if stored != Some(&copy) {
                self.edit(&|plan| drop(plan.copies.insert(bucket.name.to_string(), copy.clone())))
                    .await?;
            }
            let wanted = match copy {
                BackupCopy { problem: Some(_), .. } => RETRY_INTERVAL,
                BackupCopy { stage: CopyStage::Verified, .. } => continue,
                _ => COPYING_INTERVAL,
            };
            pause = Some(wanted.min(pause.unwrap_or(wanted)));
        }
        Ok(pause)
    }

    /// Returns whether the copy has missed changes, and updates it. A removed or altered rule is put back,
    /// but a disabled one is the operator's way to protect the backup from a damaged bucket.
    fn note_lapse(&self, plan: &BackupPlan, bucket: &BucketRecord, copy: &mut BackupCopy) -> bool {
        let enrollment = Enrollment { replicator: &self.replicator, plan, bucket, copy };
        if (copy.stage == CopyStage::New && !copy.is_complete) || enrollment.is_in_force() {
            return false;
        }
        let is_paused = copy.stage != CopyStage::New
            && subscription_of(bucket)
                .is_some_and(|it| it.replication_rules().iter().all(|it| !it.enabled));
        copy.stage = if is_paused { CopyStage::Copying } else { CopyStage::New };
        copy.problem = is_paused
            .then(|| "its replication rule is disabled; run 'quorate backup setup'".to_owned());
        copy.is_complete = false;
        true
    }

    #[boxed]
    async fn advance(&mut self, plan: &BackupPlan, bucket: &BucketRecord, copy: &mut BackupCopy) {
        let mut attempt = self.attempts.remove(&bucket.id).unwrap_or_default();
        if attempt.not_before.is_none_or(|it| it <= self.now()) {
            let pause = match copy.stage {
                CopyStage::New => self.enroll(plan, bucket, copy).await,
                CopyStage::Copying => self.verify(bucket, copy, &mut attempt).await,
                CopyStage::Verified => self.probe(bucket, copy).await,
            };
            attempt.not_before = Some(self.now() + pause);
        }
        self.attempts.insert(bucket.id, attempt);
    }

    async fn enroll(
        &self,
        plan: &BackupPlan,
        bucket: &BucketRecord,
        copy: &mut BackupCopy,
    ) -> Duration {
        let result =
            Enrollment { replicator: &self.replicator, plan, bucket, copy }.establish().await;
        copy.is_complete &= result.as_ref().is_ok_and(|it| *it);
        copy.problem = result.err().map(|error| error.to_string());
        // A concurrent stop may have missed the new target.
        if self.registry().backup_plan().is_none() {
            drop(withdraw(self.registry(), bucket.name.as_str()).await);
        }
        if copy.problem.is_some() {
            return RETRY_INTERVAL;
        }
        copy.stage = CopyStage::Copying;
        Duration::ZERO
    }

    async fn state_of(&self, bucket: &BucketRecord) -> Option<ReplicationState> {
        let target = &subscription_of(bucket)?.target;
        let report = self.replicator.report(Some(bucket.name.as_str())).await.ok()?;
        report.replications.into_iter().find(|it| it.target == *target)
    }

    async fn verify(
        &self,
        bucket: &BucketRecord,
        copy: &mut BackupCopy,
        attempt: &mut Attempt,
    ) -> Duration {
        if quorate_catalog::import_of(bucket).is_some() {
            let problem =
                "the bucket is being imported; its copy is verified after that has finished";
            (copy.problem, attempt.verification) = (Some(problem.to_owned()), None);
            return RETRY_INTERVAL;
        }
        let Some(state) = self.state_of(bucket).await else { return RETRY_INTERVAL };
        let verification =
            attempt.verification.get_or_insert_with(|| Verification::new(self.now()));
        let pause;
        (copy.problem, pause) = match verification.advance(&self.replicator, &state, self.now()) {
            Progress::Waiting if state.backfill.is_some() && state.pending > 1 => (None, INTERVAL),
            Progress::Waiting => (None, Duration::ZERO),
            Progress::Failing(cause) => (Some(cause), INTERVAL),
            Progress::Failed(cause) => {
                copy.is_complete = false;
                (
                    Some(state.last_error.map_or(cause.clone(), |it| format!("{cause}; {it}"))),
                    PROBE_INTERVAL,
                )
            }
            Progress::Verified => {
                (copy.stage, copy.is_complete) = (CopyStage::Verified, true);
                (None, PROBE_INTERVAL)
            }
        };
        pause
    }

    /// Notices a backup that was replaced or has failed while its source receives no writes.
    async fn probe(&self, bucket: &BucketRecord, copy: &mut BackupCopy) -> Duration {
        let state = self.state_of(bucket).await;
        let failing =
            state.filter(|it| matches!(it.condition, Condition::Failing | Condition::Unknown));
        copy.problem = failing.and_then(|it| it.last_error);
        if copy.problem.is_some() { RETRY_INTERVAL } else { PROBE_INTERVAL }
    }
}
