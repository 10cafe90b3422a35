//! Metadata updates that leave an object's data unchanged: tags, access control lists and headers.

use std::sync::Arc;

use bytes::Bytes;

use crate::error::CatalogError;
use crate::model::condition::WriteCondition;
use crate::model::records::{ObjectRecord, ObjectSettings};
use crate::object_record::{PutReceipt, RecordUpdate};
use crate::rows::{BodyLocation, ObjectRow, StoredObject, VersionId};
use crate::service::Catalog;
use crate::versions::UpdateObjectFn;
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

/// A function that computes new settings from the current settings. It may be called more than
/// once.
pub type ObjectSettingsChange =
    Arc<dyn Fn(&ObjectSettings) -> Result<ObjectSettings, CatalogError> + Send + Sync>;

/// A function that computes new settings from the record that a write replaces.
type SettingsOfRecordFn =
    dyn Fn(&ObjectRecord) -> Result<ObjectSettings, CatalogError> + Send + Sync;

impl Catalog {
    /// Updates the settings of an object or of one of its versions. The last modification time does
    /// not change.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchKey`] if the key does not exist, or the error of `change`.
    ///
    /// Returns [`CatalogError::Refused`] in a sloppy-quorum bucket unless the data is inline. In
    /// such a bucket, two writes that reference the same extents could both appear to be replaced,
    /// and one of them could reappear later.
    #[boxed]
    pub async fn change_object_settings(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
        change: ObjectSettingsChange,
    ) -> Result<PutReceipt, CatalogError> {
        let change = move |object: &StoredObject| {
            Ok(StoredObject { settings: change(&object.settings)?, ..object.clone() })
        };
        self.update_metadata(bucket, key, version, Arc::new(change)).await
    }

    /// Updates the metadata of an object or of one of its versions without changing its data.
    pub(super) async fn update_metadata(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
        change: Arc<UpdateObjectFn>,
    ) -> Result<PutReceipt, CatalogError> {
        self.fetch_from_origin(bucket, key).await?;
        let mut fresh = None::<BucketRecord>;
        loop {
            let bucket = fresh.as_ref().unwrap_or(bucket);
            match self.try_update_metadata(bucket, key, version, Arc::clone(&change)).await {
                // The bucket may have become versioned, which requires a different update path.
                Err(CatalogError::BucketChanging) if bucket.level == Level::Strong => {}
                changed => return changed,
            }
            fresh = Some(self.refresh_strong_bucket(bucket).await?);
        }
    }

    async fn try_update_metadata(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
        change: Arc<UpdateObjectFn>,
    ) -> Result<PutReceipt, CatalogError> {
        let started_at = self.coordinator.context().now();
        if bucket.is_versioned() {
            return self.change_version(bucket, key, version, change, started_at).await;
        }
        if let Some(VersionId::Named(_)) = version {
            return Err(CatalogError::NoSuchVersion);
        }
        let (may_share, level) = (self.may_share_bytes(bucket), bucket.level);
        let update = move |current: Option<&ObjectRow>, inline: &Bytes| {
            let row = current.ok_or(CatalogError::NoSuchKey)?;
            let object = row.object.as_ref().ok_or(CatalogError::NoSuchKey)?;
            let mut object = change(object)?;
            if !may_share && !matches!(object.body, BodyLocation::Inline { .. }) {
                let reason = format!(
                    "cannot change the tags or ACL of an object of this size at consistency \
                     level {level}; set them when you write the object"
                );
                return Err(CatalogError::Refused { reason });
            }
            object.settings.written.get_or_insert(UnixMillis(row.written().millis()));
            object.data_write = Some(row.original_write());
            Ok(RecordUpdate::of_metadata(object, inline))
        };
        self.update_in_place(bucket, key, Arc::new(update), started_at).await
    }

    /// Replaces an object's headers and settings without rewriting its data, as in a copy onto
    /// itself. Call it only if [`Catalog::may_share_bytes`] returns `true`.
    ///
    /// # Errors
    /// Returns the errors of [`Catalog::get_object`], [`Catalog::put_object`] and `change`. Returns
    /// [`CatalogError::BucketChanging`] if the bucket has changed so that the data must be copied.
    pub async fn replace_headers(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        headers: Vec<(String, String)>,
        change: ObjectSettingsChange,
    ) -> Result<PutReceipt, CatalogError> {
        let change = move |current: &ObjectRecord| change(&current.settings);
        self.replace_headers_if(bucket, key, headers, WriteCondition::Always, change).await
    }

    /// Works like [`Catalog::replace_headers`] if `condition` holds. `change` receives the record
    /// that the write replaces, so it can enforce further conditions.
    pub async fn replace_headers_if(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        headers: Vec<(String, String)>,
        condition: WriteCondition,
        change: impl Fn(&ObjectRecord) -> Result<ObjectSettings, CatalogError> + Send + Sync + 'static,
    ) -> Result<PutReceipt, CatalogError> {
        self.replace_headers_with(bucket, key, headers, condition, Box::new(change)).await
    }

    #[boxed]
    async fn replace_headers_with(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        headers: Vec<(String, String)>,
        condition: WriteCondition,
        change: Box<SettingsOfRecordFn>,
    ) -> Result<PutReceipt, CatalogError> {
        self.fetch_from_origin(bucket, key).await?;
        self.check_condition(bucket, key, &condition, None).await?;
        let name = key.clone();
        let replace = move |current: Option<&ObjectRow>, inline: &Bytes| {
            let row = current.ok_or(CatalogError::NoSuchKey)?;
            let (object, record) =
                row.object.clone().zip(row.to_record(&name)).ok_or(CatalogError::NoSuchKey)?;
            let (headers, settings) = (headers.clone(), change(&record)?);
            condition.evaluate(current)?;
            let data_write = Some(row.original_write());
            let (stamps, imported) = (None, None);
            let object =
                Some(StoredObject { headers, settings, data_write, stamps, imported, ..object });
            Ok(RecordUpdate { object, inline: inline.clone(), ..RecordUpdate::default() })
        };
        self.update_in_place(bucket, key, Arc::new(replace), self.coordinator.context().now()).await
    }

    /// Returns whether two writes of one key may reference the same extents. Sharing is not allowed
    /// in a sloppy-quorum bucket, regardless of the request's consistency level. It is also not
    /// allowed in a versioned bucket, which retains both writes.
    #[must_use]
    pub fn may_share_bytes(&self, bucket: &BucketRecord) -> bool {
        let bucket_level =
            self.registry.bucket_by_id(bucket.id).map_or(bucket.level, |now| now.level);
        !bucket_level.is_sloppy() && !bucket.level.is_sloppy() && !bucket.is_versioned()
    }
}
