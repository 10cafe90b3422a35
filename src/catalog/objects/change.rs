//! Read-modify-write updates of object records, used by conditional writes, tag changes and
//! completions.
//!
//! # Invariants
//! 1. In a strong bucket, the update function runs on the current record inside a Paxos round.
//! 2. In other buckets, conditional writes are rejected. A condition is never checked separately
//!    from its write.

use std::sync::Arc;

use crate::catalog::error::CatalogError;
use crate::catalog::head::{MakeHead, PutReceipt};
use crate::catalog::keys::object_row;
use crate::catalog::service::{Catalog, Copies};
use crate::causality::HybridTime;
use crate::directory::BucketRecord;
use crate::env::probe;
use crate::replication::{Level, ReadDetail};
use crate::types::Key;

impl Catalog {
    /// Writes the result of `make` under a key. In a versioned bucket, the result becomes a new
    /// version.
    ///
    /// # Errors
    /// Returns the error of `make`, or an error if too few replicas respond.
    pub(in crate::catalog) async fn change_head(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        make: Arc<MakeHead>,
        begun: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        if bucket.level != Level::Strong {
            return self.replace_head(bucket, key, &*make, begun).await;
        }
        if bucket.is_versioned() {
            return self.add_version(bucket, key, make, begun).await;
        }
        match self.decide_head(bucket, key, Arc::clone(&make), begun).await {
            Err(CatalogError::BucketChanging) => {
                let fresh = self.directory.refreshed(bucket).await?;
                if fresh.level != Level::Strong {
                    return Err(CatalogError::BucketChanging);
                }
                if fresh.is_versioned() {
                    return self.add_version(&fresh, key, make, begun).await;
                }
                self.decide_head(&fresh, key, make, begun).await
            }
            decided => decided,
        }
    }

    /// Replaces the object record with the result of `make`, which reuses the current data.
    ///
    /// It never creates a new version, because only one version may reference an extent. After a
    /// lost race, `make` runs again on the new record. `begun` is the start time of the request.
    ///
    /// # Errors
    /// - [`CatalogError::BucketChanging`] if the bucket has become versioned.
    /// - [`CatalogError::SlowDown`] if the update keeps losing races.
    /// - The error of `make`, or an error if too few replicas respond.
    pub(super) async fn change_in_place(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        make: Arc<MakeHead>,
        begun: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        let site = self.coordinator.site();
        if bucket.level != Level::Strong {
            return self.replace_head(bucket, key, &*make, begun).await;
        }
        if bucket.is_versioned() {
            return Err(CatalogError::BucketChanging);
        }
        let until = self.patience_ends();
        loop {
            match self.decide_head(bucket, key, Arc::clone(&make), begun).await {
                // The attempt changed nothing, so it is safe to retry as a new update.
                Err(CatalogError::Overtaken) if site.clock.monotonic() < until => {
                    probe::sometimes("an in-place update loses a race");
                    self.pause_after_overtaking().await;
                }
                decided => return decided.map_err(CatalogError::without_condition),
            }
        }
    }

    /// Updates a record without Paxos, by a read followed by a write. The two steps are not atomic.
    async fn replace_head(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        make: &MakeHead,
        begun: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        let row = object_row(bucket, key);
        let held = self.read(&row, Copies::of(bucket), ReadDetail::RecordAndBytes).await?;
        let new = make(held.row.as_ref(), &held.inline)?;
        self.write_head_blindly(bucket, key, &new, begun).await
    }
}
