//! The abort operation of multipart uploads.

use std::time::Duration;

use crate::error::CatalogError;
use crate::model::row_keys::upload_row;
use crate::rows::{AttemptProgress, UploadKind, UploadRow, UploadState};
use quorate_base::types::{ExponentialBackoff, Key, UploadId};
use quorate_cluster::tables::{Outcome, Record, ServiceLevel};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::handle::Uploads;
use super::transition::ObservedUpload;

/// The initial and the maximum interval for polling a concurrent completion.
const POLL_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(20), Duration::from_secs(1));

impl<'a> Uploads<'a> {
    /// Aborts an open upload. After a successful abort the upload cannot be completed, unless the
    /// bucket uses a sloppy quorum. Repeating an abort succeeds while the upload's row is retained.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchUpload`] if the upload is unknown or completed, or
    /// [`CatalogError::Unavailable`] if a concurrent completion may still create the object.
    #[boxed('a)]
    pub async fn abort(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<ServiceLevel, CatalogError> {
        let (row, _) = self.read_upload(bucket, key, upload).await?;
        let UploadKind::Upload { initiated, object, state } = row.kind else {
            return Err(CatalogError::NoSuchUpload);
        };
        if matches!(state, UploadState::Completing { .. })
            // The completion came first and may have been acknowledged, so finish it.
            && let Err(error) = Box::pin(self.continue_completion(bucket, key, upload, None)).await
        {
            // The upload may be closed even though it is unknown whether its object was created.
            let (row, _) = self.read_upload(bucket, key, upload).await?;
            if is_completing(&row) {
                return Err(error);
            }
        }
        // A repeated abort writes the row again, because the first write may have missed its quorum.
        if !matches!(state, UploadState::Open | UploadState::Aborted) {
            return Err(CatalogError::NoSuchUpload);
        }
        let kind = UploadKind::Upload { initiated, object, state: UploadState::Aborted };
        let row = upload_row(bucket, key, upload);
        let started_at = self.catalog.coordinator.context().now();
        let written = self.write_transition(bucket, &row, kind, started_at).await?;
        let is_aborted = self.is_aborted(bucket, key, upload, &written).await;
        match is_aborted.map_err(CatalogError::after_durable_step)? {
            true => Ok(written.served),
            false => Err(CatalogError::NoSuchUpload),
        }
    }

    /// Returns whether the abort that was just written took effect, so that no object was or will
    /// be created. A concurrent completion may have won, and the response must reflect that.
    async fn is_aborted(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        written: &ObservedUpload,
    ) -> Result<bool, CatalogError> {
        let clock = &self.catalog.coordinator.context().clock;
        let deadline = self.catalog.retry_deadline();
        let mut pause = POLL_BACKOFF.first();
        loop {
            let found = self.observe_upload(bucket, key, upload).await?;
            // A read that finds a difference starts read repair, so a later read settles the race.
            let is_first =
                self.excludes_intent(bucket, written) || self.excludes_intent(bucket, &found);
            // If the quorums do not overlap, the read can miss this request's own write.
            let row = written.row.clone().merge(found.row);
            if !matches!(row.kind, UploadKind::Upload { state: UploadState::Aborted, .. }) {
                return Ok(false);
            }
            if is_first
                && row.conditional.values().all(|progress| *progress == AttemptProgress::Failed)
            {
                return Ok(true);
            }
            // A gateway marks the upload as completed only after it creates the object, and it may
            // crash in between. The object record must therefore be checked too.
            let current = self.current_record(bucket, key).await?;
            if current.is_some_and(|record| record.upload == Some(upload)) {
                return Ok(false);
            }
            if clock.monotonic() >= deadline {
                let reason = format!(
                    "cannot abort upload {upload}: a completion may have started and its \
                     outcome is unknown; check whether the object exists"
                );
                return Err(CatalogError::Unavailable { outcome: Outcome::Unknown, reason });
            }
            clock.sleep(pause).await;
            pause = POLL_BACKOFF.after(pause);
        }
    }
}

fn is_completing(row: &UploadRow) -> bool {
    matches!(&row.kind, UploadKind::Upload { state: UploadState::Completing { .. }, .. })
}
