//! Deletion of the current object or of a specific version.

use std::sync::Arc;

use bytes::Bytes;

use crate::catalog::condition::WriteCondition;
use crate::catalog::error::CatalogError;
use crate::catalog::head::NewHead;
use crate::catalog::rows::{ObjectRow, VersionId};
use crate::catalog::service::Catalog;
use crate::catalog::versions::{Deletion, Removal};
use crate::directory::BucketRecord;
use crate::replication::{Level, ServiceLevel};
use crate::types::Key;

/// Returns the result of a deletion that involves no version ID and no delete marker.
const fn nothing_left(served: ServiceLevel) -> Removal {
    Removal { version: None, is_marker: false, served }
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
    pub async fn delete_object(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        deletion: Deletion,
    ) -> Result<Removal, CatalogError> {
        let fresh;
        let mut bucket = bucket;
        if deletion.version == Some(VersionId::Null)
            && bucket.level == Level::Strong
            && !bucket.is_versioned()
        {
            match self.delete_only_version(bucket, key, &deletion.condition).await {
                // The bucket has become versioned, so delete its `null` version.
                Err(CatalogError::BucketChanging) => {
                    fresh = self.directory.refreshed(bucket).await?;
                    bucket = &fresh;
                }
                deleted => return deleted,
            }
        }
        match deletion.version {
            Some(VersionId::Named(_))
                if !bucket.is_versioned() && bucket.level != Level::Strong =>
            {
                Ok(nothing_left(ServiceLevel { level: bucket.level, degraded: false }))
            }
            // This node may not know yet that versioning is enabled, so a strong bucket always
            // checks the record.
            Some(version @ VersionId::Named(_)) => {
                self.remove_version(bucket, key, version, deletion).await
            }
            Some(version) if bucket.is_versioned() => {
                self.remove_version(bucket, key, version, deletion).await
            }
            _ => self.delete_current(bucket, key, deletion.condition).await,
        }
    }

    async fn delete_current(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        condition: WriteCondition,
    ) -> Result<Removal, CatalogError> {
        let needs_object = condition.needs_object();
        let deleted = match self.check_condition(bucket, key, &condition, None).await {
            Ok(()) => {
                let begun = self.coordinator.site().now();
                self.write_head(bucket, key, NewHead::default(), condition, begun).await
            }
            Err(error) => Err(error),
        };
        match deleted {
            // A missing object satisfies any deletion condition that does not require an ETag.
            Err(CatalogError::NoSuchKey) if !needs_object => {
                Ok(nothing_left(ServiceLevel { level: bucket.level, degraded: false }))
            }
            deleted => {
                let receipt = deleted?;
                let (version, served) = (receipt.head.version, receipt.served);
                Ok(Removal { version, is_marker: bucket.is_versioned(), served })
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
    ) -> Result<Removal, CatalogError> {
        let condition = condition.clone();
        let make = move |standing: Option<&ObjectRow>, _: &Bytes| {
            condition.judge(standing).map(|()| NewHead::default())
        };
        match self.change_in_place(bucket, key, Arc::new(make), self.coordinator.site().now()).await
        {
            // A missing version counts as already deleted.
            Err(CatalogError::NoSuchKey) => {
                Ok(nothing_left(ServiceLevel { level: bucket.level, degraded: false }))
            }
            deleted => deleted.map(|receipt| nothing_left(receipt.served)),
        }
    }
}
