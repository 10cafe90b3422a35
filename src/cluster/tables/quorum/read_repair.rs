//! Read repair (Dynamo §5), which updates the stale replicas that a read finds. It runs in the
//! background.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;

use crate::tables::quorum::level::Level;
use crate::tables::quorum::plan::ReplicaPlan;
use crate::tables::replica::hooks::WritePurpose;
use crate::tables::replica::message::ReadDetail;
use crate::tables::replica::row_key::RowKey;
use quorate_base::env::{PerNode, log, metrics, probe};
use quorate_base::types::NodeId;

use super::QuorumCoordinator;
use super::replicate::RowBytes;

static REPAIRS: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter("quorate_read_repairs_total", "Number of read repairs sent to stale replicas.")
});

impl QuorumCoordinator {
    /// Sends the merged record to the replicas that returned a different one.
    pub(super) fn spawn_read_repair(
        &self,
        plan: &ReplicaPlan,
        row: &RowKey,
        record: &Bytes,
        inline: &Bytes,
        stale: &[NodeId],
    ) {
        // Fallback nodes are never repaired.
        for &replica in stale.iter().filter(|node| plan.is_owner(**node)) {
            // If no permit is free, skip the repair. The next read finds the stale replica again.
            let Ok(permit) = Arc::clone(&self.repair_permits).try_acquire_owned() else {
                return;
            };
            REPAIRS.inc();
            probe::sometimes("a read repairs a stale replica");
            let bytes = RowBytes { record: record.clone(), inline: inline.clone() };
            let repaired = self.send_row(replica, plan, row, bytes, WritePurpose::Repair);
            let work = repaired.map(move |_answer| drop(permit)).boxed();
            self.context.tasks.spawn("read repair", work).detach();
        }
    }

    /// Repeats a read with its inline bytes, which triggers read repair. This is used when a read
    /// without inline bytes found differing replicas.
    pub(super) fn reread_for_repair(&self, row: &RowKey, n: usize, level: Level) {
        let Ok(permit) = Arc::clone(&self.repair_permits).try_acquire_owned() else {
            return;
        };
        let (coordinator, row) = (self.clone(), row.clone());
        let work = async move {
            if let Err(error) = coordinator.read(&row, n, level, ReadDetail::RecordAndBytes).await {
                log::debug!(%error, "read repair failed");
            }
            drop(permit);
        };
        self.context.tasks.spawn("read repair", work.boxed()).detach();
    }
}
