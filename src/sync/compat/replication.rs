//! The released reports on bucket replication.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::bucket_replication::{
    self as current, BackfillProgress, ReplicaDifference, ReplicationMode, Replicator,
    ReplicatorError, ResyncRequest,
};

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
    /// The error of the latest delivery or connection attempt, or the reason that changes or
    /// key-value entries are left out; `null` if there is neither.
    pub last_error: Option<String>,
    /// The progress of the scan for existing objects; `null` if no scan is needed.
    pub backfill: Option<BackfillProgress>,
    /// Whether the target responds and has every acknowledged write that the rules select.
    pub caught_up: bool,
}

impl From<current::ReplicationState> for ReplicationState {
    fn from(it: current::ReplicationState) -> Self {
        Self {
            bucket: it.bucket,
            target: it.target,
            mode: it.mode,
            rules: it.rules,
            pending: it.pending,
            lag_seconds: it.lag_seconds,
            last_error: it.last_error,
            backfill: it.backfill,
            caught_up: it.caught_up,
        }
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

impl From<current::ReplicationReport> for ReplicationReport {
    fn from(it: current::ReplicationReport) -> Self {
        Self {
            replications: it.replications.into_iter().map(Into::into).collect(),
            unresponsive_nodes: it.unresponsive_nodes,
        }
    }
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
    /// The reason that the comparison stopped early or that key-value entries are left out; `null` if
    /// it covered everything.
    pub error: Option<String>,
}

impl From<current::ReplicaComparison> for ReplicaComparison {
    fn from(it: current::ReplicaComparison) -> Self {
        Self {
            target: it.target,
            mode: it.mode,
            repair: it.repair,
            source_objects: it.source_objects,
            destination_objects: it.destination_objects,
            differing: it.differing,
            pending: it.pending,
            retained: it.retained,
            queued: it.queued,
            differences: it.differences,
            error: it.error,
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

impl From<current::ReplicaVerification> for ReplicaVerification {
    fn from(it: current::ReplicaVerification) -> Self {
        Self {
            bucket: it.bucket,
            started_unix_ms: it.started_unix_ms,
            running: it.running,
            in_sync: it.in_sync,
            targets: it.targets.into_iter().map(Into::into).collect(),
        }
    }
}

/// The parameters of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct VerifyReplicasRequest {
    /// The only target to compare with; `null` for all targets of the bucket.
    pub target: Option<String>,
    /// Whether to queue the objects that a destination lacks or stores differently.
    pub repair: bool,
}

impl From<VerifyReplicasRequest> for current::VerifyReplicasRequest {
    fn from(it: VerifyReplicasRequest) -> Self {
        Self { target: it.target, repair: it.repair, deep: false }
    }
}

impl Replicator {
    /// Returns the state of the replication of one bucket or of all buckets.
    ///
    /// # Errors
    /// Returns an error if the bucket does not exist or the cluster has no layout yet.
    pub async fn status(&self, bucket: Option<&str>) -> Result<ReplicationReport, ReplicatorError> {
        self.report(bucket).await.map(Into::into)
    }

    /// Starts a backfill that queues every object that the bucket's rules select.
    ///
    /// # Errors
    /// Returns an error if the bucket does not replicate to the target or cannot be changed.
    pub async fn resync(
        &self,
        bucket: &str,
        request: &ResyncRequest,
    ) -> Result<ReplicationReport, ReplicatorError> {
        self.start_resync(bucket, request).await.map(Into::into)
    }

    /// Starts a verification. If the same verification is running, returns that one instead.
    ///
    /// # Errors
    /// Returns an error if the bucket does not replicate to the target, or the node is busy.
    pub fn start_verification(
        self: &Arc<Self>,
        name: &str,
        request: VerifyReplicasRequest,
    ) -> Result<ReplicaVerification, ReplicatorError> {
        self.verify_replicas(name, request.into()).map(Into::into)
    }

    /// Returns the latest verification of a bucket on this node.
    ///
    /// # Errors
    /// Returns an error if the bucket does not exist or this node has not verified it.
    pub fn verification(&self, name: &str) -> Result<ReplicaVerification, ReplicatorError> {
        self.latest_verification(name).map(Into::into)
    }
}
