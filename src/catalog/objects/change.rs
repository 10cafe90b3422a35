//! Read-modify-write updates of object records, used by conditional writes, tag changes and
//! completions.
//!
//! # Invariants
//! 1. In a strong bucket, the update function runs on the current record inside a Paxos round.
//! 2. In other buckets, conditional writes are rejected. A condition is never checked separately
//!    from its write.

use std::sync::Arc;

use crate::error::CatalogError;
use crate::model::row_keys::object_row;
use crate::object_record::{PutReceipt, UpdateRecordFn};
use crate::service::{Catalog, ReplicationParams};
use quorate_base::causality::HybridTime;
use quorate_base::env::probe;
use quorate_base::types::{Key, boxed_future, invariant};
use quorate_cluster::tables::{Level, ReadDetail};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

impl Catalog {
    /// Writes the result of `update` under a key. In a versioned bucket, the result becomes a new
    /// version.
    ///
    /// # Errors
    /// Returns the error of `update`, or an error if too few replicas respond.
    pub(crate) async fn update_object(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        update: Arc<UpdateRecordFn>,
        started_at: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        if bucket.level != Level::Strong {
            return boxed_future(|| self.read_then_write(bucket, key, &*update, started_at)).await;
        }
        let mut fresh = None::<BucketRecord>;
        loop {
            let bucket = fresh.as_ref().unwrap_or(bucket);
            if bucket.is_versioned() {
                return boxed_future(|| self.add_version(bucket, key, update, started_at)).await;
            }
            match self.update_object_row(bucket, key, Arc::clone(&update), started_at).await {
                Err(CatalogError::BucketChanging) => {}
                result => return result,
            }
            fresh = Some(self.refresh_strong_bucket(bucket).await?);
        }
    }

    /// Returns the record of a bucket that has changed under a write, if it is still `strong`. Each
    /// call needs a further change, so a write can be repeated until this call fails.
    pub(super) async fn refresh_strong_bucket(
        &self,
        bucket: &BucketRecord,
    ) -> Result<BucketRecord, CatalogError> {
        let fresh = self.registry.refresh_bucket(bucket).await?;
        if fresh.level == Level::Strong { Ok(fresh) } else { Err(CatalogError::BucketChanging) }
    }

    /// Replaces the object record with the result of `update`, which reuses the current data.
    ///
    /// It never creates a new version, because only one version may reference an extent. After a
    /// lost race, `update` runs again on the new record. `started_at` is the start time of the
    /// request.
    ///
    /// # Errors
    /// - [`CatalogError::BucketChanging`] if the bucket has become versioned.
    /// - [`CatalogError::SlowDown`] if the update keeps losing races.
    /// - The error of `update`, or an error if too few replicas respond.
    #[boxed]
    pub(super) async fn update_in_place(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        update: Arc<UpdateRecordFn>,
        started_at: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        let site = self.coordinator.context();
        if bucket.level != Level::Strong {
            return boxed_future(|| self.read_then_write(bucket, key, &*update, started_at)).await;
        }
        if bucket.is_versioned() {
            return Err(CatalogError::BucketChanging);
        }
        let deadline = self.retry_deadline();
        loop {
            match self.update_object_row(bucket, key, Arc::clone(&update), started_at).await {
                // The attempt changed nothing, so it is safe to retry as a new update.
                Err(CatalogError::Overtaken) if site.clock.monotonic() < deadline => {
                    probe::sometimes("an in-place update loses a race");
                    self.back_off().await;
                }
                result => return result.map_err(CatalogError::without_condition),
            }
        }
    }

    /// Updates a record without Paxos, by a read followed by a write. The two steps are not atomic.
    async fn read_then_write(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        update: &UpdateRecordFn,
        started_at: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        invariant!(bucket.level != Level::Strong, "a strong bucket is updated without Paxos");
        let row = object_row(bucket, key);
        let current =
            self.read(&row, ReplicationParams::of(bucket), ReadDetail::RecordAndBytes).await?;
        let new = update(current.row.as_ref(), &current.inline)?;
        self.overwrite_object_row(bucket, key, &new, started_at).await
    }
}
