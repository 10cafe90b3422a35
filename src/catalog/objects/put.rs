//! The PUT path. It stores the data first and then writes the object record, which is the commit
//! point.

use std::sync::Arc;

use bytes::Bytes;

use crate::body::BodySource;
use crate::error::CatalogError;
use crate::model::condition::WriteCondition;
use crate::model::records::NewObject;
use crate::model::row_keys::object_row;
use crate::object_record::{PutReceipt, RecordUpdate};
use crate::origin::import_of;
use crate::rows::{ObjectRow, StoredObject};
use crate::service::Catalog;
use crate::site_access::check_client_write;
use crate::usage::quota_ledger::QuotaReservation;
use quorate_base::causality::HybridTime;
use quorate_base::codec::decode_format;
use quorate_base::codec::object_checksum::split_by_compatibility;
use quorate_base::env::probe;
use quorate_base::types::{Key, UploadId, boxed_future};
use quorate_cluster::tables::Level;
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageAmount;

use super::bodies::SmallBodies;

/// Returns whether an unconditional write may ignore the record that it replaces.
fn allows_blind_writes(bucket: &BucketRecord) -> bool {
    !bucket.is_versioned() && !bucket.settings.records_changes()
}

impl Catalog {
    /// Stores an object if `condition` holds at the moment of the commit. On return, the object is
    /// durable on a quorum of its replicas. A condition that already fails is reported before the
    /// body is read.
    ///
    /// # Errors
    /// - [`CatalogError::Body`] if the body is rejected. Nothing is committed.
    /// - [`CatalogError::ConditionFailed`] or [`CatalogError::NoSuchKey`] if the condition fails.
    /// - [`CatalogError::Unconditional`] if a condition is used in a bucket that is not strong.
    /// - [`CatalogError::Class`] if the cluster has too few nodes for the object's storage class.
    /// - [`CatalogError::QuotaExceeded`] if the object would exceed a quota.
    #[cfg_attr(not(test), quorate_macros::boxed)]
    pub async fn put_object(
        &self,
        bucket: &BucketRecord,
        key: Key,
        object: NewObject,
        condition: WriteCondition,
        body: &mut dyn BodySource,
    ) -> Result<PutReceipt, CatalogError> {
        self.check_condition(bucket, &key, &condition, None).await?;
        let declared_length = body.length();
        let reservation =
            self.reserve_quota(bucket, StorageAmount::one(declared_length.unwrap_or(0))).await?;
        // Take the start time before storing any data, because replicas use it to reject records
        // whose data may have been garbage collected.
        let started_at = self.coordinator.context().now();
        let class = object.class.unwrap_or(bucket.settings.class);
        let params = self.extent_write_params_for_class(class, bucket, &key, started_at)?;
        let original = object.encryption.clone();
        let mut stored =
            self.store_body(bucket, params, body, object.encryption, SmallBodies::Store).await?;
        if let (Some(encryption), Some(original)) = (&mut stored.encryption, original) {
            boxed_future(|| self.follow_rotation(bucket, &key, encryption, *original)).await;
        }
        let size_reservation = match declared_length {
            Some(_) => None,
            None => Some(
                self.reserve_quota(bucket, StorageAmount { bytes: stored.size, objects: 0 })
                    .await?,
            ),
        };
        let (checksums, later_checksums) = split_by_compatibility(stored.checksums);
        let metadata = StoredObject {
            size: stored.size,
            etag: stored.etag,
            headers: object.headers,
            checksums,
            later_checksums,
            parts: Vec::new(),
            body: stored.body_location,
            upload: None,
            lock: object.lock,
            settings: object.settings,
            data_write: None,
            imported: None,
            class,
            encryption: stored.encryption,
            stamps: None,
            compression: stored.compression,
        };
        self.check_master_key_exists(metadata.encryption.as_deref())?;
        probe::crash_point("body stored, object record not written");
        let new = RecordUpdate {
            object: Some(metadata),
            inline: stored.inline,
            ..RecordUpdate::default()
        };
        let receipt = self.write_object_row(bucket, &key, new, condition, started_at).await?;
        size_reservation.into_iter().chain([reservation]).for_each(QuotaReservation::done);
        Ok(receipt)
    }

    /// Checks a condition early, so that a write that would fail is rejected at once. The check
    /// always passes if the current object was completed from `upload`.
    pub(crate) async fn check_condition(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        condition: &WriteCondition,
        upload: Option<UploadId>,
    ) -> Result<(), CatalogError> {
        if condition.is_always() {
            return Ok(());
        }
        if bucket.level != Level::Strong {
            return Err(CatalogError::Unconditional { level: bucket.level });
        }
        boxed_future(|| self.evaluate_early(bucket, key, condition, upload)).await
    }

    /// Evaluates a condition against the current record of a strong bucket.
    async fn evaluate_early(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        condition: &WriteCondition,
        upload: Option<UploadId>,
    ) -> Result<(), CatalogError> {
        if import_of(bucket).is_some() {
            Box::pin(self.prepare_condition(bucket, key, condition)).await?;
        }
        let evaluate = |current: Option<&ObjectRow>| {
            let object = current.and_then(|row| row.object.as_ref());
            let is_own = upload.is_some() && object.is_some_and(|object| object.upload == upload);
            if is_own { Ok(()) } else { condition.evaluate(current) }
        };
        let row = object_row(bucket, key);
        // The Paxos round makes the final decision. This check only saves the client from sending a
        // body in vain, so the local replica is sufficient when the condition holds there.
        if let Some(local) = self.coordinator.own_copy(&row, usize::from(bucket.n)).await {
            let local = local.record.as_ref().map(|record| decode_format(record)).transpose()?;
            if evaluate(local.as_ref()).is_ok() {
                return Ok(());
            }
        }
        evaluate(self.read_object_row(bucket, key).await?.row.as_ref())
    }

    /// Writes an object record or a tombstone if `condition` holds.
    pub(super) async fn write_object_row(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        new: RecordUpdate,
        condition: WriteCondition,
        started_at: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        let is_always = condition.is_always();
        if is_always && allows_blind_writes(bucket) {
            match boxed_future(|| self.overwrite_object_row(bucket, key, &new, started_at)).await {
                // The bucket has changed and nothing was written, so update the record below.
                Err(CatalogError::BucketChanging) if self.now_forbids_blind_writes(bucket) => {}
                written => return written,
            }
        }
        let update = move |current: Option<&ObjectRow>, _: &Bytes| {
            condition.evaluate(current).map(|()| new.clone())
        };
        let written =
            boxed_future(|| self.update_object(bucket, key, Arc::new(update), started_at)).await;
        if is_always { written.map_err(CatalogError::without_condition) } else { written }
    }

    fn now_forbids_blind_writes(&self, bucket: &BucketRecord) -> bool {
        self.registry.bucket_by_id(bucket.id).is_some_and(|now| !allows_blind_writes(&now))
    }

    /// Writes an object record or a tombstone unconditionally, in an unversioned bucket.
    pub(crate) async fn overwrite_object_row(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        new: &RecordUpdate,
        started_at: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        check_client_write(bucket)?;
        let build = |bucket: &BucketRecord| ObjectRow {
            object: new.object.clone(),
            ..ObjectRow::last_write_wins(bucket)
                .requested_at(self.coordinator.context().clock.wall())
        };
        let row = object_row(bucket, key);
        let written = self.write_current(bucket, &row, build, &new.inline, started_at).await;
        PutReceipt::of(&written.map_err(CatalogError::without_condition)?, key)
    }
}
