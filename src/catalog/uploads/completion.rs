//! Completion of multipart uploads.
//!
//! A completion has two steps. It first records the intended object in the upload's row. It then
//! writes the object record and marks the upload as completed. The *base* is the write that was
//! current under the key at the first step. The record from the first step is the *intent*. A
//! request *resumes* a completion if another request took the first step.
//!
//! # Failure cases
//! - *The gateway crashes between the two steps.* The intent is durable, so a retried completion,
//!   an abort or the collector finishes it.
//! - *A completion is retried after a later write of the key.* The current object record differs
//!   from the base, or has a later timestamp than the first step. The retry treats the object as
//!   created and then overwritten, and it retains the later write.
//! - *The tags or headers of the base have changed.* The changed record still counts as the base,
//!   because object records are identified by the write that stored their data.
//! - *The bucket uses a sloppy quorum, and one replica is stale.* A resumed completion reads from a
//!   majority of the replicas, without fallback nodes, to learn which steps were finished.
//! - *Two nodes finish one completion in a strong bucket.* The Paxos round that writes the object
//!   record sees the current value. It replaces only the base, and detects an object that was
//!   already created.
//! - *Another write has replaced the base.* The original request replaces that write too, unless
//!   the upload was marked as completed in the meantime. A resuming request cannot determine
//!   whether the object was created and overwritten. It closes the upload without creating an
//!   object. Its response and all later responses report an unknown outcome.
//! - *The object was created and deleted, and the tombstone was purged.* The key looks as if it had
//!   never been written. A resuming request therefore writes with the start time of the first step.
//!   Before the replicas purged the tombstone, they stopped accepting writes that started so early.
//!   They therefore reject this write.
//! - *A newer write exists on only one replica.* Read repair spreads it to the others. Until then,
//!   a resuming request creates no object.
//! - *Another completion or an abort closes the upload during assembly.* The parts' extents are
//!   retained for the read grace period, and a slower request reads the parts again. The state that
//!   results from the first step determines which object is created.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::CatalogError;
use crate::model::records::{NewObject, ObjectRecord};
use crate::model::row_keys::upload_row;
use crate::object_record::{PutReceipt, RecordUpdate};
use crate::rows::{ObjectRow, StoredObject, UploadKind, UploadState};
use crate::versions::earliest_version_time;
use quorate_base::causality::{HybridTime, Stamp};
use quorate_base::env::{UnixMillis, probe};
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::{HeldBy, Level, Outcome, Record, ServiceLevel, VersionOrder};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::assembly::{CompletionRequest, check_same_parts};
use super::current_record::CurrentRecord;
use super::handle::Uploads;
use super::object_checksum::check_same_checksum;
use super::preparation::PreparedCompletion;
use super::transition::ObservedUpload;

/// Whether this request started the completion or resumes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CompletionAttempt {
    /// This request took the first step.
    First,
    /// Another request took the first step.
    Resumed,
}

/// The properties that an upload was created with.
#[derive(Clone, Debug)]
pub(super) struct UploadProperties {
    pub(super) initiated: UnixMillis,
    pub(super) object: NewObject,
}

impl UploadProperties {
    /// Returns the upload's row contents for `state`.
    pub(super) fn with_state(self, state: UploadState) -> UploadKind {
        UploadKind::Upload { initiated: self.initiated, object: self.object, state }
    }
}

/// A completion whose first step is durable.
struct PendingCompletion {
    upload: UploadId,
    attempt: CompletionAttempt,
    properties: UploadProperties,
    /// The object to create.
    object: StoredObject,
    /// The write that was current under the key at the first step.
    base: Option<VersionOrder>,
    /// The HLC timestamp of the first step.
    stamp: Stamp,
}

impl<'a> Uploads<'a> {
    /// Creates an object from the upload's parts if the request's precondition holds. A retry
    /// returns the same result.
    ///
    /// # Errors
    /// - [`CatalogError::InvalidPart`], [`CatalogError::InvalidPartOrder`] or
    ///   [`CatalogError::PartTooSmall`] if the part list is invalid.
    /// - [`CatalogError::NoSuchUpload`] if the upload does not exist or was aborted.
    /// - [`CatalogError::ChecksumMismatch`] if the checksum differs, or [`CatalogError::Refused`]
    ///   if it cannot be verified.
    /// - [`CatalogError::Unavailable`] if too few replicas respond.
    /// - The errors of [`Catalog::put_object`](crate::Catalog::put_object) if the
    ///   precondition fails. The upload then stays open.
    pub async fn complete(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        request: CompletionRequest,
    ) -> Result<PutReceipt, CatalogError> {
        let prepared = self.prepare_completion(bucket, key, upload).await?;
        self.complete_prepared(bucket, prepared, request).await
    }

    /// Works like [`Uploads::complete`] after [`Uploads::prepare_completion`].
    #[boxed('a)]
    pub async fn complete_prepared(
        self,
        bucket: &BucketRecord,
        mut prepared: PreparedCompletion,
        request: CompletionRequest,
    ) -> Result<PutReceipt, CatalogError> {
        let (key, upload) = (&prepared.summary.key.clone(), prepared.summary.upload);
        if prepared.state != UploadState::Open {
            // The pending read of the object record may hold the row's lock.
            drop(prepared.inputs);
            let (state, served) = (prepared.state, prepared.served);
            return Box::pin(self.repeat_completion(bucket, key, upload, state, served, request))
                .await;
        }
        if prepared.summary.object.late_generation().is_some() {
            // The parts must be read again after they have been replaced.
            prepared.inputs = self.read_inputs(bucket, key, upload);
            let open = prepared.summary.clone();
            Box::pin(self.encrypt_plaintext_parts(bucket, open, &request.parts)).await?;
        }
        if !request.condition.is_always() {
            return Box::pin(self.complete_conditionally(bucket, prepared, request)).await;
        }
        let intent = Box::pin(self.record_intent(bucket, prepared, &request)).await?;
        let result = Box::pin(self.continue_completion(bucket, key, upload, Some(intent))).await;
        result.map_err(CatalogError::after_durable_step)
    }

    /// Responds to a request for an upload whose completion has already started.
    async fn repeat_completion(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        state: UploadState,
        served: ServiceLevel,
        request: CompletionRequest,
    ) -> Result<PutReceipt, CatalogError> {
        match state {
            UploadState::Open | UploadState::Aborted => Err(CatalogError::NoSuchUpload),
            UploadState::Completed { outcome_unknown: true, .. } => {
                Err(unknown_outcome_error(upload))
            }
            UploadState::Completed { metadata, modified, .. } => {
                check_same_parts(&metadata, &request.parts)?;
                check_same_checksum(&metadata.all_checksums(), request.checksum.as_ref())?;
                let version = self.catalog.version_of_completion(bucket, key, &metadata).await?;
                Ok(PutReceipt {
                    head: ObjectRecord { version, ..metadata.to_record(key, modified) },
                    served,
                })
            }
            UploadState::Completing { metadata, .. } => {
                probe::sometimes("a completion is resumed");
                check_same_parts(&metadata, &request.parts)?;
                check_same_checksum(&metadata.all_checksums(), request.checksum.as_ref())?;
                let result = Box::pin(self.continue_completion(bucket, key, upload, None)).await;
                result.map_err(CatalogError::after_durable_step)
            }
        }
    }

    /// Builds the response for a completion whose object was already created. If a read fails, the
    /// error reports an unknown outcome and never claims that nothing was changed.
    pub(super) async fn receipt_of_existing(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        object: &StoredObject,
    ) -> Result<PutReceipt, CatalogError> {
        let unknown = CatalogError::after_durable_step;
        let current = self.current_record(bucket, key).await.map_err(unknown)?;
        let own = current.filter(|record| record.upload == object.upload);
        // If the object has since been overwritten or deleted, its creation time is unknown.
        let now = self.catalog.coordinator.context().clock.wall();
        let modified = own.map_or(now, |record| record.modified);
        let served = ServiceLevel { level: bucket.level, degraded: false };
        let version =
            self.catalog.version_of_completion(bucket, key, object).await.map_err(unknown)?;
        Ok(PutReceipt { head: ObjectRecord { version, ..object.to_record(key, modified) }, served })
    }

    /// Marks an upload as completed after its object was created.
    pub(super) async fn mark_completed(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        properties: UploadProperties,
        object: StoredObject,
        receipt: &PutReceipt,
    ) -> Result<(), CatalogError> {
        let (head, modified) = (Box::new(object), receipt.head.modified);
        let kind = properties.with_state(UploadState::Completed {
            metadata: head,
            modified,
            outcome_unknown: false,
        });
        let (row, started_at) =
            (upload_row(bucket, key, upload), self.catalog.coordinator.context().now());
        self.write_upload(bucket, &row, kind, started_at).await.map(drop)
    }

    /// Continues a completion after its first step. `written` is the row that this request wrote,
    /// or `None` if another request took the first step.
    #[boxed]
    pub async fn continue_completion(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        written: Option<ObservedUpload>,
    ) -> Result<PutReceipt, CatalogError> {
        let attempt =
            if written.is_some() { CompletionAttempt::First } else { CompletionAttempt::Resumed };
        let read_bucket = match attempt {
            CompletionAttempt::First => Cow::Borrowed(bucket),
            CompletionAttempt::Resumed => without_fallbacks(bucket),
        };
        let (row, served) = match written {
            Some(intent) if self.excludes_abort(bucket, &intent) => (intent.row, intent.served),
            // Other requests may have started or continued a completion. All of them follow the
            // merged row.
            Some(intent) => {
                let (found, served) = self.read_upload(&read_bucket, key, upload).await?;
                (intent.row.merge(found), served)
            }
            None => self.read_upload(&read_bucket, key, upload).await?,
        };
        let stamp = row.version.stamp;
        let UploadKind::Upload { initiated, object, state } = row.kind else {
            return Err(CatalogError::NoSuchUpload);
        };
        match state {
            UploadState::Completing { metadata: live, base, aborted } => {
                let live = *live;
                let properties = UploadProperties { initiated, object };
                let pending =
                    PendingCompletion { upload, attempt, properties, object: live, base, stamp };
                match aborted {
                    true => self.close_aborted(bucket, key, &read_bucket, pending).await,
                    false => self.create_object(bucket, key, &read_bucket, pending).await,
                }
            }
            UploadState::Completed { outcome_unknown: true, .. } => {
                Err(unknown_outcome_error(upload))
            }
            UploadState::Completed { metadata, modified, .. } => {
                Ok(PutReceipt { head: metadata.to_record(key, modified), served })
            }
            UploadState::Open => {
                let reason = format!(
                    "cannot resume the completion of upload {upload}: its first step has not reached \
                     a majority of the replicas; retry the request"
                );
                Err(CatalogError::Unavailable { outcome: Outcome::Unknown, reason })
            }
            UploadState::Aborted => Err(CatalogError::NoSuchUpload),
        }
    }

    /// Closes an upload that was aborted concurrently with its completion. The abort may have been
    /// acknowledged, so no object is created. An object that was already created is retained.
    async fn close_aborted(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        read_bucket: &BucketRecord,
        pending: PendingCompletion,
    ) -> Result<PutReceipt, CatalogError> {
        probe::sometimes("a completion finds that the upload was aborted");
        let current = self.current_record(read_bucket, key).await?;
        let is_created = current.is_some_and(|record| record.upload == Some(pending.upload))
            || self.catalog.version_of_completion(bucket, key, &pending.object).await?.is_some();
        if !is_created {
            self.mark_outcome_unknown(bucket, key, &pending).await?;
            return Err(unknown_outcome_error(pending.upload));
        }
        let receipt = self.receipt_of_existing(bucket, key, &pending.object).await?;
        let PendingCompletion { upload, properties, object, .. } = pending;
        self.mark_completed(bucket, key, upload, properties, object, &receipt).await?;
        Ok(receipt)
    }

    /// Performs the second step: creates the object unless it already exists, and marks the upload.
    /// The object record is read at the consistency level of `read_bucket`.
    async fn create_object(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        read_bucket: &BucketRecord,
        pending: PendingCompletion,
    ) -> Result<PutReceipt, CatalogError> {
        let served = ServiceLevel { level: bucket.level, degraded: false };
        let current = match bucket.level {
            // The Paxos round reads the record itself.
            Level::Strong => None,
            _ => self.replaced_record(read_bucket, key).await?,
        };
        let receipt = match current {
            _ if bucket.level == Level::Strong => {
                self.create_with_paxos(bucket, key, &pending).await?
            }
            Some(record) if is_created(bucket, &record, &pending) => {
                let modified = if record.upload == Some(pending.upload) {
                    record.modified
                } else {
                    // The object was created, and a later request overwrote or deleted it.
                    self.catalog.coordinator.context().clock.wall()
                };
                PutReceipt { head: pending.object.to_record(key, modified), served }
            }
            Some(record) if is_unconfirmed(bucket, &record, &pending) => {
                let reason = "the current object record is not yet stored on a quorum of replicas"
                    .to_owned();
                return Err(CatalogError::Unavailable { outcome: Outcome::Unknown, reason });
            }
            record => {
                let since = match record {
                    Some(_) => self.catalog.coordinator.context().now(),
                    None => self.start_time_for_absent_key(&pending),
                };
                let new = RecordUpdate {
                    object: Some(pending.object.clone()),
                    ..RecordUpdate::default()
                };
                let result = self.catalog.overwrite_object_row(bucket, key, &new, since).await;
                self.close_if_too_late(bucket, key, &pending, result).await?
            }
        };
        probe::crash_point("object created, upload not marked");
        let PendingCompletion { upload, properties, object, .. } = pending;
        // Mark the upload as completed before responding. Otherwise an in-flight retry could create
        // the object again and overwrite later writes.
        self.mark_completed(bucket, key, upload, properties, object, &receipt)
            .await
            .map_err(CatalogError::after_durable_step)?;
        Ok(receipt)
    }

    /// Creates the object in a Paxos round, unless it was already created.
    async fn create_with_paxos(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        pending: &PendingCompletion,
    ) -> Result<PutReceipt, CatalogError> {
        let mut base = pending.base;
        let context = self.catalog.coordinator.context();
        let deadline = self.catalog.retry_deadline();
        loop {
            match self.replace_base(bucket, key, pending, base).await {
                Err(CatalogError::Superseded) => {
                    return self.receipt_of_existing(bucket, key, &pending.object).await;
                }
                // This attempt wrote nothing, so retry.
                Err(CatalogError::Overtaken) if context.clock.monotonic() < deadline => {
                    probe::sometimes("a completion loses a race with another write");
                    self.catalog.back_off().await;
                    continue;
                }
                Err(CatalogError::ConditionFailed) if context.clock.monotonic() < deadline => {}
                // The failed condition is internal, so it must not be reported as a failed client
                // precondition.
                Err(CatalogError::ConditionFailed) => {
                    let reason =
                        "the key was overwritten repeatedly during the completion".to_owned();
                    return Err(CatalogError::Unavailable { outcome: Outcome::Unknown, reason });
                }
                result => {
                    let result = self.close_if_too_late(bucket, key, pending, result).await;
                    // The intent is already recorded, so another request may still create the
                    // object.
                    return result.map_err(CatalogError::after_durable_step);
                }
            }
            probe::sometimes("a completion finds that its base was replaced");
            if pending.attempt == CompletionAttempt::Resumed {
                if self.catalog.version_of_completion(bucket, key, &pending.object).await?.is_some()
                {
                    return self.receipt_of_existing(bucket, key, &pending.object).await;
                }
                self.mark_outcome_unknown(bucket, key, pending).await?;
                return Err(unknown_outcome_error(pending.upload));
            }
            // Read the object record before the upload. Otherwise a write that follows another
            // request's acknowledged completion could be mistaken for the base.
            let current = self.current_record(bucket, key).await?.map(|head| head.order);
            let (row, served) = self.read_upload(bucket, key, pending.upload).await?;
            // Another request finished the completion and created the object. If `outcome_unknown`
            // were set, that request would have created no object.
            if let UploadKind::Upload {
                state: UploadState::Completed { metadata: head, modified, outcome_unknown: false },
                ..
            } = row.kind
            {
                return Ok(PutReceipt { head: head.to_record(key, modified), served });
            }
            base = current;
        }
    }

    /// Creates the object if `base` is still the current write.
    async fn replace_base(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        pending: &PendingCompletion,
        base: Option<VersionOrder>,
    ) -> Result<PutReceipt, CatalogError> {
        let object = pending.object.clone();
        // A versioned bucket retains every write, so the base does not matter there. A resuming
        // request still needs the base, because it knows neither the outcome of the first attempt
        // nor whether versioning was enabled at the time.
        let needs_base = !bucket.is_versioned() || pending.attempt == CompletionAttempt::Resumed;
        let new = RecordUpdate { object: Some(pending.object.clone()), ..RecordUpdate::default() };
        let update = move |current: Option<&ObjectRow>, _: &Bytes| {
            let current_write = current.map(ObjectRow::original_write);
            if is_same_completion(current, &object) {
                Err(CatalogError::Superseded)
            } else if current_write != base && needs_base {
                Err(CatalogError::ConditionFailed)
            } else {
                Ok(new.clone())
            }
        };
        let since = match base {
            None if needs_base => self.start_time_for_absent_key(pending),
            // A version must not appear older than its parts, even if this node's clock is wrong.
            // The intent was recorded after the parts and timestamped by a replica with a correct
            // clock.
            _ => {
                let now = self.catalog.coordinator.context().now();
                now.max(earliest_version_time(pending.upload)).max(pending.stamp.time)
            }
        };
        self.catalog.update_object(bucket, key, Arc::new(update), since).await
    }

    /// Returns the start time for writing the object to a key that has no record.
    ///
    /// A resuming request cannot detect that the object was created, deleted and purged. It uses
    /// the time of the first step, so that the replicas reject the write in that case.
    fn start_time_for_absent_key(&self, pending: &PendingCompletion) -> HybridTime {
        match pending.attempt {
            CompletionAttempt::First => self.catalog.coordinator.context().now(),
            CompletionAttempt::Resumed => pending.stamp.time,
        }
    }

    /// Closes the upload if the replicas rejected its object because the completion started too
    /// long ago.
    async fn close_if_too_late(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        pending: &PendingCompletion,
        result: Result<PutReceipt, CatalogError>,
    ) -> Result<PutReceipt, CatalogError> {
        if pending.attempt == CompletionAttempt::Resumed
            && matches!(result, Err(CatalogError::TooSlow { .. }))
        {
            self.mark_outcome_unknown(bucket, key, pending).await?;
            return Err(unknown_outcome_error(pending.upload));
        }
        result
    }

    /// Closes an upload when it is unknown whether its object was created and then overwritten.
    async fn mark_outcome_unknown(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        pending: &PendingCompletion,
    ) -> Result<(), CatalogError> {
        let metadata = Box::new(pending.object.clone());
        let modified = self.catalog.coordinator.context().clock.wall();
        let state = UploadState::Completed { metadata, modified, outcome_unknown: true };
        let (row, kind) =
            (upload_row(bucket, key, pending.upload), pending.properties.clone().with_state(state));
        self.write_upload(bucket, &row, kind, self.catalog.coordinator.context().now())
            .await
            .map(drop)
    }
}

/// Returns the bucket with a consistency level that reads a majority of the replicas, without
/// fallback nodes.
fn without_fallbacks(bucket: &BucketRecord) -> Cow<'_, BucketRecord> {
    match bucket.level.is_sloppy() {
        true => Cow::Owned(BucketRecord { level: Level::Strict, ..bucket.clone() }),
        false => Cow::Borrowed(bucket),
    }
}

/// Returns the error for a resumed completion whose base was replaced. The object may have been
/// created and then overwritten or deleted.
pub(super) fn unknown_outcome_error(upload: UploadId) -> CatalogError {
    let reason = format!(
        "cannot determine whether upload {upload} was completed before its key was overwritten; \
         check the key, and upload the object again if necessary"
    );
    CatalogError::Unavailable { outcome: Outcome::Unknown, reason }
}

/// Returns whether the current object was created by this completion or by a retry of it.
pub(crate) fn is_same_completion(current: Option<&ObjectRow>, live: &StoredObject) -> bool {
    let object = current.and_then(|row| row.object.as_ref());
    object.is_some_and(|object| object.is_same_completion(live))
}

/// Returns whether the current object record shows that the completion has already created its
/// object.
fn is_created(bucket: &BucketRecord, record: &CurrentRecord, pending: &PendingCompletion) -> bool {
    if bucket.level.is_sloppy() {
        // The base may have been read from a stale replica, so also compare timestamps.
        let is_later = Some(record.order) != pending.base && record.stamp > pending.stamp;
        return record.upload == Some(pending.upload) || is_later;
    }
    // A record on a single replica is not proof, because it could be lost with that replica. A
    // write older than the base has not replaced the base; it only shows that the base was lost.
    let is_later = Some(record.order) > pending.base;
    (record.upload == Some(pending.upload) || is_later) && record.held_by == HeldBy::Quorum
}

/// Returns whether a resumed completion must wait because a different record is stored on less than
/// a quorum. In that state the completion can neither report success nor create the object again.
fn is_unconfirmed(
    bucket: &BucketRecord,
    record: &CurrentRecord,
    pending: &PendingCompletion,
) -> bool {
    let is_other = Some(record.order) != pending.base && record.upload != Some(pending.upload);
    let is_settled = bucket.level.is_sloppy() || record.held_by == HeldBy::Quorum;
    pending.attempt == CompletionAttempt::Resumed && is_other && !is_settled
}
