//! The delivery state of an object version, from which its replication status is derived.
//!
//! The state comes from the object record that a GET or HEAD reads anyway, so reporting the status
//! costs no additional read.

use quorate_base::types::Key;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Purpose, ReplicationRule, Subscription, SubscriptionId};

use crate::error::CatalogError;
use crate::model::records::ObjectRecord;
use crate::model::version_name::VersionId;
use crate::rows::Outbox;
use crate::service::Catalog;

/// The value of `x-amz-replication-status` at the source. If an object has several destinations,
/// the greatest value is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicationStatus {
    /// The destination has stored the version.
    Completed,
    /// The destination has not acknowledged the latest change of the version.
    Pending,
    /// The version cannot be replicated, and is not retried.
    Failed,
    /// The version is itself an exact replica.
    Replica,
}

impl ReplicationStatus {
    /// Returns the value of the header.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Completed => "COMPLETED",
            Self::Pending => "PENDING",
            Self::Failed => "FAILED",
            Self::Replica => "REPLICA",
        }
    }
}

/// The pending and failed changes of a key, as seen by the lookup of one version.
#[derive(Clone, Debug, Default)]
pub struct DeliveryState {
    pub(crate) outbox: Option<Box<Outbox>>,
    /// The bucket epoch in which the object record was last written.
    pub(crate) bucket_epoch: u64,
    /// Whether the version that was looked up is the current version.
    pub(crate) is_current: bool,
    /// Whether bucket replication stored the version.
    pub is_replica: bool,
}

impl DeliveryState {
    /// Returns the replication status of `record`, or `None` if no rule has selected it.
    #[must_use]
    pub fn status(
        &self,
        bucket: &BucketRecord,
        record: &ObjectRecord,
    ) -> Option<ReplicationStatus> {
        if self.is_replica {
            return Some(ReplicationStatus::Replica);
        }
        let subscriptions = bucket.settings.subscriptions.of(Purpose::Replication);
        subscriptions.filter_map(|subscription| self.status_for(subscription, record)).max()
    }

    /// Returns the replication status of `record` with regard to one destination.
    #[must_use]
    pub fn status_for(
        &self,
        subscription: &Subscription,
        record: &ObjectRecord,
    ) -> Option<ReplicationStatus> {
        let name = |version: Option<VersionId>| version.unwrap_or(VersionId::Null);
        if let Some(outbox) = &self.outbox {
            if outbox.is_pending(subscription.id, record.version) {
                return Some(ReplicationStatus::Pending);
            }
            let mut failures = outbox.failures.iter();
            if failures.any(|it| {
                it.subscription == subscription.id && name(it.version) == name(record.version)
            }) {
                return Some(ReplicationStatus::Failed);
            }
        }
        // Only exact destinations receive noncurrent versions from a backfill.
        let is_backfilled = subscription.covers_since.0 == 0 && self.is_current;
        // A write that raced with the new subscription can be later than `since` without being
        // queued, but it then has an earlier epoch.
        let knew_subscription = self.bucket_epoch >= subscription.id.epoch();
        let was_queued = |rule: &ReplicationRule| {
            let was_selected = knew_subscription && record.modified >= rule.since;
            rule.matches(record.key.as_str(), &record.settings.tags)
                && (was_selected || (is_backfilled && rule.backfills()))
        };
        let rules = subscription.replication_rules();
        rules.iter().any(was_queued).then_some(ReplicationStatus::Completed)
    }
}

impl Catalog {
    /// Returns whether the object record of `key` has a change after `sequencer` that
    /// `subscription` has not acknowledged.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub async fn has_later_change(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        subscription: SubscriptionId,
        sequencer: u64,
    ) -> Result<bool, CatalogError> {
        let outbox = self.read_object_row(bucket, key).await?.row.and_then(|row| row.outbox);
        Ok(outbox.is_some_and(|it| it.pending(subscription).any(|it| it.sequencer > sequencer)))
    }
}
