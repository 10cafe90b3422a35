//! The interface through which hinted handoff sends extent data. A higher layer stores that data.

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::tables::replica::row_key::RowKey;
use quorate_base::causality::HybridTime;
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;

/// The transfer of an extent's data to a replica of that extent.
pub trait ExtentPusher: Send + Sync {
    /// Sends the data that `record`, a row of the extents table, refers to. Completes when the
    /// data is on the peer's stable storage, or when it is clear that there is no data to send.
    fn push(
        &self,
        target: NodeId,
        row: RowKey,
        record: Bytes,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Returns the number of unreferenced rows in a partition whose data is missing locally.
    fn unreferenced_rows(&self, _partition: Partition) -> u64 {
        0
    }

    /// Writes the missing rows of the local extents in a partition whose writes began by `until`.
    fn register_until(
        &self,
        _partition: Partition,
        _until: HybridTime,
    ) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(std::future::ready(Ok(())))
    }
}
