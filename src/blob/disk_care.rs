//! Disk recovery for nodes with several disks. It stops a failed disk, and drains a disk that is
//! offline or retiring.
//!
//! # Failure handling
//! - *A disk is removed while it is idle*, or writes keep succeeding on files that no longer exist.
//!   Every disk is probed every two seconds.
//! - *A disk hangs.* Its probe times out after one minute. Reads switch to other nodes before then,
//!   and the number of reads that wait for one disk is limited.
//! - *A disk is offline.* The rows of all its extents are flagged as missing. This queues them for
//!   the fetcher and prevents their partitions from being verified in sync. No partition can be
//!   verified until the last row is flagged. The fetcher then copies replicas and rebuilds
//!   fragments as it does after corruption.
//! - *A chunk that must be moved is corrupt.* Its extent is fetched instead.
//! - *The other disks fill up, or the node crashes.* The position of a pass is not stored. The
//!   index shows the remaining extents, and the next pass continues with them.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use prometheus::IntCounter;

use crate::codec::{decode_format, encode_format};
use crate::env::mutation::{Mutation, is_planted};
use crate::env::{Monotonic, NextStep, Step, Worker, deadline_in, metrics, probe, timeout_at};
use crate::replication::ReplicationError;
use crate::store::{DrainingDisk, Family, StoreError, StoredExtent};
use crate::types::{DiskId, ExtentId};

use super::context::BlobContext;
use super::extent::{ExtentRecord, SHARE};
use super::registrar::ExtentRegistrar;
use super::wanted::record_key;

static MOVED_BYTES: LazyLock<IntCounter> = LazyLock::new(|| {
    metrics::counter(
        "quorate_disk_moved_bytes_total",
        "Bytes moved from retiring disks to other disks of the same node.",
    )
});

const PROBE_EVERY: Duration = Duration::from_secs(2);

/// Minimum delay before a probe, so that a burst of failed writes triggers only one.
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(50);

/// Probe timeout in seconds. The seconds are counted one at a time, so that a paused process is not
/// mistaken for a hung disk.
const PROBE_SECONDS_MAX: u32 = 60;

/// Polling interval for disks to drain, and the minimum pause between two passes over a disk.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// Ratio of the pause after a pass to the duration of the full index scan that ends the pass.
const PAUSES_PER_COUNT: u32 = 10;

/// Number of extents flagged concurrently, so that their rows share commits.
const FLAGGED_AT_ONCE: usize = 256;

/// Maximum number of extents moved concurrently, so that their seals share syncs.
/// `MOVED_BYTES_AT_ONCE` also limits the batch.
const MOVED_AT_ONCE: usize = 32;
const MOVED_BYTES_AT_ONCE: u64 = 32 << 20;

/// Maximum move rate.
const BYTES_PER_SECOND: u64 = 256 << 20;

/// The progress of draining one disk.
#[derive(Default)]
struct Pass {
    /// The last extent that was processed.
    after: Option<ExtentId>,
    /// Whether all extents of the disk have been queued for the fetcher.
    is_flagged: bool,
    /// The earliest start of the next pass.
    due: Option<Monotonic>,
}

type Passes = BTreeMap<DrainingDisk, Pass>;

/// The worker state for detecting failed disks and draining offline or retiring disks.
#[derive(Clone)]
pub(super) struct DiskRecovery {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
}

impl DiskRecovery {
    pub(super) fn new(context: &Arc<BlobContext>, registrar: &ExtentRegistrar) -> Self {
        Self { context: Arc::clone(context), registrar: registrar.clone() }
    }

    /// Returns the workers that probe and drain disks.
    pub(super) fn workers(&self) -> [Worker; 2] {
        let probing: Step<Self> = |recovery| recovery.probe_disks().map(Some).boxed();
        let emptying: Step<(Self, Passes)> =
            |(recovery, passes)| recovery.empty_disks(passes).map(Some).boxed();
        [
            Worker::new("disk probe", NextStep::now(), self.clone(), probing),
            Worker::new("disk emptying", NextStep::now(), (self.clone(), Passes::new()), emptying)
                .counting("bytes", || MOVED_BYTES.get()),
        ]
    }

    async fn probe_disks(&self) -> NextStep {
        join_all(self.context.segments.to_probe().into_iter().map(|disk| self.probe_disk(disk)))
            .await;
        NextStep::called(&self.context.segments.troubled())
            .within(PROBE_EVERY)
            .gathering(PROBE_PAUSE_MIN)
    }

    async fn probe_disk(&self, disk: DiskId) {
        let (clock, mut probing) = (self.context.clock(), pin!(self.context.segments.probe(disk)));
        for _ in 0..PROBE_SECONDS_MAX {
            let deadline = deadline_in(&*clock, Duration::from_secs(1));
            if timeout_at(&*clock, deadline, &mut probing).await.is_some() {
                return;
            }
        }
        self.context
            .segments
            .fail(disk, format!("the disk did not respond for {PROBE_SECONDS_MAX} s"));
    }

    /// Runs one small step for each disk, so that a long move does not delay the recovery of a
    /// failed disk.
    async fn empty_disks(&self, passes: &mut Passes) -> NextStep {
        let disks = self.context.segments.to_empty();
        passes.retain(|disk, _| disks.contains(disk));
        let is_flagged = |disk| passes.get(disk).is_some_and(|pass| pass.is_flagged);
        let unflagged = disks.iter().filter(|disk| disk.is_out && !is_flagged(disk)).count();
        let noted = self.context.segments.note_unflagged(unflagged).await;
        let (mut pause, mut outcome) = (LOOK_AGAIN, noted.map_err(ReplicationError::from));
        for disk in disks {
            let pass = passes.entry(disk).or_default();
            if pass.due.is_some_and(|due| due > self.context.clock().monotonic()) {
                continue;
            }
            match self.go_on(disk, pass).await {
                Ok(wanted) => pause = pause.min(wanted),
                Err(error) => {
                    tracing::warn!(disk = %disk.disk, %error, "failed to drain a disk; will retry");
                    pass.due =
                        Some(deadline_in(&*self.context.clock(), LOOK_AGAIN * PAUSES_PER_COUNT));
                    outcome = Err(error);
                }
            }
        }
        NextStep::after(pause).telling(&outcome)
    }

    /// Processes the next extents of a disk, or ends the pass. Returns the pause before the next
    /// step.
    async fn go_on(&self, of: DrainingDisk, pass: &mut Pass) -> Result<Duration, ReplicationError> {
        let after = pass.after.map(|extent| (extent, SHARE));
        let page = match (pass.is_flagged, of.is_out) {
            (true, _) => Vec::new(),
            (false, true) => self.context.segments.held_on(of.disk, after, FLAGGED_AT_ONCE).await?,
            (false, false) => {
                few(self.context.segments.held_on(of.disk, after, MOVED_AT_ONCE).await?)
            }
        };
        let Some(last) = page.last().map(|held| held.extent) else {
            let clock = self.context.clock();
            let begun = clock.monotonic();
            self.context.segments.settle(of.disk).await?;
            let pause = LOOK_AGAIN.max(clock.monotonic().since(begun) * PAUSES_PER_COUNT);
            *pass =
                Pass { after: None, is_flagged: of.is_out, due: Some(deadline_in(&*clock, pause)) };
            return Ok(LOOK_AGAIN);
        };
        let moved = join_all(page.iter().map(|held| self.take_off_or_pass(held.extent, of))).await;
        let bytes = moved.into_iter().sum::<Result<u64, _>>()?;
        pass.after = Some(last);
        Ok(if of.is_out {
            Duration::ZERO
        } else {
            self.context.pause_after(bytes, BYTES_PER_SECOND)
        })
    }

    /// Calls [`Self::take_off`] and ignores errors that affect only this extent, so that they do
    /// not block the other extents.
    async fn take_off_or_pass(
        &self,
        extent: ExtentId,
        of: DrainingDisk,
    ) -> Result<u64, ReplicationError> {
        match self.take_off(extent, of).await {
            Err(error @ (ReplicationError::Damaged(_) | ReplicationError::Unavailable { .. })) => {
                tracing::warn!(%extent, disk = %of.disk, %error, "failed to move an extent off its disk");
                Ok(0)
            }
            taken => taken,
        }
    }

    /// Moves an extent to another disk or queues it for fetching. Returns the number of bytes
    /// moved.
    async fn take_off(&self, extent: ExtentId, of: DrainingDisk) -> Result<u64, ReplicationError> {
        let Some(record) = self.context.sealed_record(extent)? else {
            // This is the remnant of an upload that a crash interrupted. If a live row needs it,
            // that row is already flagged.
            self.context.segments.forget_unsealed(extent, SHARE).await?;
            return Ok(0);
        };
        if of.is_out {
            probe::sometimes("an extent on an offline disk is flagged as missing");
            if !is_planted(Mutation::LostDiskUnflagged) {
                self.registrar.look_again(extent, record.routing.into()).await?;
            }
            return Ok(0);
        }
        if self.context.companion.is_doubted(extent) {
            // The fetcher will write the extent to another disk if any node has an intact copy.
            return Ok(0);
        }
        match self.move_extent(extent).await {
            Err(ReplicationError::Store(StoreError::Damaged { .. })) => {
                self.registrar.doubt(extent);
                Ok(0)
            }
            moved => moved,
        }
    }

    async fn move_extent(&self, extent: ExtentId) -> Result<u64, ReplicationError> {
        let rows = self.context.coordinator.replica().rows();
        let Some(found) = self.context.segments.find(extent, SHARE)? else { return Ok(0) };
        let sealed = decode_format::<ExtentRecord>(&found.record)?;
        let record = match sealed.hinted_for {
            None => found.record.clone(),
            Some(_) if rows.get(Family::Fresh, &record_key(extent))?.is_some() => return Ok(0),
            // The hint has already been created. A second hint would be rejected as too late, and
            // the bytes would then be handed off and deleted here.
            Some(_) => encode_format(&ExtentRecord { hinted_for: None, ..sealed })
                .map_err(|error| ReplicationError::Damaged(error.to_string()))?
                .into(),
        };
        if !self.context.segments.relocate(extent, SHARE, &found, record).await? {
            return Ok(0);
        }
        probe::sometimes("an extent is moved to another disk");
        MOVED_BYTES.inc_by(found.length);
        Ok(found.length)
    }
}

/// Truncates `page` to the byte limit of one batch of moves.
fn few(mut page: Vec<StoredExtent>) -> Vec<StoredExtent> {
    let mut bytes = 0_u64;
    page.retain(|held| {
        let has_room = bytes < MOVED_BYTES_AT_ONCE;
        bytes = bytes.saturating_add(held.length.unwrap_or(0));
        has_room
    });
    page
}
