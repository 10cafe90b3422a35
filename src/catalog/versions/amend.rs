//! Metadata updates of a single version: its tags, access control list and locks. The version's
//! data and modification time do not change.

use std::sync::Arc;

use bytes::Bytes;

use crate::change_recorder::Effect;
use crate::error::CatalogError;
use crate::model::locks::ObjectLock;
use crate::model::records::ObjectSettings;
use crate::object_record::{PutReceipt, RecordUpdate};
use crate::rows::{
    ObjectRow, StoredObject, VersionContents, VersionId, VersionLocation, VersionName, VersionRow,
    VersionState,
};
use crate::service::Catalog;
use quorate_base::causality::HybridTime;
use quorate_base::env::probe;
use quorate_base::types::Key;
use quorate_cluster::tables::ReadDetail;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageClass;

use super::rows::{VersionChange, VersionUpdate};

/// A function that computes an updated object from the current object.
pub(crate) type UpdateObjectFn =
    dyn Fn(&StoredObject) -> Result<StoredObject, CatalogError> + Send + Sync;

/// A function that computes a version's new lock from its settings and its current lock.
pub type ChangeLock =
    dyn Fn(&ObjectSettings, ObjectLock) -> Result<ObjectLock, CatalogError> + Send + Sync;

impl Catalog {
    /// Updates the metadata of the given version, or of the current version, in a versioned bucket.
    /// `started_at` is the start time of the request.
    ///
    /// # Errors
    /// Returns the errors of [`Catalog::head_object`] and of `change`, or an error if too few
    /// replicas respond.
    pub(crate) async fn change_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
        change: Arc<UpdateObjectFn>,
        started_at: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        self.fetch_from_origin(bucket, key).await?;
        let clock = &self.coordinator.context().clock;
        let deadline = self.retry_deadline();
        let mut bucket = bucket.clone();
        loop {
            match self.try_to_amend(&bucket, key, version, (&change, started_at)).await {
                Err(CatalogError::Overtaken) if clock.monotonic() < deadline => {
                    probe::sometimes("a version update loses a race");
                    self.back_off().await;
                }
                Err(CatalogError::BucketChanging) if clock.monotonic() < deadline => {
                    bucket = self.registry.refresh_bucket(&bucket).await?;
                }
                changed => return changed.map_err(|it| it.after_deadline().without_condition()),
            }
        }
    }

    /// Updates a version's object lock in a Paxos round on that version's record.
    ///
    /// # Errors
    /// Returns the errors of [`Catalog::head_object`] and of `change`, or an error if too few
    /// replicas respond.
    #[boxed]
    pub async fn change_lock(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
        change: Arc<ChangeLock>,
    ) -> Result<PutReceipt, CatalogError> {
        let change = move |object: &StoredObject| {
            Ok(StoredObject { lock: change(&object.settings, object.lock)?, ..object.clone() })
        };
        self.change_version(
            bucket,
            key,
            version,
            Arc::new(change),
            self.coordinator.context().now(),
        )
        .await
    }

    async fn try_to_amend(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        requested: Option<VersionId>,
        (change, started_at): (&Arc<UpdateObjectFn>, HybridTime),
    ) -> Result<PutReceipt, CatalogError> {
        // This lookup also finishes an interrupted deletion.
        let found = self.find_version(bucket, key, requested, ReadDetail::Record).await?;
        let current =
            self.read_object_row(bucket, key).await?.row.ok_or(CatalogError::Overtaken)?;
        let version_state = VersionState::of(&current).ok_or(CatalogError::Overtaken)?;
        let record = found.to_record(key);
        let name = match record.version {
            Some(id) => version_state.resolve(id).ok_or(CatalogError::Overtaken)?,
            None => version_state.name,
        };
        if name == version_state.name && version_state.location == VersionLocation::ObjectRecord {
            return self.amend_object_row(bucket, key, name, (change, started_at)).await;
        }
        if name == version_state.name
            && let Ok(class) = change(&found.object).map(|object| object.class)
            && class != found.object.class
        {
            // The row changes last, so a transition that is interrupted here is still due.
            Box::pin(self.set_listed_class(bucket, key, name, class)).await?;
        }
        let version = VersionChange { key, name, record: &current, deleted: None };
        self.amend_version_row(bucket, version, (change, started_at)).await?;
        Ok(PutReceipt { head: record, served: found.served })
    }

    /// Sets the class that listings show for the current version `name`, which is in its own row.
    async fn set_listed_class(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        name: VersionName,
        class: StorageClass,
    ) -> Result<(), CatalogError> {
        let update = move |current: Option<&ObjectRow>, inline: &Bytes| {
            let mut update = RecordUpdate::unchanged(current, inline);
            let is_current = update.version_state.is_some_and(|state| state.name == name);
            update.object.as_mut().filter(|_| is_current).ok_or(CatalogError::Overtaken)?.class =
                class;
            Ok(RecordUpdate { effect: Effect::RecordedElsewhere(0), ..update })
        };
        let started_at = self.coordinator.context().now();
        self.update_object_row(bucket, key, Arc::new(update), started_at).await.map(drop)
    }

    async fn amend_object_row(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        name: VersionName,
        (change, started_at): (&Arc<UpdateObjectFn>, HybridTime),
    ) -> Result<PutReceipt, CatalogError> {
        let change = Arc::clone(change);
        let update = move |current: Option<&ObjectRow>, inline: &Bytes| {
            let current = current.ok_or(CatalogError::Overtaken)?;
            let version_state =
                VersionState::of(current).filter(|version_state| version_state.name == name);
            let version_state = version_state
                .filter(|version_state| version_state.location == VersionLocation::ObjectRecord);
            let version_state = version_state.ok_or(CatalogError::Overtaken)?;
            let object = change(current.object.as_ref().ok_or(CatalogError::Overtaken)?)?;
            let (written, version_state) = (Some(current.written()), Some(version_state));
            Ok(RecordUpdate { written, version_state, ..RecordUpdate::of_metadata(object, inline) })
        };
        self.update_object_row(bucket, key, Arc::new(update), started_at).await
    }

    async fn amend_version_row(
        &self,
        bucket: &BucketRecord,
        version: VersionChange<'_>,
        (change, started_at): (&Arc<UpdateObjectFn>, HybridTime),
    ) -> Result<(), CatalogError> {
        let change = Arc::clone(change);
        let update = move |row: Option<&VersionRow>| {
            let stored = row.and_then(|row| Some((row.source, row.stored.as_ref()?)));
            let (source, stored) = stored.ok_or(CatalogError::NoSuchVersion)?;
            let object = change(stored.object.as_ref().ok_or(CatalogError::NoSuchVersion)?)?;
            let stored = VersionContents { object: Some(object), ..stored.clone() };
            Ok(VersionUpdate { source, stored: Some(stored) })
        };
        self.change_version_row(bucket, version, started_at, Arc::new(update)).await
    }
}
