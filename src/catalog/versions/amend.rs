//! Metadata updates of a single version: its tags, access control list and locks. The version's
//! data and modification time do not change.

use std::sync::Arc;

use bytes::Bytes;

use crate::catalog::error::CatalogError;
use crate::catalog::head::{NewHead, PutReceipt};
use crate::catalog::locks::ObjectLock;
use crate::catalog::records::ObjectSettings;
use crate::catalog::rows::{
    KeptVersion, Lineup, LiveObject, ObjectRow, Place, VersionId, VersionName, VersionRow,
};
use crate::catalog::service::Catalog;
use crate::causality::HybridTime;
use crate::directory::BucketRecord;
use crate::env::probe;
use crate::replication::ReadDetail;
use crate::types::Key;

use super::rows::{NewVersion, version_row};

/// A function that computes an updated object from the current object.
pub(in crate::catalog) type ChangeObject =
    dyn Fn(&LiveObject) -> Result<LiveObject, CatalogError> + Send + Sync;

/// A function that computes a version's new lock from its settings and its current lock.
pub type ChangeLock =
    dyn Fn(&ObjectSettings, ObjectLock) -> Result<ObjectLock, CatalogError> + Send + Sync;

impl Catalog {
    /// Updates the metadata of the given version, or of the current version, in a versioned bucket.
    /// `begun` is the start time of the request.
    ///
    /// # Errors
    /// Returns the errors of [`Catalog::head_object`] and of `change`, or an error if too few
    /// replicas respond.
    pub(in crate::catalog) async fn change_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
        change: Arc<ChangeObject>,
        begun: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        let clock = &self.coordinator.site().clock;
        let until = self.patience_ends();
        let mut bucket = bucket.clone();
        loop {
            match self.try_to_amend(&bucket, key, version, (&change, begun)).await {
                Err(CatalogError::Overtaken) if clock.monotonic() < until => {
                    probe::sometimes("a version update loses a race");
                    self.pause_after_overtaking().await;
                }
                Err(CatalogError::BucketChanging) if clock.monotonic() < until => {
                    bucket = self.directory.refreshed(&bucket).await?;
                }
                changed => return changed.map_err(CatalogError::without_condition),
            }
        }
    }

    /// Updates a version's object lock in a Paxos round on that version's record.
    ///
    /// # Errors
    /// Returns the errors of [`Catalog::head_object`] and of `change`, or an error if too few
    /// replicas respond.
    pub async fn change_lock(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
        change: Arc<ChangeLock>,
    ) -> Result<PutReceipt, CatalogError> {
        let change = move |object: &LiveObject| {
            Ok(LiveObject { lock: change(&object.settings, object.lock)?, ..object.clone() })
        };
        self.change_version(bucket, key, version, Arc::new(change), self.coordinator.site().now())
            .await
    }

    async fn try_to_amend(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        asked: Option<VersionId>,
        (change, begun): (&Arc<ChangeObject>, HybridTime),
    ) -> Result<PutReceipt, CatalogError> {
        // This lookup also finishes an interrupted deletion.
        let found = self.find_version(bucket, key, asked, ReadDetail::Record).await?;
        let standing = self.read_head(bucket, key).await?.row;
        let lineup = standing.as_ref().and_then(Lineup::of).ok_or(CatalogError::Overtaken)?;
        let head = found.head(key);
        let name = match head.version {
            Some(id) => lineup.named(id).ok_or(CatalogError::Overtaken)?,
            None => lineup.name,
        };
        if name == lineup.name && lineup.place == Place::Head {
            return self.amend_head(bucket, key, name, (change, begun)).await;
        }
        self.amend_row(bucket, key, name, (change, begun)).await?;
        Ok(PutReceipt { head, served: found.served })
    }

    async fn amend_head(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        name: VersionName,
        (change, begun): (&Arc<ChangeObject>, HybridTime),
    ) -> Result<PutReceipt, CatalogError> {
        let change = Arc::clone(change);
        let make = move |standing: Option<&ObjectRow>, inline: &Bytes| {
            let standing = standing.ok_or(CatalogError::Overtaken)?;
            let lineup = Lineup::of(standing).filter(|lineup| lineup.name == name);
            let lineup = lineup.filter(|lineup| lineup.place == Place::Head);
            let lineup = lineup.ok_or(CatalogError::Overtaken)?;
            let object = change(standing.object.as_ref().ok_or(CatalogError::Overtaken)?)?;
            let (object, written) = (Some(object), Some(standing.written()));
            Ok(NewHead { object, inline: inline.clone(), written, lineup: Some(lineup) })
        };
        self.decide_head(bucket, key, Arc::new(make), begun).await
    }

    async fn amend_row(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        name: VersionName,
        (change, begun): (&Arc<ChangeObject>, HybridTime),
    ) -> Result<(), CatalogError> {
        let change = Arc::clone(change);
        let make = move |row: Option<&VersionRow>| {
            let kept = row.and_then(|row| Some((row.source, row.kept.as_ref()?)));
            let (source, kept) = kept.ok_or(CatalogError::NoSuchVersion)?;
            let object = change(kept.object.as_ref().ok_or(CatalogError::NoSuchVersion)?)?;
            let kept = KeptVersion { object: Some(object), ..kept.clone() };
            Ok(NewVersion { source, kept: Some(kept) })
        };
        self.decide_version(bucket, &version_row(bucket, key, name), begun, make).await
    }
}
