//! The writes that take an upload out of the open state, and the race between them.
//!
//! An abort and a completion each write their state to a majority of the replicas and then read from
//! a majority, so at least one of them sees the other. A completion omits its read if a majority
//! stored its intent without an abort.
//!
//! # Invariant
//! Outside sloppy buckets, an abort succeeds only if a majority stored it without an intent. The two
//! majorities share a replica, and a merge forgets neither state, so they cannot both exist.

use bytes::Bytes;

use crate::error::CatalogError;
use crate::rows::{UploadKind, UploadRow};
use quorate_base::causality::HybridTime;
use quorate_base::codec::{decode_format, encode_format};
use quorate_cluster::tables::{HeldBy, NewWrite, ReplicationError, RowKey, ServiceLevel};
use quorate_registry::BucketRecord;

use super::handle::Uploads;

/// An upload's row as a request wrote or read it.
pub struct ObservedUpload {
    pub(super) row: UploadRow,
    pub(super) served: ServiceLevel,
    /// Whether a majority of the replicas is known to have stored exactly this row.
    pub(super) held_by: HeldBy,
}

impl Uploads<'_> {
    /// Works like [`Uploads::write_upload`], and also reports whether the write met another one.
    pub(super) async fn write_transition(
        &self,
        bucket: &BucketRecord,
        row: &RowKey,
        kind: UploadKind,
        started_at: HybridTime,
    ) -> Result<ObservedUpload, CatalogError> {
        let record = encode_format(&UploadRow::new(bucket, kind.clone()))?.into();
        let (n, level) = (usize::from(bucket.n), bucket.level);
        let write = NewWrite { record, inline: Bytes::new(), n, level, begun: started_at };
        match Box::pin(self.catalog.coordinator.write_and_compare(row, write)).await {
            Ok((receipt, held_by)) => {
                let row = decode_format(&receipt.record)?;
                Ok(ObservedUpload { row, served: receipt.served, held_by })
            }
            // Nothing was written, and the ordinary write follows the change of the bucket.
            Err(ReplicationError::StaleBucket) => {
                let (row, served) =
                    Box::pin(self.write_upload(bucket, row, kind, started_at)).await?;
                Ok(ObservedUpload { row, served, held_by: HeldBy::Minority })
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns whether the write of an `intent` proves that no abort can succeed.
    pub(super) fn excludes_abort(&self, bucket: &BucketRecord, intent: &ObservedUpload) -> bool {
        intent.held_by == HeldBy::Quorum && self.sloppy_level(bucket).is_none()
    }

    /// Returns whether `abort` proves that every completion reads the upload again.
    pub(super) fn excludes_intent(&self, bucket: &BucketRecord, abort: &ObservedUpload) -> bool {
        (abort.held_by == HeldBy::Quorum && !abort.row.is_open())
            || self.sloppy_level(bucket).is_some()
    }
}
