//! Looks after a node's disks, if it has several: stops one that fails, and empties one that is out or retires.
//!
//! # What can go wrong, and what answers it
//! - *A disk is pulled, and nothing is written to it just then*, or writes go on into files that are gone. Every disk
//!   is probed every two seconds.
//! - *A disk hangs.* Its probe is given a minute. Reads go on with other nodes before that, and only so many wait
//!   for one disk.
//! - *A disk is out.* The rows of all its extents are flagged, which queues them for the fetcher and keeps proofs from
//!   calling their partitions whole; until the last is flagged no partition is. The fetcher brings copies and rebuilds
//!   fragments as for any damage.
//! - *A chunk that is to be moved is damaged.* Its extent is fetched instead.
//! - *The other disks fill up, or the node crashes.* Where a pass stands is not stored: what is left is in the index,
//!   and the next pass takes it up.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use prometheus::IntCounter;

use crate::codec::{decode_format, encode_format};
use crate::env::mutation::{Mutation, is_planted};
use crate::env::{Monotonic, Next, Step, Worker, deadline_in, metrics, probe, timeout_at};
use crate::replication::ReplicationError;
use crate::store::{DiskToEmpty, Family, HeldExtent, StoreError};
use crate::types::{DiskId, ExtentId};

use super::context::BlobContext;
use super::extent::{ExtentRecord, SHARE};
use super::registrar::ExtentRegistrar;
use super::wanted::record_key;

static MOVED_BYTES: LazyLock<IntCounter> = LazyLock::new(|| {
    metrics::counter("quorate_disk_moved_bytes_total", "Bytes moved off disks that retire.")
});

const PROBE_EVERY: Duration = Duration::from_secs(2);

/// Writes that fail one after the other share a probe.
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(50);

/// Seconds that a probe may take. They are counted one by one: a process that was paused has no disk that hangs.
const PROBE_SECONDS_MAX: u32 = 60;

/// Between two looks for disks to empty, and two passes over one.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// A pass ends with a read of the whole index. The pause after it is so many times as long.
const PAUSES_PER_COUNT: u32 = 10;

/// Extents that are flagged at once, so that their rows share commits.
const FLAGGED_AT_ONCE: usize = 256;

/// Extents that are moved at once, so that their seals share syncs; fewer if they have more bytes than these.
const MOVED_AT_ONCE: usize = 32;
const MOVED_BYTES_AT_ONCE: u64 = 32 << 20;

/// Bytes that are moved in a second at most.
const BYTES_PER_SECOND: u64 = 256 << 20;

/// How far the emptying of one disk has come.
#[derive(Default)]
struct Pass {
    /// The last extent that was seen to.
    after: Option<ExtentId>,
    /// Whether all its extents are with the fetcher.
    is_flagged: bool,
    /// Not before then does the next pass begin.
    due: Option<Monotonic>,
}

type Passes = BTreeMap<DiskToEmpty, Pass>;

/// Detects failed disks, and drains disks that are offline or retiring.
#[derive(Clone)]
pub(super) struct DiskRecovery {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
}

impl DiskRecovery {
    pub(super) fn new(context: &Arc<BlobContext>, registrar: &ExtentRegistrar) -> Self {
        Self { context: Arc::clone(context), registrar: registrar.clone() }
    }

    /// Probes the disks, and empties those that are out or retire.
    pub(super) fn workers(&self) -> [Worker; 2] {
        let probing: Step<Self> = |recovery| recovery.probe_disks().map(Some).boxed();
        let emptying: Step<(Self, Passes)> =
            |(recovery, passes)| recovery.empty_disks(passes).map(Some).boxed();
        [
            Worker::new("disk probe", Next::now(), self.clone(), probing),
            Worker::new("disk emptying", Next::now(), (self.clone(), Passes::new()), emptying)
                .counting("bytes", || MOVED_BYTES.get()),
        ]
    }

    async fn probe_disks(&self) -> Next {
        join_all(self.context.segments.to_probe().into_iter().map(|disk| self.probe_disk(disk)))
            .await;
        Next::called(&self.context.segments.troubled())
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
        self.context.segments.fail(disk, format!("it has not answered for {PROBE_SECONDS_MAX} s"));
    }

    /// Does a little for each disk, so that a long move keeps no failed disk waiting.
    async fn empty_disks(&self, passes: &mut Passes) -> Next {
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
                    tracing::warn!(disk = %disk.disk, %error, "a disk is not emptied for now");
                    pass.due =
                        Some(deadline_in(&*self.context.clock(), LOOK_AGAIN * PAUSES_PER_COUNT));
                    outcome = Err(error);
                }
            }
        }
        Next::after(pause).telling(&outcome)
    }

    /// Sees to the next extents of a disk, or ends the pass; tells how long to pause.
    async fn go_on(&self, of: DiskToEmpty, pass: &mut Pass) -> Result<Duration, ReplicationError> {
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

    /// As [`Self::take_off`], but what is wrong with one extent alone keeps no other waiting.
    async fn take_off_or_pass(
        &self,
        extent: ExtentId,
        of: DiskToEmpty,
    ) -> Result<u64, ReplicationError> {
        match self.take_off(extent, of).await {
            Err(error @ (ReplicationError::Damaged(_) | ReplicationError::Unavailable { .. })) => {
                tracing::warn!(%extent, disk = %of.disk, %error, "an extent stays on its disk");
                Ok(0)
            }
            taken => taken,
        }
    }

    /// Moves an extent to another disk, or has it fetched; tells how many bytes were moved.
    async fn take_off(&self, extent: ExtentId, of: DiskToEmpty) -> Result<u64, ReplicationError> {
        let Some(record) = self.context.sealed_record(extent)? else {
            // What a crash left of an upload. If a row wants it, that is flagged already.
            self.context.segments.forget_unsealed(extent, SHARE).await?;
            return Ok(0);
        };
        if of.is_out {
            probe::sometimes("an extent of a disk that is out is flagged");
            if !is_planted(Mutation::LostDiskUnflagged) {
                self.registrar.look_again(extent, record.routing.into()).await?;
            }
            return Ok(0);
        }
        if self.context.companion.is_doubted(extent) {
            // The fetcher seals it on another disk, if anybody has a good copy.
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
            // Its hint was made once. A second one would come too late, and the bytes would be given away.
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

/// The first of these extents, as many as are moved at once.
fn few(mut page: Vec<HeldExtent>) -> Vec<HeldExtent> {
    let mut bytes = 0_u64;
    page.retain(|held| {
        let has_room = bytes < MOVED_BYTES_AT_ONCE;
        bytes = bytes.saturating_add(held.length.unwrap_or(0));
        has_room
    });
    page
}
