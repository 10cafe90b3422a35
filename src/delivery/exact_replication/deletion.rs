//! The merge of a version's permanent deletion.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::env::log;
use quorate_catalog::operations::{RecordUpdate, VersionUpdate, version_row};
use quorate_catalog::recording::{Effect, ReplicaEffect};
use quorate_catalog::stored::{ObjectRow, OutboxRow, VersionContents, VersionRow, VersionState};
use quorate_catalog::{CatalogError, VersionName};
use quorate_cluster::tables::VersionOrder;

use super::change::ReplicaOutcome;
use super::merge::{Decision, Incoming};
use super::receiver::{ReplicaReceiver, Step};
use super::unversioned::merge_in_record;
use super::versioned::{RowUpdate, holds_version, merge_in_row, source_after};

/// A version that the object record holds, with the write of that record.
type HeldVersion = (VersionOrder, VersionContents);

impl ReplicaReceiver<'_> {
    /// Deletes a version, or prevents it from arriving later.
    pub(super) async fn merge_deletion(
        &self,
        incoming: &Arc<Incoming>,
    ) -> Result<ReplicaOutcome, CatalogError> {
        let (key, name) = (&incoming.change.key, incoming.change.name);
        if incoming.change.is_null {
            Box::pin(self.raise_floor(incoming)).await?;
        }
        let record = self.catalog.read_object_row(self.bucket, key).await?.row;
        let null = record.as_ref().and_then(VersionState::of).and_then(|state| state.null());
        // The deleted `null` version had replaced all older ones at the sender.
        if let Some(older) = null.filter(|null| incoming.change.is_null && *null < name) {
            incoming.check_null_saved(record.as_ref())?;
            let mut replaced = Incoming::clone(incoming);
            replaced.change.name = older;
            Box::pin(self.delete_version(&Arc::new(replaced), record)).await?;
            let record = self.catalog.read_object_row(self.bucket, key).await?.row;
            return Box::pin(self.delete_version(incoming, record)).await;
        }
        Box::pin(self.delete_version(incoming, record)).await
    }

    /// Records the deletion of a `null` version in the object record, where it also excludes the
    /// older `null` versions that are still in flight.
    async fn raise_floor(&self, incoming: &Arc<Incoming>) -> Result<(), CatalogError> {
        let shared = Arc::clone(incoming);
        let step = move |current: Option<&ObjectRow>, inline: &Bytes| {
            let (name, outbox) = (shared.change.name, current.and_then(OutboxRow::outbox));
            let mut effect = ReplicaEffect::default();
            match shared.against_deletion(outbox.and_then(|outbox| outbox.deleted.as_deref()))? {
                Decision::Replace(replaced) if name == VersionName::FIRST => {
                    effect.deleted = Some(shared.stamps(replaced));
                }
                _ if name != VersionName::FIRST
                    && outbox.and_then(|outbox| outbox.null_floor) < Some(name) =>
                {
                    effect.null_floor = Some(name);
                }
                _ => return Ok(Step::Skip(ReplicaOutcome::Ignored)),
            }
            let effect = Effect::Replica(Box::new(effect));
            Ok(Step::Write(RecordUpdate { effect, ..RecordUpdate::unchanged(current, inline) }))
        };
        let begun = self.catalog.coordinator().context().now();
        self.update_record(&incoming.change.key, begun, Box::new(step)).await.map(drop)
    }

    /// Records that a version survives a deletion that missed one of its locks, and queues the version
    /// for the sites that have deleted it.
    async fn void_deletion(
        &self,
        incoming: &Arc<Incoming>,
        record: Option<&ObjectRow>,
    ) -> Result<ReplicaOutcome, CatalogError> {
        let (shared, name) = (Arc::clone(incoming), incoming.change.name);
        let begun = self.catalog.coordinator().context().now();
        log::warn!(bucket = %self.bucket.name, key = incoming.change.key.as_str(), "kept a locked version that another site deleted");
        // If the lock was released in the meantime, the deletion starts again.
        if holds_version(record, name) {
            let step = move |current: Option<&ObjectRow>, inline: &Bytes| match merge_in_record(
                &shared, current, inline,
            )? {
                Step::Write(update) if holds_version(current, name) && update.object.is_some() => {
                    Ok(Step::Write(update))
                }
                _ => Err(CatalogError::Overtaken),
            };
            return self.update_record(&incoming.change.key, begun, Box::new(step)).await;
        }
        let step = move |row: Option<&VersionRow>| match merge_in_row(&shared, None, row)? {
            Step::Write(update) if update.1.changes_metadata => Ok(Step::Write(update)),
            _ => Err(CatalogError::Overtaken),
        };
        self.update_row_of(incoming, (name, record), begun, Box::new(step)).await
    }

    /// Follows the steps of a local deletion, but writes a tombstone for an unknown version too.
    async fn delete_version(
        &self,
        incoming: &Arc<Incoming>,
        record: Option<ObjectRow>,
    ) -> Result<ReplicaOutcome, CatalogError> {
        let (catalog, bucket) = (&self.catalog, self.bucket);
        let (key, name) = (&incoming.change.key, incoming.change.name);
        let held = record.as_ref().filter(|_| holds_version(record.as_ref(), name));
        let held: Option<HeldVersion> = held.and_then(|row| {
            let contents = VersionContents::of(row, &VersionState::of(row)?, Bytes::new());
            Some((row.version.first_order(), contents))
        });
        let local = match &held {
            Some((_, contents)) => Some(contents.clone()),
            None => catalog.read_version_row(bucket, &version_row(bucket, key, name)).await?,
        };
        if let Some(VersionContents { object: Some(object), written, .. }) = &local
            && let Some(upload) = object.upload
        {
            // A retried completion must not recreate the deleted version.
            Box::pin(catalog.mark_upload_completed(bucket, key, upload, (object, *written)))
                .await?;
        }
        let (shared, is_held) = (Arc::clone(incoming), held.is_some());
        let step = move |row: Option<&VersionRow>| tombstone(&shared, row, held.as_ref());
        let begun = catalog.coordinator().context().now();
        let written = self.update_row_of(incoming, (name, record.as_ref()), begun, Box::new(step));
        let outcome = match Box::pin(written).await {
            Err(CatalogError::Locked) if incoming.is_from_site() => {
                return Box::pin(self.void_deletion(incoming, record.as_ref())).await;
            }
            result => result?,
        };
        Box::pin(catalog.finish_current_deletion(bucket, key)).await?;
        // A concurrent change of the object record has made the tombstone void.
        let must_be_gone = is_held && outcome == ReplicaOutcome::Applied;
        match must_be_gone && Box::pin(catalog.still_exists(bucket, key, name)).await? {
            true => Err(CatalogError::Overtaken),
            false => Ok(outcome),
        }
    }
}

fn tombstone(
    incoming: &Incoming,
    row: Option<&VersionRow>,
    held: Option<&HeldVersion>,
) -> Result<Step<RowUpdate>, CatalogError> {
    let in_row = row.and_then(|row| row.stored.as_ref());
    let (source, local) = match (held, row) {
        (Some((write, _)), Some(row)) if row.source > *write => {
            return Err(CatalogError::Overtaken);
        }
        // The version may have moved to this row, and may have been changed there.
        (Some((write, held)), Some(row)) if row.source == *write => (*write, in_row.or(Some(held))),
        (Some((write, held)), _) => (*write, Some(held)),
        (None, _) => (source_after(row), in_row),
    };
    let decision = match local {
        Some(local) => incoming.against_contents(local)?,
        None => incoming.against_row(row)?,
    };
    let replaced = match decision {
        Decision::Replace(replaced) => replaced,
        Decision::Keep(outcome) => return Ok(Step::Skip(outcome)),
        Decision::Amend(_) => return Err(CatalogError::Locked),
    };
    let effect = ReplicaEffect {
        // Another site may have a version that this site has never seen.
        kind: (local.is_some() || incoming.is_from_site()).then(|| incoming.event_kind()),
        version: Some(incoming.change.id()),
        object: local.and_then(|local| local.object.clone()),
        deleted: Some(incoming.stamps(replaced)),
        ..ReplicaEffect::default()
    };
    Ok(Step::Write((VersionUpdate { source, stored: None }, effect)))
}
