//! The compaction worker. It reclaims the space of deleted extents and rows in small background
//! steps, and then rests until the node is active again or dead chunks or rows are due to be erased.
//!
//! # Failure handling
//! - *The disk is busy, or client requests are waiting.* Steps are small, and the pause between
//!   them grows with client latency.
//! - *Data dies faster than it is copied.* The limit on the copy rate ends, and the pacer then slows
//!   the writers (`compaction_trend.rs`).
//! - *A disk is slow or hangs.* Each disk has its own task, so the other disks continue.
//! - *The disk is nearly full.* The threshold of dead bytes for compacting a segment is lowered.
//! - *Segments stay less than half dead.* The threshold is also lowered once a node is quiet, or
//!   once the dead bytes are an hour old.
//! - *A chunk that must be moved is corrupt.* Its segment is retained, and the extent is queued for
//!   repair.
//! - *Writes stop after many deletions.* RocksDB would keep the deleted rows, so the worker compacts
//!   them once the metadata store is quiet. While clients read, those steps get a tenth of the time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot::{self, error::TryRecvError};

use quorate_base::env::{Backlog, Monotonic, NextStep, Step, TaskHandle, Worker, blocking, log};
use quorate_base::ring::Member;
use quorate_base::types::{DiskId, SortedMap};
use quorate_macros::boxed;
use quorate_store::{
    CompactionLimits, CompactionStep, DiskSpace, SETTLED_DEAD_PERCENT, SegmentLog, StoreError,
};

use super::compaction_trend::{DiskTrend, combined_report};
use super::context::BlobContext;
use super::registrar::ExtentRegistrar;

/// Polling interval of an active node.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// The longest rest, because deadlines follow the wall clock, which can jump.
const REST_MAX: Duration = Duration::from_secs(3600);

/// Polling interval while segments are dying quickly.
const DYING_INTERVAL: Duration = Duration::from_secs(1);

/// The percentage of dead bytes at which a segment is compacted during that time.
const DYING_DEAD_PERCENT: u8 = 98;

/// Maximum copy rate of a disk whose compaction keeps up, in bytes per second.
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

/// The metadata store is quiet once it has taken `ROWS_QUIET_PERIOD` to write `BUSY_ROWS` rows.
const BUSY_ROWS: u64 = 16_384;
const ROWS_QUIET_PERIOD: Duration = Duration::from_secs(30);

/// The pause after a compaction of rows, as a multiple of its duration, while there are clients. A step
/// occupies a core for seconds, so the pacer's short pauses do not protect them.
const ROW_PAUSE_FACTOR: u32 = 9;
/// The pause grows for each further group of this many disks in a server, because they share its cores.
const DISKS_PER_PAUSE: usize = 4;

/// The number of times that unchanged rows are compacted. Attempts fail if the disk lacks space.
const ROW_ATTEMPTS_MAX: u8 = 3;

/// The worker state that schedules compaction of this node's segment logs.
pub(super) struct Compactor {
    shared: Arc<DiskCompactor>,
    /// The node's live bytes, and the time since which that number has not changed.
    live: Option<(u64, Monotonic)>,
    runs: SortedMap<Target, Run>,
    /// The number of written rows at the last time that the metadata store was busy, and that time.
    busy_rows: Option<(u64, Monotonic)>,
    /// The number of written rows at the start of the last run, and the attempts at that number.
    row_attempts: Option<(u64, u8)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Segments(DiskId),
    Rows,
}

/// A task that compacts its target until nothing is due.
struct Run {
    result: oneshot::Receiver<Result<(), StoreError>>,
    _task: TaskHandle,
}

/// The state that the tasks of all disks share.
struct DiskCompactor {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
    /// Whether the node's live bytes have not changed for `QUIET_PERIOD`.
    is_quiet: AtomicBool,
    trends: Mutex<SortedMap<DiskId, DiskTrend>>,
    /// The last estimate of the bytes that deleted rows still occupy.
    dead_row_bytes: AtomicU64,
    /// The time at which an erasure of deleted rows last failed.
    erasure_failed: Mutex<Option<Monotonic>>,
}

impl Compactor {
    pub(super) fn new(context: &Arc<BlobContext>, registrar: &ExtentRegistrar) -> Self {
        let (context, registrar) = (Arc::clone(context), registrar.clone());
        let shared = DiskCompactor {
            context,
            registrar,
            is_quiet: AtomicBool::new(false),
            trends: Mutex::default(),
            dead_row_bytes: AtomicU64::new(0),
            erasure_failed: Mutex::default(),
        };
        let (shared, runs) = (Arc::new(shared), SortedMap::new());
        Self { shared, live: None, runs, busy_rows: None, row_attempts: None }
    }

    /// Returns the compaction worker.
    pub(super) fn worker(self) -> Worker {
        let step: Step<Self> = |compactor| async move { compactor.supervise() }.boxed();
        Worker::new("compaction", NextStep::now(), self, step)
    }

    /// Collects the results of the tasks that have ended, and starts a task for each target with work.
    fn supervise(&mut self) -> Option<NextStep> {
        let mut outcome = Ok(());
        self.runs.retain(|_, run| match run.result.try_recv() {
            Ok(Err(error)) => {
                outcome = Err(error);
                false
            }
            other => matches!(other, Err(TryRecvError::Empty)),
        });
        match &outcome {
            Err(error @ (StoreError::Stopped { .. } | StoreError::Stopping)) => {
                log::error!(%error, "compaction stopped");
                return None;
            }
            Err(error) => log::warn!(%error, "compaction failed"),
            Ok(()) => {}
        }
        let context = &self.shared.context;
        let (logs, now) = (context.segments.logs(), context.clock().monotonic());
        let live = logs.iter().map(|log| log.stats().live_bytes).sum();
        self.live = self.live.filter(|(bytes, _)| *bytes == live).or(Some((live, now)));
        let is_quiet = self.live.is_some_and(|(_, since)| now.since(since) >= QUIET_PERIOD);
        self.shared.is_quiet.store(is_quiet, Ordering::Relaxed);
        self.shared.trends.lock().retain(|disk, _| logs.iter().any(|log| log.disk() == *disk));
        self.shared.report_backlog();
        let (wall, zero_after) = (context.clock().wall(), context.segments.zero_after());
        let mut rest = REST_MAX;
        for log in &logs {
            let wait = log.time_until_compaction(wall, zero_after).unwrap_or(REST_MAX);
            rest = rest.min(wait);
            if wait.is_zero() {
                let (shared, disk) = (Arc::clone(&self.shared), log.disk());
                let work = async move { shared.compact_until_idle(disk).await };
                let run = self.runs.entry(Target::Segments(disk));
                run.or_insert_with(|| self.shared.start(work.boxed()));
            }
        }
        rest = rest.min(self.supervise_erasure());
        self.supervise_rows(now);
        // One poll dates a dead chunk and a later poll erases it, so a short limit needs more polls.
        let interval = zero_after.map_or(IDLE_INTERVAL, |limit| limit / 3);
        let next = NextStep::after(interval.clamp(DYING_INTERVAL, IDLE_INTERVAL));
        let next = if self.runs.is_empty() { next.unless_idle_for(rest) } else { next };
        Some(next.with_error_of(&outcome))
    }

    /// Starts a task that erases deleted rows if they are due, and returns the time until they are.
    fn supervise_erasure(&mut self) -> Duration {
        let wait = self.shared.time_until_erasure().unwrap_or(REST_MAX);
        if wait.is_zero() {
            let shared = Arc::clone(&self.shared);
            let work = async move { shared.erase_rows().await };
            self.runs.entry(Target::Rows).or_insert_with(|| self.shared.start(work.boxed()));
        }
        wait
    }

    /// Starts a task that measures the deleted rows if they may have changed. The task also compacts
    /// them if the metadata store is quiet.
    fn supervise_rows(&mut self, now: Monotonic) {
        let Some(written) = self.shared.rows_written() else { return };
        let unchanged = self.busy_rows.filter(|(rows, _)| written.abs_diff(*rows) < BUSY_ROWS);
        let (_, busy_at) = *self.busy_rows.insert(unchanged.unwrap_or((written, now)));
        let attempts = self.row_attempts.filter(|(rows, _)| *rows == written).map(|(_, it)| it);
        let is_clean = self.shared.dead_row_bytes.load(Ordering::Relaxed) == 0;
        if self.runs.contains_key(&Target::Rows)
            || attempts.is_some_and(|attempts| is_clean || attempts >= ROW_ATTEMPTS_MAX)
        {
            return;
        }
        let is_quiet = now.since(busy_at) >= ROWS_QUIET_PERIOD;
        self.row_attempts = Some((written, attempts.unwrap_or(0) + u8::from(is_quiet)));
        let (shared, until) = (Arc::clone(&self.shared), is_quiet.then_some(written + BUSY_ROWS));
        let work = async move { shared.compact_rows(until).await };
        self.runs.insert(Target::Rows, self.shared.start(work.boxed()));
    }
}

impl DiskCompactor {
    fn start(&self, work: BoxFuture<'static, Result<(), StoreError>>) -> Run {
        let (sender, result) = oneshot::channel();
        let task = async move { drop(sender.send(work.await)) };
        let tasks = &self.context.coordinator.context().tasks;
        Run { result, _task: tasks.spawn("compaction", task.boxed()) }
    }

    async fn compact_until_idle(&self, disk: DiskId) -> Result<(), StoreError> {
        let segments = &self.context.segments;
        // The log is looked up for each step, because the disk may have gone out of use.
        loop {
            let log = segments.logs().into_iter().find(|log| log.disk() == disk);
            let Some(log) = log else { return Ok(()) };
            match self.compact_once(&log).await {
                Ok(Some(pause)) => self.context.clock().sleep(pause).await,
                // One stopped disk does not end compaction on the other disks.
                Err(_) if segments.are_several() && log.stopped().is_some() => return Ok(()),
                ended => return ended.map(|_| ()),
            }
        }
    }

    fn rows_written(&self) -> Option<u64> {
        self.context.coordinator.replica().rows().meta().rows_written()
    }

    /// Returns the age at which deleted rows are erased, which is a third of the whole deadline. A
    /// metadata backup can keep them for another half.
    fn erase_after(&self) -> Option<Duration> {
        self.context.segments.zero_after().map(|half| half / 3 * 2)
    }

    fn time_until_erasure(&self) -> Option<Duration> {
        let replica = self.context.coordinator.replica();
        // A compaction that reaches a corrupt block stops the store.
        let after = self.erase_after().filter(|_| replica.corrupt_reads().is_empty())?;
        let wait = replica.rows().meta().time_until_erasure(self.context.clock().wall(), after)?;
        // After a failure, the compaction of rows gets a turn, and may free the space that was lacking.
        let elapsed =
            self.erasure_failed.lock().map(|it| self.context.clock().monotonic().since(it));
        Some(wait.max(elapsed.map_or(Duration::ZERO, |it| after.min(REST_MAX).saturating_sub(it))))
    }

    async fn erase_rows(&self) -> Result<(), StoreError> {
        let (replica, node) =
            (self.context.coordinator.replica(), self.context.coordinator.context());
        while let Some((Duration::ZERO, after)) = self.time_until_erasure().zip(self.erase_after())
        {
            let (boot, now) = (node.boot, self.context.clock().wall());
            let step =
                replica.rows().scan_with(move |meta| meta.erase_step(boot, now, after)).await;
            step.inspect_err(|_| {
                *self.erasure_failed.lock() = Some(self.context.clock().monotonic())
            })?;
            let pause = replica.pacer().pause_for(Backlog::Compaction);
            self.context.clock().sleep(pause.max(PAUSE_MIN)).await;
        }
        Ok(())
    }

    /// Measures the deleted rows, and compacts them until `until` rows have been written in total.
    async fn compact_rows(&self, until: Option<u64>) -> Result<(), StoreError> {
        let (replica, mut may_progress) = (self.context.coordinator.replica(), true);
        loop {
            let dead = replica.rows().scan_with(|meta| Ok(meta.reclaimable_bytes())).await?;
            self.dead_row_bytes.store(dead, Ordering::Relaxed);
            self.report_backlog();
            // A compaction that reaches a corrupt block stops the store.
            let may_compact = self.rows_written() < until && replica.corrupt_reads().is_empty();
            if dead == 0 || !may_progress || !may_compact {
                return Ok(());
            }
            let (clock, activity) =
                (self.context.clock(), self.context.coordinator.context().activity());
            let (started, requests) = (clock.monotonic(), activity.requests());
            may_progress = replica.rows().scan_with(|meta| meta.reclaim()).await?;
            let (took, mut pause) =
                (clock.monotonic().since(started), replica.pacer().pause_for(Backlog::Compaction));
            if may_progress
                && activity.requests() != requests
                && node_used_percent(&self.context).await? < LOW_SPACE_PERCENT
            {
                pause = pause.max(took.saturating_mul(self.row_pause_factor()));
            }
            clock.sleep(pause.max(PAUSE_MIN)).await;
        }
    }

    fn row_pause_factor(&self) -> u32 {
        let coordinator = &self.context.coordinator;
        let is_local = |it: &&Member| coordinator.transport().is_local(it.node);
        let disks =
            coordinator.layout().map_or(0, |it| it.members().iter().filter(is_local).count());
        ROW_PAUSE_FACTOR * u32::try_from(disks.div_ceil(DISKS_PER_PAUSE).max(1)).unwrap_or(1)
    }

    fn report_backlog(&self) {
        let now = self.context.clock().monotonic();
        let mut report = combined_report(self.trends.lock().values(), now);
        report.size = report.size.saturating_add(self.dead_row_bytes.load(Ordering::Relaxed));
        self.context.coordinator.replica().pacer().report(Backlog::Compaction, report);
    }

    /// Runs one compaction step and returns the pause before the next step, unless the disk is idle.
    async fn compact_once(&self, log: &SegmentLog) -> Result<Option<Duration>, StoreError> {
        let mut limits = CompactionLimits::default();
        let (backlog, started) =
            (log.compaction_backlog().await?, self.context.clock().monotonic());
        let outlook = self.trends.lock().entry(log.disk()).or_default().observe(&backlog, started);
        self.report_backlog();
        let used = used_percent(backlog.space);
        if used >= LOW_SPACE_PERCENT
            || self.is_quiet.load(Ordering::Relaxed)
            || (used >= URGENT_PERCENT && self.context.segments.is_reclaim_urgent())
        {
            limits.dead_percent_min = SETTLED_DEAD_PERCENT;
        } else if outlook.is_dying {
            limits.dead_percent_min = DYING_DEAD_PERCENT;
        }
        let (now, zero_after) = (self.context.clock().wall(), self.context.segments.zero_after());
        let report = log.compact_by_age(limits, now, zero_after).await?;
        for (extent, _) in &report.damaged {
            self.registrar.report_corrupt(*extent);
        }
        match report.step {
            CompactionStep::Idle | CompactionStep::Kept => {
                Ok(outlook.is_dying.then_some(DYING_INTERVAL))
            }
            CompactionStep::Copied | CompactionStep::Removed => {
                if !report.segments.is_empty() {
                    log::info!(?report, "compacted segments");
                }
                let ended = self.context.clock().monotonic();
                self.trends.lock().entry(log.disk()).or_default().note_progress(ended);
                let mut pause =
                    self.context.coordinator.replica().pacer().pause_for(Backlog::Compaction);
                if !outlook.is_falling_behind {
                    let millis = report.copied_bytes.saturating_mul(1000) / BYTES_PER_SECOND;
                    pause += Duration::from_millis(millis);
                }
                Ok(Some(pause.max(PAUSE_MIN)))
            }
        }
    }
}

/// Returns the used percentage of the disks or of the node's capacity limit, whichever is higher.
///
/// # Errors
/// Returns an error if the free space cannot be measured.
#[boxed]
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
