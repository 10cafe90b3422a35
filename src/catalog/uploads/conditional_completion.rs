//! Conditional completion of multipart uploads, which is available in strong buckets only.
//!
//! The condition is evaluated in the Paxos round that writes the object record. Unlike an
//! unconditional completion, this one does not record the intended object first; a retry detects
//! the object itself. The upload's row only records that an attempt is in progress, until the
//! attempt creates the object or fails.
//!
//! # Failure cases
//! - *A retry created the object, which was then deleted.* The upload was marked before any
//!   response was sent, and it is read after the object record that the round expects. A deleted
//!   object is therefore never recreated.
//! - *The gateway crashes before it marks the upload, and the client uploads another part.*
//!   Different parts form a different object, and the condition is evaluated as usual.
//! - *The upload is aborted during the round.* A completion registers its attempt before it reads
//!   the upload for the last time. An abort marks the upload before it checks for attempts. Either
//!   the completion sees the abort and creates nothing, or the abort sees the attempt and waits for
//!   it.
//! - *The gateway crashes while its attempt is registered.* It is unknown whether the round will
//!   commit. An abort reports an unknown outcome unless the object exists.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::catalog::condition::WriteCondition;
use crate::catalog::error::CatalogError;
use crate::catalog::head::{NewHead, PutReceipt};
use crate::catalog::keys::upload_row;
use crate::catalog::objects::new_bytes;
use crate::catalog::rows::{LiveObject, ObjectRow, Progress, UploadKind, UploadRow, UploadState};
use crate::catalog::versions::started;
use crate::causality::HybridTime;
use crate::directory::BucketRecord;
use crate::env::probe;
use crate::replication::{Outcome, RowKey};
use crate::types::{Key, OperationId, UploadId};

use super::assembly::Completion;
use super::completion::{Started, is_made_as, nobody_can_tell};
use super::handle::Uploads;

/// The maximum number of conditional attempts recorded per upload. Most failing attempts stop at
/// the initial check and are not recorded.
const NOTES_MAX: usize = 256;

/// The object to create and its precondition.
struct Wanted<'a> {
    upload: UploadId,
    live: &'a LiveObject,
    condition: WriteCondition,
    /// The start time of the completion.
    begun: HybridTime,
}

/// The data with which a completion registers its attempt in the upload's row.
struct Note {
    row: RowKey,
    /// The upload in the open state in which it was read.
    upload: UploadKind,
    operation: OperationId,
    /// The start time of the completion.
    begun: HybridTime,
}

impl Uploads<'_> {
    /// Creates the object in a single step if the precondition holds. `notes` is the number of
    /// attempts that the upload has already recorded.
    pub(super) async fn complete_at_once(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        started: Started,
        notes: usize,
        asked: Completion,
    ) -> Result<PutReceipt, CatalogError> {
        if notes >= NOTES_MAX {
            let reason = format!(
                "too many conditional completions of upload {upload} have failed; start a new \
                 upload"
            );
            return Err(CatalogError::Refused { reason });
        }
        let refusal =
            match self.catalog.check_condition(bucket, key, &asked.condition, Some(upload)).await {
                // A retry may have created the object as a version that is no longer current.
                Err(refusal @ (CatalogError::ConditionFailed | CatalogError::NoSuchKey))
                    if bucket.is_versioned() =>
                {
                    Some(refusal)
                }
                checked => checked.map(|()| None)?,
            };
        let begun = self.catalog.coordinator.site().now();
        let (live, extents) = self.assemble(bucket, key, upload, &started.object, &asked).await?;
        if let Some(refusal) = refusal
            && self.catalog.version_made_of(bucket, key, &live).await?.is_none()
        {
            return Err(refusal);
        }
        let bytes = new_bytes(bucket, key, begun);
        let live = LiveObject { body: self.catalog.place(bytes, extents).await?, ..live };
        let operation = OperationId::from_bytes(self.catalog.coordinator.site().entropy.next_id());
        let row = upload_row(bucket, key, upload);
        let open = started.clone().come_to(UploadState::Open);
        let note = Note { row, upload: open, operation, begun };
        let wanted = Wanted { upload, live: &live, condition: asked.condition, begun };
        let receipt = self.make_noted(bucket, key, wanted, note).await?;
        probe::crash_point("object created conditionally, upload not marked");
        // Mark the upload before responding. Otherwise an in-flight retry could create the object
        // again.
        self.mark_completed(bucket, key, upload, started, live, &receipt)
            .await
            .map_err(CatalogError::after_a_durable_step)?;
        Ok(receipt)
    }

    /// Registers the attempt in the upload's row, then tries to create the object.
    async fn make_noted(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        wanted: Wanted<'_>,
        note: Note,
    ) -> Result<PutReceipt, CatalogError> {
        let upload = wanted.upload;
        let made = match self.note_progress(bucket, &note, Progress::UnderWay).await {
            Ok(()) => self.make_if(bucket, key, wanted).await,
            // No round was started, so no object was created, whether or not the registration was
            // stored.
            Err(CatalogError::Unavailable { reason, .. }) => {
                Err(CatalogError::Unavailable { outcome: Outcome::None, reason })
            }
            Err(error) => Err(error),
        };
        if made.as_ref().is_err_and(has_made_nothing)
            && let Err(error) = self.note_progress(bucket, &note, Progress::Failed).await
        {
            // A later abort will time out waiting for this attempt and report an unknown outcome.
            tracing::debug!(%upload, %error, "failed to record the failure of a conditional completion");
        }
        made
    }

    /// Records the attempt's progress in the upload's row.
    async fn note_progress(
        &self,
        bucket: &BucketRecord,
        note: &Note,
        progress: Progress,
    ) -> Result<(), CatalogError> {
        let make = |bucket: &BucketRecord| UploadRow {
            conditional: BTreeMap::from([(note.operation, progress)]),
            ..UploadRow::new(bucket, note.upload.clone())
        };
        // Use the completion's start time, so that this write cannot resurrect an upload that was
        // deleted and purged.
        self.catalog
            .write_current(bucket, &note.row, make, &Bytes::new(), note.begun)
            .await
            .map(drop)
    }

    /// Creates the object if the precondition holds, unless a retry of the request has already
    /// created it.
    async fn make_if(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        Wanted { upload, live, condition, begun }: Wanted<'_>,
    ) -> Result<PutReceipt, CatalogError> {
        let site = self.catalog.coordinator.site();
        let until = self.catalog.patience_ends();
        loop {
            // Read the object record before the upload. A request that creates the object marks the
            // upload before it responds, so any later write produces a record that differs from
            // this one.
            let standing = self.catalog.read_head(bucket, key).await?.row;
            let (noted, _) = self.read_upload(bucket, key, upload).await?;
            // The attempt was registered after all parts, and timestamped by a replica with a
            // correct clock.
            let noted_at = noted.version.stamp.time;
            match noted.kind {
                UploadKind::Upload {
                    state: UploadState::Completed { head, overtaken, .. },
                    ..
                } => {
                    return match overtaken {
                        true => Err(nobody_can_tell(upload)),
                        false if head.is_made_as(live) => self.made_before(bucket, key, live).await,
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
                | UploadKind::Gone => return Err(CatalogError::NoSuchUpload),
                UploadKind::Upload { .. } => {}
            }
            if !is_made_as(standing.as_ref(), live)
                && let Err(refusal) = condition.judge(standing.as_ref())
            {
                return match self.catalog.version_made_of(bucket, key, live).await? {
                    Some(_) => self.made_before(bucket, key, live).await,
                    None => Err(refusal),
                };
            }
            let seen = standing.as_ref().map(ObjectRow::first_write);
            // In a versioned bucket, an object created earlier is found among the versions.
            let may_differ = bucket.is_versioned();
            let new = NewHead { object: Some(live.clone()), ..NewHead::default() };
            let (live_again, condition) = (live.clone(), condition.clone());
            let make = move |standing: Option<&ObjectRow>, _: &Bytes| {
                if is_made_as(standing, &live_again) {
                    return Err(CatalogError::Superseded);
                }
                condition.judge(standing)?;
                match may_differ || standing.map(ObjectRow::first_write) == seen {
                    true => Ok(new.clone()),
                    false => Err(CatalogError::Overtaken),
                }
            };
            // A version must not appear older than its parts, even if this node's clock is wrong.
            let since = begun.max(started(upload)).max(noted_at);
            match self.catalog.change_head(bucket, key, Arc::new(make), since).await {
                Err(CatalogError::Superseded) => return self.made_before(bucket, key, live).await,
                // The current object has changed, so evaluate the condition again.
                Err(CatalogError::ConditionFailed | CatalogError::Overtaken)
                    if site.clock.monotonic() < until =>
                {
                    self.catalog.pause_after_overtaking().await;
                }
                made => return made,
            }
        }
    }
}

/// Returns whether `error` guarantees that the attempt has not created the object and never will.
fn has_made_nothing(error: &CatalogError) -> bool {
    !matches!(
        error,
        CatalogError::Unavailable { outcome: Outcome::Unknown, .. }
            | CatalogError::BytesUnavailable { .. }
            | CatalogError::Internal { .. }
    )
}
