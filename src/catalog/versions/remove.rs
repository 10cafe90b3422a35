//! Permanent deletion of a single version.

use std::sync::Arc;

use bytes::Bytes;

use crate::change_recorder::Effect;
use crate::error::CatalogError;
use crate::model::condition::WriteCondition;
use crate::model::locks::Bypass;
use crate::model::row_keys::{object_name, object_row, upload_row};
use crate::object_record::RecordUpdate;
use crate::origin::history::is_migrating;
use crate::rows::{
    ObjectRow, StoredObject, UploadKind, UploadRow, UploadState, VersionContents, VersionId,
    VersionLocation, VersionName, VersionRow, VersionState, Withdrawal, without_data,
};
use crate::service::{Catalog, ReplicationParams};
use quorate_base::causality::HybridTime;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{UnixMillis, probe};
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::{ReadDetail, ServiceLevel, VersionOrder};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::lifecycle::VersionPosition;
use quorate_registry::settings::{ChangeSource, Purpose};

use super::cursor::VersionCursor;
use super::rows::{VersionChange, VersionUpdate, version_row};

/// The result of a deletion.
#[derive(Clone, Copy, Debug)]
pub struct DeletionResult {
    /// The version that was deleted, or the delete marker that was created.
    pub version: Option<VersionId>,
    /// Whether `version` is a delete marker.
    pub is_marker: bool,
    /// The consistency level that the deletion achieved.
    pub served: ServiceLevel,
}

/// A request to delete an object or one of its versions.
#[derive(Clone, Debug, Default)]
pub struct DeletionRequest {
    /// The version to delete permanently. If `None`, the current object is deleted, which adds a
    /// delete marker in a versioned bucket.
    pub version: Option<VersionId>,
    /// The precondition on the object.
    pub condition: WriteCondition,
    /// The retention mode that the request bypasses.
    pub bypass: Bypass,
    /// The expected name and position of the version. After the caller listed the version, another
    /// version may have become `null`, or a noncurrent version may have become current.
    pub seen: Option<(VersionName, VersionPosition)>,
}

impl DeletionRequest {
    pub(super) fn check_allowed(
        &self,
        stored: &VersionContents,
        now: UnixMillis,
    ) -> Result<(), CatalogError> {
        let object = stored.object.as_ref();
        object.map_or(Ok(()), |object| object.lock.check_deletion(self.bypass, now))?;
        self.condition.evaluate_version(object, stored.written)
    }
}

/// The order in which the versions of a key become current. The greatest one comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Precedence {
    /// Whether the version is not withdrawn.
    is_live: bool,
    withdrawal: Option<Withdrawal>,
    name: VersionName,
}

impl Precedence {
    const fn of(name: VersionName, withdrawal: Option<Withdrawal>) -> Self {
        Self { is_live: withdrawal.is_none(), withdrawal, name }
    }
}

/// The parameters for writing a tombstone to a version's row.
struct VersionTombstone<'a> {
    version: VersionChange<'a>,
    /// The write of the object record that still holds the version, if any. The tombstone applies
    /// only to that write.
    record_write: Option<VersionOrder>,
    deletion: &'a DeletionRequest,
}

impl Catalog {
    /// Permanently deletes one version. A missing version counts as already deleted.
    ///
    /// # Errors
    /// Returns [`CatalogError::Locked`], [`CatalogError::ConditionFailed`], or an error if too few
    /// replicas respond.
    pub(crate) async fn remove_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        mut version: VersionId,
        deletion: DeletionRequest,
    ) -> Result<DeletionResult, CatalogError> {
        if version == VersionId::Null || is_migrating(bucket) {
            self.fetch_from_origin(bucket, key).await?;
        }
        if version.is_unresolved() {
            version = self.resolve_foreign((bucket, key), version).await?;
        }
        let clock = &self.coordinator.context().clock;
        let deadline = self.retry_deadline();
        let _key_guard = self.lock_key(bucket, key, deadline).await?;
        let mut bucket = bucket.clone();
        loop {
            match self.try_to_remove(&bucket, key, version, &deletion).await {
                Err(CatalogError::Overtaken) if clock.monotonic() < deadline => {
                    probe::sometimes("a version deletion loses a race");
                    self.back_off().await;
                }
                Err(CatalogError::BucketChanging) if clock.monotonic() < deadline => {
                    let fresh = self.registry.refresh_bucket(&bucket).await;
                    let fresh = fresh.map_err(CatalogError::from);
                    // The version may already have been deleted.
                    bucket = fresh.map_err(CatalogError::after_durable_step)?;
                }
                removed => {
                    return removed.map_err(|error| match error {
                        CatalogError::BucketChanging => error.after_durable_step(),
                        _ if deletion.condition.is_always() => error.without_condition(),
                        _ => error,
                    });
                }
            }
        }
    }

    /// Returns the time against which retention periods are checked. It is zero while the time is
    /// not confirmed, so that no retention expires.
    ///
    /// # Errors
    /// Returns an error if the cluster has no layout yet.
    pub fn time_for_locks(&self) -> Result<UnixMillis, CatalogError> {
        self.coordinator.layout()?;
        Ok(self.coordinator.context().confirmed_time().get())
    }

    async fn try_to_remove(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: VersionId,
        deletion: &DeletionRequest,
    ) -> Result<DeletionResult, CatalogError> {
        let started_at = self.coordinator.context().now();
        let read = self.read_object_row(bucket, key).await?;
        let reported_version = Some(version).filter(|_| bucket.is_versioned());
        let absent =
            DeletionResult { version: reported_version, is_marker: false, served: read.served };
        let record = read.row.as_ref();
        let remove_absent =
            || Box::pin(self.remove_absent(bucket, (key, version), record, deletion));
        let version_state = record.and_then(VersionState::of);
        let named = version_state.and_then(|version_state| version_state.resolve(version));
        let (Some(current_record), Some(version_state), Some(name)) =
            (record, version_state, named)
        else {
            return remove_absent().await.map(|()| absent);
        };
        if let Some((seen, rank)) = deletion.seen
            && !(name == seen && self.has_rank(bucket, key, (&version_state, name), rank).await?)
        {
            return Err(CatalogError::ConditionFailed);
        }
        self.check_not_pending(bucket, current_record, version)?;
        let is_in_record =
            name == version_state.name && version_state.location == VersionLocation::ObjectRecord;
        let record_write = is_in_record.then(|| current_record.version.first_order());
        let stored = if is_in_record {
            let stored = VersionContents::of(current_record, &version_state, Bytes::new());
            deletion.check_allowed(&stored, self.time_for_locks()?)?;
            Some(stored)
        } else {
            let stored = self.read_version_row(bucket, &version_row(bucket, key, name)).await?;
            stored.filter(|stored| version_state.is_valid_row(name, stored))
        };
        let Some(stored) = stored else {
            // The gateway that deleted the version may have crashed before it updated the object
            // record.
            self.finish_current_deletion(bucket, key).await?;
            return remove_absent().await.map(|()| absent);
        };
        if version.is_alias_for(stored.tail) {
            return Ok(absent);
        }
        if let Some(object) = &stored.object
            && let Some(upload) = object.upload
        {
            // Mark the upload as completed first, so that a retried completion cannot recreate the
            // deleted version.
            self.mark_upload_completed(bucket, key, upload, (object, stored.written)).await?;
        }
        let deleted = stored.object.as_ref();
        let change = VersionChange { key, name, record: current_record, deleted };
        let tombstone = VersionTombstone { version: change, record_write, deletion };
        self.write_version_tombstone(bucket, tombstone, started_at).await?;
        probe::crash_point("version deleted, object record not checked");
        match self.finish_current_deletion(bucket, key).await {
            // The caller retries the remaining steps with the current bucket record.
            Err(error @ CatalogError::BucketChanging) => return Err(error),
            result => result.map_err(CatalogError::after_durable_step)?,
        }
        if is_in_record {
            let exists = self.still_exists(bucket, key, name).await;
            if exists.map_err(CatalogError::after_durable_step)? {
                return Err(CatalogError::Overtaken);
            }
        }
        Ok(DeletionResult { is_marker: stored.object.is_none(), ..absent })
    }

    /// Prevents a lifecycle rule from deleting a version that has not been replicated yet.
    fn check_not_pending(
        &self,
        bucket: &BucketRecord,
        record: &ObjectRow,
        version: VersionId,
    ) -> Result<(), CatalogError> {
        let is_expiry =
            self.context.as_ref().is_some_and(|it| it.source == ChangeSource::Lifecycle);
        let Some(outbox) = record.outbox.as_ref().filter(|_| is_expiry) else { return Ok(()) };
        let mut replications = bucket.settings.subscriptions.of(Purpose::Replication);
        match replications.any(|it| outbox.is_pending(it.id, Some(version))) {
            true => Err(CatalogError::ConditionFailed),
            false => Ok(()),
        }
    }

    /// Returns whether the version `name` still has the position `rank`.
    async fn has_rank(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        (version_state, name): (&VersionState, VersionName),
        rank: VersionPosition,
    ) -> Result<bool, CatalogError> {
        let is_current = name == version_state.name;
        Ok(match rank {
            VersionPosition::Current => is_current,
            VersionPosition::Noncurrent { .. } => !is_current,
            VersionPosition::LoneMarker => {
                is_current && self.next_current(bucket, key, version_state).await?.is_none()
            }
        })
    }

    /// Returns whether a version survived its tombstone. That happens if its tags or locks were
    /// changed concurrently, because the tombstone applies only to the earlier write. A newer write
    /// may also have moved the surviving version to its own row in the meantime.
    #[boxed]
    pub async fn still_exists(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        name: VersionName,
    ) -> Result<bool, CatalogError> {
        let object_row = self.read_object_row(bucket, key).await?.row;
        let version_state = object_row.as_ref().and_then(VersionState::of);
        if version_state.is_some_and(|version_state| {
            version_state.name == name && version_state.location == VersionLocation::ObjectRecord
        }) {
            return Ok(true);
        }
        // A version is copied to its row before it leaves the object record.
        Ok(self.read_version_row(bucket, &version_row(bucket, key, name)).await?.is_some())
    }

    /// Marks an object's upload as completed, in case the completing gateway crashed before doing
    /// so.
    #[boxed]
    pub async fn mark_upload_completed(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        (completed, written): (&StoredObject, HybridTime),
    ) -> Result<(), CatalogError> {
        let row = upload_row(bucket, key, upload);
        let found = self
            .read::<UploadRow>(&row, ReplicationParams::of(bucket), ReadDetail::Record)
            .await?
            .row;
        let Some(UploadKind::Upload { initiated, object, state }) = found.map(|row| row.kind)
        else {
            return Ok(());
        };
        if !matches!(state, UploadState::Open | UploadState::Completing { .. }) {
            return Ok(());
        }
        let modified = UnixMillis(written.millis());
        let state = UploadState::Completed {
            metadata: Box::new(completed.clone()),
            modified,
            outcome_unknown: false,
        };
        let kind = UploadKind::Upload { initiated, object, state };
        let build = |bucket: &BucketRecord| UploadRow::new(bucket, kind.clone());
        let started_at = self.coordinator.context().now();
        self.write_current(bucket, &row, build, &Bytes::new(), started_at).await.map(drop)
    }

    async fn write_version_tombstone(
        &self,
        bucket: &BucketRecord,
        VersionTombstone { version, record_write, deletion }: VersionTombstone<'_>,
        started_at: HybridTime,
    ) -> Result<(), CatalogError> {
        let (deletion, now) = (deletion.clone(), self.time_for_locks()?);
        let update = move |row: Option<&VersionRow>| {
            let check_row = |row: &VersionRow| match &row.stored {
                Some(_) if has_bug("lock-unasked") => Ok(()),
                Some(stored) => deletion.check_allowed(stored, now),
                None => Err(CatalogError::Superseded),
            };
            match (record_write, row) {
                (Some(order), Some(row)) if row.source > order => Err(CatalogError::Overtaken),
                (Some(order), Some(row)) if row.source == order => {
                    check_row(row).map(|()| VersionUpdate { source: order, stored: None })
                }
                (Some(order), _) => Ok(VersionUpdate { source: order, stored: None }),
                (None, Some(row)) => {
                    check_row(row).map(|()| VersionUpdate { source: row.source, stored: None })
                }
                (None, None) => Err(CatalogError::Superseded),
            }
        };
        match self.change_version_row(bucket, version, started_at, Arc::new(update)).await {
            // The version was already deleted.
            Err(CatalogError::Superseded) => Ok(()),
            result => result,
        }
    }

    /// Promotes the newest remaining version if the current version has been deleted or withdrawn.
    #[boxed]
    pub async fn finish_current_deletion(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<(), CatalogError> {
        let deadline = self.retry_deadline();
        loop {
            match self.try_finish_current_deletion(bucket, key).await {
                Err(CatalogError::Overtaken)
                    if self.coordinator.context().clock.monotonic() < deadline => {}
                result => return result,
            }
        }
    }

    async fn try_finish_current_deletion(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<(), CatalogError> {
        let started_at = self.coordinator.context().now();
        let current_record = self.read_object_row(bucket, key).await?.row;
        let version_state = current_record.as_ref().and_then(VersionState::of);
        let (Some(current_record), Some(version_state)) = (current_record, version_state) else {
            return Ok(());
        };
        let row = version_row(bucket, key, version_state.name);
        let current = self.read_row_of_version(bucket, &row).await?;
        let seen = current_record.version.first_order();
        let is_deleted = match (version_state.location, &current) {
            (VersionLocation::OwnRow, current) => {
                current.as_ref().is_none_or(|row| row.stored.is_none())
            }
            (VersionLocation::ObjectRecord, Some(row)) => {
                row.stored.is_none() && row.source == seen
            }
            (VersionLocation::ObjectRecord, None) => false,
        };
        let withdrawal = current.as_ref().and_then(VersionRow::withdrawal);
        let is_withdrawn =
            withdrawal.is_some() && version_state.location == VersionLocation::OwnRow;
        if !is_deleted && !is_withdrawn {
            return Ok(());
        }
        let rank = Precedence::of(version_state.name, withdrawal);
        let retained_null = version_state.null().filter(|_| !is_deleted);
        let noncurrent_null = retained_null.or(version_state.noncurrent_null);
        let before = VersionState { noncurrent_null, ..version_state };
        let new = match self.next_current(bucket, key, &version_state).await? {
            Some((next, stored)) if is_deleted || next > rank => RecordUpdate {
                object: stored.object.as_ref().map(without_data),
                written: Some(stored.written),
                version_state: Some(before.reverted_to(next.name, &stored)),
                ..RecordUpdate::default()
            },
            None if is_deleted => RecordUpdate::default(),
            _ => return Ok(()),
        };
        // The version's row records the deletion. Later writes must get a greater sequencer.
        let sequencer = current.and_then(|row| row.outbox).map_or(0, |outbox| outbox.sequencer);
        let new = RecordUpdate { effect: Effect::RecordedElsewhere(sequencer), ..new };
        let update = move |current_record: Option<&ObjectRow>, _: &Bytes| match current_record
            .map(|row| row.version.first_order())
            == Some(seen)
        {
            true => Ok(new.clone()),
            false => Err(CatalogError::Overtaken),
        };
        self.update_object_row(bucket, key, Arc::new(update), started_at).await?;
        probe::sometimes("an older version becomes current again");
        Ok(())
    }

    /// Returns the version that would follow the current one. It skips a row that was received but not
    /// linked, because only the link tells the other sites about that row.
    async fn next_current(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version_state: &VersionState,
    ) -> Result<Option<(Precedence, VersionContents)>, CatalogError> {
        let object = object_name(&object_row(bucket, key));
        let mut rows = VersionCursor::of_key(&object, ReplicationParams::of(bucket));
        let mut best: Option<(Precedence, VersionContents)> = None;
        while let Some((name, row)) = rows.next_of(&self.coordinator, &object.sort).await? {
            let rank = Precedence::of(name, row.withdrawal());
            let is_linked =
                name < version_state.name || (name > version_state.name && !rank.is_live);
            let stored = row.stored.filter(|it| is_linked && version_state.is_valid_row(name, it));
            let Some(stored) = stored else { continue };
            if rank.is_live {
                return Ok(Some((rank, stored)));
            }
            best = best.filter(|(other, _)| *other > rank).or(Some((rank, stored)));
        }
        Ok(best)
    }
}
