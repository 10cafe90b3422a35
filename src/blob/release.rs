//! Extent release. It marks extents as deleted in the replicated extent table.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;

use quorate_base::codec::encode_format;
use quorate_base::env::log;
use quorate_cluster::tables::{Level, NewWrite, ReplicationError, RowKey};
use quorate_macros::boxed;

use super::context::BlobContext;
use super::extent::{BlobWriteParams, ExtentRef, ObjectName, extent_row};
use super::extent_row::ExtentRow;

/// Permanently marks an extent as deleted by writing a tombstone to `row`. `n` is the replication
/// factor of `object`.
///
/// # Errors
/// Returns an error if the write does not reach a quorum of the row's replicas.
#[boxed]
pub(super) async fn free_extent(
    context: &BlobContext,
    row: &RowKey,
    extent: ExtentRef,
    (object, n): (&ObjectName, usize),
) -> Result<(), ReplicationError> {
    let replication_factor = u8::try_from(n).unwrap_or(u8::MAX);
    let tombstone = ExtentRow::gone(extent.length, replication_factor, Some(object.clone()));
    let record =
        encode_format(&tombstone).map_err(|error| ReplicationError::Damaged(error.to_string()))?;
    let begun = context.coordinator.context().now();
    let (record, inline, n) = (record.into(), Bytes::new(), extent.owners(n));
    let write = NewWrite { record, inline, n, level: Level::Strict, begun };
    context.coordinator.write(row, write).await.map(drop)
}

/// Frees, in the background, extents that were written with the parameters `params` and were never
/// referenced.
pub(super) fn discard_extents(
    context: &Arc<BlobContext>,
    extents: Vec<ExtentRef>,
    params: &BlobWriteParams,
) {
    if extents.is_empty() {
        return;
    }
    let (task_context, params) = (Arc::clone(context), params.clone());
    let work = async move {
        for extent in extents {
            let row = extent_row(Bytes::copy_from_slice(extent.id.as_bytes()), extent.id);
            if let Err(error) =
                free_extent(&task_context, &row, extent, (&params.object, params.n)).await
            {
                // Garbage collection identifies the extent as an orphan once the extent is older
                // than the purge watermark.
                log::debug!(extent = %extent.id, %error, "failed to free an unreferenced extent");
            }
        }
    };
    context.coordinator.context().tasks.spawn("given up extents", work.boxed()).detach();
}
