//! The report on the backup, which comes from the plan and sends no request.

use serde::{Deserialize, Serialize};

use quorate_catalog::Catalog;
use quorate_delivery::ChangeDelivery;
use quorate_registry::BucketRecord;
use quorate_registry::backup::{BackupPlan, BackupTest, CopyStage, Gaps};

use crate::bucket_replication::{describe_differences, describe_rejections};

use super::enrollment::subscription_of;

/// The state of the backup of one bucket. Later releases may add values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    /// The copy was verified, and receives all changes.
    Complete,
    /// The existing objects are being copied or compared.
    Copying,
    /// The copy does not advance, or lacks writes.
    Failing,
    /// A value of a later release.
    #[serde(other)]
    Other,
}

/// The backup of one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupBucket {
    /// The name of the bucket.
    pub bucket: String,
    /// The name of its copy at the backup; `null` until it has one.
    pub copy: Option<String>,
    /// Whether a restore brings back versions and their IDs, and not only the current objects.
    pub is_exact: bool,
    /// The state.
    pub state: BackupState,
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
    /// The buckets that are backed up.
    pub buckets: Vec<BackupBucket>,
    /// The names of all buckets with versioning, which can have exact copies.
    pub versioned: Vec<String>,
    /// The time at which the settings were last saved, in Unix milliseconds; `null` if they were not.
    pub settings_unix_ms: Option<u64>,
    /// The reason that the backup lacks current settings; `null` if it has them.
    pub settings_problem: Option<String>,
    /// The last test; `null` if there was none.
    pub last_test: Option<BackupTest>,
    /// The end of the last test that passed, in Unix milliseconds; `null` if none did.
    pub last_pass_unix_ms: Option<u64>,
}

/// The age of a pending change from which a copy lags, in seconds.
const LAG_SECONDS: u64 = 10;
/// The lag that is a problem although deliveries succeed, in seconds.
const LAG_SECONDS_MAX: u64 = 300;

/// The delay of the oldest pending change of a copy.
pub(super) struct Lag {
    /// The second of that change, in Unix time.
    pub(super) since: u64,
    problem: Option<String>,
}

impl Lag {
    pub(super) fn of(catalog: &Catalog, bucket: &BucketRecord) -> Option<Self> {
        let (backlogs, target) =
            (catalog.outboxes().target_backlogs(), &subscription_of(bucket)?.target);
        let backlog = backlogs.iter().find(|it| it.target == *target)?;
        let seconds =
            catalog.coordinator().context().clock.wall().0.saturating_sub(backlog.oldest.0) / 1_000;
        let slow = (seconds >= LAG_SECONDS_MAX).then(|| "the backup is too slow".to_owned());
        let problem = backlog
            .error
            .clone()
            .or(slow)
            .map(|it| format!("changes have been pending for {seconds} s: {it}"));
        (seconds >= LAG_SECONDS).then_some(Self { since: backlog.oldest.0 / 1_000, problem })
    }
}

fn describe(catalog: &Catalog, plan: &BackupPlan, bucket: &BucketRecord) -> BackupBucket {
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
    BackupBucket {
        bucket: bucket.name.to_string(),
        copy: copy.map(|it| it.bucket.clone()),
        is_exact: copy.is_some_and(|it| it.is_exact),
        state: match problem {
            Some(_) => BackupState::Failing,
            None if is_verified => BackupState::Complete,
            None => BackupState::Copying,
        },
        problem,
        gaps: copy.map(|it| it.gaps.clone()).unwrap_or_default(),
    }
}

/// Returns the state of the cluster's backup.
#[must_use]
pub fn backup_status(catalog: &Catalog) -> BackupStatus {
    let Some(plan) = catalog.registry().backup_plan() else { return BackupStatus::default() };
    let covered = catalog.registry().buckets().into_iter().filter(|it| plan.covers(it));
    BackupStatus {
        destination: Some(plan.destination.url.without_credentials()),
        id: plan.id.clone(),
        created_unix_ms: plan.created.0,
        chosen: plan.chosen.clone(),
        buckets: covered.map(|it| describe(catalog, &plan, &it)).collect(),
        versioned: Vec::new(),
        settings_unix_ms: plan.saved.as_ref().map(|it| it.time.0),
        settings_problem: plan.problem.clone(),
        last_test: plan.last_test.clone(),
        last_pass_unix_ms: plan.last_pass.map(|it| it.0),
    }
}
