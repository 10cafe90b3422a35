//! Read repair (Dynamo §5), which updates the stale replicas that a read finds. It runs in the
//! background.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;

use crate::env::{metrics, probe};
use crate::replication::copy::companion::Purpose;
use crate::replication::copy::message::Want;
use crate::replication::copy::table::RowKey;
use crate::replication::stamps::level::Level;
use crate::replication::stamps::plan::ReplicaPlan;
use crate::types::NodeId;

use super::Stamps;
use super::replicate::RowBytes;

static REPAIRS: std::sync::LazyLock<prometheus::IntCounter> = std::sync::LazyLock::new(|| {
    metrics::counter("quorate_read_repairs_total", "Number of read repairs sent to stale replicas.")
});

impl Stamps {
    /// Sends the merged record to the replicas that returned a different one.
    pub(super) fn repair(
        &self,
        plan: &ReplicaPlan,
        row: &RowKey,
        record: &Bytes,
        inline: &Bytes,
        stale: &[NodeId],
    ) {
        // Fallback nodes are never repaired.
        for &owner in stale.iter().filter(|node| plan.is_owner(**node)) {
            // If no permit is free, skip the repair. The next read finds the stale replica again.
            let Ok(place) = Arc::clone(&self.repairs).try_acquire_owned() else {
                return;
            };
            REPAIRS.inc();
            probe::sometimes("a read repairs a stale replica");
            let bytes = RowBytes { record: record.clone(), inline: inline.clone() };
            let repaired = self.send_row(owner, plan, row, bytes, Purpose::Repair);
            let work = repaired.map(move |_answer| drop(place)).boxed();
            self.site.tasks.spawn("read repair", work).detach();
        }
    }

    /// Repeats a read with its inline bytes, which triggers read repair. This is used when a read
    /// without inline bytes found differing replicas.
    pub(super) fn repair_with_bytes(&self, row: &RowKey, n: usize, level: Level) {
        let Ok(place) = Arc::clone(&self.repairs).try_acquire_owned() else {
            return;
        };
        let (stamps, row) = (self.clone(), row.clone());
        let work = async move {
            if let Err(error) = stamps.read(&row, n, level, Want::RecordAndBytes).await {
                tracing::debug!(%error, "read repair failed");
            }
            drop(place);
        };
        self.site.tasks.spawn("read repair", work.boxed()).detach();
    }
}
