//! Deletion of the current object or of a specific version.

use std::sync::Arc;

use bytes::Bytes;

use crate::error::CatalogError;
use crate::model::condition::WriteCondition;
use crate::object_record::RecordUpdate;
use crate::rows::{ObjectRow, VersionId};
use crate::service::Catalog;
use crate::versions::{DeletionRequest, DeletionResult};
use quorate_base::types::{Key, boxed_future};
use quorate_cluster::tables::{Level, ServiceLevel};
use quorate_registry::BucketRecord;

/// Returns the result of a deletion that involves no version ID and no delete marker.
const fn unversioned_result(served: ServiceLevel) -> DeletionResult {
    DeletionResult { version: None, is_marker: false, served }
}

impl Catalog {
    /// Deletes an object. In a versioned bucket, this adds a delete marker. If `deletion` specifies
    /// a version, that version is deleted permanently, and a missing version counts as already
    /// deleted.
    ///
    /// # Errors
    /// Returns the errors of [`Catalog::put_object`], or [`CatalogError::Locked`] if object lock
    /// protects the version. [`CatalogError::NoSuchKey`] is returned only if no version is
    /// specified and the condition requires an ETag.
    #[cfg_attr(not(test), quorate_macros::boxed)]
    pub async fn delete_object(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        deletion: DeletionRequest,
    ) -> Result<DeletionResult, CatalogError> {
        let fresh;
        let mut bucket = bucket;
        if deletion.version == Some(VersionId::Null)
            && bucket.level == Level::Strong
            && !bucket.is_versioned()
        {
            match boxed_future(|| self.delete_only_version(bucket, key, &deletion.condition)).await
            {
                // The bucket has become versioned, so delete its `null` version.
                Err(CatalogError::BucketChanging) => {
                    fresh = self.registry.refresh_bucket(bucket).await?;
                    bucket = &fresh;
                }
                deleted => return deleted,
            }
        }
        match deletion.version {
            Some(VersionId::Named(_))
                if !bucket.is_versioned() && bucket.level != Level::Strong =>
            {
                Ok(unversioned_result(ServiceLevel { level: bucket.level, degraded: false }))
            }
            // This node may not know yet that versioning is enabled, so a strong bucket always
            // checks the record.
            Some(version @ VersionId::Named(_)) => {
                boxed_future(|| self.remove_version(bucket, key, version, deletion)).await
            }
            Some(version) if bucket.is_versioned() => {
                boxed_future(|| self.remove_version(bucket, key, version, deletion)).await
            }
            _ => self.delete_current(bucket, key, deletion.condition).await,
        }
    }

    async fn delete_current(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        condition: WriteCondition,
    ) -> Result<DeletionResult, CatalogError> {
        let needs_object = condition.needs_object();
        let deleted = match self.check_condition(bucket, key, &condition, None).await {
            Ok(()) => {
                let started_at = self.coordinator.context().now();
                self.write_object_row(bucket, key, RecordUpdate::default(), condition, started_at)
                    .await
            }
            Err(error) => Err(error),
        };
        match deleted {
            // A missing object satisfies any deletion condition that does not require an ETag.
            Err(CatalogError::NoSuchKey) if !needs_object => {
                Ok(unversioned_result(ServiceLevel { level: bucket.level, degraded: false }))
            }
            deleted => {
                let receipt = deleted?;
                let (version, served) = (receipt.head.version, receipt.served);
                Ok(DeletionResult { version, is_marker: bucket.is_versioned(), served })
            }
        }
    }

    /// Permanently deletes the current object in an unversioned bucket.
    ///
    /// # Errors
    /// Returns [`CatalogError::BucketChanging`], without changing anything, if the bucket has
    /// become versioned.
    async fn delete_only_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        condition: &WriteCondition,
    ) -> Result<DeletionResult, CatalogError> {
        if !condition.is_always() {
            self.fetch_from_origin(bucket, key).await?;
        }
        let condition = condition.clone();
        let update = move |current: Option<&ObjectRow>, _: &Bytes| {
            condition.evaluate(current).map(|()| RecordUpdate::default())
        };
        match self
            .update_in_place(bucket, key, Arc::new(update), self.coordinator.context().now())
            .await
        {
            // A missing version counts as already deleted.
            Err(CatalogError::NoSuchKey) => {
                Ok(unversioned_result(ServiceLevel { level: bucket.level, degraded: false }))
            }
            deleted => deleted.map(|receipt| unversioned_result(receipt.served)),
        }
    }
}
