//! Reads of the current object record under an upload's key, as needed by completions and aborts.

use crate::error::CatalogError;
use quorate_base::causality::Stamp;
use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, UploadId};
use quorate_cluster::tables::{HeldBy, VersionOrder};
use quorate_registry::BucketRecord;

use super::handle::Uploads;

/// The maximum number of times that a completion rereads the record while waiting for the replicas
/// to agree.
const REREADS_MAX: usize = 10;

/// A summary of the current object record or tombstone of a key.
pub(super) struct CurrentRecord {
    /// The write that stored the object's data, ignoring later metadata changes.
    pub(super) order: VersionOrder,
    /// The HLC timestamp of that write.
    pub(super) stamp: Stamp,
    pub(super) modified: UnixMillis,
    /// The upload from which the object was completed, if any.
    pub(super) upload: Option<UploadId>,
    pub(super) held_by: HeldBy,
}

impl Uploads<'_> {
    /// Reads the current record of a key, which may be a tombstone.
    pub(super) async fn current_record(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<CurrentRecord>, CatalogError> {
        let read = self.catalog.read_object_row(bucket, key).await?;
        Ok(read.row.map(|record| {
            let order = record.original_write();
            CurrentRecord {
                order,
                stamp: order.1,
                modified: UnixMillis(record.written().millis()),
                upload: record.object.as_ref().and_then(|object| object.upload),
                held_by: read.held_by,
            }
        }))
    }

    /// Works like [`Self::current_record`] for a completion. A sloppy read may miss any record, so a key
    /// without a reachable replica counts as empty.
    pub(super) async fn replaced_record(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<CurrentRecord>, CatalogError> {
        match self.current_record(bucket, key).await {
            Err(CatalogError::Unavailable { .. }) if bucket.level.is_sloppy() => Ok(None),
            read => read,
        }
    }

    /// Reads the current record of a key, and retries briefly until a quorum holds it. A record on
    /// a single replica could be lost with that replica, and the key would then appear to have been
    /// overwritten.
    pub(super) async fn current_record_at_quorum(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<CurrentRecord>, CatalogError> {
        let mut current = self.replaced_record(bucket, key).await?;
        for _ in 0..REREADS_MAX {
            let is_settled = |record: &CurrentRecord| record.held_by == HeldBy::Quorum;
            if bucket.level.is_sloppy() || current.as_ref().is_none_or(is_settled) {
                break;
            }
            // The read that found the difference also triggers read repair.
            self.catalog.back_off().await;
            current = self.current_record(bucket, key).await?;
        }
        Ok(current)
    }
}
