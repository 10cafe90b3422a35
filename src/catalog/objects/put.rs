//! The PUT path. It stores the data first and then writes the object record, which is the commit
//! point.

use std::sync::Arc;

use bytes::Bytes;

use crate::catalog::body::BodySource;
use crate::catalog::checksum::apart;
use crate::catalog::condition::WriteCondition;
use crate::catalog::error::CatalogError;
use crate::catalog::head::{NewHead, PutReceipt};
use crate::catalog::keys::object_row;
use crate::catalog::quota_ledger::LetIn;
use crate::catalog::records::NewObject;
use crate::catalog::rows::{LiveObject, ObjectRow};
use crate::catalog::service::Catalog;
use crate::causality::HybridTime;
use crate::codec::decode_format;
use crate::directory::BucketRecord;
use crate::directory::settings::Amount;
use crate::env::probe;
use crate::replication::Level;
use crate::types::{Key, UploadId};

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
    pub async fn put_object(
        &self,
        bucket: &BucketRecord,
        key: Key,
        object: NewObject,
        condition: WriteCondition,
        body: &mut dyn BodySource,
    ) -> Result<PutReceipt, CatalogError> {
        self.check_condition(bucket, &key, &condition, None).await?;
        let announced = body.length();
        let let_in = self.let_in(bucket, Amount::one(announced.unwrap_or(0))).await?;
        // Take the start time before storing any data, because replicas use it to reject records
        // whose data may have been garbage collected.
        let begun = self.coordinator.site().now();
        let class = object.class.unwrap_or(bucket.settings.class);
        let bytes = self.new_bytes_of(class, bucket, &key, begun)?;
        let drawn = object.encryption.clone();
        let mut stored = self.store_body(bytes, body, object.encryption).await?;
        if let (Some(encryption), Some(drawn)) = (&mut stored.encryption, drawn) {
            Box::pin(self.follow_rotation(bucket, &key, encryption, *drawn)).await;
        }
        let rest = match announced {
            Some(_) => None,
            None => Some(self.let_in(bucket, Amount { bytes: stored.size, objects: 0 }).await?),
        };
        let (checksums, later_checksums) = apart(stored.checksums);
        let live = LiveObject {
            size: stored.size,
            etag: stored.etag,
            headers: object.headers,
            checksums,
            later_checksums,
            parts: Vec::new(),
            body: stored.place,
            upload: None,
            lock: object.lock,
            settings: object.settings,
            first: None,
            class,
            encryption: stored.encryption,
        };
        self.check_kept(live.encryption.as_deref())?;
        probe::crash_point("body stored, object record not written");
        let new = NewHead { object: Some(live), inline: stored.inline, ..NewHead::default() };
        let receipt = self.write_head(bucket, &key, new, condition, begun).await?;
        rest.into_iter().chain([let_in]).for_each(LetIn::done);
        Ok(receipt)
    }

    /// Checks a condition early, so that a write that would fail is rejected at once. An object
    /// that was completed from `upload` passes the check.
    pub(in crate::catalog) async fn check_condition(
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
        let judge = |standing: Option<&ObjectRow>| {
            let object = standing.and_then(|row| row.object.as_ref());
            let is_own = upload.is_some() && object.is_some_and(|object| object.upload == upload);
            if is_own { Ok(()) } else { condition.judge(standing) }
        };
        let row = object_row(bucket, key);
        // The Paxos round makes the final decision. This check only saves the client from sending a
        // body in vain, so the local replica is sufficient when the condition holds there.
        if let Some(own) = self.coordinator.own_copy(&row, usize::from(bucket.n)).await {
            let own = own.record.as_ref().map(|record| decode_format(record)).transpose()?;
            if judge(own.as_ref()).is_ok() {
                return Ok(());
            }
        }
        judge(self.read_head(bucket, key).await?.row.as_ref())
    }

    /// Writes an object record or a tombstone if `condition` holds.
    pub(super) async fn write_head(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        new: NewHead,
        condition: WriteCondition,
        begun: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        let is_always = condition.is_always();
        if is_always && !bucket.is_versioned() {
            match self.write_head_blindly(bucket, key, &new, begun).await {
                // The bucket has become versioned and nothing was written, so add a version below.
                Err(CatalogError::BucketChanging) if self.has_become_versioned(bucket) => {}
                written => return written,
            }
        }
        let make = move |standing: Option<&ObjectRow>, _: &Bytes| {
            condition.judge(standing).map(|()| new.clone())
        };
        let written = self.change_head(bucket, key, Arc::new(make), begun).await;
        if is_always { written.map_err(CatalogError::without_condition) } else { written }
    }

    fn has_become_versioned(&self, bucket: &BucketRecord) -> bool {
        self.directory.bucket_by_id(bucket.id).is_some_and(|now| now.is_versioned())
    }

    /// Writes an object record or a tombstone unconditionally, in an unversioned bucket.
    pub(in crate::catalog) async fn write_head_blindly(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        new: &NewHead,
        begun: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        let make = |bucket: &BucketRecord| ObjectRow {
            object: new.object.clone(),
            ..ObjectRow::plain(bucket)
        };
        let row = object_row(bucket, key);
        let written = self.write_current(bucket, &row, make, &new.inline, begun).await;
        PutReceipt::of(&written.map_err(CatalogError::without_condition)?, key)
    }
}
