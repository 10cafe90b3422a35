//! Disk recovery for nodes with several disks. It drains a disk that is offline or retiring, and
//! converts the chunk index from its first format.
//!
//! # Failure handling
//! - *A disk is offline.* The rows of all its extents are flagged as missing. The flag queues each
//!   extent for the fetcher, and prevents anti-entropy from reporting the extent's partition as in
//!   sync. No partition can be verified until the last row is flagged. The fetcher then copies
//!   replicas and rebuilds fragments as it does after corruption.
//! - *A chunk that must be moved is corrupt.* Its extent is fetched instead.
//! - *The other disks fill up, or the node crashes.* The position of a pass is not stored. The
//!   index shows the remaining extents, and the next pass continues with them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use prometheus::IntCounter;

use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::{
    Monotonic, NextStep, PerNode, Step, Worker, deadline_in, log, metrics, probe,
};
use quorate_base::types::{ExtentId, SortedMap};
use quorate_cluster::tables::ReplicationError;
use quorate_store::{DrainingDisk, Family, StoreError, StoredExtent};

use super::context::BlobContext;
use super::extent::{ExtentRecord, LOCAL_SLOT};
use super::fetch_queue::record_key;
use super::registrar::ExtentRegistrar;

static MOVED_BYTES: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_disk_moved_bytes_total",
        "Bytes moved between the disks of this node, from retiring disks or to another medium.",
    )
});

/// Polling interval for disks to drain, and the minimum pause between two passes over a disk.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Each pass ends with a full index scan. The pause after the pass is the duration of that scan
/// multiplied by this factor.
const SCAN_PAUSE_FACTOR: u32 = 10;

/// Number of extents flagged concurrently, so that their rows share commits.
const FLAG_BATCH_EXTENTS: usize = 256;

/// Maximum number of extents moved concurrently, so that their seals share syncs.
/// `MOVE_BATCH_BYTES` also limits the batch.
pub(super) const MOVE_BATCH_EXTENTS: usize = 32;
pub(super) const MOVE_BATCH_BYTES: u64 = 32 << 20;

/// Maximum move rate, in bytes per second.
const BYTES_PER_SECOND: u64 = 256 << 20;

/// Number of index rows that one step converts, and the minimum pause after that step.
const CONVERSION_ROWS: usize = 1024;
const CONVERSION_PAUSE: Duration = Duration::from_millis(50);

/// The progress of draining one disk.
#[derive(Default)]
struct DrainPass {
    /// The last extent that was processed.
    after: Option<ExtentId>,
    /// Whether all extents of the disk have been queued for the fetcher.
    is_flagged: bool,
    /// The earliest start of the next pass.
    due: Option<Monotonic>,
}

type DrainPasses = SortedMap<DrainingDisk, DrainPass>;

/// The state of the disk that an extent leaves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Online,
    Offline,
}

/// The worker state for draining offline or retiring disks.
#[derive(Clone)]
pub(super) struct DiskRecovery {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
}

impl DiskRecovery {
    pub(super) fn new(context: &Arc<BlobContext>, registrar: &ExtentRegistrar) -> Self {
        Self { context: Arc::clone(context), registrar: registrar.clone() }
    }

    /// Returns the worker that drains disks.
    pub(super) fn worker(self) -> Worker {
        let draining: Step<(Self, DrainPasses)> =
            |(recovery, passes)| recovery.drain_disks(passes).map(Some).boxed();
        Worker::new("disk emptying", NextStep::now(), (self, DrainPasses::new()), draining)
            .counting("bytes", || MOVED_BYTES.get())
    }

    /// Runs one small step for each disk, so that a long move does not delay the recovery of a
    /// failed disk.
    async fn drain_disks(&self, passes: &mut DrainPasses) -> NextStep {
        let disks = self.context.segments.to_empty();
        passes.retain(|disk, _| disks.contains(disk));
        let is_flagged = |disk| passes.get(disk).is_some_and(|pass| pass.is_flagged);
        let unflagged = disks.iter().filter(|disk| disk.is_out && !is_flagged(disk)).count();
        let recorded = self.context.segments.note_unflagged(unflagged).await;
        let (mut pause, mut outcome) = (POLL_INTERVAL, recorded.map_err(ReplicationError::from));
        for disk in disks {
            let pass = passes.entry(disk).or_default();
            if pass.due.is_some_and(|due| due > self.context.clock().monotonic()) {
                continue;
            }
            match self.advance_pass(disk, pass).await {
                Ok(delay) => pause = pause.min(delay),
                Err(error) => {
                    log::warn!(disk = %disk.disk, %error, "failed to drain a disk; will retry");
                    pass.due = Some(deadline_in(
                        &*self.context.clock(),
                        POLL_INTERVAL * SCAN_PAUSE_FACTOR,
                    ));
                    outcome = Err(error);
                }
            }
        }
        if self.is_conversion_due() {
            match self.context.segments.convert_index(CONVERSION_ROWS).await {
                Ok(()) => pause = pause.min(CONVERSION_PAUSE + self.context.pause_after(0, 1)),
                Err(error) => outcome = Err(error.into()),
            }
        }
        let next = NextStep::after(pause).with_error_of(&outcome);
        if passes.is_empty() && !self.is_conversion_due() { next.unless_idle() } else { next }
    }

    fn is_conversion_due(&self) -> bool {
        !self.context.segments.is_index_converted()
    }

    /// Processes the next extents of a disk, or ends the pass. Returns the pause before the next
    /// step.
    async fn advance_pass(
        &self,
        source: DrainingDisk,
        pass: &mut DrainPass,
    ) -> Result<Duration, ReplicationError> {
        let after = pass.after.map(|extent| (extent, LOCAL_SLOT));
        let page = match (pass.is_flagged, source.is_out) {
            (true, _) => Vec::new(),
            (false, true) => {
                self.context.segments.held_on(source.disk, after, FLAG_BATCH_EXTENTS).await?
            }
            (false, false) => limit_batch(
                self.context.segments.held_on(source.disk, after, MOVE_BATCH_EXTENTS).await?,
            ),
        };
        let Some(last) = page.last().map(|stored| stored.extent) else {
            let clock = self.context.clock();
            let started = clock.monotonic();
            self.context.segments.settle(source.disk).await?;
            let pause = POLL_INTERVAL.max(clock.monotonic().since(started) * SCAN_PAUSE_FACTOR);
            *pass = DrainPass {
                after: None,
                is_flagged: source.is_out,
                due: Some(deadline_in(&*clock, pause)),
            };
            return Ok(POLL_INTERVAL);
        };
        let state = if source.is_out { Source::Offline } else { Source::Online };
        let moved =
            join_all(page.iter().map(|stored| self.drain_or_skip_extent(stored.extent, state)))
                .await;
        let bytes = moved.into_iter().sum::<Result<u64, _>>()?;
        pass.after = Some(last);
        Ok(if source.is_out {
            Duration::ZERO
        } else {
            self.context.pause_after(bytes, BYTES_PER_SECOND)
        })
    }

    /// Calls [`Self::drain_extent`] and ignores errors that affect only this extent, so that they
    /// do not block the other extents.
    pub(super) async fn drain_or_skip_extent(
        &self,
        extent: ExtentId,
        source: Source,
    ) -> Result<u64, ReplicationError> {
        match self.drain_extent(extent, source).await {
            Err(error @ (ReplicationError::Damaged(_) | ReplicationError::Unavailable { .. })) => {
                log::warn!(%extent, %error, "failed to move an extent off its disk");
                Ok(0)
            }
            result => result,
        }
    }

    /// Moves an extent to another disk or queues it for fetching. Returns the number of bytes
    /// moved.
    async fn drain_extent(
        &self,
        extent: ExtentId,
        source: Source,
    ) -> Result<u64, ReplicationError> {
        let Some(record) = self.context.sealed_record(extent).await? else {
            // This is the remnant of an upload that a crash interrupted. If the extent has a live
            // row, that row is already flagged as missing.
            self.context.segments.forget_unsealed(extent, LOCAL_SLOT).await?;
            return Ok(0);
        };
        if source == Source::Offline {
            probe::sometimes("an extent on an offline disk is flagged as missing");
            self.registrar.recheck_row(extent, record.routing.into()).await?;
            return Ok(0);
        }
        if self.context.hook.is_suspect(extent) {
            // The fetcher will write the extent to another disk if any node has an intact copy.
            return Ok(0);
        }
        match self.move_extent(extent).await {
            Err(ReplicationError::Store(StoreError::Damaged { .. })) => {
                self.registrar.report_corrupt(extent);
                Ok(0)
            }
            moved => moved,
        }
    }

    async fn move_extent(&self, extent: ExtentId) -> Result<u64, ReplicationError> {
        let rows = self.context.coordinator.replica().rows();
        let Some(found) = self.context.segments.find(extent, LOCAL_SLOT)? else { return Ok(0) };
        let sealed = decode_format::<ExtentRecord>(&found.record)?;
        let record = match sealed.hinted_for {
            None => found.record.clone(),
            Some(_) if rows.get(Family::Fresh, &record_key(extent))?.is_some() => return Ok(0),
            // The hint has already been created, so the new seal must not request another. A second
            // hint would be rejected as too late, and the bytes would then be handed off and
            // deleted here.
            Some(_) => encode_format(&ExtentRecord { hinted_for: None, ..sealed })
                .map_err(|error| ReplicationError::Damaged(error.to_string()))?
                .into(),
        };
        if !self.context.segments.relocate(extent, LOCAL_SLOT, &found, record).await? {
            return Ok(0);
        }
        probe::sometimes("an extent is moved to another disk");
        MOVED_BYTES.inc_by(found.length);
        Ok(found.length)
    }
}

/// Truncates `page` to the byte limit of one batch of moves.
pub(super) fn limit_batch(mut page: Vec<StoredExtent>) -> Vec<StoredExtent> {
    let mut bytes = 0_u64;
    page.retain(|stored| {
        let is_within_limit = bytes < MOVE_BATCH_BYTES;
        bytes = bytes.saturating_add(stored.length.unwrap_or(0));
        is_within_limit
    });
    page
}
