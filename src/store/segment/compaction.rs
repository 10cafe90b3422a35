//! Segment compaction. It reclaims the space of dead bytes (deleted, replaced or abandoned chunks),
//! a few segments at a time.
//!
//! The live chunks of the selected segments (the *victims*) are verified and copied to the end of
//! the log. A `Moved` seal (a commit record) makes the copies durable, and the index rows are then
//! updated to point to them. A victim's file is removed once no row points to it, and only after
//! both the rows and the log position are durable. All progress is stored in the rows, so a failed
//! step or a crash wastes only the copies whose rows were not updated. A later compaction reclaims
//! those as dead bytes.
//!
//! Finding the extents in a segment requires a scan of the whole index. Compaction scans it once to
//! find the extents of all victims, and again to confirm that no row still points to a victim.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::headroom::free_bytes;
use super::index::{ChunkLocation, IndexRow, Runs, chunks_key};
use super::log::{Inner, SegmentLog};
use super::reader::CheckedChunk;
use super::record::HEADER_BYTES;
use super::request::Work;
use super::usage::{Move, SegmentUsage};
use super::{FragmentKey, SegmentNumber, saturating_u64};
use crate::error::StoreError;
use crate::meta::Visit;
use crate::metrics::{BYTES_COMPACTED, BYTES_FREED, SEGMENTS_REMOVED};
use quorate_base::env::mutation::{Mutation, is_planted};
use quorate_base::env::{log, probe};
use quorate_base::types::{ByteCount, ExponentialBackoff, ExtentId};

/// Maximum number of extents moved in one step.
const EXTENTS_MAX: usize = 4096;
/// Maximum bytes of index rows that one step holds in memory.
const ROW_BYTES_MAX: usize = 4 << 20;
/// Maximum number of moved extents that share one sync.
const MOVES_PER_SYNC: usize = 256;
const BYTES_PER_SYNC: u64 = 8 << 20;
/// Minimum free space in bytes that compaction leaves on the disk.
const SPARE_BYTES: u64 = 1 << 20;
/// The free space that compaction must leave is capped at the disk size divided by this value. The
/// cap is half of the largest possible free space reserve (`headroom.rs`).
const SPARE_DISK_DIVISOR: u64 = 16;
/// Maximum number of segments compacted in one round. Each round scans the whole index twice, which
/// takes minutes with a hundred million extents.
const VICTIMS_MAX: usize = 32;
/// Backoff for a segment with an unreadable chunk. The unit is idle compaction steps. The
/// backoff grows because each retry scans the index.
const CORRUPT_BACKOFF: ExponentialBackoff<u32> = ExponentialBackoff::new(6, 360);

/// The threshold and step size of compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionLimits {
    /// Minimum percentage of dead bytes at which a segment is compacted. Default: 50.
    pub dead_percent_min: u8,
    /// Maximum bytes copied in one step. A single extent may exceed it. Default: 32 MiB.
    pub copied_max: ByteCount,
}

impl Default for CompactionLimits {
    fn default() -> Self {
        Self { dead_percent_min: 50, copied_max: ByteCount::mib(32) }
    }
}

/// The outcome of one compaction step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CompactionStep {
    /// No segment needs compaction, or there is no free space for the copies.
    #[default]
    Idle,
    /// Some extents were moved, and the next step continues the round.
    Copied,
    /// The round finished but removed no segment, because each selected segment holds an extent
    /// that is corrupt or is being deleted. The segments are skipped for a while, or until their
    /// live bytes change.
    Kept,
    /// Segments were removed.
    Removed,
}

/// The report of one compaction step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionReport {
    /// The outcome of the step.
    pub step: CompactionStep,
    /// The numbers of the segments that the step processed.
    pub segments: Vec<u32>,
    /// Number of extents whose chunks were moved.
    pub moved_extents: u64,
    /// Bytes written to move those extents.
    pub copied_bytes: u64,
    /// Total size in bytes of the removed files.
    pub freed_bytes: u64,
    /// Extents that were not moved because they have a corrupt chunk. The caller should repair
    /// them.
    pub damaged: Vec<(ExtentId, u8)>,
}

/// The state carried between compaction steps. Losing it does not affect correctness.
#[derive(Default)]
pub(super) struct CompactionState {
    round: Option<CompactionRound>,
    deferred: BTreeMap<SegmentNumber, DeferredSegment>,
}

/// A compaction round in progress.
#[derive(Clone, Default)]
struct CompactionRound {
    victims: BTreeSet<SegmentNumber>,
    /// The key of the last index row that was processed.
    after: Bytes,
    /// Victims in which this round found a corrupt chunk.
    damaged: BTreeSet<SegmentNumber>,
    /// Victims in which an earlier round found a corrupt chunk.
    previously_corrupt: BTreeSet<SegmentNumber>,
}

/// The reason why a segment could not be removed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DeferReason {
    /// The segment holds an extent with a corrupt chunk.
    Corrupt,
    /// The segment holds an extent whose deletion was in progress.
    Deleting,
}

/// The backoff state of a segment that was compacted but could not be removed.
struct DeferredSegment {
    live: u64,
    /// Number of idle steps to skip the segment, unless its live bytes change.
    backoff: u32,
    /// Number of idle steps remaining.
    remaining: u32,
}

/// An extent with chunks in the victims.
struct Candidate {
    key: FragmentKey,
    row: Bytes,
    runs: Arc<Runs>,
}

/// The extents to move, in index order.
struct Candidates {
    extents: Vec<Candidate>,
    /// Whether the index may have more candidates after these.
    more: bool,
}

impl SegmentLog {
    /// Runs one compaction step. The step removes unreferenced segments if there are any, and
    /// otherwise moves extents out of the segments with the most dead bytes.
    ///
    /// Call this again immediately unless it returns [`CompactionStep::Idle`] or
    /// [`CompactionStep::Kept`]. The caller is responsible for pacing. Concurrent calls are
    /// serialized, and a call can be cancelled safely.
    ///
    /// # Errors
    /// Returns [`StoreError::Full`] if there is no space for the copies, and
    /// [`StoreError::Stopped`] if the log has stopped. Returns [`StoreError::Damaged`] if an index
    /// row is unreadable, because that row could point to any segment. No data is lost in any of
    /// these cases.
    pub async fn compact(&self, limits: CompactionLimits) -> Result<CompactionReport, StoreError> {
        let mut state = self.inner.compaction.lock().await;
        let usage = Arc::clone(&self.inner.usage);
        let segments = self.inner.blocking(move || Ok(usage.closed_segments())).await?;
        state.drop_removed_segments(&segments);
        let dead = state.dead(&segments);
        if !dead.is_empty() {
            let report = self.inner.remove(dead.clone()).await?;
            if report.step == CompactionStep::Removed {
                return Ok(report);
            }
            for number in dead {
                state.defer(number, 0, DeferReason::Deleting);
            }
        }
        let round = match state.round.clone() {
            Some(round) => round,
            None => {
                let space = self.space().await?;
                let free_space =
                    free_bytes(space).saturating_sub(self.inner.spare_bytes(space.total));
                let victims = state.choose_victims(&segments, limits, free_space);
                let previously_corrupt = state.previously_corrupt(&victims);
                CompactionRound { victims, previously_corrupt, ..CompactionRound::default() }
            }
        };
        if round.victims.is_empty() {
            state.count_idle_step();
            return Ok(CompactionReport::default());
        }
        let result = self.compact_segments(&mut state, round, limits).await;
        if matches!(result, Err(StoreError::Full { .. })) {
            // A new round with fewer victims may fit.
            state.round = None;
        }
        result
    }

    async fn compact_segments(
        &self,
        state: &mut CompactionState,
        mut round: CompactionRound,
        limits: CompactionLimits,
    ) -> Result<CompactionReport, StoreError> {
        let inner = &self.inner;
        let found = inner.candidates(&round, limits.copied_max).await?;
        let last = found.extents.last().map(|last| chunks_key(last.key, inner.usage.disk()));
        let segments = round.victims.iter().map(|victim| victim.0).collect();
        let mut report = CompactionReport { segments, ..CompactionReport::default() };
        inner.move_all(&mut round, found.extents, &mut report).await?;
        if let Some(last) = last.filter(|_| found.more) {
            state.round = Some(CompactionRound { after: last, ..round });
            report.step = CompactionStep::Copied;
            return Ok(report);
        }
        state.round = None;
        let removed = inner.remove(round.victims.clone()).await?;
        report.freed_bytes = removed.freed_bytes;
        report.step = removed.step;
        for victim in round.victims {
            let Some(segment) = inner.usage.segment(victim) else { continue };
            if report.step != CompactionStep::Removed {
                report.step = CompactionStep::Kept;
            }
            let reason = match round.damaged.contains(&victim) {
                true => DeferReason::Corrupt,
                false => DeferReason::Deleting,
            };
            state.defer(victim, segment.live, reason);
        }
        Ok(report)
    }
}

impl CompactionState {
    fn is_deferred(&self, number: SegmentNumber, live: u64) -> bool {
        self.deferred
            .get(&number)
            .is_some_and(|deferred| deferred.live == live && deferred.remaining > 0)
    }

    /// Skips a segment for a while. A pending deletion will soon commit or fail. An unreadable
    /// chunk may become readable soon (if a cable was loose, for example), later or never.
    fn defer(&mut self, number: SegmentNumber, live: u64, reason: DeferReason) {
        let before = self.deferred.get(&number).filter(|deferred| deferred.live == live);
        let previous = before.map_or(0, |deferred| deferred.backoff);
        let backoff = match reason {
            DeferReason::Corrupt => CORRUPT_BACKOFF.after(previous),
            DeferReason::Deleting => 1,
        };
        self.deferred.insert(number, DeferredSegment { live, backoff, remaining: backoff });
    }

    /// Returns the victims that were previously skipped because of corruption.
    fn previously_corrupt(&self, victims: &BTreeSet<SegmentNumber>) -> BTreeSet<SegmentNumber> {
        let was_corrupt = |number: &&SegmentNumber| {
            self.deferred.get(number).is_some_and(|deferred| deferred.backoff > 1)
        };
        victims.iter().filter(was_corrupt).copied().collect()
    }

    /// Counts one idle step against the backoff of every skipped segment.
    fn count_idle_step(&mut self) {
        for deferred in self.deferred.values_mut() {
            deferred.remaining = deferred.remaining.saturating_sub(1);
        }
    }

    fn drop_removed_segments(&mut self, segments: &[(SegmentNumber, SegmentUsage)]) {
        let exists = |number| segments.iter().any(|(other, _)| *other == number);
        if let Some(round) = &mut self.round {
            round.victims.retain(|number| exists(*number));
        }
        self.round = self.round.take().filter(|round| !round.victims.is_empty());
        self.deferred.retain(|number, _| exists(*number));
    }

    /// Returns the segments without live bytes. Victims of the current round are returned only when
    /// all of them are dead, so that one index scan covers them all.
    fn dead(&self, segments: &[(SegmentNumber, SegmentUsage)]) -> BTreeSet<SegmentNumber> {
        let dead: BTreeSet<SegmentNumber> = segments
            .iter()
            .filter(|(number, segment)| segment.live == 0 && !self.is_deferred(*number, 0))
            .map(|(number, _)| *number)
            .collect();
        match &self.round {
            Some(round) if !round.victims.is_subset(&dead) => &dead - &round.victims,
            _ => dead,
        }
    }

    /// Selects the segments with the most dead bytes among the segments that reach the threshold
    /// and whose live bytes fit into `free_space`. If there is more than one victim, their live
    /// bytes must fit into half of `free_space`, because no victim frees space until the round
    /// ends.
    fn choose_victims(
        &self,
        segments: &[(SegmentNumber, SegmentUsage)],
        limits: CompactionLimits,
        free_space: u64,
    ) -> BTreeSet<SegmentNumber> {
        let percent = u64::from(limits.dead_percent_min.clamp(1, 100));
        let is_due = |segment: &SegmentUsage| {
            segment.dead().saturating_mul(100) >= segment.length.saturating_mul(percent)
        };
        let mut due: Vec<(SegmentNumber, SegmentUsage)> = segments
            .iter()
            .filter(|(number, segment)| !self.is_deferred(*number, segment.live) && is_due(segment))
            .copied()
            .collect();
        due.sort_by_key(|(_, segment)| std::cmp::Reverse(segment.dead()));
        let (mut victims, mut copied) = (BTreeSet::new(), 0_u64);
        for (number, segment) in due {
            let total = copied.saturating_add(segment.live);
            let limit = if victims.is_empty() { free_space } else { free_space / 2 };
            if total <= limit && victims.len() < VICTIMS_MAX {
                victims.insert(number);
                copied = total;
            }
        }
        victims
    }
}

impl Inner {
    /// Returns the free space in bytes that compaction must leave on a disk of `total` bytes.
    ///
    /// Removing a segment requires a row write, and the metadata store accepts rows only if it has
    /// space to flush. Half of the store's working space is enough, because the other half is for
    /// the write-ahead log, which is mostly written already. The result is capped because a small
    /// disk that has filled up never has that much free space.
    fn spare_bytes(&self, total: u64) -> u64 {
        (self.reader.meta().working_room() / 2).min(total / SPARE_DISK_DIVISOR).max(SPARE_BYTES)
    }

    /// Returns the next extents with chunks in the victims, starting after the last processed row.
    async fn candidates(
        &self,
        round: &CompactionRound,
        copied_max: ByteCount,
    ) -> Result<Candidates, StoreError> {
        let usage = Arc::clone(&self.usage);
        let CompactionRound { victims, after, .. } = round.clone();
        let find = move || {
            let (mut copied, mut row_bytes) = (0_u64, 0_usize);
            let mut found = Candidates { extents: Vec::new(), more: false };
            usage.each_row(&after, &mut |key, row, runs| {
                if !runs.bytes_by_segment().any(|(number, _)| victims.contains(&number)) {
                    return Visit::Next;
                }
                let sizes = victims.iter().filter_map(|victim| runs.bytes_in(*victim));
                let Some(bytes) = sizes.reduce(u64::saturating_add) else { return Visit::Next };
                copied = copied.saturating_add(bytes);
                row_bytes = row_bytes.saturating_add(row.len());
                let full = copied > copied_max.0
                    || row_bytes > ROW_BYTES_MAX
                    || found.extents.len() >= EXTENTS_MAX;
                if full && !found.extents.is_empty() {
                    found.more = true;
                    return Visit::Stop;
                }
                let row = Bytes::copy_from_slice(row);
                found.extents.push(Candidate { key, row, runs: Arc::new(runs) });
                Visit::Next
            })?;
            Ok(found)
        };
        self.blocking(find).await
    }

    /// Moves every movable extent in `extents` out of the victims.
    async fn move_all(
        &self,
        round: &mut CompactionRound,
        extents: Vec<Candidate>,
        report: &mut CompactionReport,
    ) -> Result<(), StoreError> {
        let (mut moves, mut bytes) = (Vec::new(), 0);
        for extent in extents {
            match self.copy_out(round, extent, report).await {
                Ok(Some((copied, relocation))) => {
                    report.copied_bytes += copied;
                    bytes += copied;
                    moves.push(relocation);
                }
                Ok(None) => {}
                Err(error) => {
                    // Commit the copies made so far, so that they are not wasted.
                    report.moved_extents += self.move_rows(moves).await.unwrap_or_default();
                    return Err(error);
                }
            }
            if moves.len() >= MOVES_PER_SYNC || bytes >= BYTES_PER_SYNC {
                report.moved_extents += self.move_rows(std::mem::take(&mut moves)).await?;
                bytes = 0;
            }
        }
        report.moved_extents += self.move_rows(moves).await?;
        Ok(())
    }

    /// Copies an extent's chunks out of the victims. Returns `None` if the extent cannot be moved
    /// now.
    ///
    /// If a chunk in a victim fails verification, all of the extent's chunks in that victim stay in
    /// place. The victim is then retained until the extent is rewritten or deleted, or until a
    /// retry can read the chunk.
    async fn copy_out(
        &self,
        round: &mut CompactionRound,
        extent: Candidate,
        report: &mut CompactionReport,
    ) -> Result<Option<(u64, Move)>, StoreError> {
        let mut copies: BTreeMap<u32, ChunkLocation> = BTreeMap::new();
        let mut is_corrupt = false;
        for victim in &round.victims {
            // Verify first, so that each retry does not copy part of an extent that cannot be
            // moved.
            let checked = match round.previously_corrupt.contains(victim) {
                true => self.check(*victim, &extent).await,
                false => Ok(()),
            };
            let copied = match checked {
                Ok(()) => self.copy_from(*victim, &extent).await,
                Err(error) => Err(error),
            };
            match copied {
                Ok(Some(copied)) => copies.extend(copied),
                Ok(None) => return Ok(None),
                Err(StoreError::Damaged { .. }) => {
                    is_corrupt = true;
                    round.damaged.insert(*victim);
                }
                Err(error) => return Err(error),
            }
        }
        let Candidate { key, row, runs } = extent;
        if is_corrupt {
            report.damaged.push((key.extent, key.fragment));
        }
        if copies.is_empty() {
            return Ok(None);
        }
        let mut moved = Runs::default();
        for (number, located) in (0..).zip(runs.iter()) {
            moved.push(copies.get(&number).copied().unwrap_or(located));
        }
        let bytes = copies.values().map(ChunkLocation::bytes).sum();
        let chunks = moved.chunks();
        let row_after = IndexRow::Sealed(moved).encode();
        Ok(Some((bytes, Move { key, expected: row, row: row_after, chunks })))
    }

    /// Reads and verifies all of an extent's chunks in `victim`.
    async fn check(&self, victim: SegmentNumber, extent: &Candidate) -> Result<(), StoreError> {
        for mut range in extent.runs.chunks_in(victim) {
            while range.start < range.end {
                let read = self.read_current(extent, range.clone()).await?;
                if read.is_empty() {
                    return Ok(());
                }
                let read = u32::try_from(read.len()).unwrap_or(u32::MAX);
                range.start = range.start.saturating_add(read);
            }
        }
        Ok(())
    }

    /// Copies an extent's chunks out of one segment and returns their new locations. Returns `None`
    /// if the extent cannot be moved now.
    async fn copy_from(
        &self,
        victim: SegmentNumber,
        extent: &Candidate,
    ) -> Result<Option<BTreeMap<u32, ChunkLocation>>, StoreError> {
        let mut copies: BTreeMap<u32, ChunkLocation> = BTreeMap::new();
        for mut range in extent.runs.chunks_in(victim) {
            while range.start < range.end {
                let read = self.read_current(extent, range.clone()).await?;
                if read.is_empty() {
                    return Ok(None);
                }
                let next =
                    range.start.saturating_add(u32::try_from(read.len()).unwrap_or(u32::MAX));
                let numbers = range.start..next;
                let locations = self.copy(extent.key, numbers.clone(), read).await?;
                copies.extend(numbers.zip(locations));
                range.start = next;
            }
        }
        Ok(Some(copies))
    }

    /// Reads some of an extent's chunks. Returns no chunks if the extent's index row has changed or
    /// is being deleted.
    async fn read_current(
        &self,
        extent: &Candidate,
        chunks: Range<u32>,
    ) -> Result<Vec<CheckedChunk>, StoreError> {
        let (usage, reader) = (Arc::clone(&self.usage), Arc::clone(&self.reader));
        let (key, row, runs) = (extent.key, extent.row.clone(), Arc::clone(&extent.runs));
        let read = move || -> Result<Vec<CheckedChunk>, StoreError> {
            if !usage.is_current(key, &row)? {
                return Ok(Vec::new());
            }
            reader.read_many(key, &runs, chunks).into_iter().collect()
        };
        self.blocking(read).await
    }

    /// Appends chunks to the end of the log.
    async fn copy(
        &self,
        key: FragmentKey,
        numbers: Range<u32>,
        read: Vec<CheckedChunk>,
    ) -> Result<Vec<ChunkLocation>, StoreError> {
        let bytes = read.iter().map(|(_, payload)| payload.len() + HEADER_BYTES).sum();
        let chunks: Vec<_> =
            numbers.zip(read).map(|(number, (crc, payload))| (number, crc, payload)).collect();
        BYTES_COMPACTED.inc_by(saturating_u64(bytes));
        self.submit(bytes, |reply| Work::Copy { key, chunks, reply }).await
    }

    async fn move_rows(&self, moves: Vec<Move>) -> Result<u64, StoreError> {
        if moves.is_empty() {
            return Ok(0);
        }
        let bytes = moves.iter().map(|relocation| relocation.row.len() + HEADER_BYTES).sum();
        self.submit(bytes, |reply| Work::Move { moves, reply }).await
    }

    /// Removes the unreferenced segments among `segments`.
    async fn remove(
        self: &Arc<Self>,
        segments: BTreeSet<SegmentNumber>,
    ) -> Result<CompactionReport, StoreError> {
        // The order matters. After the writer replies, no open extent has chunks in these segments,
        // so no new row can point to them. No earlier seal will be replayed either, so the index
        // scan that follows sees the rows that a restart would find or derive.
        let settled = match is_planted(Mutation::UnlinkUnsettled) {
            true => segments,
            false => self.submit(0, |reply| Work::Checkpoint { segments, reply }).await?,
        };
        probe::crash_point("segments checkpointed but not yet unlinked");
        let inner = Arc::clone(self);
        self.blocking(move || {
            let unneeded = inner.usage.unreferenced(settled)?;
            inner.unlink(unneeded)
        })
        .await
    }

    /// Removes the files of `segments`. Blocks the calling thread.
    fn unlink(&self, segments: BTreeSet<SegmentNumber>) -> Result<CompactionReport, StoreError> {
        let mut report = CompactionReport::default();
        for number in segments {
            // A cancelled call may still be removing the same segment.
            let Some(segment) = self.usage.retire(number) else { continue };
            if let Err(error) = self.files.remove(number) {
                self.usage.restore(number, segment);
                return Err(error);
            }
            log::info!(segment = number.0, bytes = segment.length, "removed a dead segment");
            SEGMENTS_REMOVED.inc();
            probe::sometimes("a dead segment is removed");
            BYTES_FREED.inc_by(segment.length);
            report.segments.push(number.0);
            report.freed_bytes += segment.length;
            report.step = CompactionStep::Removed;
        }
        if report.step == CompactionStep::Removed
            && let Err(error) = self.files.disk().sync_folder()
        {
            self.stop(&error);
            return Err(error);
        }
        Ok(report)
    }
}
