//! Creation of versions by PUTs, completions and delete markers. The new version becomes current,
//! and the previous version moves to its own row.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::OwnedMutexGuard;

use crate::catalog::error::CatalogError;
use crate::catalog::head::{MakeHead, NewHead, PutReceipt};
use crate::catalog::keys::{object_row, upload_row};
use crate::catalog::rows::{
    Entry, KeptVersion, Lineup, LiveObject, ObjectRow, UploadKind, UploadRow, UploadState,
    VersionName, VersionRow,
};
use crate::catalog::service::{Catalog, Copies, ReadRow};
use crate::causality::HybridTime;
use crate::directory::BucketRecord;
use crate::env::mutation::{Mutation, is_planted};
use crate::env::{Monotonic, probe};
use crate::replication::ReadDetail;
use crate::types::{Key, UploadId};

use super::rows::{NewVersion, version_row};

/// The current version as it was read, which is about to move to its own row.
struct Outgoing<'a> {
    head: &'a ObjectRow,
    lineup: &'a Lineup,
    /// The inline data of the object record.
    inline: Bytes,
}

impl Catalog {
    /// Adds the result of `make` as the current version, and retains the previous version.
    ///
    /// # Errors
    /// Returns the error of `make`, [`CatalogError::Overtaken`] if the write keeps losing races, or
    /// an error if too few replicas respond.
    pub(in crate::catalog) async fn add_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        make: Arc<MakeHead>,
        begun: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        let clock = &self.coordinator.site().clock;
        let until = self.patience_ends();
        let _turn = self.turn(bucket, key, until).await?;
        let salt = self.coordinator.site().entropy.next_u64();
        let mut bucket = bucket.clone();
        let mut entry = Entry { salt, begun, tried: 0, versioning: bucket.versioning };
        loop {
            entry.versioning = bucket.versioning;
            match self.try_to_add(&bucket, key, &make, &mut entry).await {
                Err(CatalogError::Overtaken) if clock.monotonic() < until => {
                    probe::sometimes("a new version loses a race with another");
                    self.pause_after_overtaking().await;
                }
                Err(CatalogError::BucketChanging) if clock.monotonic() < until => {
                    bucket = self.directory.refreshed(&bucket).await?;
                }
                added => return added,
            }
        }
    }

    /// Acquires the node-local lock that serializes multi-step operations on a key.
    ///
    /// # Errors
    /// Returns [`CatalogError::SlowDown`] if the lock is not acquired by `until`. Nothing is
    /// changed.
    pub(super) async fn turn(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        until: Monotonic,
    ) -> Result<OwnedMutexGuard<()>, CatalogError> {
        let (row, clock) = (object_row(bucket, key), &*self.coordinator.site().clock);
        let turn = self.turns.wait_until(&row, clock, until).await;
        turn.ok_or_else(|| CatalogError::SlowDown {
            reason: "timed out waiting for other requests on the same key".to_owned(),
        })
    }

    async fn try_to_add(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        make: &Arc<MakeHead>,
        entry: &mut Entry,
    ) -> Result<PutReceipt, CatalogError> {
        let row = object_row(bucket, key);
        let ReadRow { row: standing, inline, .. } =
            self.read::<ObjectRow>(&row, Copies::of(bucket), ReadDetail::RecordAndBytes).await?;
        let before = standing.as_ref().and_then(Lineup::of);
        // Run the update function early, so that a write that would fail stores nothing.
        let new = make(standing.as_ref(), &inline)?;
        if let Some(live) = &new.object
            && let Some(upload) = live.upload
            && (self.was_made_before(bucket, key, live, before.as_ref()).await?
                // A gateway marks the upload before it permanently deletes the upload's version.
                || self.is_marked_made(bucket, key, upload, live).await?)
        {
            return Err(CatalogError::Superseded);
        }
        let mut kept = None;
        if let (Some(head), Some(lineup)) = (&standing, &before)
            && entry.must_keep(lineup)
        {
            let outgoing = Outgoing { head, lineup, inline };
            kept = self.keep_version(bucket, key, outgoing, entry.begun).await?;
            probe::crash_point("version stored, object record not replaced");
        }
        let lineup = Lineup::after(standing.as_ref(), entry, kept);
        entry.tried = lineup.name.order;
        let seen = standing.map(|row| row.version.first_order());
        let make = Arc::clone(make);
        // Use the local clock, not the time checked against peers. A single peer with a slow clock
        // would make retention end too early.
        let (rule, now) = (bucket.lock.unwrap_or_default(), self.coordinator.site().clock.wall());
        let successor = move |standing: Option<&ObjectRow>, inline: &Bytes| {
            let mut new = make(standing, inline)?;
            if let Some(object) = &mut new.object {
                object.lock = object.lock.under(&rule, now);
            }
            // Only the record that was read above has been checked and copied to a version row.
            let is_other = standing.map(|row| row.version.first_order()) != seen;
            if is_other && !is_planted(Mutation::SwapUnstored) {
                return Err(CatalogError::Overtaken);
            }
            Ok(NewHead { lineup: Some(lineup), ..new })
        };
        self.decide_head(bucket, key, Arc::new(successor), entry.begun).await
    }

    /// Copies the current version to its own row, unless that copy already exists. Returns the
    /// version's name, or `None` if the version was deleted.
    async fn keep_version(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        Outgoing { head, lineup, inline }: Outgoing<'_>,
        begun: HybridTime,
    ) -> Result<Option<VersionName>, CatalogError> {
        let source = head.version.first_order();
        let kept = Some(KeptVersion::of(head, lineup, inline));
        let make = move |row: Option<&VersionRow>| match row {
            Some(row) if row.source == source && row.kept.is_none() => {
                Err(CatalogError::NoSuchVersion)
            }
            Some(row) if row.source == source => Err(CatalogError::Superseded),
            Some(row) if row.source > source => Err(CatalogError::Overtaken),
            _ => Ok(NewVersion { source, kept: kept.clone() }),
        };
        let row = version_row(bucket, key, lineup.name);
        match self.decide_version(bucket, &row, begun, make).await {
            Ok(()) | Err(CatalogError::Superseded) => Ok(Some(lineup.name)),
            // A concurrent deletion has not updated the object record yet. The new version finishes
            // that deletion.
            Err(CatalogError::NoSuchVersion) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the upload is marked as completed with the same parts as `live`.
    async fn is_marked_made(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        live: &LiveObject,
    ) -> Result<bool, CatalogError> {
        let row = upload_row(bucket, key, upload);
        let row = self.read::<UploadRow>(&row, Copies::of(bucket), ReadDetail::Record).await?.row;
        let Some(UploadKind::Upload { state, .. }) = row.map(|row| row.kind) else {
            return Err(CatalogError::NoSuchUpload);
        };
        match state {
            UploadState::Completed { head, overtaken: false, .. } => match head.is_made_as(live) {
                true => Ok(true),
                // The upload was completed with different parts, and that completion may have been
                // acknowledged.
                false => Err(CatalogError::NoSuchUpload),
            },
            _ => Ok(false),
        }
    }

    /// Returns whether a completion's object already exists as a noncurrent version.
    async fn was_made_before(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        live: &LiveObject,
        lineup: Option<&Lineup>,
    ) -> Result<bool, CatalogError> {
        let Some(lineup) = lineup.filter(|lineup| lineup.has_others) else { return Ok(false) };
        Ok(self.version_made_as(bucket, key, live, lineup).await?.is_some())
    }
}
