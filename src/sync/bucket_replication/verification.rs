//! Verifications, which compare a bucket with its replication targets.
//!
//! A verification can outlast any request, so it runs as a task on the node that received the
//! request, and clients poll for its result. The result is kept in memory. If the node restarts, the
//! operator must start the verification again.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt as _;
use parking_lot::Mutex;

use quorate_base::env::{TaskHandle, log};
use quorate_base::types::BucketId;
use quorate_delivery::CheckDepth;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Purpose, Subscription};
use quorate_values::Values;

use super::backfill::common_prefix;
use super::differences::KnownDifferences;
use super::exact::{self, CompareOptions, Comparison, DataOptions, DataReport, DifferenceKind};
use super::metrics::DIFFERENCES;
use super::plain;
use super::rejections::Rejections;
use super::replicator::Replicator;
use super::reports::{
    LISTED_DIFFERENCES_MAX, ReplicaComparison, ReplicaDifference, ReplicaMismatch,
    ReplicaVerification, ReplicationMode, ReplicationReport, VerifyReplicasRequest,
};
use super::status::ReplicatorError;
use super::target_damage::record_damage;

/// The maximum number of verifications that run on one node.
const RUNNING_MAX: usize = 4;

/// The maximum number of buckets whose latest verification a node keeps.
const KEPT_MAX: usize = 32;

const ALL_DISABLED: &str = "all rules for this target are disabled";

struct Job {
    request: VerifyReplicasRequest,
    report: Arc<Mutex<ReplicaVerification>>,
    _task: TaskHandle,
}

/// The tasks of this node that check buckets.
#[derive(Default)]
pub(super) struct Verifications {
    /// The latest verification of each bucket.
    jobs: Mutex<BTreeMap<BucketId, Job>>,
    /// The healing that the latest resync of each bucket has started.
    resyncs: Mutex<BTreeMap<BucketId, TaskHandle>>,
}

impl Replicator {
    /// Starts a verification. If the same verification is running, returns that one instead.
    ///
    /// # Errors
    /// Returns an error if the bucket does not replicate to the target, or if a different
    /// verification of the bucket or too many verifications are running.
    pub fn verify_replicas(
        self: &Arc<Self>,
        name: &str,
        request: VerifyReplicasRequest,
    ) -> Result<ReplicaVerification, ReplicatorError> {
        let (bucket, subscriptions) = self.subscriptions(name, request.target.as_deref())?;
        let (context, mut jobs) =
            (self.catalog.coordinator().context(), self.verifications.jobs.lock());
        let is_running = |job: &Job| job.report.lock().running;
        match jobs.get(&bucket.id).filter(|job| is_running(job)) {
            Some(job) if job.request == request => return Ok(job.report.lock().clone()),
            Some(_) => {
                let message = format!("another verification of '{name}' is running on this node");
                return Err(ReplicatorError::Busy(message));
            }
            None if jobs.values().filter(|job| is_running(job)).count() >= RUNNING_MAX => {
                let message = format!("this node is already running {RUNNING_MAX} verifications");
                return Err(ReplicatorError::Busy(message));
            }
            None => {}
        }
        let finished = jobs.iter().filter(|(_, job)| !is_running(job));
        let oldest = finished.min_by_key(|(_, job)| job.report.lock().started_unix_ms);
        if let Some(oldest) = oldest.map(|(id, _)| *id).filter(|_| jobs.len() >= KEPT_MAX) {
            jobs.remove(&oldest);
        }
        let initial = ReplicaVerification {
            bucket: name.to_owned(),
            started_unix_ms: context.clock.wall().0,
            running: true,
            in_sync: false,
            targets: Vec::new(),
        };
        let (id, report) = (bucket.id, Arc::new(Mutex::new(initial.clone())));
        let run =
            Arc::clone(self).verify(bucket, subscriptions, request.clone(), Arc::clone(&report));
        let task = context.tasks.spawn("replication verification", run.boxed());
        jobs.insert(id, Job { request, report, _task: task });
        Ok(initial)
    }

    /// Returns the latest verification of a bucket on this node.
    ///
    /// # Errors
    /// Returns an error if the bucket does not exist or this node has not verified it.
    pub fn latest_verification(&self, name: &str) -> Result<ReplicaVerification, ReplicatorError> {
        let id = self.bucket(name)?.id;
        let report = self.verifications.jobs.lock().get(&id).map(|job| job.report.lock().clone());
        report.ok_or_else(|| {
            let message = format!("this node has not verified '{name}' since it was started");
            ReplicatorError::NotFound(message)
        })
    }

    async fn verify(
        self: Arc<Self>,
        bucket: Arc<BucketRecord>,
        subscriptions: Vec<Subscription>,
        request: VerifyReplicasRequest,
        report: Arc<Mutex<ReplicaVerification>>,
    ) {
        let depth = if request.deep { CheckDepth::Bytes } else { CheckDepth::Index };
        for subscription in &subscriptions {
            let (target, repair) = (subscription.target.clone(), request.repair);
            let mut result = ReplicaComparison { target, repair, ..ReplicaComparison::default() };
            let others = self.other_sites(&bucket);
            result.error = self
                .compare_and_clear(&bucket, subscription, depth, &mut result)
                .boxed()
                .await
                .err();
            let known = KnownDifferences { catalog: &self.catalog, bucket: &bucket, subscription };
            let recorded =
                known.record(&result, others.max(self.other_sites(&bucket))).boxed().await;
            if let Err(error) = recorded {
                result.error = Some(format!("cannot record the result: {error}"));
                result.objects_only = false;
            }
            DIFFERENCES.with_label_values(&[&result.target]).inc_by(result.differing);
            report.lock().targets.push(result);
        }
        let mut report = report.lock();
        let is_equal =
            |it: &ReplicaComparison| it.error.is_none() && it.differing == 0 && it.pending == 0;
        report.in_sync = report.targets.iter().all(is_equal);
        report.running = false;
    }

    /// Returns the number of versions that a target cannot read, unless it is not a Quorate cluster.
    pub(crate) async fn damage_at_target(
        &self,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Result<Option<u64>, String> {
        if !subscription.replication_rules().iter().any(|rule| rule.enabled) {
            return Err(ALL_DISABLED.to_owned());
        }
        let (destination, mode) = self.connect(bucket, subscription).await?;
        let damaged =
            destination.peer.damaged_versions().or((mode == ReplicationMode::Exact).then_some(0));
        // A failure must not delay the healing, and the next poll stores the number again.
        drop(
            record_damage(&self.catalog, bucket, subscription, damaged.unwrap_or(0)).boxed().await,
        );
        Ok(damaged)
    }

    /// Heals the known damage of a bucket and of its exact replica.
    pub(crate) async fn heal(
        &self,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Result<Option<DataReport>, String> {
        let (destination, mode) = self.connect(bucket, subscription).await?;
        if mode == ReplicationMode::Plain {
            return Ok(None);
        }
        let (catalog, peer) = (&self.catalog, &destination.peer);
        let checked = exact::check_data(catalog, bucket, subscription, peer, DataOptions::HEAL);
        checked.boxed().await.map_err(|error| error.to_string())
    }

    /// Starts to heal the exact replicas in `report`. The backfill of a resync cannot do that, because
    /// a destination ignores a version that it already lists.
    pub(super) async fn start_healing(
        &self,
        bucket: Arc<BucketRecord>,
        subscriptions: Vec<Subscription>,
        report: &ReplicationReport,
    ) {
        let (id, catalog, mut replicas) = (bucket.id, self.catalog.clone(), Vec::new());
        for subscription in subscriptions {
            let state = report.replications.iter().find(|it| it.target == subscription.target);
            if state.is_some_and(|it| it.mode == Some(ReplicationMode::Exact))
                && let Ok((destination, _)) = self.connect(&bucket, &subscription).await
            {
                replicas.push((subscription, destination));
            }
        }
        let work = async move {
            for (subscription, to) in replicas {
                let healed = exact::check_data(
                    &catalog,
                    &bucket,
                    &subscription,
                    &to.peer,
                    DataOptions::HEAL,
                );
                let Err(error) = healed.boxed().await else { continue };
                log::warn!(bucket = %bucket.name, %error, "healing during a resync failed");
            }
        };
        let task = self.catalog.coordinator().context().tasks.spawn("resync healing", work.boxed());
        let mut resyncs = self.verifications.resyncs.lock();
        resyncs.retain(|id, _| self.catalog.registry().bucket_by_id(*id).is_some());
        resyncs.insert(id, task);
    }

    /// Compares both sides, and forgets the target's rejections if nothing differs any longer.
    async fn compare_and_clear(
        &self,
        bucket: &BucketRecord,
        subscription: &Subscription,
        depth: CheckDepth,
        result: &mut ReplicaComparison,
    ) -> Result<(), String> {
        let rejections = Rejections::of(self.catalog.registry(), bucket, subscription);
        let id =
            rejections.exist().then(|| self.catalog.coordinator().context().entropy.next_u64());
        if let Some(id) = id {
            rejections.start_verification(id).await.map_err(|error| error.to_string())?;
        }
        self.compare(bucket, subscription, depth, result).boxed().await?;
        match id.filter(|_| result.differing == 0 && result.pending == 0) {
            Some(id) => rejections.clear(id).await.map_err(|error| error.to_string()),
            None => Ok(()),
        }
    }

    pub(super) async fn compare(
        &self,
        bucket: &BucketRecord,
        subscription: &Subscription,
        depth: CheckDepth,
        result: &mut ReplicaComparison,
    ) -> Result<(), String> {
        if !subscription.replication_rules().iter().any(|rule| rule.enabled) {
            return Err(ALL_DISABLED.to_owned());
        }
        let (destination, mode) = self.connect(bucket, subscription).await?;
        result.mode = Some(mode);
        if mode == ReplicationMode::Plain && depth == CheckDepth::Bytes {
            return Err("--deep needs an exact replica, but this target is plain".to_owned());
        }
        if mode == ReplicationMode::Plain {
            let (catalog, client) = (&self.catalog, &destination.client);
            let damaged = destination.peer.damaged_versions().unwrap_or(0);
            let compared = plain::compare(catalog, client, (bucket, subscription), damaged, result);
            compared.boxed().await.map_err(|error| error.to_string())?;
            return match catalog.kv().has_entries_for(bucket, subscription).await {
                Ok(false) => Ok(()),
                Ok(true) => Err(result.leave_out_entries(exact::EntryObstacle::PlainTarget)),
                Err(error) => Err(error.to_string()),
            };
        }
        // An object that is still only in the origin has no digest, so it would count as equal.
        if bucket.settings.subscriptions.of(Purpose::Import).next().is_some() {
            return Err("an import is running; verify the replicas when it has finished".to_owned());
        }
        let options = CompareOptions {
            prefix: common_prefix(subscription).to_owned(),
            repair: result.repair,
            listed_max: LISTED_DIFFERENCES_MAX,
        };
        let compared = exact::compare_available(
            &self.catalog,
            bucket,
            subscription,
            &destination.peer,
            &options,
            self.sites.get().map(|it| &**it),
        );
        let (tally, obstacle) = compared.boxed().await.map_err(|error| error.to_string())?;
        result.extra = tally.result.differing_versions.saturating_sub(tally.unreplicated);
        add_exact(result, tally.result);
        let (peer, options) =
            (&destination.peer, DataOptions { depth, heals: result.repair, ..DataOptions::HEAL });
        let checked = exact::check_data(&self.catalog, bucket, subscription, peer, options);
        result.data = checked.boxed().await.map_err(|error| error.to_string())?;
        match &result.data {
            Some(data) => result.differing += data.damaged,
            None if depth == CheckDepth::Bytes => return Err(exact::OLDER_RELEASE.to_owned()),
            None => {}
        }
        obstacle.map_or(Ok(()), |obstacle| Err(result.leave_out_entries(obstacle)))
    }
}

fn add_exact(result: &mut ReplicaComparison, exact: Comparison) {
    (result.source_objects, result.destination_objects) =
        (exact.local_versions, exact.remote_versions);
    (result.differing, result.pending, result.queued) =
        (exact.differing_versions, exact.pending, exact.queued);
    let convert = |difference: exact::Difference| ReplicaDifference {
        key: difference.key.as_str().to_owned(),
        version_id: difference.version.map(|version| version.shown()),
        kind: match difference.kind {
            DifferenceKind::Missing => ReplicaMismatch::Missing,
            DifferenceKind::Extra => ReplicaMismatch::Extra,
            DifferenceKind::Different => ReplicaMismatch::Different,
        },
    };
    result.differences = exact.differences.into_iter().map(convert).collect();
}
