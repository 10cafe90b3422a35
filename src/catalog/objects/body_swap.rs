//! The compare-and-swap that makes a record reference a copy of its body. Re-encoding and packing
//! both commit their work with it.
//!
//! # Invariant
//! A swap never overrides a client's write. It uses Paxos in strong buckets, and a
//! [revision](quorate_cluster::tables::QuorumCoordinator::revise) elsewhere.

use std::sync::Arc;

use crate::error::CatalogError;
use crate::model::row_keys::object_row;
use crate::rows::{BodyLocation, ObjectRow, StoredObject, VersionId};
use crate::service::{Catalog, ReplicationParams};
use quorate_base::causality::HybridTime;
use quorate_base::types::Key;
use quorate_cluster::tables::{Level, ReadDetail, Record, RowKey};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::transition::VersionTarget;

/// The replacement of a body by a copy.
pub struct BodySwap {
    /// The body that was copied.
    pub before: BodyLocation,
    /// The new location of the data.
    pub after: BodyLocation,
    /// The time taken before the first byte of the copy was stored. Replicas reject the swap once
    /// the copy may have been garbage collected.
    pub started_at: HybridTime,
    /// The consistency level at which a last-write-wins record is read.
    pub level: Level,
}

impl Catalog {
    /// Applies `swap` to an object version. Returns `false` if the version was deleted or
    /// references a different body.
    #[boxed]
    pub async fn swap_object_body(
        &self,
        bucket: &BucketRecord,
        (key, id): (&Key, VersionId),
        swap: BodySwap,
    ) -> Result<bool, CatalogError> {
        if bucket.level != Level::Strong {
            return self.revise_body(bucket, &object_row(bucket, key), body_of_object, swap).await;
        }
        let BodySwap { before, after, started_at, .. } = swap;
        let change = move |object: &StoredObject| match object.body == before {
            true => Ok(StoredObject { body: after.clone(), ..object.clone() }),
            false => Err(CatalogError::ConditionFailed),
        };
        let target = VersionTarget { bucket, key, version: bucket.is_versioned().then_some(id) };
        match Box::pin(self.update_body_reference(target, Arc::new(change), started_at)).await {
            Ok(()) => Ok(true),
            Err(
                CatalogError::ConditionFailed
                | CatalogError::NoSuchKey
                | CatalogError::NoSuchVersion
                | CatalogError::DeleteMarker { .. },
            ) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Applies `swap` to a last-write-wins record. Returns `false` if the record references a
    /// different body or none.
    pub async fn revise_body<R: Record>(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        body_of: fn(&mut R) -> Option<&mut BodyLocation>,
        BodySwap { before, after, started_at, level }: BodySwap,
    ) -> Result<bool, CatalogError> {
        let replication = ReplicationParams { level, ..ReplicationParams::of(bucket) };
        let read = self.read::<R>(row, replication, ReadDetail::Record).await?;
        let Some(mut record) = read.row else { return Ok(false) };
        let Some(body) = body_of(&mut record).filter(|body| **body == before) else {
            return Ok(false);
        };
        *body = after;
        self.coordinator.revise(row, replication.n, record, started_at).await?;
        Ok(true)
    }
}

fn body_of_object(row: &mut ObjectRow) -> Option<&mut BodyLocation> {
    row.object.as_mut().map(|object| &mut object.body)
}
