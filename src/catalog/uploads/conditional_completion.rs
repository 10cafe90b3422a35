//! Completing a multipart upload if what stands under its key is as the client demands: in strong buckets.
//!
//! The condition is judged in the round that writes the head, and what is to be made is not written down before:
//! whoever repeats the request finds the object. The upload only tells that there is such a completion, until it
//! has made the object or failed.
//!
//! # What can go wrong, and what answers it
//! - *A repetition made the object, and it was deleted since.* The upload was marked before anybody was told, and
//!   is read after the head that the round then demands: what is gone does not come back.
//! - *The gateway dies before it marks the upload, and another part is sent.* What is made of other parts is
//!   another object, and the condition is judged as usual.
//! - *The upload is aborted while the round runs.* The completion is noted in the upload before the upload is looked
//!   at for the last time. Who aborts marks the upload first and looks for completions then. So the completion sees
//!   the abort and makes nothing, or the abort sees the completion and waits for its end.
//! - *The gateway dies while its completion is noted.* Nobody can tell whether the round comes through: an abort is
//!   answered so, unless the object stands.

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

/// How many completions on a condition an upload remembers. Few get further than the look at what stands.
const NOTES_MAX: usize = 256;

/// The object that is to be made.
struct Wanted<'a> {
    upload: UploadId,
    live: &'a LiveObject,
    condition: WriteCondition,
    /// When the completion began.
    begun: HybridTime,
}

/// The note that a completion makes of itself in its upload.
struct Note {
    row: RowKey,
    /// The upload as it was found: open.
    upload: UploadKind,
    operation: OperationId,
    /// When the completion began.
    begun: HybridTime,
}

impl Uploads<'_> {
    /// Makes the object in one step, if what stands is as the condition demands. The upload has so many notes of
    /// such completions already.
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
            let reason = format!("too many completions of upload {upload} failed: begin another");
            return Err(CatalogError::Refused { reason });
        }
        let refusal =
            match self.catalog.check_condition(bucket, key, &asked.condition, Some(upload)).await {
                // A repetition may have made it, as a version that is not current any more.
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
        probe::crash_point("object made in a round, upload not marked");
        // Nobody is told before: a repetition that is on its way would make it once more.
        self.mark_completed(bucket, key, upload, started, live, &receipt)
            .await
            .map_err(CatalogError::after_a_durable_step)?;
        Ok(receipt)
    }

    /// Makes the object while the upload tells that it may be made.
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
            // Whatever became of the note: no round was begun.
            Err(CatalogError::Unavailable { reason, .. }) => {
                Err(CatalogError::Unavailable { outcome: Outcome::None, reason })
            }
            Err(error) => Err(error),
        };
        if made.as_ref().is_err_and(has_made_nothing)
            && let Err(error) = self.note_progress(bucket, &note, Progress::Failed).await
        {
            // A client that aborts the upload waits in vain then, and is told that the outcome is unknown.
            tracing::debug!(%upload, %error, "a completion that failed is not noted so");
        }
        made
    }

    /// Tells in the upload how far the completion has come.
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
        // As of the beginning: an upload that was taken back and forgotten since does not come back.
        self.catalog
            .write_current(bucket, &note.row, make, &Bytes::new(), note.begun)
            .await
            .map(drop)
    }

    /// Makes the object where what stands is as the condition demands, unless a repetition of the request did.
    async fn make_if(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        Wanted { upload, live, condition, begun }: Wanted<'_>,
    ) -> Result<PutReceipt, CatalogError> {
        let site = self.catalog.coordinator.site();
        let until = self.catalog.patience_ends();
        loop {
            // Before the upload is read: whoever made the object marked that before anybody was told, so what
            // was written after it is another head than this.
            let standing = self.catalog.read_head(bucket, key).await?.row;
            let (noted, _) = self.read_upload(bucket, key, upload).await?;
            // The note was written after all parts, and stamped by an owner with the right time.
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
                // An abort was acknowledged, perhaps, though another completion was begun since.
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
            // Where versions are kept what was made before is found among them.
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
            // No version may seem older than the parts that it is made of, whatever this node's clock says.
            let since = begun.max(started(upload)).max(noted_at);
            match self.catalog.change_head(bucket, key, Arc::new(make), since).await {
                Err(CatalogError::Superseded) => return self.made_before(bucket, key, live).await,
                // Something else stands since: it is judged anew.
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

/// Whether a completion that ended so has certainly made no object, and will make none.
fn has_made_nothing(error: &CatalogError) -> bool {
    !matches!(
        error,
        CatalogError::Unavailable { outcome: Outcome::Unknown, .. }
            | CatalogError::BytesUnavailable { .. }
            | CatalogError::Internal { .. }
    )
}
