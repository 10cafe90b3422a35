//! The segment check. It looks for missing and truncated files, and queues the repair of every
//! damaged extent in a suspect segment. After the first rotation, it leaves an idle node's files alone.
//!
//! # Failure handling
//! - *A disk was replaced by a stale copy.* Recovery makes the affected segments suspect. One pass
//!   over the index serves all of them.
//! - *The node crashes during a pass.* The segments are still suspect, so the pass is repeated.
//! - *More extents are damaged than can be queued.* The pass waits for the fetcher.
//! - *A disk hangs or fails.* It is skipped once it is offline, because disk recovery then fetches
//!   all its extents.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use quorate_base::env::{Clock, Monotonic, NextStep, Step, Worker, deadline_in, timeout_at};
use quorate_base::types::{DiskId, ExtentId, SortedMap};
use quorate_cluster::tables::ReplicationError;
use quorate_store::{SegmentLog, StoreError, SuspectSegments};

use super::context::BlobContext;
use super::extent::LOCAL_SLOT;
use super::registrar::ExtentRegistrar;

const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// Number of files of a disk that one check measures after the first rotation.
const MEASURED_FILES: usize = 16;
/// The time after which a check measures no further file, which spares a slow or busy disk.
const CHECK_TIME_MAX: Duration = Duration::from_millis(200);
/// The pause between two checks of a disk, once all its files have been measured after startup.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// The pause that each file adds, because such a check lists the whole directory.
const PAUSE_PER_FILE: Duration = Duration::from_millis(5);
/// Number of extents that are verified concurrently, so that their rows share commits.
const CONCURRENT_EXTENTS: usize = 16;

/// The progress of the file checks on one disk.
#[derive(Default)]
struct FileCursor {
    /// The segments that remain in this rotation. The newest one is last, and is measured first.
    remaining: Vec<u32>,
    /// The time of the next check, or `None` during the first rotation.
    due: Option<Monotonic>,
}

/// The worker state of the segment check.
pub(super) struct SegmentCheck {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
    cursors: SortedMap<DiskId, FileCursor>,
    /// The segments of the pass in progress, and its position in the index.
    pass: Option<(SuspectSegments, Vec<u8>)>,
}

impl SegmentCheck {
    pub(super) fn worker(context: &Arc<BlobContext>, registrar: &ExtentRegistrar) -> Worker {
        let (context, registrar) = (Arc::clone(context), registrar.clone());
        let state = Self { context, registrar, cursors: SortedMap::new(), pass: None };
        let step: Step<Self> = |check| check.step().map(Some).boxed();
        Worker::new("segment check", NextStep::now(), state, step)
    }

    async fn step(&mut self) -> NextStep {
        let (clock, mut checked) = (self.context.clock(), Ok(()));
        let mut are_all_measured = true;
        for log in self.context.segments.logs() {
            let cursor = self.cursors.entry(log.disk()).or_default();
            let check = cursor.check(&log, &*clock);
            checked = checked.and(while_online(&self.context, &log, check).await.unwrap_or(Ok(())));
            are_all_measured &= cursor.due.is_some() || log.stopped().is_some();
        }
        let result = self.queue_damaged_extents().await.and(checked.map_err(Into::into));
        self.context.are_files_checked.store(are_all_measured, Ordering::Release);
        let next = NextStep::after(STEP_INTERVAL).with_error_of(&result);
        let is_done = are_all_measured && self.context.segments.suspect_count() == 0;
        if is_done { self.context.coordinator.context().idleness().rest(next) } else { next }
    }

    /// Runs a pass over the index if any segment is suspect, or resumes it after an error.
    async fn queue_damaged_extents(&mut self) -> Result<(), ReplicationError> {
        let disks = self.context.segments.clone();
        if self.pass.is_none() {
            let suspects = disks.suspect_segments();
            self.pass = (suspects.count() > 0).then_some((suspects, Vec::new()));
        }
        while let Some((suspects, start)) = self.pass.clone() {
            let (extents, next) = disks.extents_in(&suspects, start).await?;
            for batch in extents.chunks(CONCURRENT_EXTENTS) {
                let checks: Vec<_> = batch.iter().map(|it| self.check_extent(it.0, it.1)).collect();
                join_all(checks).await.into_iter().collect::<Result<(), _>>()?;
            }
            let Some(next) = next else {
                self.pass = None;
                return Ok(disks.clear_suspects(suspects).await?);
            };
            self.pass = Some((suspects, next));
            self.context.clock().sleep(self.context.pause_after(0, 1)).await;
        }
        Ok(())
    }

    async fn check_extent(&self, disk: DiskId, extent: ExtentId) -> Result<(), ReplicationError> {
        let log = self.context.segments.logs().into_iter().find(|log| log.disk() == disk);
        let Some(log) = log else { return self.check_has_other_disks() };
        match while_online(&self.context, &log, log.verify(extent, LOCAL_SLOT)).await {
            None => self.check_has_other_disks(),
            Some(Ok(found)) if found.as_ref().is_none_or(|it| it.damaged.is_empty()) => Ok(()),
            Some(Ok(_) | Err(StoreError::Damaged { .. })) => {
                match self.registrar.queue_corrupt(extent).await {
                    // An extent with an undecodable record stays suspect, and must not block the rest.
                    Err(ReplicationError::Damaged(_)) => Ok(()),
                    queued => queued,
                }
            }
            Some(Err(error)) => Err(error.into()),
        }
    }

    /// Fails if no disk is left to take over the extents of one that is out of use.
    fn check_has_other_disks(&self) -> Result<(), ReplicationError> {
        self.context.segments.stopped().map_or(Ok(()), |error| Err(error.into()))
    }
}

impl FileCursor {
    async fn check(&mut self, log: &SegmentLog, clock: &dyn Clock) -> Result<(), StoreError> {
        let now = clock.monotonic();
        if self.due.is_some_and(|due| now < due) {
            return Ok(());
        }
        let all = log.segment_numbers(&(0..=u32::MAX));
        if self.remaining.is_empty() {
            self.remaining.clone_from(&all);
        }
        // No other node may stop before the first rotation has ended.
        for _ in 0..self.due.map_or(usize::MAX, |_| MEASURED_FILES) {
            let has_time = clock.monotonic().since(now) < CHECK_TIME_MAX;
            let Some(number) = self.remaining.pop_if(|_| has_time) else { break };
            let checked = log.check_files(vec![number]).await;
            if matches!(checked, Err(StoreError::TooManyFiles { .. })) {
                self.remaining.push(number);
            }
            checked?;
        }
        if self.due.is_some() || self.remaining.is_empty() {
            let pause = PAUSE_PER_FILE * u32::try_from(all.len()).unwrap_or(u32::MAX);
            self.due = Some(now + CHECK_INTERVAL_MIN + pause);
            log.check_files(log.unlisted_segments().await?).await?;
        }
        Ok(())
    }
}

/// Waits for `work`, unless its disk goes offline first.
async fn while_online<T>(
    context: &BlobContext,
    log: &SegmentLog,
    work: impl Future<Output = T>,
) -> Option<T> {
    let (clock, mut work) = (context.clock(), pin!(work));
    while log.stopped().is_none() {
        let result = timeout_at(&*clock, deadline_in(&*clock, STEP_INTERVAL), &mut work).await;
        if result.is_some() {
            return result;
        }
    }
    None
}
