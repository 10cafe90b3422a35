//! Reads and Paxos updates of the row of a noncurrent version.

use std::sync::Arc;

use bytes::Bytes;

use crate::change_recorder::ChangeRecorder;
use crate::error::CatalogError;
use crate::model::row_keys::{object_name, object_row};
use crate::rows::{
    ObjectRow, OutboxRow, StoredObject, VersionContents, VersionId, VersionName, VersionRow,
    VersionState, version_row_of,
};
use crate::service::{Catalog, ReplicationParams};
use quorate_base::causality::HybridTime;
use quorate_base::types::Key;
use quorate_cluster::tables::{NewRow, ReadDetail, RowKey, RowToChange, VersionOrder, era_of};
use quorate_registry::BucketRecord;

/// The new contents of a version row.
#[derive(Clone, Debug)]
pub struct VersionUpdate {
    /// The new value of [`VersionRow::source`].
    pub source: VersionOrder,
    /// The new value of [`VersionRow::stored`].
    pub stored: Option<VersionContents>,
}

/// A function that computes the new contents of a version row, or rejects the update.
pub(super) type UpdateVersionFn =
    dyn Fn(Option<&VersionRow>) -> Result<VersionUpdate, CatalogError> + Send + Sync;

/// The version that a client changes or deletes.
#[derive(Clone, Copy)]
pub(super) struct VersionChange<'a> {
    pub(super) key: &'a Key,
    pub(super) name: VersionName,
    /// The key's object record, as the request read it.
    pub(super) record: &'a ObjectRow,
    /// The object that a deletion removes. The version's row may not hold it.
    pub(super) deleted: Option<&'a StoredObject>,
}

/// The inputs for the outbox entry of a [`VersionChange`].
struct Recording {
    recorder: Arc<ChangeRecorder>,
    version: VersionId,
    deleted: Option<Box<StoredObject>>,
}

/// Returns the row key of a version of `key`.
pub fn version_row(bucket: &BucketRecord, key: &Key, name: VersionName) -> RowKey {
    version_row_of(&object_name(&object_row(bucket, key)), name)
}

impl Catalog {
    /// Replaces a version's row with the result of `update` in a Paxos round. `update` may be
    /// called several times and must depend only on its argument. Subscribers do not learn about
    /// the update.
    ///
    /// # Errors
    /// Returns the error of `update`, or an error if too few replicas respond.
    pub async fn update_version_row(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        started_at: HybridTime,
        update: impl Fn(Option<&VersionRow>) -> Result<VersionUpdate, CatalogError>
        + Send
        + Sync
        + 'static,
    ) -> Result<(), CatalogError> {
        self.write_version_row(bucket, row, started_at, Arc::new(update), None).await
    }

    /// Works like [`Catalog::update_version_row`], and records the update for subscribers.
    pub(super) async fn change_version_row(
        &self,
        bucket: &BucketRecord,
        change: VersionChange<'_>,
        started_at: HybridTime,
        update: Arc<UpdateVersionFn>,
    ) -> Result<(), CatalogError> {
        let VersionChange { key, name, record, deleted } = change;
        let recording = bucket.settings.records_changes().then(|| {
            // The object record has the sequencer of the version's creation, or a later one.
            let latest = record.outbox().map_or(0, |outbox| outbox.sequencer);
            let floor = started_at.max(HybridTime(latest.saturating_add(1)));
            let is_null = VersionState::of(record).is_some_and(|it| it.null() == Some(name));
            Recording {
                recorder: self.change_recorder(bucket, key, floor),
                version: if is_null { VersionId::Null } else { VersionId::Named(name) },
                deleted: deleted.cloned().map(Box::new),
            }
        });
        let row = version_row(bucket, key, name);
        self.write_version_row(bucket, &row, started_at, update, recording).await
    }

    async fn write_version_row(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        started_at: HybridTime,
        update: Arc<UpdateVersionFn>,
        recording: Option<Recording>,
    ) -> Result<(), CatalogError> {
        let blank = VersionRow::blank(bucket);
        let subject = RowToChange {
            row,
            n: usize::from(bucket.n),
            era: era_of(bucket.epoch),
            begun: started_at,
            tombstone: blank.clone(),
            keeps_base: true,
        };
        let counter = recording.as_ref().map(|it| Arc::clone(&it.recorder));
        let update = move |current: Option<&VersionRow>, _: &Bytes| {
            let VersionUpdate { source, stored } = update(current)?;
            let mut record = VersionRow { source, stored, ..blank.clone() };
            record.outbox = match &recording {
                Some(Recording { recorder, version, deleted }) => recorder
                    .for_version((current, &mut record), *version, deleted.as_deref())?
                    .stored(),
                None => current.and_then(|row| row.outbox.clone()),
            };
            Ok(NewRow { record, inline: Bytes::new() })
        };
        self.update_row(subject, update).await?;
        counter.iter().for_each(|recorder| recorder.count_dropped());
        Ok(())
    }

    /// Reads a version from its row. Returns `None` if the version was deleted or has no row.
    pub async fn read_version_row(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
    ) -> Result<Option<VersionContents>, CatalogError> {
        Ok(self.read_row_of_version(bucket, row).await?.and_then(|row| row.stored))
    }

    /// Reads the whole row of a version, which may be a tombstone.
    pub async fn read_row_of_version(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
    ) -> Result<Option<VersionRow>, CatalogError> {
        Ok(self.read(row, ReplicationParams::of(bucket), ReadDetail::Record).await?.row)
    }
}
