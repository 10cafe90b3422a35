//! Gives the room of forgotten bytes back, step by step, behind the clients' backs.
//!
//! # What can go wrong, and what answers it
//! - *The disk is busy, or clients wait.* Steps are small, and the pauses between them grow with
//!   what is waiting.
//! - *The disk is nearly full.* Segments with fewer dead bytes are worth it then.
//! - *A chunk that should be moved is damaged.* Its segment stays, and the extent is fetched anew.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;

use crate::env::{Next, Step, Worker, blocking};
use crate::store::{CompactionLimits, CompactionStep, DiskSpace, SegmentLog, StoreError};

use super::context::BlobContext;
use super::registrar::ExtentRegistrar;

/// Between two looks when nothing is worth it.
const LOOK_AGAIN: Duration = Duration::from_secs(10);

/// Bytes that are copied in a second at most.
const BYTES_PER_SECOND: u64 = 64 << 20;

/// Use of the disk, in percent, from which segments with fewer dead bytes are compacted.
const TIGHT_PERCENT: u64 = 85;

/// The same while a node of the cluster is full: a small disk rejects large objects long before `TIGHT_PERCENT`.
const URGENT_PERCENT: u64 = 50;

/// Dead bytes of a segment then, in percent.
const DEAD_PERCENT_TIGHT: u8 = 15;

/// Schedules compaction of this node's segment logs.
pub(super) struct Compactor {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
}

impl Compactor {
    pub(super) fn new(context: &Arc<BlobContext>, registrar: &ExtentRegistrar) -> Self {
        Self { context: Arc::clone(context), registrar: registrar.clone() }
    }

    /// Compacts what is worth it.
    pub(super) fn worker(self) -> Worker {
        let step: Step<Self> = |compactor| compactor.compact_next().boxed();
        Worker::new("compaction", Next::now(), self, step)
    }

    /// Does one step on each disk.
    async fn compact_next(&self) -> Option<Next> {
        let (mut pause, mut outcome) = (LOOK_AGAIN, Ok(()));
        for log in self.context.segments.logs() {
            match self.compact_once(&log).await {
                Ok(wanted) => pause = pause.min(wanted),
                // The other disks go on.
                Err(_) if self.context.segments.are_several() && log.stopped().is_some() => {}
                Err(error @ (StoreError::Stopped { .. } | StoreError::Stopping)) => {
                    tracing::error!(%error, "no compaction any more");
                    return None;
                }
                Err(error) => {
                    tracing::warn!(%error, "segments are not compacted");
                    outcome = Err(error);
                }
            }
        }
        Some(Next::after(pause).telling(&outcome))
    }

    /// Does one step and tells how long to pause.
    async fn compact_once(&self, log: &SegmentLog) -> Result<Duration, StoreError> {
        let mut limits = CompactionLimits::default();
        let used = used_percent(log.space().await?);
        if used >= TIGHT_PERCENT
            || (used >= URGENT_PERCENT && self.context.segments.is_reclaim_urgent())
        {
            limits.dead_percent_min = DEAD_PERCENT_TIGHT;
        }
        let report = log.compact(limits).await?;
        for (extent, _) in &report.damaged {
            self.registrar.doubt(*extent);
        }
        match report.step {
            CompactionStep::Idle | CompactionStep::Kept => Ok(LOOK_AGAIN),
            CompactionStep::Copied | CompactionStep::Removed => {
                tracing::info!(?report, "segments are compacted");
                Ok(self.context.pause_after(report.copied_bytes, BYTES_PER_SECOND))
            }
        }
    }
}

/// How much is used of the disks together, or of what the node may hold if that is more, in percent.
///
/// # Errors
/// If the system does not tell.
pub(super) async fn node_used_percent(context: &BlobContext) -> Result<u64, StoreError> {
    let segments = context.segments.clone();
    let space = blocking(&context.coordinator.site().tasks, move || segments.space()).await;
    let of_disks = used_percent(space.unwrap_or(Err(StoreError::Stopping))?);
    let limited = context.segments.capacity_use();
    Ok(of_disks.max(limited.map_or(0, |it| it.held.saturating_mul(100) / it.most.max(1))))
}

fn used_percent(space: DiskSpace) -> u64 {
    space.total.saturating_sub(space.free).saturating_mul(100) / space.total.max(1)
}
