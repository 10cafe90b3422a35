//! Cleanup of closed uploads and replaced `null` versions.
//!
//! For a completed or aborted upload, the collector first deletes the parts, which releases the
//! extents that no object references. It deletes the upload's own row later. For a replaced `null`
//! version, it deletes the version's row.
//!
//! # Failure cases
//! - *A part arrives after its upload was closed.* The parts are scanned twice, the second time
//!   just before the upload is deleted. A part that arrives after its tombstone loses the merge.
//! - *A completion is retried.* The upload is retained for days, together with the original
//!   response.
//! - *The bucket is deleted concurrently.* It accepts no more writes, and its rows do not count as
//!   references.

use bytes::Bytes;

use crate::blob::ObjectName;
use crate::catalog::error::CatalogError;
use crate::catalog::keys::{head_of, uploads_of_key};
use crate::catalog::rows::{
    Lineup, ObjectRow, UploadKind, UploadRow, UploadState, VersionName, VersionRow, version_row_of,
};
use crate::catalog::service::Copies;
use crate::catalog::versions::NewVersion;
use crate::codec::encode_format;
use crate::directory::bucket_of;
use crate::replication::{Level, NewWrite, ReadDetail, RowKey, TableId, Version};
use crate::types::{Key, UploadId};

use super::handle::GarbageCollector;

impl GarbageCollector {
    /// Finishes an interrupted completion. Does nothing if the completion has already finished.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub(super) async fn finish_completion(
        &self,
        object: &ObjectName,
        n: usize,
        upload: UploadId,
    ) -> Result<(), CatalogError> {
        let (_, held) = self.closed_upload(object, n, upload).await?;
        let bucket =
            bucket_of(&object.routing).and_then(|id| self.catalog.directory.bucket_by_id(id));
        let key = Key::new(object.sort.clone()).ok();
        let state = held.map(|row| row.kind);
        let (
            Some(UploadKind::Upload { state: UploadState::Completing { .. }, .. }),
            Some(bucket),
            Some(key),
        ) = (state, bucket, key)
        else {
            return Ok(());
        };
        Box::pin(self.catalog.uploads().go_on(&bucket, &key, upload, None)).await?;
        tracing::info!(%upload, %key, "finished an interrupted multipart completion");
        Ok(())
    }

    /// Deletes the parts of a closed upload.
    ///
    /// # Errors
    /// Returns an error if the upload cannot be read, or if its replicas do not report it as
    /// closed.
    pub(super) async fn take_back_parts(
        &self,
        object: &ObjectName,
        n: usize,
        upload: UploadId,
    ) -> Result<(), CatalogError> {
        if self.is_of_deleted_bucket(object) {
            return Ok(());
        }
        let (row, held) = self.closed_upload(object, n, upload).await?;
        if let Some(UploadRow { kind: UploadKind::Upload { state, .. }, .. }) = &held
            && !matches!(state, UploadState::Aborted | UploadState::Completed { .. })
        {
            let reason = format!("upload {upload} is not closed yet");
            return Err(CatalogError::Internal { reason });
        }
        let [_, parts] = uploads_of_key(&object.sort);
        let prefix: Bytes = [&parts[..], upload.as_bytes()].concat().into();
        let mut rows = Vec::new();
        self.scan_uploads(object, n, prefix, &mut |sort, row| rows.push((sort, row))).await?;
        for (sort, part) in rows {
            if !matches!(part.kind, UploadKind::Gone) {
                let key = RowKey { sort, ..row.clone() };
                self.take_back(&key, n, part).await?;
            }
        }
        Ok(())
    }

    /// Deletes a closed upload and any remaining parts.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::take_back_parts`].
    pub(super) async fn take_back_upload(
        &self,
        object: &ObjectName,
        n: usize,
        upload: UploadId,
    ) -> Result<(), CatalogError> {
        self.take_back_parts(object, n, upload).await?;
        if self.is_of_deleted_bucket(object) {
            return Ok(());
        }
        match self.closed_upload(object, n, upload).await? {
            (key, Some(row)) if !matches!(row.kind, UploadKind::Gone) => {
                self.take_back(&key, n, row).await
            }
            _ => Ok(()),
        }
    }

    /// Deletes the row of a replaced `null` version, unless the object record still references it.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub(super) async fn forget_version(
        &self,
        object: &ObjectName,
        name: VersionName,
    ) -> Result<(), CatalogError> {
        let bucket =
            bucket_of(&object.routing).and_then(|id| self.catalog.directory.bucket_by_id(id));
        let Some(bucket) = bucket.filter(|bucket| bucket.level == Level::Strong) else {
            return Ok(());
        };
        let copies = Copies::of(&bucket);
        let head =
            self.catalog.read::<ObjectRow>(&head_of(object), copies, ReadDetail::Record).await?.row;
        let lineup = head.as_ref().and_then(Lineup::of);
        if lineup.is_some_and(|lineup| lineup.null() == Some(name) || lineup.name == name) {
            return Ok(());
        }
        // A write that lost a race as a `null` version may have been retried with a version ID.
        let is_forgotten = |row: &VersionRow| row.kept.as_ref().is_some_and(|kept| kept.is_null);
        let place = version_row_of(object, name);
        let row = self.catalog.read::<VersionRow>(&place, copies, ReadDetail::Record).await?.row;
        if !row.as_ref().is_some_and(is_forgotten) {
            return Ok(());
        }
        let make = move |row: Option<&VersionRow>| {
            let row = row.filter(|row| is_forgotten(row)).ok_or(CatalogError::Superseded)?;
            Ok(NewVersion { source: row.source, kept: None })
        };
        let begun = self.catalog.coordinator.site().now();
        match self.catalog.decide_version(&bucket, &place, begun, make).await {
            Err(CatalogError::Superseded) => Ok(()),
            decided => decided,
        }
    }

    async fn closed_upload(
        &self,
        object: &ObjectName,
        n: usize,
        upload: UploadId,
    ) -> Result<(RowKey, Option<UploadRow>), CatalogError> {
        let [uploads, _] = uploads_of_key(&object.sort);
        let row = RowKey {
            table: TableId::Uploads,
            routing: object.routing.clone(),
            sort: [&uploads[..], upload.as_bytes()].concat().into(),
        };
        let copies = Copies { n, level: Level::Strict };
        let held = self.catalog.read(&row, copies, ReadDetail::Record).await?.row;
        Ok((row, held))
    }

    async fn take_back(&self, key: &RowKey, n: usize, row: UploadRow) -> Result<(), CatalogError> {
        let bucket = self.catalog.directory.bucket_by_id(row.bucket);
        let gone = UploadRow {
            version: Version::unminted(),
            bucket_epoch: bucket.map_or(row.bucket_epoch, |bucket| bucket.epoch),
            kind: UploadKind::Gone,
            ..row
        };
        let begun = self.catalog.coordinator.site().now();
        let (record, inline) = (encode_format(&gone)?.into(), Bytes::new());
        let write = NewWrite { record, inline, n, level: Level::Strict, begun };
        self.catalog.coordinator.write(key, write).await?;
        Ok(())
    }
}
