//! Giving an upload up.

use std::time::Duration;

use crate::catalog::error::CatalogError;
use crate::catalog::keys::upload_row;
use crate::catalog::rows::{Progress, UploadKind, UploadRow, UploadState};
use crate::directory::BucketRecord;
use crate::replication::{Outcome, Served};
use crate::types::{Key, UploadId};

use super::handle::Uploads;

/// Pauses between two looks whether a completion has come to its end.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
const LOOK_AGAIN_MAX: Duration = Duration::from_secs(1);

impl Uploads<'_> {
    /// Gives an open upload up. No object is made of it any more, unless the bucket is sloppy.
    ///
    /// # Errors
    /// [`CatalogError::NoSuchUpload`] if it is not open; [`CatalogError::Unavailable`] if an object may be made
    /// of it yet.
    pub async fn abort(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<Served, CatalogError> {
        let (row, _) = self.read_upload(bucket, key, upload).await?;
        let UploadKind::Upload { initiated, object, state } = row.kind else {
            return Err(CatalogError::NoSuchUpload);
        };
        if matches!(state, UploadState::Completing { .. })
            // It was to be completed first, and somebody may have been told that it is.
            && let Err(error) = Box::pin(self.go_on(bucket, key, upload, None)).await
        {
            // Whether its object was made may be unknown for ever; that it is closed is certain then.
            let (row, _) = self.read_upload(bucket, key, upload).await?;
            if is_completing(&row) {
                return Err(error);
            }
        }
        if !matches!(state, UploadState::Open) {
            return Err(CatalogError::NoSuchUpload);
        }
        let kind = UploadKind::Upload { initiated, object, state: UploadState::Aborted };
        let row = upload_row(bucket, key, upload);
        let begun = self.catalog.coordinator.site().now();
        let (_, served) = self.write_upload(bucket, &row, kind, begun).await?;
        let is_given_up = self.is_given_up(bucket, key, upload).await;
        match is_given_up.map_err(CatalogError::after_a_durable_step)? {
            true => Ok(served),
            false => Err(CatalogError::NoSuchUpload),
        }
    }

    /// Whether no object was made of an upload that was just aborted, nor will be. A completion may have come
    /// first: what stands is what is answered.
    async fn is_given_up(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
    ) -> Result<bool, CatalogError> {
        let clock = &self.catalog.coordinator.site().clock;
        let until = self.catalog.patience_ends();
        let mut pause = LOOK_AGAIN;
        loop {
            let (row, _) = self.read_upload(bucket, key, upload).await?;
            if !matches!(row.kind, UploadKind::Upload { state: UploadState::Aborted, .. }) {
                return Ok(false);
            }
            if row.conditional.values().all(|progress| *progress == Progress::Failed) {
                return Ok(true);
            }
            // The gateway that makes it marks the upload afterwards, or dies before that.
            let standing = self.standing_head(bucket, key).await?;
            if standing.is_some_and(|head| head.upload == Some(upload)) {
                return Ok(false);
            }
            if clock.monotonic() >= until {
                let reason = format!(
                    "a completion of upload {upload} on a condition was begun, and none can tell whether it has \
                     made the object or will: look at the key"
                );
                return Err(CatalogError::Unavailable { outcome: Outcome::Unknown, reason });
            }
            clock.sleep(pause).await;
            pause = pause.saturating_mul(2).min(LOOK_AGAIN_MAX);
        }
    }
}

fn is_completing(row: &UploadRow) -> bool {
    matches!(&row.kind, UploadKind::Upload { state: UploadState::Completing { .. }, .. })
}
