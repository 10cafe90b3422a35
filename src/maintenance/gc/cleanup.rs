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
//! - *The bucket is deleted concurrently.* The bucket accepts no more writes, and its rows do not
//!   count as references to extents.

use bytes::Bytes;

use crate::handles::GarbageCollector;
use quorate_base::codec::encode_format;
use quorate_base::env::log;
use quorate_base::types::{Key, UploadId};
use quorate_blob::ObjectName;
use quorate_catalog::operations::{ReplicationParams, VersionUpdate};
use quorate_catalog::stored::{
    ObjectRow, UploadKind, UploadRow, UploadState, VersionRow, VersionState, object_row_of,
    uploads_of_key, version_row_of,
};
use quorate_catalog::{CatalogError, VersionName};
use quorate_cluster::tables::{Level, NewWrite, ReadDetail, RowKey, TableId, Version};
use quorate_registry::bucket_of;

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
        let (_, stored) = self.read_upload_row(object, n, upload).await?;
        let bucket =
            bucket_of(&object.routing).and_then(|id| self.catalog.registry().bucket_by_id(id));
        let key = Key::new(object.sort.clone()).ok();
        let state = stored.map(|row| row.kind);
        let (
            Some(UploadKind::Upload { state: UploadState::Completing { .. }, .. }),
            Some(bucket),
            Some(key),
        ) = (state, bucket, key)
        else {
            return Ok(());
        };
        Box::pin(self.catalog.uploads().continue_completion(&bucket, &key, upload, None)).await?;
        log::info!(%upload, %key, "finished an interrupted multipart completion");
        Ok(())
    }

    /// Deletes the parts of a closed upload.
    ///
    /// # Errors
    /// Returns an error if the upload cannot be read, or if its replicas do not report it as
    /// closed.
    pub(super) async fn delete_parts(
        &self,
        object: &ObjectName,
        n: usize,
        upload: UploadId,
    ) -> Result<(), CatalogError> {
        if self.is_in_deleted_bucket(object) {
            return Ok(());
        }
        let (row, stored) = self.read_upload_row(object, n, upload).await?;
        if let Some(UploadRow { kind: UploadKind::Upload { state, .. }, .. }) = &stored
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
            if !matches!(part.kind, UploadKind::Tombstone) {
                let key = RowKey { sort, ..row.clone() };
                self.write_upload_tombstone(&key, n, part).await?;
            }
        }
        Ok(())
    }

    /// Deletes a closed upload and any remaining parts.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::delete_parts`].
    pub(super) async fn delete_upload(
        &self,
        object: &ObjectName,
        n: usize,
        upload: UploadId,
    ) -> Result<(), CatalogError> {
        self.delete_parts(object, n, upload).await?;
        if self.is_in_deleted_bucket(object) {
            return Ok(());
        }
        match self.read_upload_row(object, n, upload).await? {
            (key, Some(row)) if !matches!(row.kind, UploadKind::Tombstone) => {
                self.write_upload_tombstone(&key, n, row).await
            }
            _ => Ok(()),
        }
    }

    /// Deletes the row of a replaced `null` version, unless the object record still references it.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub(super) async fn delete_null_version(
        &self,
        object: &ObjectName,
        name: VersionName,
    ) -> Result<(), CatalogError> {
        let bucket =
            bucket_of(&object.routing).and_then(|id| self.catalog.registry().bucket_by_id(id));
        let Some(bucket) = bucket.filter(|bucket| bucket.level == Level::Strong) else {
            return Ok(());
        };
        let replication = ReplicationParams::of(&bucket);
        let object_row = self
            .catalog
            .read::<ObjectRow>(&object_row_of(object), replication, ReadDetail::Record)
            .await?
            .row;
        let version_state = object_row.as_ref().and_then(VersionState::of);
        if version_state.is_some_and(|version_state| {
            version_state.null() == Some(name) || version_state.name == name
        }) {
            return Ok(());
        }
        // A write may have lost a race while it was a `null` version, and its retry may have
        // received a version ID.
        let is_null_version =
            |row: &VersionRow| row.stored.as_ref().is_some_and(|version| version.is_null);
        let row_key = version_row_of(object, name);
        let row =
            self.catalog.read::<VersionRow>(&row_key, replication, ReadDetail::Record).await?.row;
        if !row.as_ref().is_some_and(is_null_version) {
            return Ok(());
        }
        let update = move |row: Option<&VersionRow>| {
            let row = row.filter(|row| is_null_version(row)).ok_or(CatalogError::Superseded)?;
            Ok(VersionUpdate { source: row.source, stored: None })
        };
        let started_at = self.catalog.coordinator().context().now();
        match self.catalog.update_version_row(&bucket, &row_key, started_at, update).await {
            Err(CatalogError::Superseded) => Ok(()),
            result => result,
        }
    }

    async fn read_upload_row(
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
        let replication = ReplicationParams { n, level: Level::Strict };
        let stored = self.catalog.read(&row, replication, ReadDetail::Record).await?.row;
        Ok((row, stored))
    }

    async fn write_upload_tombstone(
        &self,
        key: &RowKey,
        n: usize,
        row: UploadRow,
    ) -> Result<(), CatalogError> {
        let bucket = self.catalog.registry().bucket_by_id(row.bucket);
        let tombstone = UploadRow {
            version: Version::unminted(),
            bucket_epoch: bucket.map_or(row.bucket_epoch, |bucket| bucket.epoch),
            kind: UploadKind::Tombstone,
            ..row
        };
        let started_at = self.catalog.coordinator().context().now();
        let (record, inline) = (encode_format(&tombstone)?.into(), Bytes::new());
        let write = NewWrite { record, inline, n, level: Level::Strict, begun: started_at };
        self.catalog.coordinator().write(key, write).await?;
        Ok(())
    }
}
