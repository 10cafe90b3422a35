//! Reads and Paxos updates of a key's object record.
//!
//! # Invariant
//! An update replaces exactly the record from which it was computed, because the update function
//! runs inside the Paxos round.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::codec::decode_format;
use quorate_base::types::Key;
use quorate_cluster::tables::{
    NewRow, ReadDetail, RowToChange, ServiceLevel, WriteReceipt, era_of,
};
use quorate_registry::BucketRecord;

use super::change_recorder::Effect;
use super::error::CatalogError;
use super::model::records::ObjectRecord;
use super::model::row_keys::object_row;
use super::rows::{ObjectRow, StoredObject, VersionState};
use super::service::{Catalog, ReplicationParams, RowRead};

/// The result of a successful write.
#[derive(Clone, Debug)]
pub struct PutReceipt {
    /// The metadata of the object. For a part, it describes the part as if it were an object.
    pub head: ObjectRecord,
    /// The consistency level that the write achieved.
    pub served: ServiceLevel,
}

impl PutReceipt {
    /// Builds the receipt for an object record that was written under `key`.
    pub(super) fn of(written: &WriteReceipt, key: &Key) -> Result<Self, CatalogError> {
        let row = decode_format::<ObjectRow>(&written.record)?;
        let version = row.version_state.as_ref().map(VersionState::id);
        let empty = || ObjectRecord { version, ..ObjectRecord::of_deleted(key, &row.version) };
        Ok(Self { head: row.to_record(key).unwrap_or_else(empty), served: written.served })
    }
}

/// The new contents of an object record: an object or a deletion, and its inline data.
#[derive(Clone, Debug, Default)]
pub struct RecordUpdate {
    /// The object, or `None` for a deletion.
    pub object: Option<StoredObject>,
    /// The data that is stored with the record.
    pub inline: Bytes,
    /// The time at which the object was written, if that is earlier than this write.
    pub written: Option<HybridTime>,
    /// The versioning state, in a versioned bucket.
    pub version_state: Option<VersionState>,
    /// The meaning of the update for subscribers.
    pub effect: Effect,
}

impl RecordUpdate {
    /// Returns an update that keeps the data of the current object and replaces its metadata.
    pub fn of_metadata(object: StoredObject, inline: &Bytes) -> Self {
        let (object, inline) = (Some(object), inline.clone());
        Self { object, inline, effect: Effect::Metadata, ..Self::default() }
    }

    /// Returns an update that keeps the current version, or the tombstone, as it is.
    pub fn unchanged(current: Option<&ObjectRow>, inline: &Bytes) -> Self {
        let Some((row, state)) = current.and_then(|row| Some((row, VersionState::of(row)?))) else {
            return Self::default();
        };
        Self {
            object: row.object.clone(),
            inline: inline.clone(),
            written: Some(row.written()),
            version_state: Some(state),
            effect: Effect::Metadata,
        }
    }

    /// Returns the new row, without an outbox. `blank` is a tombstone of the same bucket.
    pub(super) fn into_row(self, blank: &ObjectRow) -> NewRow<ObjectRow> {
        let Self { object, inline, written, version_state, .. } = self;
        NewRow { record: ObjectRow { object, written, version_state, ..blank.clone() }, inline }
    }
}

/// A function that computes a new object record from the current record and its inline data, or
/// rejects the update. It may be called several times and must depend only on its arguments.
pub(crate) type UpdateRecordFn =
    dyn Fn(Option<&ObjectRow>, &Bytes) -> Result<RecordUpdate, CatalogError> + Send + Sync;

impl Catalog {
    /// Reads the object record or tombstone of a key, without inline data.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub async fn read_object_row(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<RowRead<ObjectRow>, CatalogError> {
        self.read(&object_row(bucket, key), ReplicationParams::of(bucket), ReadDetail::Record).await
    }

    /// Replaces the object record with the result of `update` in a Paxos round. It does not retain
    /// the previous version, even in a versioned bucket.
    ///
    /// # Errors
    /// Returns the error of `update`, or an error if too few replicas respond.
    pub(super) async fn update_object_row(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        update: Arc<UpdateRecordFn>,
        started_at: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        if bucket.settings.records_changes()
            || self.context.as_ref().is_some_and(|it| it.is_replica())
        {
            return Box::pin(self.update_subscribed_row(bucket, key, update, started_at)).await;
        }
        let empty = ObjectRow::tombstone(bucket.id, bucket.epoch);
        let subject = RowToChange {
            row: &object_row(bucket, key),
            n: usize::from(bucket.n),
            era: era_of(bucket.epoch),
            begun: started_at,
            tombstone: empty.clone(),
            // The new versioning state is derived from the previous record.
            keeps_base: bucket.is_versioned(),
        };
        let empty = empty.requested_at(self.coordinator.context().clock.wall());
        let update = move |current: Option<&ObjectRow>, inline: &Bytes| {
            Ok(update(current, inline)?.into_row(&empty))
        };
        PutReceipt::of(&self.update_row(subject, update).await?, key)
    }
}
