//! The reports on bucket replication that the admin API returns.

use serde::{Deserialize, Serialize};

use quorate_base::types::counted;

use super::backfill::BackfillProgress;
use super::exact::DataReport;
use super::exact::EntryObstacle;

/// The maximum number of differences that a comparison lists. All differences are counted.
pub(super) const LISTED_DIFFERENCES_MAX: usize = 1000;

/// The protocol with which a bucket is replicated to a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplicationMode {
    /// The target is a Quorate cluster, and replicas keep their version IDs and dates.
    Exact,
    /// The target receives plain S3 requests.
    Plain,
}

/// The verdict on the replication of one bucket to one target. Later releases may add values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicationCondition {
    /// The target responds and has every acknowledged write that the rules select.
    CaughtUp,
    /// Changes are pending.
    Replicating,
    /// The existing objects are being queued.
    Backfilling,
    /// No rule is enabled.
    Disabled,
    /// The latest delivery or connection attempt failed, and will be retried.
    Failing,
    /// The target has rejected changes, which are not retried.
    Incomplete,
    /// A verification found missing or different objects, and none has been clean since.
    Differs,
    /// The target does not receive the bucket's key-value entries.
    ObjectsOnly,
    /// The target has lost the data of some versions.
    Damaged,
    /// The target, a site or a member that may have undelivered writes does not respond.
    #[default]
    Unknown,
    /// A value of a later release.
    #[serde(other)]
    Other,
}

/// The state of the replication of one bucket to one target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationState {
    /// The name of the source bucket.
    pub bucket: String,
    /// The name of the target.
    pub target: String,
    /// The protocol; `null` if the target did not respond.
    pub mode: Option<ReplicationMode>,
    /// The number of enabled rules.
    pub rules: u64,
    /// The number of changes that the target has not acknowledged.
    pub pending: u64,
    /// The age of the oldest pending change, in seconds.
    pub lag_seconds: u64,
    /// The problems that keep the target from catching up; `null` if there are none.
    pub last_error: Option<String>,
    /// The progress of the scan for existing objects; `null` if no scan is needed.
    pub backfill: Option<BackfillProgress>,
    /// Whether the target responds and has every acknowledged write that the rules select.
    pub caught_up: bool,
    /// The verdict, which `last_error` explains.
    #[serde(default)]
    pub condition: ReplicationCondition,
    /// The number of versions whose data the target is known to have lost.
    #[serde(default)]
    pub damaged: u64,
    /// Whether sites were removed, and the target has confirmed that it tells them to stop writing.
    #[serde(default)]
    pub stops_removed_sites: bool,
    /// Why an attacker in this cluster could erase a Quorate destination; `null` if no cause is known.
    #[serde(default)]
    pub erasable: Option<String>,
}

impl ReplicationState {
    /// Records a reason that the target has not caught up. The first finding sets the condition,
    /// but a finding with a message replaces one without a message.
    pub(crate) fn add_finding(&mut self, condition: ReplicationCondition, message: Option<String>) {
        if self.caught_up || (message.is_some() && self.last_error.is_none()) {
            self.condition = condition;
        }
        self.caught_up = false;
        let messages = self.last_error.take().into_iter().chain(message);
        self.last_error = messages.reduce(|one, other| format!("{one}; {other}"));
    }
}

/// The state of bucket replication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationReport {
    /// One entry for each bucket and target.
    pub replications: Vec<ReplicationState>,
    /// The number of members that did not respond. Their pending changes are not counted.
    pub unresponsive_nodes: u64,
}

/// The way in which an object differs at the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplicaMismatch {
    /// Only the source has the object.
    Missing,
    /// Only the destination has the object.
    Extra,
    /// The destination has other data or metadata.
    Different,
}

/// An object on which the source and the destination disagree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaDifference {
    /// The object key.
    pub key: String,
    /// The version ID; `null` unless versions were compared.
    pub version_id: Option<String>,
    /// The way in which the object differs.
    pub kind: ReplicaMismatch,
}

/// The comparison of a bucket with one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaComparison {
    /// The name of the target.
    pub target: String,
    /// The protocol; `null` if the target did not respond. The mode `exact` compares all versions,
    /// and `plain` compares the current objects.
    pub mode: Option<ReplicationMode>,
    /// Whether missing and different objects are queued for replication.
    pub repair: bool,
    /// The number of objects or versions that the rules select at the source.
    pub source_objects: u64,
    /// The number of objects or versions that the rules select at the destination.
    pub destination_objects: u64,
    /// The number of objects or versions that differ.
    pub differing: u64,
    /// The number of objects or versions that differ because a change is still pending. They are
    /// not included in `differing`.
    pub pending: u64,
    /// The number of objects that only the destination has, under rules that do not replicate
    /// deletions. They are not included in `differing`.
    pub retained: u64,
    /// The number of objects or versions that were queued for a repair.
    pub queued: u64,
    /// The first 1,000 differences.
    pub differences: Vec<ReplicaDifference>,
    /// The check of the data, whose damaged versions count as `differing`; `null` in the mode `plain`
    /// and if the destination cannot check its data.
    #[serde(default)]
    pub data: Option<DataReport>,
    /// The reason that the comparison stopped early or that key-value entries are left out; `null` if
    /// it covered everything.
    pub error: Option<String>,
    /// Whether all objects were compared, and `error` only explains why the target lacks the
    /// key-value entries.
    #[serde(default)]
    pub objects_only: bool,
    /// The number of extra objects or versions, including those that are not listed.
    #[serde(default)]
    pub extra: u64,
}

impl ReplicaComparison {
    /// Returns the reason that the destination may lack data. Extra objects do not count.
    #[must_use]
    pub fn describe_gap(&self) -> Option<String> {
        let lacking = self.differing.saturating_sub(self.extra);
        let example = self.differences.iter().find(|it| it.kind != ReplicaMismatch::Extra);
        let example = example.map(|it| format!(", such as {:?}", it.key)).unwrap_or_default();
        let count = counted(lacking, "missing, different or damaged item");
        self.error
            .clone()
            .or_else(|| (lacking > 0).then(|| format!("its copy has {count}{example}")))
    }

    /// Records that only the objects were compared, and returns the explanation.
    pub(super) fn leave_out_entries(&mut self, obstacle: EntryObstacle) -> String {
        self.objects_only = true;
        obstacle.to_report()
    }

    pub(super) fn add(&mut self, difference: ReplicaDifference) {
        self.extra += u64::from(difference.kind == ReplicaMismatch::Extra);
        self.differing += 1;
        if self.differences.len() < LISTED_DIFFERENCES_MAX {
            self.differences.push(difference);
        }
    }
}

/// The verification of a bucket against its replication targets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaVerification {
    /// The name of the source bucket.
    pub bucket: String,
    /// The start time, in Unix milliseconds.
    pub started_unix_ms: u64,
    /// Whether the verification is still running.
    pub running: bool,
    /// Whether the verification has finished without an error, a difference or a pending object.
    pub in_sync: bool,
    /// The comparisons that have ended.
    pub targets: Vec<ReplicaComparison>,
}

/// The parameters of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct VerifyReplicasRequest {
    /// The only target to compare with; `null` for all targets of the bucket.
    pub target: Option<String>,
    /// Whether to queue the objects that a destination lacks or stores differently, and to heal
    /// unreadable data on both sides.
    pub repair: bool,
    /// Whether both sides read all of their data, instead of only the indexes of their disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deep: bool,
}

/// The parameters of a resync.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ResyncRequest {
    /// The only target to resync; `null` for all targets of the bucket.
    pub target: Option<String>,
}
