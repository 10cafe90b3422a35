//! Gives the room of dead bytes back, a few segments at a time.
//!
//! The living chunks of these *victims* are copied to the end of the log, checked against their
//! checksums on the way; a seal of its own kind makes the copies durable, and the rows are moved to
//! them. Once no row points to a victim any more, and rows and position are durable, its file is
//! removed. All that a step leaves behind is in the rows, so a step that fails, or a crash, costs
//! no more than the copies whose rows were not moved: dead bytes for a later compaction.
//!
//! Which extents are in a segment is known from the whole index only. It is read once to find those
//! of all victims, and once more to see that nothing needs them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::headroom::free_on;
use super::index::{IndexRow, Located, Runs, chunks_key};
use super::ledger::{Move, SegmentUse};
use super::log::{Inner, SegmentLog};
use super::reader::CheckedChunk;
use super::record::HEADER_BYTES;
use super::writer::Work;
use super::{FragmentKey, SegmentNumber, widened};
use crate::env::mutation::{Mutation, is_planted};
use crate::env::probe;
use crate::store::error::StoreError;
use crate::store::figures::{BYTES_COMPACTED, BYTES_FREED, SEGMENTS_REMOVED};
use crate::store::meta::Visit;
use crate::types::{ByteCount, ExtentId};

/// Extents of one step.
const EXTENTS_MAX: usize = 4096;
/// Bytes of rows that one step keeps in memory.
const ROW_BYTES_MAX: usize = 4 << 20;
/// Extents, and bytes of copies, that share one sync.
const MOVES_PER_SYNC: usize = 256;
const BYTES_PER_SYNC: u64 = 8 << 20;
/// The least room that a compaction leaves on the disk.
const SPARE_BYTES: u64 = 1 << 20;
/// A compaction leaves at most this fraction of the disk free: half of the largest reserve.
const SPARE_PART_MAX: u64 = 16;
/// Segments that are gone through together. For each such round the whole index is read twice, which takes
/// minutes where there are a hundred million extents.
const VICTIMS_MAX: usize = 32;
/// Idle steps for which a segment is left alone that an extent needs of which a chunk could not be
/// read: at first, and at most. The number doubles each time, for a look costs a read of the index.
const DAMAGED_PAUSE_MIN: u32 = 6;
const DAMAGED_PAUSE_MAX: u32 = 360;

/// When a segment is compacted, and how much is done at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionLimits {
    /// Dead bytes of a segment, in percent, from which on it is compacted. Default 50.
    pub dead_percent_min: u8,
    /// Bytes copied in one step, unless one extent alone has more. Default 32 MiB.
    pub copied_max: ByteCount,
}

impl Default for CompactionLimits {
    fn default() -> Self {
        Self { dead_percent_min: 50, copied_max: ByteCount::mib(32) }
    }
}

/// How far a step of a compaction came.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CompactionStep {
    /// No segment is worth it now, or there is no room for the copies.
    #[default]
    Idle,
    /// Some extents were moved; the next step goes on.
    Copied,
    /// Segments were gone through and are all still needed: by an extent that is damaged, or one
    /// that is just being forgotten. They are left alone for a while, or until their use changes.
    Kept,
    /// Segments are gone.
    Removed,
}

/// What one step of a compaction did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionReport {
    /// How far it came.
    pub step: CompactionStep,
    /// The segments that it worked on.
    pub segments: Vec<u32>,
    /// Extents whose chunks were moved.
    pub moved_extents: u64,
    /// Bytes written for that.
    pub copied_bytes: u64,
    /// Bytes of the files that were removed.
    pub freed_bytes: u64,
    /// Extents that stay where they are, for a chunk of theirs is damaged. To be repaired.
    pub damaged: Vec<(ExtentId, u8)>,
}

/// What compactions remember from step to step; none of it is needed.
#[derive(Default)]
pub(super) struct Compacting {
    underway: Option<Underway>,
    kept: BTreeMap<SegmentNumber, Kept>,
}

/// Segments that are being gone through.
#[derive(Clone, Default)]
struct Underway {
    victims: BTreeSet<SegmentNumber>,
    /// The last row that was looked at.
    after: Bytes,
    /// Segments that an extent needs of which a chunk is damaged.
    damaged: BTreeSet<SegmentNumber>,
    /// Victims that were such ones when they were gone through before.
    doubted: BTreeSet<SegmentNumber>,
}

/// Why a segment could not be removed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhyKept {
    /// An extent needs it of which a chunk is damaged.
    Damaged,
    /// An extent that was just being forgotten needed it.
    Forgetting,
}

/// A segment that was gone through and could not be removed.
struct Kept {
    live: u64,
    /// Idle steps for which it is left alone, unless its use changes.
    pause: u32,
    /// How many of them are left.
    left: u32,
}

/// An extent with chunks in the victims.
struct Candidate {
    key: FragmentKey,
    row: Bytes,
    runs: Arc<Runs>,
}

/// Extents to move, in the order of their rows.
struct Candidates {
    extents: Vec<Candidate>,
    /// Whether there may be more behind them.
    more: bool,
}

impl SegmentLog {
    /// Does one step of compaction: removes the segments that nothing needs, else moves extents
    /// out of those with the most dead bytes. Call it again at once unless it says
    /// [`CompactionStep::Idle`] or [`CompactionStep::Kept`]; pauses are the caller's. Concurrent
    /// calls wait for one another; one that is dropped half-way does no harm.
    ///
    /// # Errors
    /// [`StoreError::Full`] if there was no room for copies; [`StoreError::Damaged`] if a row of
    /// the index cannot be read, for nobody knows which segment it needs;
    /// [`StoreError::Stopped`]. Nothing is lost.
    pub async fn compact(&self, limits: CompactionLimits) -> Result<CompactionReport, StoreError> {
        let mut compacting = self.inner.compacting.lock().await;
        let ledger = Arc::clone(&self.inner.ledger);
        let segments = self.inner.blocking(move || Ok(ledger.closed_segments())).await?;
        compacting.forget_gone(&segments);
        let dead = compacting.dead(&segments);
        if !dead.is_empty() {
            let report = self.inner.remove(dead.clone()).await?;
            if report.step == CompactionStep::Removed {
                return Ok(report);
            }
            for number in dead {
                compacting.keep(number, 0, WhyKept::Forgetting);
            }
        }
        let underway = match compacting.underway.clone() {
            Some(underway) => underway,
            None => {
                let space = self.space().await?;
                let room = free_on(space).saturating_sub(self.inner.spare(space.total));
                let victims = compacting.choose(&segments, limits, room);
                let doubted = compacting.doubted(&victims);
                Underway { victims, doubted, ..Underway::default() }
            }
        };
        if underway.victims.is_empty() {
            compacting.rest();
            return Ok(CompactionReport::default());
        }
        let done = self.compact_segments(&mut compacting, underway, limits).await;
        if matches!(done, Err(StoreError::Full { .. })) {
            // For fewer of them there may be room.
            compacting.underway = None;
        }
        done
    }

    async fn compact_segments(
        &self,
        compacting: &mut Compacting,
        mut underway: Underway,
        limits: CompactionLimits,
    ) -> Result<CompactionReport, StoreError> {
        let inner = &self.inner;
        let found = inner.candidates(&underway, limits.copied_max).await?;
        let last = found.extents.last().map(|last| chunks_key(last.key, inner.ledger.disk()));
        let segments = underway.victims.iter().map(|victim| victim.0).collect();
        let mut report = CompactionReport { segments, ..CompactionReport::default() };
        inner.move_all(&mut underway, found.extents, &mut report).await?;
        if let Some(last) = last.filter(|_| found.more) {
            compacting.underway = Some(Underway { after: last, ..underway });
            report.step = CompactionStep::Copied;
            return Ok(report);
        }
        compacting.underway = None;
        let removed = inner.remove(underway.victims.clone()).await?;
        report.freed_bytes = removed.freed_bytes;
        report.step = removed.step;
        for victim in underway.victims {
            let Some(segment) = inner.ledger.segment(victim) else { continue };
            if report.step != CompactionStep::Removed {
                report.step = CompactionStep::Kept;
            }
            let why = match underway.damaged.contains(&victim) {
                true => WhyKept::Damaged,
                false => WhyKept::Forgetting,
            };
            compacting.keep(victim, segment.live, why);
        }
        Ok(report)
    }
}

impl Compacting {
    fn is_kept(&self, number: SegmentNumber, live: u64) -> bool {
        self.kept.get(&number).is_some_and(|kept| kept.live == live && kept.left > 0)
    }

    /// Leaves a segment alone for a while. What was being forgotten may fail soon; a chunk that
    /// could not be read may be readable soon, as after a loose cable, later, or never.
    fn keep(&mut self, number: SegmentNumber, live: u64, why: WhyKept) {
        let before = self.kept.get(&number).filter(|kept| kept.live == live);
        let doubled = before.map_or(0, |kept| kept.pause.saturating_mul(2));
        let pause = match why {
            WhyKept::Damaged => doubled.clamp(DAMAGED_PAUSE_MIN, DAMAGED_PAUSE_MAX),
            WhyKept::Forgetting => 1,
        };
        self.kept.insert(number, Kept { live, pause, left: pause });
    }

    /// Those of the victims that were left alone because of damage.
    fn doubted(&self, victims: &BTreeSet<SegmentNumber>) -> BTreeSet<SegmentNumber> {
        let was_damaged =
            |number: &&SegmentNumber| self.kept.get(number).is_some_and(|kept| kept.pause > 1);
        victims.iter().filter(was_damaged).copied().collect()
    }

    /// A step found nothing to do.
    fn rest(&mut self) {
        for kept in self.kept.values_mut() {
            kept.left = kept.left.saturating_sub(1);
        }
    }

    fn forget_gone(&mut self, segments: &[(SegmentNumber, SegmentUse)]) {
        let there = |number| segments.iter().any(|(other, _)| *other == number);
        if let Some(underway) = &mut self.underway {
            underway.victims.retain(|number| there(*number));
        }
        self.underway = self.underway.take().filter(|underway| !underway.victims.is_empty());
        self.kept.retain(|number, _| there(*number));
    }

    /// Segments without living bytes. Victims wait for one another, so that the index is read once
    /// for all of them.
    fn dead(&self, segments: &[(SegmentNumber, SegmentUse)]) -> BTreeSet<SegmentNumber> {
        let dead: BTreeSet<SegmentNumber> = segments
            .iter()
            .filter(|(number, segment)| segment.live == 0 && !self.is_kept(*number, 0))
            .map(|(number, _)| *number)
            .collect();
        match &self.underway {
            Some(underway) if !underway.victims.is_subset(&dead) => &dead - &underway.victims,
            _ => dead,
        }
    }

    /// The segments with the most dead bytes, of those that are dead enough and whose living bytes
    /// fit into `room`. Several only if that leaves half of it: they give room back together.
    fn choose(
        &self,
        segments: &[(SegmentNumber, SegmentUse)],
        limits: CompactionLimits,
        room: u64,
    ) -> BTreeSet<SegmentNumber> {
        let percent = u64::from(limits.dead_percent_min.clamp(1, 100));
        let is_due = |segment: &SegmentUse| {
            segment.dead().saturating_mul(100) >= segment.length.saturating_mul(percent)
        };
        let mut due: Vec<(SegmentNumber, SegmentUse)> = segments
            .iter()
            .filter(|(number, segment)| !self.is_kept(*number, segment.live) && is_due(segment))
            .copied()
            .collect();
        due.sort_by_key(|(_, segment)| std::cmp::Reverse(segment.dead()));
        let (mut victims, mut copied) = (BTreeSet::new(), 0_u64);
        for (number, segment) in due {
            let with_it = copied.saturating_add(segment.live);
            let most = if victims.is_empty() { room } else { room / 2 };
            if with_it <= most && victims.len() < VICTIMS_MAX {
                victims.insert(number);
                copied = with_it;
            }
        }
        victims
    }
}

impl Inner {
    /// Room that copies must leave. Without a flush the tables take no rows, and no segment goes
    /// without one. Half of what they need is for their log, and that has mostly been written.
    /// On a disk of `total` bytes it is limited, because a small disk never has that much free once it is full.
    fn spare(&self, total: u64) -> u64 {
        (self.reader.meta().working_room() / 2).min(total / SPARE_PART_MAX).max(SPARE_BYTES)
    }

    /// Extents with chunks in the victims, behind the last row that was looked at.
    async fn candidates(
        &self,
        underway: &Underway,
        copied_max: ByteCount,
    ) -> Result<Candidates, StoreError> {
        let ledger = Arc::clone(&self.ledger);
        let Underway { victims, after, .. } = underway.clone();
        let find = move || {
            let (mut copied, mut row_bytes) = (0_u64, 0_usize);
            let mut found = Candidates { extents: Vec::new(), more: false };
            ledger.each_row(&after, &mut |key, row, runs| {
                if !runs.bytes_by_segment().any(|(number, _)| victims.contains(&number)) {
                    return Visit::Next;
                }
                let there = victims.iter().filter_map(|victim| runs.bytes_in(*victim));
                let Some(bytes) = there.reduce(u64::saturating_add) else { return Visit::Next };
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

    /// Moves what can be moved out of the victims.
    async fn move_all(
        &self,
        underway: &mut Underway,
        extents: Vec<Candidate>,
        report: &mut CompactionReport,
    ) -> Result<(), StoreError> {
        let (mut moves, mut bytes) = (Vec::new(), 0);
        for extent in extents {
            match self.copy_out(underway, extent, report).await {
                Ok(Some((copied, of))) => {
                    report.copied_bytes += copied;
                    bytes += copied;
                    moves.push(of);
                }
                Ok(None) => {}
                Err(error) => {
                    // What was copied already is not to be for nothing.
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

    /// Copies an extent's chunks out of the victims; `None` if the extent is not to be moved now.
    ///
    /// Where one of its chunks in a victim fails its check, all of them stay there: what is damaged
    /// stays so, and the victim with it, until the extent is written again or forgotten, or can be
    /// read at a later look.
    async fn copy_out(
        &self,
        underway: &mut Underway,
        extent: Candidate,
        report: &mut CompactionReport,
    ) -> Result<Option<(u64, Move)>, StoreError> {
        let mut copies: BTreeMap<u32, Located> = BTreeMap::new();
        let mut is_damaged = false;
        for victim in &underway.victims {
            // What cannot be moved is not to be copied in part at each look.
            let checked = match underway.doubted.contains(victim) {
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
                    is_damaged = true;
                    underway.damaged.insert(*victim);
                }
                Err(error) => return Err(error),
            }
        }
        let Candidate { key, row, runs } = extent;
        if is_damaged {
            report.damaged.push((key.extent, key.fragment));
        }
        if copies.is_empty() {
            return Ok(None);
        }
        let mut moved = Runs::default();
        for (number, located) in (0..).zip(runs.iter()) {
            moved.push(copies.get(&number).copied().unwrap_or(located));
        }
        let bytes = copies.values().map(Located::bytes).sum();
        let chunks = moved.chunks();
        let row_after = IndexRow::Sealed(moved).encode();
        Ok(Some((bytes, Move { key, expected: row, row: row_after, chunks })))
    }

    /// Reads all that an extent has in a segment.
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

    /// Copies an extent's chunks out of one segment, and tells where they are now; `None` if the
    /// extent is not to be moved now.
    async fn copy_from(
        &self,
        victim: SegmentNumber,
        extent: &Candidate,
    ) -> Result<Option<BTreeMap<u32, Located>>, StoreError> {
        let mut copies: BTreeMap<u32, Located> = BTreeMap::new();
        for mut range in extent.runs.chunks_in(victim) {
            while range.start < range.end {
                let read = self.read_current(extent, range.clone()).await?;
                if read.is_empty() {
                    return Ok(None);
                }
                let next =
                    range.start.saturating_add(u32::try_from(read.len()).unwrap_or(u32::MAX));
                let numbers = range.start..next;
                let places = self.copy(extent.key, numbers.clone(), read).await?;
                copies.extend(numbers.zip(places));
                range.start = next;
            }
        }
        Ok(Some(copies))
    }

    /// Reads some of an extent's chunks; none if its row is another by now, or is about to go.
    async fn read_current(
        &self,
        extent: &Candidate,
        chunks: Range<u32>,
    ) -> Result<Vec<CheckedChunk>, StoreError> {
        let (ledger, reader) = (Arc::clone(&self.ledger), Arc::clone(&self.reader));
        let (key, row, runs) = (extent.key, extent.row.clone(), Arc::clone(&extent.runs));
        let read = move || -> Result<Vec<CheckedChunk>, StoreError> {
            if !ledger.is_current(key, &row)? {
                return Ok(Vec::new());
            }
            reader.read_many(key, &runs, chunks).into_iter().collect()
        };
        self.blocking(read).await
    }

    /// Writes chunks to the end of the log.
    async fn copy(
        &self,
        key: FragmentKey,
        numbers: Range<u32>,
        read: Vec<CheckedChunk>,
    ) -> Result<Vec<Located>, StoreError> {
        let bytes = read.iter().map(|(_, payload)| payload.len() + HEADER_BYTES).sum();
        let chunks: Vec<_> =
            numbers.zip(read).map(|(number, (crc, payload))| (number, crc, payload)).collect();
        BYTES_COMPACTED.inc_by(widened(bytes));
        self.ask(bytes, |reply| Work::Copy { key, chunks, reply }).await
    }

    async fn move_rows(&self, moves: Vec<Move>) -> Result<u64, StoreError> {
        if moves.is_empty() {
            return Ok(0);
        }
        let bytes = moves.iter().map(|of| of.row.len() + HEADER_BYTES).sum();
        self.ask(bytes, |reply| Work::Move { moves, reply }).await
    }

    /// Removes those of `segments` that nothing needs.
    async fn remove(
        self: &Arc<Self>,
        segments: BTreeSet<SegmentNumber>,
    ) -> Result<CompactionReport, StoreError> {
        // In this order: from the answer on, no extent that is being written has chunks there, so
        // no further row can come to point there; and no seal from before is replayed, so the
        // rows that are seen next are those that a restart finds or derives.
        let settled = match is_planted(Mutation::UnlinkUnsettled) {
            true => segments,
            false => self.ask(0, |reply| Work::Settle { segments, reply }).await?,
        };
        probe::crash_point("segments settled, not unlinked");
        let inner = Arc::clone(self);
        self.blocking(move || {
            let unneeded = inner.ledger.unneeded(settled)?;
            inner.unlink(unneeded)
        })
        .await
    }

    /// Removes the files of segments. Blocks.
    fn unlink(&self, segments: BTreeSet<SegmentNumber>) -> Result<CompactionReport, StoreError> {
        let mut report = CompactionReport::default();
        for number in segments {
            // A call that was dropped may be doing the same.
            let Some(segment) = self.ledger.retire(number) else { continue };
            if let Err(error) = self.files.remove(number) {
                self.ledger.restore(number, segment);
                return Err(error);
            }
            tracing::info!(segment = number.0, bytes = segment.length, "removed a dead segment");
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
