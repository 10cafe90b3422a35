//! Queuing of existing objects for a subscription, as a backfill or a resync needs it.

use std::sync::Arc;

use quorate_macros::boxed;

use crate::changes::write_context::Requester;
use crate::error::CatalogError;
use crate::model::row_keys::object_row;
use crate::rows::{ChangeSummary, ObjectRow, Outbox, VersionId};
use crate::service::Catalog;
use quorate_base::types::Key;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{EventKind, Purpose, SubscriptionId};

/// The number of versions that one Paxos round queues.
const VERSIONS_PER_ROUND: usize = 8;

/// Returns whether the latest pending change of `subscription` deletes an unversioned object.
fn ends_with_deletion(outbox: &Outbox, subscription: SubscriptionId) -> bool {
    let latest = outbox.pending(subscription).last().and_then(|entry| entry.summary.as_ref());
    latest.is_some_and(|summary| summary.version.is_none() && summary.kind.is_deletion())
}

impl Catalog {
    /// Queues versions of `key` for a subscription, in the given order, with the kind
    /// [`EventKind::Existing`]. `None` stands for the current state of an unversioned key. Neither
    /// the key nor the versions need to exist. Clients see no change of the object.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond or the bucket has changed. Some of the versions
    /// may then have been queued.
    pub async fn queue_existing(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        subscription: SubscriptionId,
        versions: &[Option<VersionId>],
    ) -> Result<(), CatalogError> {
        self.queue_versions(bucket, key, subscription, versions, None).await
    }

    /// Works like [`Catalog::queue_existing`] for an operator's repair, which can also replace the later
    /// write of a removed site.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond or the bucket has changed.
    pub async fn queue_repair(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        subscription: SubscriptionId,
        versions: &[Option<VersionId>],
    ) -> Result<(), CatalogError> {
        let requester = Some(ChangeSummary::repairer());
        self.queue_versions(bucket, key, subscription, versions, requester).await
    }

    #[boxed]
    async fn queue_versions(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        subscription: SubscriptionId,
        versions: &[Option<VersionId>],
        requester: Option<Requester>,
    ) -> Result<(), CatalogError> {
        let (row, context) = (object_row(bucket, key), self.coordinator.context());
        let follows_rules =
            bucket.settings.subscriptions.of(Purpose::Replication).any(|it| it.id == subscription);
        for versions in versions.chunks(VERSIONS_PER_ROUND) {
            Box::pin(self.move_to_overflow(bucket, key)).await?;
            let (versions, times) = (versions.to_vec(), (context.now(), context.clock.wall()));
            let requester = requester.clone();
            let edit = move |outbox: &mut Outbox| {
                // A new entry would supersede the deletion, which only its own entry replicates.
                let has_deletion = follows_rules && ends_with_deletion(outbox, subscription);
                if has_deletion && versions.iter().all(Option::is_none) {
                    return false;
                }
                if versions.contains(&None) {
                    outbox.coalesce(subscription);
                }
                for version in &versions {
                    let mut summary = ChangeSummary::bare(EventKind::Existing, *version);
                    summary.requester.clone_from(&requester);
                    outbox.push(times, vec![subscription], summary);
                }
                true
            };
            Box::pin(self.edit_outbox::<ObjectRow>(bucket, &row, Arc::new(edit))).await?;
        }
        Ok(())
    }
}
