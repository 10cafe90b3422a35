//! The media mover, which moves extents between the fast and the regular disks of this node.
//!
//! It returns misplaced extents to their medium once that medium has space, and frees a fast disk
//! on which the metadata store is running out of space. It reads no rows while it waits.
//!
//! # Failure handling
//! - *The node crashes during a move.* The extent is on one of the two disks, as after a crash
//!   during a retirement.
//! - *An extent cannot be moved, because it is corrupt or being written.* The pass skips it, and
//!   passes that move nothing are repeated less and less often.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;

use quorate_base::env::{Monotonic, NextStep, Step, Worker, log, probe};
use quorate_base::types::{ExponentialBackoff, ExtentId, Medium};
use quorate_cluster::tables::ReplicationError;
use quorate_store::StoredExtent;

use super::context::BlobContext;
use super::disk_recovery::{
    DiskRecovery, MOVE_BATCH_BYTES, MOVE_BATCH_EXTENTS, Source, limit_batch,
};
use super::extent::LOCAL_SLOT;
use super::registrar::ExtentRegistrar;

/// The pause while there is nothing to move.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest pause between two steps. It limits the rate of a survey and of small moves.
const STEP_PAUSE_MIN: Duration = Duration::from_millis(50);

/// The longest pause between two passes that move nothing.
const PASS_PAUSE_MAX: Duration = Duration::from_secs(600);

/// Maximum move rate, in bytes per second.
const BYTES_PER_SECOND: u64 = 64 << 20;

/// The progress of a pass over extents in the order of their ids.
#[derive(Clone, Copy, Default)]
struct Pass {
    cursor: Option<ExtentId>,
    /// The space that the next extent needs, in bytes.
    awaited_bytes: u64,
    /// The number of passes that have ended since the last move.
    fruitless: u32,
    /// The earliest time of the next step.
    due: Option<Monotonic>,
}

impl Pass {
    /// Records a step that moved `bytes`. The pass ends if there is no `cursor` to continue at.
    fn advance(&mut self, cursor: Option<ExtentId>, bytes: u64, now: Monotonic) {
        self.cursor = cursor;
        if bytes > 0 {
            self.fruitless = 0;
        }
        if cursor.is_none() {
            let backoff = ExponentialBackoff::new(POLL_INTERVAL, PASS_PAUSE_MAX);
            self.due = Some(now + backoff.delay(self.fruitless));
            self.fruitless = self.fruitless.saturating_add(1);
        }
    }
}

/// The state of the worker.
pub(super) struct MediaMover {
    context: Arc<BlobContext>,
    recovery: DiskRecovery,
    survey_interval: Duration,
    returns: [Pass; Medium::ALL.len()],
    eviction: Pass,
}

impl MediaMover {
    /// Returns the worker, or `None` if the node has only one kind of disk.
    pub(super) fn worker(
        context: &Arc<BlobContext>,
        registrar: &ExtentRegistrar,
        survey_interval: Duration,
    ) -> Option<Worker> {
        let mover = Self {
            context: Arc::clone(context),
            recovery: DiskRecovery::new(context, registrar),
            survey_interval,
            returns: Default::default(),
            eviction: Pass::default(),
        };
        let step: Step<Self> = |mover| mover.step().map(Some).boxed();
        context
            .segments
            .has_both_media()
            .then(|| Worker::new("media mover", NextStep::now(), mover, step))
    }

    async fn step(&mut self) -> NextStep {
        let result = self.work().await;
        if let Err(error) = &result {
            log::warn!(%error, "failed to move extents between media; will retry");
        }
        NextStep::after(*result.as_ref().unwrap_or(&(POLL_INTERVAL * 10))).with_error_of(&result)
    }

    /// Runs one step of each pass, and returns the pause before the next step.
    async fn work(&mut self) -> Result<Duration, ReplicationError> {
        let now = self.context.clock().wall();
        let is_surveying =
            self.context.segments.update_misplaced(now, self.survey_interval).await?;
        let mut bytes = self.evict().await?;
        for medium in Medium::ALL {
            bytes += self.return_to(medium).await?;
        }
        Ok(match is_surveying || bytes > 0 {
            true => self.context.pause_after(bytes, BYTES_PER_SECOND).max(STEP_PAUSE_MIN),
            false => POLL_INTERVAL,
        })
    }

    /// Moves one batch of misplaced extents to `medium`, and returns its size in bytes.
    async fn return_to(&mut self, medium: Medium) -> Result<u64, ReplicationError> {
        let (disks, now) = (&self.context.segments, self.context.clock().monotonic());
        let mut pass = self.returns[medium as usize];
        let misplaced = disks.misplaced_bytes(medium);
        if misplaced == 0
            || pass.due > Some(now)
            || !disks.has_room_on(medium, pass.awaited_bytes.min(misplaced))
        {
            return Ok(0);
        }
        let (page, next) = disks.misplaced(medium, pass.cursor, MOVE_BATCH_EXTENTS).await?;
        let (mut batch, mut total) = (limit_batch(page.clone()), 0);
        batch.retain(|stored| {
            total += stored.length.unwrap_or(0);
            disks.has_room_on(medium, total)
        });
        let (bytes, postponed) = (self.move_all(&batch).await?, page.get(batch.len()));
        pass.awaited_bytes = postponed.and_then(|stored| stored.length).unwrap_or(0);
        pass.advance(postponed.map(|stored| stored.extent).or(next), bytes, now);
        self.returns[medium as usize] = pass;
        if bytes > 0 {
            probe::sometimes("a misplaced extent returns to its medium");
        }
        Ok(bytes)
    }

    /// Moves one batch off a fast disk that the metadata store needs, and returns its size in bytes.
    async fn evict(&mut self) -> Result<u64, ReplicationError> {
        let (disks, now) = (&self.context.segments, self.context.clock().monotonic());
        let Some(disk) = disks.crowded_fast_disk() else { return Ok(0) };
        if self.eviction.due > Some(now) || !disks.has_room_on(Medium::Regular, MOVE_BATCH_BYTES) {
            return Ok(0);
        }
        let after = self.eviction.cursor.map(|extent| (extent, LOCAL_SLOT));
        let batch = limit_batch(disks.held_on(disk, after, MOVE_BATCH_EXTENTS).await?);
        let bytes = self.move_all(&batch).await?;
        self.eviction.advance(batch.last().map(|stored| stored.extent), bytes, now);
        Ok(bytes)
    }

    async fn move_all(&self, batch: &[StoredExtent]) -> Result<u64, ReplicationError> {
        let moves: Vec<_> = batch
            .iter()
            .map(|it| self.recovery.drain_or_skip_extent(it.extent, Source::Online))
            .collect();
        join_all(moves).await.into_iter().sum()
    }
}
