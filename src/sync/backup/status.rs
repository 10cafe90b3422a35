//! The report on the backup, which comes from the registry and sends no request to the backup.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_catalog::{Catalog, MarkRequest, Marked};
use quorate_cluster::membership::Feature;
use quorate_delivery::ChangeDelivery;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::backup::{BackupPlan, BackupTest, CopyStage, Gaps};

use crate::archive::CommitName;
use crate::bucket_replication::{Replicator, describe_differences, describe_rejections};

use crate::restore::{RestoreStatus, restore_statuses};

use super::collection::{Collection, UNSEEN};
use super::enrollment::subscription_of;
use super::state::{ArchiveState, BucketProgress};

/// The state of the backup of one bucket. Later releases may add values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    /// The backup has everything.
    Complete,
    /// It has everything but the changes of the last minute.
    Following,
    /// Existing objects or older changes are being copied or compared.
    Copying,
    /// The copy does not advance, or lacks writes.
    Failing,
    /// A value of a later release.
    #[serde(other)]
    Other,
}

impl BackupState {
    /// Returns the state that results once the recent changes are saved.
    #[must_use]
    pub fn without_following(self) -> Self {
        if self == Self::Following { Self::Complete } else { self }
    }
}

/// The backup of one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupBucket {
    /// The name of the bucket.
    pub bucket: String,
    /// The backup's bucket with its copy or with the archive; `null` until it has one.
    pub copy: Option<String>,
    /// Whether it has an exact copy besides its place in the archive.
    pub is_exact: bool,
    /// The state.
    pub state: BackupState,
    /// The number of changes that are known to be missing.
    #[serde(default)]
    pub pending: u64,
    /// The cause of the state `failing`.
    pub problem: Option<String>,
    /// The latest times in which the copy lagged.
    pub gaps: Gaps,
}

/// The backup of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupStatus {
    /// The URL of the backup; `null` if the cluster has none.
    pub destination: Option<String>,
    /// The identity of the backup.
    pub id: String,
    /// The time of its first setup, in Unix milliseconds.
    pub created_unix_ms: u64,
    /// The names of the chosen buckets; `null` if all present and future buckets are backed up.
    pub chosen: Option<Vec<String>>,
    /// Whether versioned buckets get exact copies.
    pub has_copies: bool,
    /// The buckets that are backed up.
    pub buckets: Vec<BackupBucket>,
    /// The names of all buckets with versioning, which can have exact copies.
    pub versioned: Vec<String>,
    /// The time at which the settings were last saved, in Unix milliseconds; `null` if they were not.
    pub settings_unix_ms: Option<u64>,
    /// The reason that the backup lacks current settings; `null` if it has them.
    pub settings_problem: Option<String>,
    /// The time of the archive's last commit, in Unix milliseconds; `null` if it has none.
    pub saved_unix_ms: Option<u64>,
    /// The series of commits that this cluster writes.
    pub lineage: String,
    /// The number of saves that were requested.
    pub requested_saves: u64,
    /// The number of those that are done.
    pub finished_saves: u64,
    /// The reason that this cluster's key can erase the archive; `null` if it cannot.
    pub erasable: Option<String>,
    /// The limit of the uploads to the archive, in bytes per second; `null` for none.
    pub bandwidth: Option<u64>,
    /// The number of days for which the archive keeps a past state; `null` if it keeps all.
    pub retention_days: Option<u32>,
    /// The last restore of each bucket from an archive.
    pub restores: Vec<RestoreStatus>,
    /// The last test; `null` if there was none.
    pub last_test: Option<BackupTest>,
    /// The end of the last test that passed, in Unix milliseconds; `null` if none did.
    pub last_pass_unix_ms: Option<u64>,
}

/// The age of a pending change from which a copy lags, in seconds.
const LAG_SECONDS: u64 = 10;
/// The lag up to which the archive counts as following, in seconds.
const FOLLOWING_SECONDS_MAX: u64 = 60;
/// The lag that is a problem although deliveries succeed, in seconds.
const LAG_SECONDS_MAX: u64 = 300;

/// The delay of the oldest pending change of a copy.
pub(super) struct Lag {
    /// The second of that change, in Unix time.
    pub(super) since: u64,
    problem: Option<String>,
}

fn describe_lag(seconds: u64, error: Option<&str>) -> Option<String> {
    let cause = error.or((seconds >= LAG_SECONDS_MAX).then_some("the backup is too slow"))?;
    Some(format!("changes have been pending for {seconds} s: {cause}"))
}

fn seconds_since(catalog: &Catalog, time: UnixMillis) -> u64 {
    catalog.coordinator().context().clock.wall().0.saturating_sub(time.0) / 1_000
}

impl Lag {
    pub(super) fn of(catalog: &Catalog, bucket: &BucketRecord) -> Option<Self> {
        let (backlogs, target) =
            (catalog.outboxes().target_backlogs(), &subscription_of(bucket)?.target);
        let backlog = backlogs.iter().find(|it| it.target == *target)?;
        let seconds = seconds_since(catalog, backlog.oldest);
        let problem = describe_lag(seconds, backlog.error.as_deref());
        (seconds >= LAG_SECONDS).then_some(Self { since: backlog.oldest.0 / 1_000, problem })
    }
}

/// Adds the exact copy of `bucket` to the report on its place in the archive.
fn with_copy(
    catalog: &Catalog,
    (plan, bucket): (&BackupPlan, &BucketRecord),
    archived: BackupBucket,
) -> BackupBucket {
    let copy = plan.copy_of(bucket);
    let is_verified = copy.is_some_and(|it| it.stage == CopyStage::Verified);
    let gap = subscription_of(bucket).filter(|_| is_verified).and_then(|it| {
        describe_rejections(catalog.registry(), bucket, it)
            .or_else(|| describe_differences(catalog, bucket, it))
    });
    let problem = copy
        .and_then(|it| it.problem.clone())
        .or(gap)
        .or_else(|| Lag::of(catalog, bucket).filter(|_| is_verified)?.problem);
    let state = match problem {
        Some(_) => BackupState::Failing,
        None if is_verified => BackupState::Complete,
        None => BackupState::Copying,
    };
    BackupBucket {
        copy: copy.map(|it| it.bucket.clone()),
        is_exact: true,
        state: state.max(archived.state),
        problem: problem.or(archived.problem),
        gaps: copy.map(|it| it.gaps.clone()).unwrap_or_default(),
        ..archived
    }
}

/// Returns the state of an archive that works, and whose oldest missing change may date from `since`.
fn state_since(catalog: &Catalog, since: Option<UnixMillis>) -> BackupState {
    match since.map(|it| seconds_since(catalog, it)) {
        None => BackupState::Complete,
        Some(..=FOLLOWING_SECONDS_MAX) => BackupState::Following,
        Some(_) => BackupState::Copying,
    }
}

fn describe_archived(
    catalog: &Catalog,
    (plan, bucket): (&BackupPlan, &BucketRecord),
    (state, problem): (&ArchiveState, &Option<String>),
) -> BackupBucket {
    let progress = state.bucket(bucket.id);
    let since = progress.and_then(|it| it.since);
    // Changes are expected to wait while existing objects are being copied.
    let is_filling = |it: &BucketProgress| it.is_scanning || it.since == Some(UnixMillis(0));
    let lag = since.and_then(|it| describe_lag(seconds_since(catalog, it), None));
    let lag = lag.filter(|_| !state.buckets.values().any(is_filling));
    let problem = problem.clone().or(progress.and_then(|it| it.problem.clone())).or(lag);
    BackupBucket {
        bucket: bucket.name.to_string(),
        copy: plan.archive_target().s3.map(|it| it.bucket),
        is_exact: false,
        state: match problem {
            Some(_) => BackupState::Failing,
            None if progress.is_none_or(|it| it.is_scanning) => BackupState::Copying,
            None => state_since(catalog, since),
        },
        pending: progress.map_or(0, |it| it.queued),
        problem,
        gaps: Gaps::default(),
    }
}

/// Returns the state of the cluster's backup, as of its last round.
#[must_use]
pub fn backup_status(catalog: &Catalog) -> BackupStatus {
    let restores = restore_statuses(catalog.registry());
    let Some(plan) = catalog.registry().backup_plan() else {
        let state = ArchiveState::stored(catalog.registry()).unwrap_or_default();
        let (id, lineage) = (state.id().to_owned(), state.lineage.clone());
        let retention_days = state.retention_days;
        return BackupStatus { id, lineage, retention_days, restores, ..<_>::default() };
    };
    let state = ArchiveState::of(catalog.registry(), &plan).unwrap_or_default();
    let is_waiting = !catalog.coordinator().supports(Feature::Archive);
    let problem = is_waiting.then(|| "the archive waits until the upgrade is finalized".to_owned());
    let problem = problem.or(state.problem.clone());
    let covered = catalog.registry().buckets().into_iter().filter(|it| plan.covers(it));
    let describe = |bucket: &BucketRecord| {
        let archived = describe_archived(catalog, (&plan, bucket), (&state, &problem));
        match plan.copies_exactly(bucket) {
            true => with_copy(catalog, (&plan, bucket), archived),
            false => archived,
        }
    };
    let saved_unix_ms = state.head.as_deref().and_then(CommitName::parse).map(|it| it.time.0);
    BackupStatus {
        destination: Some(plan.destination.url.without_credentials()),
        id: plan.id.clone(),
        created_unix_ms: plan.created.0,
        chosen: plan.chosen.clone(),
        has_copies: plan.accepts_exact,
        buckets: covered.map(|it| describe(&it)).collect(),
        versioned: Vec::new(),
        settings_unix_ms: saved_unix_ms,
        settings_problem: problem
            .clone()
            .or(state.omitted.as_ref().map(|it| format!("the node cannot decrypt the {it}"))),
        saved_unix_ms,
        lineage: state.lineage.clone(),
        requested_saves: plan.saves,
        finished_saves: state.saves,
        erasable: state.erasable.clone(),
        bandwidth: plan.bandwidth,
        retention_days: plan.retention_days,
        restores,
        last_test: plan.last_test.clone(),
        last_pass_unix_ms: plan.last_pass.map(|it| it.0),
    }
}

/// Works like [`backup_status`], and asks all members for the changes since the last round.
#[boxed]
pub async fn detailed_backup_status(replicator: &Replicator) -> BackupStatus {
    let (catalog, mut marked) =
        (&replicator.catalog, BTreeMap::<_, (BTreeSet<_>, Option<_>)>::new());
    // A round removes marks after it has stored its progress, so the marks are read first.
    let marks = match catalog
        .registry()
        .backup_plan()
        .filter(|_| catalog.coordinator().supports(Feature::Archive))
    {
        Some(_) => Collection::of(catalog, |max| MarkRequest::ShowMarks { max }).await.ok(),
        None => None,
    };
    let (mut status, mut everything) = (backup_status(catalog), None);
    for (since, mark) in marks.iter().flat_map(Collection::marks) {
        let oldest = match mark {
            Marked::Everything => &mut everything,
            Marked::Item(id, at) | Marked::Range(id, at) => {
                let (positions, oldest) = marked.entry(id).or_default();
                positions.insert(at);
                oldest
            }
        };
        *oldest = Some(since.min(oldest.unwrap_or(since)));
    }
    for state in &mut status.buckets {
        let Some(bucket) = catalog.registry().bucket(&state.bucket) else { continue };
        let (positions, oldest) = marked.remove(&bucket.id).unwrap_or_default();
        let mut is_certain = marks.as_ref().is_some_and(|it| it.further().is_none());
        if !marks.as_ref().is_some_and(|it| it.covers(catalog, &bucket)) {
            state.state = BackupState::Failing;
            state.problem.get_or_insert_with(|| UNSEEN.to_owned());
        }
        state.pending += positions.len() as u64;
        if let Some(subscription) = subscription_of(&bucket).filter(|_| state.is_exact) {
            let backlogs = catalog.outboxes().target_backlogs();
            let is_drained =
                catalog.outboxes().is_drained(&bucket, subscription.id).await.unwrap_or(false);
            let backlog =
                backlogs.iter().find(|it| it.target == subscription.target && !is_drained);
            state.pending = state.pending.max(backlog.map_or(0, |it| it.pending));
            is_certain &= is_drained;
        }
        let known = state_since(catalog, oldest.into_iter().chain(everything).min());
        let least = if is_certain { BackupState::Complete } else { BackupState::Following };
        state.state = state.state.max(known).max(least);
    }
    let versioned = catalog.registry().buckets().into_iter().filter(|it| it.is_versioned());
    BackupStatus { versioned: versioned.map(|it| it.name.to_string()).collect(), ..status }
}
