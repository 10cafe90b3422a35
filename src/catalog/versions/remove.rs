//! Permanent deletion of a single version.

use std::sync::Arc;

use bytes::Bytes;

use crate::catalog::condition::WriteCondition;
use crate::catalog::error::CatalogError;
use crate::catalog::head::NewHead;
use crate::catalog::keys::{object_name, object_row, upload_row};
use crate::catalog::locks::Bypass;
use crate::catalog::rows::{
    KeptVersion, Lineup, ObjectRow, Place, UploadKind, UploadRow, UploadState, VersionId,
    VersionName, VersionRow, repeated,
};
use crate::catalog::service::{Catalog, Copies};
use crate::causality::HybridTime;
use crate::directory::BucketRecord;
use crate::directory::settings::lifecycle::Rank;
use crate::env::mutation::{Mutation, is_planted};
use crate::env::{UnixMillis, probe};
use crate::replication::{ReadDetail, ServiceLevel, VersionOrder};
use crate::types::{Key, UploadId};

use super::cursor::VersionCursor;
use super::rows::{NewVersion, version_row};

/// The result of a deletion.
#[derive(Clone, Copy, Debug)]
pub struct Removal {
    /// The version that was deleted, or the delete marker that was created.
    pub version: Option<VersionId>,
    /// Whether `version` is a delete marker.
    pub is_marker: bool,
    /// The consistency level that the deletion achieved.
    pub served: ServiceLevel,
}

/// A request to delete an object or one of its versions.
#[derive(Clone, Debug, Default)]
pub struct Deletion {
    /// The version to delete permanently. If `None`, the current object is deleted, which adds a
    /// delete marker in a versioned bucket.
    pub version: Option<VersionId>,
    /// The precondition on the object.
    pub condition: WriteCondition,
    /// The retention mode that the request bypasses.
    pub bypass: Bypass,
    /// The expected name and rank of the version. Since the caller listed it, another version may
    /// have become `null`, or a noncurrent version may have become current.
    pub seen: Option<(VersionName, Rank)>,
}

impl Deletion {
    fn judge(&self, kept: &KeptVersion, now: UnixMillis) -> Result<(), CatalogError> {
        let object = kept.object.as_ref();
        object.map_or(Ok(()), |object| object.lock.allow_deletion(self.bypass, now))?;
        self.condition.judge_version(object, kept.written)
    }
}

/// The parameters for writing a tombstone to a version's row.
struct Burial<'a> {
    name: VersionName,
    /// The write of the object record that still holds the version, if any. The tombstone applies
    /// only to that write.
    in_head: Option<VersionOrder>,
    deletion: &'a Deletion,
}

impl Catalog {
    /// Permanently deletes one version. A missing version counts as already deleted.
    ///
    /// # Errors
    /// Returns [`CatalogError::Locked`], [`CatalogError::ConditionFailed`], or an error if too few
    /// replicas respond.
    pub(in crate::catalog) async fn remove_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: VersionId,
        deletion: Deletion,
    ) -> Result<Removal, CatalogError> {
        let clock = &self.coordinator.site().clock;
        let until = self.patience_ends();
        let _turn = self.turn(bucket, key, until).await?;
        let mut bucket = bucket.clone();
        loop {
            match self.try_to_remove(&bucket, key, version, &deletion).await {
                Err(CatalogError::Overtaken) if clock.monotonic() < until => {
                    probe::sometimes("a version deletion loses a race");
                    self.pause_after_overtaking().await;
                }
                Err(CatalogError::BucketChanging) if clock.monotonic() < until => {
                    let fresh = self.directory.refreshed(&bucket).await;
                    let fresh = fresh.map_err(CatalogError::from);
                    // The version may already have been deleted.
                    bucket = fresh.map_err(CatalogError::after_a_durable_step)?;
                }
                removed => {
                    return removed.map_err(|error| match error {
                        CatalogError::BucketChanging => error.after_a_durable_step(),
                        _ if deletion.condition.is_always() => error.without_condition(),
                        _ => error,
                    });
                }
            }
        }
    }

    /// Returns the time against which retention periods are checked. Until another member's clock
    /// is known, it returns zero so that no retention expires, because this node's clock may be
    /// ahead.
    ///
    /// # Errors
    /// Returns an error if the cluster has no layout yet.
    pub(crate) fn time_for_locks(&self) -> Result<UnixMillis, CatalogError> {
        let site = self.coordinator.site();
        let is_alone = self.coordinator.layout()?.members().len() < 2;
        let is_known = is_alone || site.clocks.is_heard(site.clock.monotonic());
        let is_believed = is_known || is_planted(Mutation::BelieveOwnClock);
        Ok(if is_believed { site.time_of_day() } else { UnixMillis(0) })
    }

    async fn try_to_remove(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: VersionId,
        deletion: &Deletion,
    ) -> Result<Removal, CatalogError> {
        let begun = self.coordinator.site().now();
        let read = self.read_head(bucket, key).await?;
        let told = Some(version).filter(|_| bucket.is_versioned());
        let absent = Removal { version: told, is_marker: false, served: read.served };
        let lineup = read.row.as_ref().and_then(Lineup::of);
        let named = lineup.and_then(|lineup| lineup.named(version));
        let (Some(standing), Some(lineup), Some(name)) = (read.row, lineup, named) else {
            return Ok(absent);
        };
        if let Some((seen, rank)) = deletion.seen
            && !(name == seen && self.has_rank(bucket, key, (&lineup, name), rank).await?)
        {
            return Err(CatalogError::ConditionFailed);
        }
        let is_in_head = name == lineup.name && lineup.place == Place::Head;
        let in_head = is_in_head.then(|| standing.version.first_order());
        let kept = if is_in_head {
            let kept = KeptVersion::of(&standing, &lineup, Bytes::new());
            deletion.judge(&kept, self.time_for_locks()?)?;
            Some(kept)
        } else {
            let kept = self.kept_version(bucket, &version_row(bucket, key, name)).await?;
            kept.filter(|kept| lineup.has(name, kept))
        };
        let Some(kept) = kept else {
            // The gateway that deleted the version may have crashed before it updated the object
            // record.
            self.end_deletion_of_current(bucket, key).await?;
            return Ok(absent);
        };
        if let Some(upload) = kept.object.as_ref().and_then(|object| object.upload) {
            // Mark the upload first, so that a retried completion cannot recreate the deleted
            // version.
            self.close_completed(bucket, key, upload, &kept).await?;
        }
        self.bury_version(bucket, key, Burial { name, in_head, deletion }, begun).await?;
        probe::crash_point("version deleted, object record not checked");
        match self.end_deletion_of_current(bucket, key).await {
            // The caller retries the remaining steps with the current bucket record.
            Err(error @ CatalogError::BucketChanging) => return Err(error),
            ended => ended.map_err(CatalogError::after_a_durable_step)?,
        }
        if is_in_head {
            let stands = self.still_stands(bucket, key, name).await;
            if stands.map_err(CatalogError::after_a_durable_step)? {
                return Err(CatalogError::Overtaken);
            }
        }
        Ok(Removal { is_marker: kept.object.is_none(), ..absent })
    }

    /// Returns whether the version `name` still has `rank`.
    async fn has_rank(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        (lineup, name): (&Lineup, VersionName),
        rank: Rank,
    ) -> Result<bool, CatalogError> {
        let is_current = name == lineup.name;
        Ok(match rank {
            Rank::Current => is_current,
            Rank::Noncurrent { .. } => !is_current,
            Rank::LoneMarker => is_current && self.newest_row(bucket, key, lineup).await?.is_none(),
        })
    }

    /// Returns whether a version survived its tombstone. That happens if its tags or locks were
    /// changed concurrently, because the tombstone applies only to the earlier write. A newer
    /// version may also have moved it to its own row since.
    async fn still_stands(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        name: VersionName,
    ) -> Result<bool, CatalogError> {
        let head = self.read_head(bucket, key).await?.row;
        let lineup = head.as_ref().and_then(Lineup::of);
        if lineup.is_some_and(|lineup| lineup.name == name && lineup.place == Place::Head) {
            return Ok(true);
        }
        // A version is copied to its row before it leaves the object record.
        Ok(self.kept_version(bucket, &version_row(bucket, key, name)).await?.is_some())
    }

    /// Marks a version's upload as completed, in case the completing gateway crashed before doing
    /// so.
    async fn close_completed(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        kept: &KeptVersion,
    ) -> Result<(), CatalogError> {
        let row = upload_row(bucket, key, upload);
        let found = self.read::<UploadRow>(&row, Copies::of(bucket), ReadDetail::Record).await?.row;
        let (Some(UploadKind::Upload { initiated, object, state }), Some(made)) =
            (found.map(|row| row.kind), &kept.object)
        else {
            return Ok(());
        };
        if !matches!(state, UploadState::Open | UploadState::Completing { .. }) {
            return Ok(());
        }
        let modified = UnixMillis(kept.written.millis());
        let state =
            UploadState::Completed { head: Box::new(made.clone()), modified, overtaken: false };
        let kind = UploadKind::Upload { initiated, object, state };
        let make = |bucket: &BucketRecord| UploadRow::new(bucket, kind.clone());
        let begun = self.coordinator.site().now();
        self.write_current(bucket, &row, make, &Bytes::new(), begun).await.map(drop)
    }

    async fn bury_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        Burial { name, in_head, deletion }: Burial<'_>,
        begun: HybridTime,
    ) -> Result<(), CatalogError> {
        let (deletion, now) = (deletion.clone(), self.time_for_locks()?);
        let make = move |row: Option<&VersionRow>| {
            let judged = |row: &VersionRow| match &row.kept {
                Some(_) if is_planted(Mutation::LockUnasked) => Ok(()),
                Some(kept) => deletion.judge(kept, now),
                None => Err(CatalogError::Superseded),
            };
            match (in_head, row) {
                (Some(order), Some(row)) if row.source > order => Err(CatalogError::Overtaken),
                (Some(order), Some(row)) if row.source == order => {
                    judged(row).map(|()| NewVersion { source: order, kept: None })
                }
                (Some(order), _) => Ok(NewVersion { source: order, kept: None }),
                (None, Some(row)) => {
                    judged(row).map(|()| NewVersion { source: row.source, kept: None })
                }
                (None, None) => Err(CatalogError::Superseded),
            }
        };
        match self.decide_version(bucket, &version_row(bucket, key, name), begun, make).await {
            // The version was already deleted.
            Err(CatalogError::Superseded) => Ok(()),
            buried => buried,
        }
    }

    /// Promotes the newest remaining version if the current version has been deleted.
    pub(super) async fn end_deletion_of_current(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<(), CatalogError> {
        let until = self.patience_ends();
        loop {
            match self.try_to_end_deletion(bucket, key).await {
                Err(CatalogError::Overtaken)
                    if self.coordinator.site().clock.monotonic() < until => {}
                ended => return ended,
            }
        }
    }

    async fn try_to_end_deletion(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<(), CatalogError> {
        let begun = self.coordinator.site().now();
        let standing = self.read_head(bucket, key).await?.row;
        let lineup = standing.as_ref().and_then(Lineup::of);
        let (Some(standing), Some(lineup)) = (standing, lineup) else { return Ok(()) };
        let row = version_row(bucket, key, lineup.name);
        let current =
            self.read::<VersionRow>(&row, Copies::of(bucket), ReadDetail::Record).await?.row;
        let seen = standing.version.first_order();
        let is_deleted = match (lineup.place, &current) {
            (Place::Row, current) => current.as_ref().is_none_or(|row| row.kept.is_none()),
            (Place::Head, Some(row)) => row.kept.is_none() && row.source == seen,
            (Place::Head, None) => false,
        };
        if !is_deleted {
            return Ok(());
        }
        let next = self.newest_row(bucket, key, &lineup).await?;
        let new = next.map_or_else(NewHead::default, |(name, kept)| NewHead {
            object: kept.object.as_ref().map(repeated),
            written: Some(kept.written),
            lineup: Some(lineup.back_to(name, &kept)),
            ..NewHead::default()
        });
        let make = move |standing: Option<&ObjectRow>, _: &Bytes| match standing
            .map(|row| row.version.first_order())
            == Some(seen)
        {
            true => Ok(new.clone()),
            false => Err(CatalogError::Overtaken),
        };
        self.decide_head(bucket, key, Arc::new(make), begun).await?;
        probe::sometimes("an older version becomes current again");
        Ok(())
    }

    async fn newest_row(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        lineup: &Lineup,
    ) -> Result<Option<(VersionName, KeptVersion)>, CatalogError> {
        let object = object_name(&object_row(bucket, key));
        let mut rows = VersionCursor::of_key(&object, Copies::of(bucket));
        while let Some((name, row)) = rows.next_of(&self.coordinator, &object.sort).await? {
            let kept = row.kept.filter(|kept| lineup.has(name, kept) && name != lineup.name);
            if let Some(kept) = kept {
                return Ok(Some((name, kept)));
            }
        }
        Ok(None)
    }
}
