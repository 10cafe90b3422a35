//! Conditional completion of multipart uploads, which is available in strong buckets only.
//!
//! The condition is evaluated in the Paxos round that writes the object record. Unlike an
//! unconditional completion, this one does not record the intended object first; instead, a retry
//! checks whether the object already exists. The upload's row only records that an attempt is in
//! progress, until the attempt creates the object or fails.
//!
//! # Failure cases
//! - *A retry created the object, which was then deleted.* The retry marked the upload as completed
//!   before it responded. Every attempt first reads the object record that its Paxos round expects,
//!   and then reads the upload. A deleted object is therefore never recreated.
//! - *The gateway crashes before it marks the upload as completed, and the client uploads another
//!   part.* Different parts form a different object, and the condition is evaluated as usual.
//! - *The upload is aborted during the round.* A completion registers its attempt before it reads
//!   the upload for the last time. An abort marks the upload as aborted before it checks for
//!   attempts. Either the completion sees the abort and creates nothing, or the abort sees the
//!   attempt and waits for it.
//! - *The gateway crashes while its attempt is registered.* It is unknown whether the round will
//!   commit. An abort reports an unknown outcome unless the object exists.

use std::sync::Arc;

use bytes::Bytes;

use crate::error::CatalogError;
use crate::model::condition::WriteCondition;
use crate::model::row_keys::upload_row;
use crate::object_record::{PutReceipt, RecordUpdate};
use crate::rows::{AttemptProgress, ObjectRow, StoredObject, UploadKind, UploadRow, UploadState};
use crate::versions::earliest_version_time;
use quorate_base::causality::HybridTime;
use quorate_base::env::{log, probe};
use quorate_base::types::{Key, OperationId, SortedMap, UploadId};
use quorate_cluster::tables::{Outcome, RowKey};
use quorate_registry::BucketRecord;

use super::assembly::CompletionRequest;
use super::completion::{UploadProperties, is_same_completion, unknown_outcome_error};
use super::handle::Uploads;
use super::preparation::PreparedCompletion;

/// The maximum number of conditional attempts recorded per upload. Most failing attempts stop at
/// the initial check and are not recorded.
const ATTEMPTS_MAX: usize = 256;

/// The object to create and its precondition.
struct ConditionalObject<'a> {
    upload: UploadId,
    object: &'a StoredObject,
    condition: WriteCondition,
    /// The start time of the completion.
    started_at: HybridTime,
}

/// The data with which a completion registers its attempt in the upload's row.
struct AttemptRecord {
    row: RowKey,
    /// The upload in the open state in which it was read.
    upload: UploadKind,
    operation: OperationId,
    /// The start time of the completion.
    started_at: HybridTime,
}

impl Uploads<'_> {
    /// Creates the object in a single step if the precondition holds.
    pub(super) async fn complete_conditionally(
        &self,
        bucket: &BucketRecord,
        prepared: PreparedCompletion,
        request: CompletionRequest,
    ) -> Result<PutReceipt, CatalogError> {
        let PreparedCompletion { summary, declared_size, attempt_count, inputs, .. } = prepared;
        let (key, upload) = (&summary.key, summary.upload);
        // The parts are read after the first check, which can take long during an import.
        drop(inputs);
        if attempt_count >= ATTEMPTS_MAX {
            let reason = format!(
                "too many conditional completions of upload {upload} have failed; start a new \
                 upload"
            );
            return Err(CatalogError::Refused { reason });
        }
        let rejection =
            match self.catalog.check_condition(bucket, key, &request.condition, Some(upload)).await
            {
                // A retry may have created the object as a version that is no longer current.
                Err(rejection @ (CatalogError::ConditionFailed | CatalogError::NoSuchKey))
                    if bucket.is_versioned() =>
                {
                    Some(rejection)
                }
                checked => checked.map(|()| None)?,
            };
        let started_at = self.catalog.coordinator.context().now();
        let parts = self.scan_all_parts(bucket, key, upload).await?;
        let (object, extents) =
            self.assemble(bucket, &summary, parts, &request, declared_size).await?;
        if let Some(rejection) = rejection
            && self.catalog.version_of_completion(bucket, key, &object).await?.is_none()
        {
            return Err(rejection);
        }
        let params = self.catalog.extent_write_params(bucket, key, started_at);
        let object =
            StoredObject { body: self.catalog.body_location(params, extents).await?, ..object };
        let operation =
            OperationId::from_bytes(self.catalog.coordinator.context().entropy.next_id());
        let row = upload_row(bucket, key, upload);
        let properties = UploadProperties { initiated: summary.initiated, object: summary.object };
        let open = properties.clone().with_state(UploadState::Open);
        let attempt = AttemptRecord { row, upload: open, operation, started_at };
        let target =
            ConditionalObject { upload, object: &object, condition: request.condition, started_at };
        let receipt = self.create_with_attempt(bucket, key, target, attempt).await?;
        probe::crash_point("object created conditionally, upload not marked");
        // Mark the upload as completed before responding. Otherwise an in-flight retry could create
        // the object again.
        self.mark_completed(bucket, key, upload, properties, object, &receipt)
            .await
            .map_err(CatalogError::after_durable_step)?;
        Ok(receipt)
    }

    /// Registers the attempt in the upload's row, then tries to create the object.
    async fn create_with_attempt(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        target: ConditionalObject<'_>,
        attempt: AttemptRecord,
    ) -> Result<PutReceipt, CatalogError> {
        let upload = target.upload;
        let result = match self.record_progress(bucket, &attempt, AttemptProgress::InProgress).await
        {
            Ok(()) => self.create_if(bucket, key, target).await,
            // No round was started, so no object was created, whether or not the registration was
            // stored.
            Err(CatalogError::Unavailable { reason, .. }) => {
                Err(CatalogError::Unavailable { outcome: Outcome::None, reason })
            }
            Err(error) => Err(error),
        };
        if result.as_ref().is_err_and(is_definite_failure)
            && let Err(error) =
                self.record_progress(bucket, &attempt, AttemptProgress::Failed).await
        {
            // A later abort will time out waiting for this attempt and report an unknown outcome.
            log::debug!(%upload, %error, "failed to record the failure of a conditional completion");
        }
        result
    }

    /// Records the attempt's progress in the upload's row.
    async fn record_progress(
        &self,
        bucket: &BucketRecord,
        attempt: &AttemptRecord,
        progress: AttemptProgress,
    ) -> Result<(), CatalogError> {
        let build = |bucket: &BucketRecord| UploadRow {
            conditional: SortedMap::from([(attempt.operation, progress)]),
            ..UploadRow::new(bucket, attempt.upload.clone())
        };
        // Use the completion's start time, so that this write cannot resurrect an upload that was
        // deleted and purged.
        self.catalog
            .write_current(bucket, &attempt.row, build, &Bytes::new(), attempt.started_at)
            .await
            .map(drop)
    }

    /// Creates the object if the precondition holds, unless a retry of the request has already
    /// created it.
    async fn create_if(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        ConditionalObject { upload, object, condition, started_at }: ConditionalObject<'_>,
    ) -> Result<PutReceipt, CatalogError> {
        let site = self.catalog.coordinator.context();
        let deadline = self.catalog.retry_deadline();
        loop {
            // Read the object record before the upload. A request that creates the object marks the
            // upload as completed before it responds. Any later write therefore produces an object
            // record that differs from the one read here.
            let current = self.catalog.read_object_row(bucket, key).await?.row;
            let (upload_record, _) = self.read_upload(bucket, key, upload).await?;
            // The attempt was registered after all parts, and timestamped by a replica with a
            // correct clock.
            let registered_at = upload_record.version.stamp.time;
            match upload_record.kind {
                UploadKind::Upload {
                    state: UploadState::Completed { metadata: head, outcome_unknown: unknown, .. },
                    ..
                } => {
                    return match unknown {
                        true => Err(unknown_outcome_error(upload)),
                        false if head.is_same_completion(object) => {
                            self.receipt_of_existing(bucket, key, object).await
                        }
                        false => Err(CatalogError::NoSuchUpload),
                    };
                }
                // An abort may have been acknowledged, even if another completion has started
                // since.
                UploadKind::Upload {
                    state: UploadState::Aborted | UploadState::Completing { aborted: true, .. },
                    ..
                }
                | UploadKind::Part { .. }
                | UploadKind::Tombstone => return Err(CatalogError::NoSuchUpload),
                UploadKind::Upload { .. } => {}
            }
            if !is_same_completion(current.as_ref(), object)
                && let Err(rejection) = condition.evaluate(current.as_ref())
            {
                return match self.catalog.version_of_completion(bucket, key, object).await? {
                    Some(_) => self.receipt_of_existing(bucket, key, object).await,
                    None => Err(rejection),
                };
            }
            let seen = current.as_ref().map(ObjectRow::original_write);
            // In a versioned bucket, an object created earlier is found among the versions.
            let may_differ = bucket.is_versioned();
            let new = RecordUpdate { object: Some(object.clone()), ..RecordUpdate::default() };
            let (own_object, condition) = (object.clone(), condition.clone());
            let update = move |current: Option<&ObjectRow>, _: &Bytes| {
                if is_same_completion(current, &own_object) {
                    return Err(CatalogError::Superseded);
                }
                condition.evaluate(current)?;
                match may_differ || current.map(ObjectRow::original_write) == seen {
                    true => Ok(new.clone()),
                    false => Err(CatalogError::Overtaken),
                }
            };
            // A version must not appear older than its parts, even if this node's clock is wrong.
            let since = started_at.max(earliest_version_time(upload)).max(registered_at);
            match self.catalog.update_object(bucket, key, Arc::new(update), since).await {
                Err(CatalogError::Superseded) => {
                    return self.receipt_of_existing(bucket, key, object).await;
                }
                // The current object has changed, so evaluate the condition again.
                Err(CatalogError::ConditionFailed | CatalogError::Overtaken)
                    if site.clock.monotonic() < deadline =>
                {
                    self.catalog.back_off().await;
                }
                result => return result,
            }
        }
    }
}

/// Returns whether `error` guarantees that the attempt has not created the object and never will.
fn is_definite_failure(error: &CatalogError) -> bool {
    !matches!(
        error,
        CatalogError::Unavailable { outcome: Outcome::Unknown, .. }
            | CatalogError::BytesUnavailable { .. }
            | CatalogError::Internal { .. }
    )
}
