//! The completion of a version that was stored but not linked. Its sender may never repeat it, and the
//! version would then exist at only one site.
//!
//! The round that stores the version also adds an entry to the outbox of its row. The receiver removes
//! that entry after the link, so the dispatcher finds only those of interrupted requests.

use std::sync::Arc;

use crate::handles::ExactReplication;
use quorate_base::types::Key;
use quorate_catalog::operations::version_row;
use quorate_catalog::recording::ReplicaEffect;
use quorate_catalog::stored::{Entry, Outbox, OutboxRow, VersionRow, VersionState};
use quorate_catalog::{CatalogError, ChangeSummary, PendingChange, VersionName, WriteContext};
use quorate_registry::BucketRecord;

use super::admission::{ReplicaRights, ReplicaSender};
use super::change::{ReplicaChange, SourceState};
use super::receiver::ReplicaReceiver;

/// The time for which a link is left to the request that stored the version, in milliseconds.
const GRACE_MILLIS: u64 = 5_000;

fn is_link(entry: &Entry) -> bool {
    entry.summary.as_ref().is_some_and(ChangeSummary::is_pending_link)
}

pub(super) fn pending_link(row: &VersionRow) -> Option<PendingChange> {
    row.outbox()?.entries.iter().rfind(|entry| is_link(entry))?.change()
}

impl ExactReplication<'_> {
    /// Links the version `name` and passes it on, if its link is overdue.
    pub(crate) async fn finish_link(
        self,
        bucket: &BucketRecord,
        key: &Key,
        name: VersionName,
    ) -> Result<(), CatalogError> {
        let row = self.catalog.read_row_of_version(bucket, &version_row(bucket, key, name)).await?;
        let pending = row.as_ref().and_then(pending_link).filter(|it| self.is_link_overdue(it));
        let Some((row, pending)) = row.zip(pending) else { return Ok(()) };
        let sender = match pending.summary.relayed_from() {
            Some(site) => ReplicaSender::Site(site.to_owned()),
            None => ReplicaSender::Bucket(ReplicaRights::default()),
        };
        let catalog = self.catalog.with_context(WriteContext::of(sender.source()));
        let receiver =
            ReplicaReceiver { catalog, bucket, sender: &sender, retains_versions: false };
        // A site that no longer accepts the sender's writes has not acknowledged this one.
        let is_accepted = bucket.settings.write_refusal(&sender.source()).is_none();
        if let Some(stored) = row.stored.as_ref().filter(|_| is_accepted) {
            // A link reads the contents from the row, so the change needs no object.
            let change = ReplicaChange {
                state: SourceState::Marker,
                stamps: stored
                    .object
                    .as_ref()
                    .map(|it| it.stamps_at(stored.written))
                    .unwrap_or_default(),
                null_term: row.outbox().and_then(|outbox| outbox.null_term),
                ..ReplicaChange::of_deleted(bucket, key, name, &pending.summary)
            };
            Box::pin(receiver.link_stored(change, &pending)).await?;
        }
        Box::pin(receiver.clear_link((key, name), &row)).await
    }

    /// Returns whether the request that recorded a pending link has had the time to finish it.
    pub(crate) fn is_link_overdue(self, link: &PendingChange) -> bool {
        self.catalog.coordinator().context().clock.wall().0.abs_diff(link.time.0) >= GRACE_MILLIS
    }
}

impl ReplicaReceiver<'_> {
    async fn link_stored(
        &self,
        change: ReplicaChange,
        pending: &PendingChange,
    ) -> Result<(), CatalogError> {
        let incoming = Arc::new(self.incoming(change, pending.time)?);
        let (catalog, change) = (&self.catalog, &incoming.change);
        let _key_guard =
            catalog.lock_key(self.bucket, &change.key, catalog.retry_deadline()).await?;
        let record = catalog.read_object_row(self.bucket, &change.key).await?.row;
        if incoming.is_superseded_null(record.as_ref()) {
            return Box::pin(self.discard_null(&incoming)).await;
        }
        let effect = |_: Option<VersionState>, row: &VersionRow| ReplicaEffect {
            kind: Some(change.kind),
            null_term: change.null_term,
            version: Some(change.id()),
            object: row.object().cloned(),
            received: Some(pending.time),
            ..ReplicaEffect::default()
        };
        Box::pin(self.link(&incoming, catalog.coordinator().context().now(), &effect)).await
    }

    /// Removes the pending links that `seen` has from the version's row.
    pub(super) async fn clear_link(
        &self,
        (key, name): (&Key, VersionName),
        seen: &VersionRow,
    ) -> Result<(), CatalogError> {
        let Some(through) = pending_link(seen).map(|it| it.sequencer) else { return Ok(()) };
        let edit = move |outbox: &mut Outbox| {
            let count = outbox.entries.len();
            outbox.entries.retain(|entry| entry.sequencer > through || !is_link(entry));
            outbox.entries.len() < count
        };
        let row = version_row(self.bucket, key, name);
        self.catalog.edit_outbox::<VersionRow>(self.bucket, &row, Arc::new(edit)).await
    }
}
