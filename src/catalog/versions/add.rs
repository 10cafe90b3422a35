//! Creation of versions by PUTs, completions and delete markers. The new version becomes current,
//! and the previous version moves to its own row.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::OwnedMutexGuard;

use crate::changes::stamper::is_replicated;
use crate::error::CatalogError;
use crate::model::row_keys::{object_row, upload_row};
use crate::object_record::{PutReceipt, RecordUpdate, UpdateRecordFn};
use crate::rows::{
    ObjectRow, PendingVersion, StoredObject, UploadKind, UploadRow, UploadState, VersionContents,
    VersionLocation, VersionName, VersionRow, VersionState,
};
use crate::service::{Catalog, ReplicationParams, RowRead};
use quorate_base::causality::HybridTime;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{Monotonic, probe};
use quorate_base::types::{Key, UploadId, invariant};
use quorate_cluster::tables::ReadDetail;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::rows::{VersionUpdate, version_row};

/// The current version as it was read, which is about to move to its own row.
pub struct OutgoingVersion<'a> {
    /// The object record that holds the version.
    pub record: &'a ObjectRow,
    /// The version's name and state in that record.
    pub version_state: &'a VersionState,
    /// The inline data of the object record.
    pub inline: Bytes,
}

impl Catalog {
    /// Adds the result of `update` as the current version, and retains the previous version.
    ///
    /// # Errors
    /// Returns the error of `update`, [`CatalogError::Overtaken`] if the write keeps losing races,
    /// or an error if too few replicas respond.
    pub(crate) async fn add_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        update: Arc<UpdateRecordFn>,
        started_at: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        // The object in the origin of an import is the version that this one replaces.
        self.fetch_from_origin(bucket, key).await?;
        let clock = &self.coordinator.context().clock;
        let deadline = self.retry_deadline();
        let _key_guard = self.lock_key(bucket, key, deadline).await?;
        let salt = self.coordinator.context().entropy.next_u64();
        let mut bucket = bucket.clone();
        let mut pending =
            PendingVersion { salt, started_at, previous_order: 0, versioning: bucket.versioning };
        loop {
            pending.versioning = bucket.versioning;
            match self.try_to_add(&bucket, key, &update, &mut pending).await {
                Err(CatalogError::Overtaken) if clock.monotonic() < deadline => {
                    probe::sometimes("a new version loses a race with another");
                    self.back_off().await;
                }
                Err(CatalogError::BucketChanging) if clock.monotonic() < deadline => {
                    bucket = self.registry.refresh_bucket(&bucket).await?;
                }
                added => return added.map_err(CatalogError::after_deadline),
            }
        }
    }

    /// Acquires the node-local lock that serializes multi-step operations on a key.
    ///
    /// # Errors
    /// Returns [`CatalogError::SlowDown`] if the lock is not acquired by `deadline`. Nothing is
    /// changed.
    pub async fn lock_key(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        deadline: Monotonic,
    ) -> Result<OwnedMutexGuard<()>, CatalogError> {
        let (row, clock) = (object_row(bucket, key), &*self.coordinator.context().clock);
        let guard = self.key_locks.wait_until(&row, clock, deadline).await;
        guard.ok_or_else(|| CatalogError::SlowDown {
            reason: "timed out waiting for other requests on the same key".to_owned(),
        })
    }

    async fn try_to_add(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        update: &Arc<UpdateRecordFn>,
        pending: &mut PendingVersion,
    ) -> Result<PutReceipt, CatalogError> {
        let row = object_row(bucket, key);
        let RowRead { row: current, inline, .. } = self
            .read::<ObjectRow>(&row, ReplicationParams::of(bucket), ReadDetail::RecordAndBytes)
            .await?;
        let before = current.as_ref().and_then(VersionState::of);
        // Run the update function early, so that a write that would fail stores nothing.
        let new = update(current.as_ref(), &inline)?;
        if let Some(object) = &new.object
            && let Some(upload) = object.upload
            && (self.exists_as_noncurrent(bucket, key, object, before.as_ref()).await?
                // The version may have been created and then deleted. A gateway marks the upload as
                // completed before it permanently deletes that version.
                || self.is_marked_completed(bucket, key, upload, object).await?)
        {
            return Err(CatalogError::Superseded);
        }
        let mut retained = None;
        if let (Some(record), Some(version_state)) = (&current, &before)
            && pending.must_retain(version_state)
        {
            let outgoing = OutgoingVersion { record, version_state, inline };
            retained = self.store_version_row(bucket, key, outgoing, pending.started_at).await?;
            probe::crash_point("version stored, object record not replaced");
        }
        let mut version_state = VersionState::after(current.as_ref(), pending, retained);
        if let Some(expired) = current.as_ref().filter(|_| self.is_expiring())
            && (is_replicated(bucket)
                || expired.object.as_ref().is_some_and(StoredObject::is_replica))
        {
            version_state.rank_directly_above(expired);
        }
        pending.previous_order = version_state.name.order();
        let expected_write = current.map(|row| row.version.first_order());
        let update = Arc::clone(update);
        let (rule, context) = (bucket.lock.unwrap_or_default(), self.coordinator.context());
        let now = match rule.default {
            Some(_) if new.object.is_some() => {
                context.period_start().await.and_then(|_| context.agreed_time())?
            }
            _ => context.clock.wall(),
        };
        let successor = move |current: Option<&ObjectRow>, inline: &Bytes| {
            let mut new = update(current, inline)?;
            if let Some(object) = &mut new.object {
                object.lock = object.lock.under(&rule, now);
            }
            // Only the record that was read above has been checked and copied to a version row.
            let has_changed = current.map(|row| row.version.first_order()) != expected_write;
            if has_changed && !has_bug("swap-unstored") {
                return Err(CatalogError::Overtaken);
            }
            Ok(RecordUpdate { version_state: Some(version_state), ..new })
        };
        self.update_object_row(bucket, key, Arc::new(successor), pending.started_at).await
    }

    /// Copies the current version to its own row, unless that copy already exists. Returns the
    /// version's name, or `None` if the version was deleted.
    #[boxed]
    pub async fn store_version_row(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        OutgoingVersion { record, version_state, inline }: OutgoingVersion<'_>,
        started_at: HybridTime,
    ) -> Result<Option<VersionName>, CatalogError> {
        let is_in_record = version_state.location == VersionLocation::ObjectRecord;
        invariant!(is_in_record, "a version moves to its own row twice");
        let source = record.version.first_order();
        let retained = Some(VersionContents::of(record, version_state, inline));
        let update = move |row: Option<&VersionRow>| match row {
            Some(row) if row.source == source && row.stored.is_none() => {
                Err(CatalogError::NoSuchVersion)
            }
            Some(row) if row.source == source => Err(CatalogError::Superseded),
            Some(row) if row.source > source => Err(CatalogError::Overtaken),
            _ => Ok(VersionUpdate { source, stored: retained.clone() }),
        };
        let row = version_row(bucket, key, version_state.name);
        match self.update_version_row(bucket, &row, started_at, update).await {
            Ok(()) | Err(CatalogError::Superseded) => Ok(Some(version_state.name)),
            // A concurrent deletion has not updated the object record yet. The new version finishes
            // that deletion.
            Err(CatalogError::NoSuchVersion) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the upload is marked as completed with the same parts as `object`.
    async fn is_marked_completed(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        object: &StoredObject,
    ) -> Result<bool, CatalogError> {
        let row = upload_row(bucket, key, upload);
        let row = self
            .read::<UploadRow>(&row, ReplicationParams::of(bucket), ReadDetail::Record)
            .await?
            .row;
        let Some(UploadKind::Upload { state, .. }) = row.map(|row| row.kind) else {
            return Err(CatalogError::NoSuchUpload);
        };
        match state {
            UploadState::Completed { metadata: record, outcome_unknown: false, .. } => {
                match record.is_same_completion(object) {
                    true => Ok(true),
                    // The upload was completed with different parts, and that completion may have
                    // been acknowledged.
                    false => Err(CatalogError::NoSuchUpload),
                }
            }
            _ => Ok(false),
        }
    }

    /// Returns whether a completion's object already exists as a noncurrent version.
    async fn exists_as_noncurrent(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        object: &StoredObject,
        version_state: Option<&VersionState>,
    ) -> Result<bool, CatalogError> {
        let Some(version_state) = version_state.filter(|version_state| version_state.has_others)
        else {
            return Ok(false);
        };
        Ok(self.version_row_of_completion(bucket, key, object, version_state).await?.is_some())
    }
}
