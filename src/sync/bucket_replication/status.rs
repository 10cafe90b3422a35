//! The status of bucket replication, and the operator's request for a resync.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;

use quorate_base::consensus::majority;
use quorate_base::env::{Monotonic, deadline_in, timeout_at};
use quorate_base::types::counted;
use quorate_catalog::{CatalogError, SubscriptionBacklog};
use quorate_delivery::{BacklogReport, ChangeDelivery};
use quorate_macros::boxed;
use quorate_network::client::s3::S3Client;
use quorate_registry::settings::{KvMode, Purpose, Subscription};
use quorate_registry::{BucketRecord, RegistryError};
use quorate_values::Values;

use super::backfill::BackfillProgress;
use super::differences::KnownDifferences;
use super::entry_coverage::EntryCoverage;
use super::exact::{EntryObstacle, Exposure, has_notices};
use super::metrics::PROBLEMS;
use super::rejections::describe_rejections;
use super::replicator::Replicator;
use super::reports::{
    ReplicationCondition as Condition, ReplicationMode, ReplicationReport, ReplicationState,
    ResyncRequest,
};
use super::target_damage::recorded_damage;

/// The time for which a report waits for the probes of all targets.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of subscriptions that a report examines concurrently.
const CONCURRENT_SUBSCRIPTIONS: usize = 32;

/// The reason that an operator's request about replication failed.
#[derive(Debug, thiserror::Error)]
pub enum ReplicatorError {
    /// The bucket, its configuration, its target or its verification does not exist.
    #[error("{0}")]
    NotFound(String),
    /// Other verifications are running.
    #[error("{0}")]
    Busy(String),
    /// The backlogs could not be read.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// The bucket could not be changed.
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

impl Replicator {
    /// Returns the state of the replication of one bucket or of all buckets.
    ///
    /// # Errors
    /// Returns an error if the bucket does not exist or the cluster has no layout yet.
    #[boxed]
    pub async fn report(&self, bucket: Option<&str>) -> Result<ReplicationReport, ReplicatorError> {
        let bucket = bucket.map(|name| self.bucket(name)).transpose()?;
        let backlogs = self.catalog.outboxes().backlogs(bucket.as_ref().map(|it| it.id)).await?;
        let buckets = bucket.map_or_else(|| self.catalog.registry().buckets(), |it| vec![it]);
        let deadline = deadline_in(&*self.catalog.coordinator().context().clock, PROBE_TIMEOUT);
        let mut all = Vec::new();
        for bucket in &buckets {
            let subscriptions = bucket.settings.subscriptions.of(Purpose::Replication);
            all.extend(subscriptions.map(|it| (Arc::clone(bucket), it.clone())));
        }
        let mut replications = Vec::new();
        for batch in all.chunks(CONCURRENT_SUBSCRIPTIONS) {
            let mut states = Vec::new();
            for (bucket, subscription) in batch {
                states.push(self.state(bucket, subscription, &backlogs, deadline).boxed());
            }
            replications.extend(join_all(states).await);
        }
        Ok(ReplicationReport {
            replications,
            unresponsive_nodes: backlogs.unresponsive.len() as u64,
        })
    }

    async fn state(
        &self,
        bucket: &BucketRecord,
        subscription: &Subscription,
        backlogs: &BacklogReport,
        deadline: Monotonic,
    ) -> ReplicationState {
        let clock = &*self.catalog.coordinator().context().clock;
        let connected = timeout_at(clock, deadline, self.connect(bucket, subscription)).await;
        let destination = connected.as_ref().and_then(|it| it.as_ref().ok());
        let damaged = destination.and_then(|it| it.0.peer.damaged_versions()).unwrap_or(0);
        let stops_removed_sites = destination
            .zip(self.sites.get())
            .is_some_and(|(it, removals)| has_notices(&it.0.peer, &**removals));
        let exposure = destination.and_then(|it| it.0.peer.exposure());
        let plain =
            destination.filter(|it| it.1 == ReplicationMode::Plain).map(|it| it.0.client.clone());
        let (mode, probe_error) = match connected {
            Some(Ok((_, mode))) => (Some(mode), None),
            Some(Err(error)) => (None, Some(error)),
            None => (None, None),
        };
        let backfill = BackfillProgress::of(self.catalog.registry(), bucket, subscription);
        let entries = EntryCoverage { catalog: &self.catalog, bucket, subscription };
        let has_entries = self.catalog.kv().has_entries_for(bucket, subscription).await.ok();
        let entry_condition = entry_condition(entries, has_entries).boxed().await;
        // The census is up to a second old, so only the outbox index can confirm an empty backlog.
        let is_drained = self.catalog.outboxes().is_drained(bucket, subscription.id).await;
        let is_drained = is_drained.unwrap_or(false);
        let is_own = |it: &&SubscriptionBacklog| {
            !is_drained && it.bucket == bucket.id && it.subscription == subscription.id
        };
        let backlog = backlogs.backlogs.iter().find(is_own);
        let rules = subscription.replication_rules().iter().filter(|it| it.enabled).count() as u64;
        let left_out = describe_left_out(entries, mode).filter(|_| has_entries == Some(true));
        let rejections = describe_rejections(self.catalog.registry(), bucket, subscription);
        let differences = KnownDifferences { catalog: &self.catalog, bucket, subscription };
        let oldest = backlog.and_then(|backlog| backlog.oldest);
        let mut state = ReplicationState {
            bucket: bucket.name.to_string(),
            target: subscription.target.clone(),
            mode,
            rules,
            pending: backlog.map_or(u64::from(!is_drained), |it| it.pending.max(1)),
            lag_seconds: oldest.map_or(0, |oldest| clock.wall().0.saturating_sub(oldest.0) / 1000),
            last_error: None,
            backfill,
            caught_up: true,
            condition: Condition::CaughtUp,
            damaged,
            stops_removed_sites,
            erasable: describe_exposure(exposure, has_entries),
        };
        let problems = [
            (Condition::Failing, backlog.and_then(|it| it.error.clone()).or(probe_error)),
            (Condition::Damaged, describe_damage(&state)),
            (Condition::Incomplete, rejections),
            (Condition::ObjectsOnly, left_out),
            (Condition::Differs, differences.describe()),
        ];
        for (condition, message) in problems.into_iter().filter(|(_, it)| it.is_some()) {
            state.add_finding(condition, message);
        }
        if let Some(condition) = object_condition(&state).or(entry_condition) {
            state.add_finding(condition, None);
        }
        if let Some(client) = plain.filter(|_| state.caught_up) {
            confirm_plain(&mut state, differences, &client).await;
        }
        state
    }

    /// Counts the replications of `buckets` in each condition that no backlog shows. It sends no
    /// request, because other services charge for requests.
    pub(crate) fn publish_problems(&self, buckets: &[Arc<BucketRecord>]) {
        let mut found = Vec::new();
        for bucket in buckets {
            let subscriptions = bucket.settings.subscriptions.of(Purpose::Replication);
            found.extend(subscriptions.flat_map(|it| self.known_problems(bucket, it)));
        }
        for (condition, label) in [
            (Condition::Damaged, "damaged"),
            (Condition::Incomplete, "incomplete"),
            (Condition::ObjectsOnly, "objects_only"),
            (Condition::Differs, "differs"),
        ] {
            let count = found.iter().filter(|it| **it == condition).count();
            PROBLEMS.with_label_values(&[label]).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }

    pub(crate) fn known_problems(
        &self,
        bucket: &BucketRecord,
        subscription: &Subscription,
    ) -> Vec<Condition> {
        let catalog = &self.catalog;
        let damaged = recorded_damage(catalog.registry(), bucket, subscription);
        let rejections = describe_rejections(catalog.registry(), bucket, subscription);
        let left_out = EntryCoverage { catalog, bucket, subscription }.left_out();
        let differences = KnownDifferences { catalog, bucket, subscription }.describe();
        let problems = [
            (damaged > 0).then_some(Condition::Damaged),
            rejections.map(|_| Condition::Incomplete),
            left_out.map(|_| Condition::ObjectsOnly),
            differences.map(|_| Condition::Differs),
        ];
        problems.into_iter().flatten().collect()
    }

    /// Starts a backfill that queues every object that the bucket's rules select.
    ///
    /// # Errors
    /// Returns an error if the bucket does not replicate to the target or cannot be changed.
    #[boxed]
    pub async fn start_resync(
        &self,
        bucket: &str,
        request: &ResyncRequest,
    ) -> Result<ReplicationReport, ReplicatorError> {
        let (record, subscriptions) = self.subscriptions(bucket, request.target.as_deref())?;
        let ids: Vec<_> = subscriptions.iter().map(|subscription| subscription.id).collect();
        self.catalog.registry().request_resync(&record, &ids).await?;
        for subscription in &subscriptions {
            let known = KnownDifferences { catalog: &self.catalog, bucket: &record, subscription };
            known.schedule_recheck().boxed().await?;
        }
        let report = self.report(Some(bucket)).await?;
        self.start_healing(record, subscriptions, &report).boxed().await;
        Ok(report)
    }

    pub(super) fn bucket(&self, name: &str) -> Result<Arc<BucketRecord>, ReplicatorError> {
        let bucket = self.catalog.registry().bucket(name);
        bucket.ok_or_else(|| ReplicatorError::NotFound(format!("bucket '{name}' does not exist")))
    }

    /// Returns a bucket and its replication subscriptions for `target`, or for all targets.
    pub(super) fn subscriptions(
        &self,
        name: &str,
        target: Option<&str>,
    ) -> Result<(Arc<BucketRecord>, Vec<Subscription>), ReplicatorError> {
        let bucket = self.bucket(name)?;
        let all = bucket.settings.subscriptions.of(Purpose::Replication);
        let selected: Vec<_> =
            all.filter(|it| target.is_none_or(|target| it.target == target)).cloned().collect();
        if selected.is_empty() {
            let to = target.map(|target| format!(" for the target '{target}'")).unwrap_or_default();
            let message = format!("bucket '{name}' has no replication rule{to}");
            return Err(ReplicatorError::NotFound(message));
        }
        Ok((bucket, selected))
    }
}

/// Adds a finding unless a plain destination still has the writes that it acknowledged.
#[boxed]
async fn confirm_plain(
    state: &mut ReplicationState,
    known: KnownDifferences<'_>,
    client: &S3Client,
) {
    let clock = &*known.catalog.coordinator().context().clock;
    match timeout_at(clock, deadline_in(clock, PROBE_TIMEOUT), known.check_witnesses(client)).await
    {
        None => state.add_finding(Condition::Unknown, None),
        Some(Err(error)) => state.add_finding(Condition::Unknown, Some(error.to_string())),
        Some(Ok(())) => {
            known
                .describe()
                .into_iter()
                .for_each(|it| state.add_finding(Condition::Differs, Some(it)));
        }
    }
}

/// Returns the reason that the target may lack objects although no delivery has failed.
fn object_condition(state: &ReplicationState) -> Option<Condition> {
    match state {
        ReplicationState { backfill: Some(_), .. } => Some(Condition::Backfilling),
        ReplicationState { rules: 0, .. } => Some(Condition::Disabled),
        ReplicationState { pending: 1.., .. } => Some(Condition::Replicating),
        ReplicationState { mode: None, .. } => Some(Condition::Unknown),
        _ => None,
    }
}

/// Returns the reason that the target may lack entries that are pending at no majority.
async fn entry_condition(
    entries: EntryCoverage<'_>,
    has_entries: Option<bool>,
) -> Option<Condition> {
    let EntryCoverage { catalog, bucket, subscription } = entries;
    let Some(has_entries) = has_entries else { return Some(Condition::Unknown) };
    let is_used = has_entries || entries.has_sent() || entries.left_out().is_some();
    let is_sloppy = accepts_sloppy_entries(bucket);
    if !is_used && !is_sloppy {
        return None;
    }
    if !entries.is_finished() {
        return Some(Condition::Replicating);
    }
    if entries.needs_confirmation() {
        return Some(Condition::Unknown);
    }
    if !is_sloppy {
        return None;
    }
    // Hints come first, because one could move to a replica that has already responded.
    if is_used && !catalog.kv().are_all_hints_delivered().await {
        return Some(Condition::Unknown);
    }
    // A first entry is written to a quorum, so a bucket of objects catches up while a node is down.
    let fewest_holders = if is_used { 1 } else { majority(bucket.n.into()) };
    match catalog.outboxes().silent_members_if_drained(bucket, subscription.id).await {
        None => Some(Condition::Replicating),
        Some(silent) => (silent >= fewest_holders).then_some(Condition::Unknown),
    }
}

fn describe_exposure(exposure: Option<Exposure>, has_entries: Option<bool>) -> Option<String> {
    let exposure = exposure.filter(|it| *it != Exposure::Entries || has_entries != Some(false))?;
    Some(exposure.describe().to_owned())
}

fn describe_damage(ReplicationState { bucket, damaged, .. }: &ReplicationState) -> Option<String> {
    (*damaged > 0).then(|| {
        format!(
            "the target has lost the data of {}; run 'quorate replication verify {bucket} --repair', \
             and delete at the target any damaged version that the source no longer has",
            counted(*damaged, "version")
        )
    })
}

fn accepts_sloppy_entries(bucket: &BucketRecord) -> bool {
    bucket.settings.kv == KvMode::Siblings && !bucket.settings.has_site_copies()
}

/// Returns the message for a target that does not have the bucket's entries.
fn describe_left_out(entries: EntryCoverage<'_>, mode: Option<ReplicationMode>) -> Option<String> {
    if mode == Some(ReplicationMode::Plain) {
        return Some(EntryObstacle::PlainTarget.to_report());
    }
    let (cause, name) = (entries.left_out()?.to_report(), &entries.bucket.name);
    Some(format!("{cause}. Once that is corrected, run 'quorate replication resync {name}'"))
}
