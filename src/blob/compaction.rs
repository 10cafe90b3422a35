//! The compaction worker. It reclaims the space of deleted extents in small background steps.
//!
//! # Failure handling
//! - *The disk is busy, or client requests are waiting.* Steps are small, and the pause between
//!   them grows with the backlog.
//! - *The disk is nearly full.* The threshold of dead bytes for compacting a segment is lowered.
//! - *Segments stay less than half dead.* The threshold is also lowered once a node is quiet, or
//!   once the dead bytes are an hour old.
//! - *A chunk that must be moved is corrupt.* Its segment is retained, and the extent is queued for
//!   repair.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use quorate_base::env::{Monotonic, NextStep, Step, Worker, blocking, log};
use quorate_store::{
    CompactionLimits, CompactionStep, DiskSpace, SETTLED_DEAD_PERCENT, SegmentLog, StoreError,
};

use super::context::BlobContext;
use super::registrar::ExtentRegistrar;

/// Polling interval while no segment needs compaction.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum copy rate of each disk, in bytes per second.
const BYTES_PER_SECOND: u64 = 64 << 20;

/// Disk usage in percent at which compaction switches to `SETTLED_DEAD_PERCENT`.
const LOW_SPACE_PERCENT: u64 = 85;

/// The disk usage threshold that replaces `LOW_SPACE_PERCENT` while any node in the cluster is
/// full. This threshold is lower because a small disk starts to reject large objects long before
/// its usage reaches `LOW_SPACE_PERCENT`.
const URGENT_PERCENT: u64 = 50;

/// Minimum pause between two steps, which leaves the locks to client writes during a recount.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// The time without writes or deletions after which `SETTLED_DEAD_PERCENT` applies too. Waiting
/// longer would not make the copies cheaper, because the segments no longer gain dead bytes.
const QUIET_PERIOD: Duration = Duration::from_secs(120);

/// The worker state that schedules compaction of this node's segment logs.
pub(super) struct Compactor {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
    /// The node's live bytes, and the time since which that number has not changed.
    live: Option<(u64, Monotonic)>,
}

impl Compactor {
    pub(super) fn new(context: &Arc<BlobContext>, registrar: &ExtentRegistrar) -> Self {
        Self { context: Arc::clone(context), registrar: registrar.clone(), live: None }
    }

    /// Returns the compaction worker.
    pub(super) fn worker(self) -> Worker {
        let step: Step<Self> = |compactor| compactor.compact_next().boxed();
        Worker::new("compaction", NextStep::now(), self, step)
    }

    fn now(&self) -> Monotonic {
        self.context.coordinator.context().clock.monotonic()
    }

    /// Runs one compaction step on all disks at the same time.
    async fn compact_next(&mut self) -> Option<NextStep> {
        let live = self.context.segments.logs().iter().map(|log| log.figures().live_bytes).sum();
        self.live = self.live.filter(|(bytes, _)| *bytes == live).or(Some((live, self.now())));
        let (mut pause, mut outcome, logs) = (None, Ok(()), self.context.segments.logs());
        let steps: Vec<_> = logs.iter().map(|log| self.compact_once(log)).collect();
        let results = join_all(steps).await;
        for (log, result) in logs.iter().zip(results) {
            match result {
                Ok(delay) => pause = pause.max(delay),
                // One stopped disk does not end compaction on the other disks.
                Err(_) if self.context.segments.are_several() && log.stopped().is_some() => {}
                Err(error @ (StoreError::Stopped { .. } | StoreError::Stopping)) => {
                    log::error!(%error, "compaction stopped");
                    return None;
                }
                Err(error) => {
                    log::warn!(%error, "segment compaction failed");
                    outcome = Err(error);
                }
            }
        }
        Some(NextStep::after(pause.unwrap_or(IDLE_INTERVAL)).with_error_of(&outcome))
    }

    /// Runs one compaction step and returns the pause before the next step, unless the disk is idle.
    async fn compact_once(&self, log: &SegmentLog) -> Result<Option<Duration>, StoreError> {
        let mut limits = CompactionLimits::default();
        let used = used_percent(log.space().await?);
        if used >= LOW_SPACE_PERCENT
            || self.live.is_some_and(|(_, since)| self.now().since(since) >= QUIET_PERIOD)
            || (used >= URGENT_PERCENT && self.context.segments.is_reclaim_urgent())
        {
            limits.dead_percent_min = SETTLED_DEAD_PERCENT;
        }
        let (now, zero_after) = (self.context.clock().wall(), self.context.segments.zero_after());
        let report = log.compact_by_age(limits, now, zero_after).await?;
        for (extent, _) in &report.damaged {
            self.registrar.report_corrupt(*extent);
        }
        match report.step {
            CompactionStep::Idle | CompactionStep::Kept => Ok(None),
            CompactionStep::Copied | CompactionStep::Removed => {
                if !report.segments.is_empty() {
                    log::info!(?report, "compacted segments");
                }
                let pause = self.context.pause_after(report.copied_bytes, BYTES_PER_SECOND);
                Ok(Some(pause.max(PAUSE_MIN)))
            }
        }
    }
}

/// Returns the used percentage of the disks or of the node's capacity limit, whichever is higher.
///
/// # Errors
/// Returns an error if the free space cannot be measured.
pub(super) async fn node_used_percent(context: &BlobContext) -> Result<u64, StoreError> {
    let segments = context.segments.clone();
    let space = blocking(&context.coordinator.context().tasks, move || segments.space()).await;
    let disk_percent = used_percent(space.unwrap_or(Err(StoreError::Stopping))?);
    let capacity = context.segments.capacity_use();
    Ok(disk_percent.max(capacity.map_or(0, |it| it.held.saturating_mul(100) / it.most.max(1))))
}

fn used_percent(space: DiskSpace) -> u64 {
    space.total.saturating_sub(space.free).saturating_mul(100) / space.total.max(1)
}
