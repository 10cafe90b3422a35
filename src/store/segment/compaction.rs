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
//! The extents of a victim come from its summary or its own records (`survey.rs`), so the cost of a
//! round does not depend on the size of the index.
//!
//! Segments have no reference counts, because a wrong count would lose data. If the whole index is
//! lost, replay restores deleted extents, reports zeroed ones as corrupt, and misses empty ones
//! whose seal compaction has removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_macros::boxed;

use super::headroom::free_bytes;
use super::index::decode_runs;
use super::log::{Inner, SegmentLog};
use super::relocation::Candidate;
use super::request::Work;
use super::scan::ScanDepth;
use super::schedule::Schedule;
use super::summary::is_summarized;
use super::survey::Surveys;
use super::totals::SegmentUsage;
use super::{FragmentKey, SegmentNumber};
use crate::disk::DiskSpace;
use crate::error::StoreError;
use crate::metrics::{BYTES_FREED, SEGMENTS_REMOVED};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{UnixMillis, log, probe};
use quorate_base::types::{ByteCount, ExponentialBackoff, ExtentId, SortSmall};

/// Maximum number of extents moved in one step.
const EXTENTS_MAX: usize = 4096;
/// Maximum bytes of index rows that one step holds in memory.
const ROW_BYTES_MAX: usize = 4 << 20;
/// Minimum free space in bytes that compaction leaves on the disk.
const SPARE_BYTES: u64 = 1 << 20;
/// The free space that compaction must leave is capped at the disk size divided by this value. The
/// cap is half of the largest possible free space reserve (`headroom.rs`).
const SPARE_DISK_DIVISOR: u64 = 16;
/// Maximum number of segments compacted in one round. A segment without a summary is read twice, so
/// they should fit into the page cache together.
const VICTIMS_MAX: usize = 4;
/// Maximum number of segments without live bytes that one step removes.
const REMOVALS_MAX: usize = 16;
/// The budget of a recount in one step.
const RECOUNT_BUDGET: usize = 128;
/// Backoff for a segment with an unreadable chunk. The unit is idle compaction steps. The
/// backoff grows because a retry may have to scan the index.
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
    /// Extents were moved or other progress was made, and the next step continues the work.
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
    /// Bytes written to move those extents, plus the size of a segment that was read for zeroing.
    pub copied_bytes: u64,
    /// Total size in bytes of the removed files.
    pub freed_bytes: u64,
    /// Extents that were not moved because they have a corrupt chunk. The caller should repair
    /// them.
    pub damaged: Vec<(ExtentId, u8)>,
}

/// The work that awaits compaction on one disk.
#[derive(Clone, Debug)]
pub struct CompactionBacklog {
    /// The dead bytes of each closed segment that has reached the default threshold. Segments that
    /// await a repair are omitted.
    pub due: BTreeMap<u32, u64>,
    /// The size of all closed segments in bytes.
    pub file_bytes: u64,
    /// The size of a full segment in bytes.
    pub segment_size: u64,
    /// The size and the free space of the disk.
    pub space: DiskSpace,
}

/// The state carried between compaction steps. Losing it does not affect correctness.
#[derive(Default)]
pub(super) struct CompactionState {
    round: Option<CompactionRound>,
    deferred: BTreeMap<SegmentNumber, DeferredSegment>,
    /// Whether this run has removed the summaries that an earlier release left behind.
    has_swept_summaries: bool,
}

/// A compaction round in progress.
#[derive(Clone, Default)]
pub(super) struct CompactionRound {
    pub(super) victims: BTreeSet<SegmentNumber>,
    surveys: Arc<Surveys>,
    /// The extents that have or had chunks in the victims, in file order.
    extents: Arc<Vec<FragmentKey>>,
    /// The number of those extents that were processed.
    processed: usize,
    /// Victims in which this round found a corrupt chunk.
    pub(super) damaged: BTreeSet<SegmentNumber>,
    /// Victims in which an earlier round found a corrupt chunk.
    pub(super) previously_corrupt: BTreeSet<SegmentNumber>,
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
    /// row is unreadable, because that row could point to a victim. No data is lost in any of
    /// these cases.
    pub async fn compact(&self, limits: CompactionLimits) -> Result<CompactionReport, StoreError> {
        let schedule =
            Schedule { dead_percent_min: limits.dead_percent_min, now: None, zero_after: None };
        self.compaction_step(limits, schedule).await
    }

    /// Behaves like [`SegmentLog::compact`], and also reclaims dead bytes by their age, even in the
    /// active segment. Chunks that have been dead for `zero_after` are overwritten with zeros.
    ///
    /// # Errors
    /// Returns the errors of [`SegmentLog::compact`].
    pub async fn compact_by_age(
        &self,
        limits: CompactionLimits,
        now: UnixMillis,
        zero_after: Option<Duration>,
    ) -> Result<CompactionReport, StoreError> {
        let schedule =
            Schedule { dead_percent_min: limits.dead_percent_min, now: Some(now), zero_after };
        self.compaction_step(limits, schedule).await
    }

    /// Returns the work that awaits compaction. No segment is due during a recount.
    ///
    /// # Errors
    /// Returns an error if the free space cannot be measured.
    #[boxed]
    pub async fn compaction_backlog(&self) -> Result<CompactionBacklog, StoreError> {
        let (inner, percent) =
            (Arc::clone(&self.inner), CompactionLimits::default().dead_percent_min);
        let measure = move || {
            let is_counted = inner.usage.totals().are_complete();
            let segments = inner.usage.closed_segments();
            let due = segments.iter().filter(|(_, it)| is_counted && it.is_dead_by(percent));
            Ok(CompactionBacklog {
                due: due.map(|(number, segment)| (number.0, segment.dead())).collect(),
                file_bytes: segments.iter().map(|(_, it)| it.length).fold(0, u64::saturating_add),
                segment_size: inner.segment_size,
                space: inner.files.disk().space()?,
            })
        };
        let mut backlog = self.inner.blocking(measure).await?;
        let state = self.inner.compaction.lock().await;
        backlog.due.retain(|number, _| !state.was_corrupt(SegmentNumber(*number)));
        Ok(backlog)
    }

    #[boxed]
    async fn compaction_step(
        &self,
        limits: CompactionLimits,
        schedule: Schedule,
    ) -> Result<CompactionReport, StoreError> {
        let mut state = self.inner.compaction.lock().await;
        let inner = Arc::clone(&self.inner);
        let Some(segments) = self.inner.blocking(move || inner.prepare_step(schedule)).await?
        else {
            return Ok(CompactionReport { step: CompactionStep::Copied, ..<_>::default() });
        };
        if !state.has_swept_summaries && segments.iter().any(|(_, it)| is_summarized(it.length)) {
            state.has_swept_summaries = true;
            let files = Arc::clone(&self.inner.files);
            if let Err(error) = self.inner.blocking(move || files.remove_stray_summaries()).await {
                log::warn!(%error, "failed to remove obsolete segment summaries");
            }
        }
        let freed = Box::pin(self.free_space(&mut state, &segments, limits, schedule)).await;
        // Zeroing needs no free space, so it proceeds even if compaction has failed.
        let mut report = freed.clone().unwrap_or_default();
        let is_idle = report.step == CompactionStep::Idle;
        // A segment that awaits compaction is zeroed only if compaction cannot proceed.
        let overdue = segments
            .iter()
            .find(|(_, it)| schedule.should_zero(it) && (is_idle || !schedule.should_compact(it)));
        let mut has_progressed = false;
        if let Some((number, _)) = overdue
            && let Some(bytes) = self.inner.zero_dead_chunks(*number).await?
        {
            report.copied_bytes += bytes;
            has_progressed = true;
        }
        let active = self.inner.usage.state.lock().totals.active();
        if is_idle && active.is_some_and(|(_, segment)| schedule.should_close(&segment)) {
            self.inner.submit(0, |reply| Work::Roll { reply }).await?;
            has_progressed = true;
        }
        if is_idle && has_progressed {
            report.step = CompactionStep::Copied;
        }
        freed.map(|_| report)
    }

    async fn free_space(
        &self,
        state: &mut CompactionState,
        segments: &[(SegmentNumber, SegmentUsage)],
        limits: CompactionLimits,
        schedule: Schedule,
    ) -> Result<CompactionReport, StoreError> {
        state.drop_removed_segments(segments);
        let dead = state.dead(segments);
        if !dead.is_empty() {
            let report =
                self.inner.remove(&self.inner.begin_round(state, dead.clone()).await?).await?;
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
                let victims = state.choose_victims(segments, schedule, free_space);
                if victims.is_empty() {
                    state.count_idle_step();
                    return Ok(CompactionReport::default());
                }
                let previously_corrupt = state.previously_corrupt(&victims);
                CompactionRound {
                    previously_corrupt,
                    ..self.inner.begin_round(state, victims).await?
                }
            }
        };
        let result = self.compact_segments(state, round, limits).await;
        if matches!(result, Err(StoreError::Full { .. } | StoreError::Damaged { .. })) {
            // A new round with fewer or other victims may succeed.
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
        let (found, processed) = inner.candidates(&round, limits.copied_max).await?;
        let segments = round.victims.iter().map(|victim| victim.0).collect();
        let mut report = CompactionReport { segments, ..CompactionReport::default() };
        inner.move_all(&mut round, found, &mut report).await?;
        if processed < round.extents.len() {
            state.round = Some(CompactionRound { processed, ..round });
            report.step = CompactionStep::Copied;
            return Ok(report);
        }
        state.round = None;
        let removed = inner.remove(&round).await?;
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
        victims.iter().copied().filter(|number| self.was_corrupt(*number)).collect()
    }

    fn was_corrupt(&self, number: SegmentNumber) -> bool {
        self.deferred.get(&number).is_some_and(|deferred| deferred.backoff > 1)
    }

    /// Counts one idle step against the backoff of every skipped segment.
    fn count_idle_step(&mut self) {
        for deferred in self.deferred.values_mut() {
            deferred.remaining = deferred.remaining.saturating_sub(1);
        }
    }

    fn drop_removed_segments(&mut self, segments: &[(SegmentNumber, SegmentUsage)]) {
        let exists = |number| segments.binary_search_by_key(&number, |(other, _)| *other).is_ok();
        if let Some(round) = &mut self.round {
            round.victims.retain(|number| exists(*number));
        }
        self.round = self.round.take().filter(|round| !round.victims.is_empty());
        self.deferred.retain(|number, _| exists(*number));
    }

    /// Returns some segments without live bytes. The current round removes its own victims.
    fn dead(&self, segments: &[(SegmentNumber, SegmentUsage)]) -> BTreeSet<SegmentNumber> {
        let is_victim = |number| self.round.as_ref().is_some_and(|it| it.victims.contains(&number));
        let dead = segments.iter().filter(|(_, segment)| segment.live == 0).map(|(it, _)| *it);
        dead.filter(|it| !self.is_deferred(*it, 0) && !is_victim(*it)).take(REMOVALS_MAX).collect()
    }

    /// Selects the segments with the most dead bytes among the segments that reach the threshold
    /// and whose live bytes fit into `free_space`. If there is more than one victim, their live
    /// bytes must fit into half of `free_space`, because no victim frees space until the round
    /// ends. Segments whose dead chunks are overdue come first.
    fn choose_victims(
        &self,
        segments: &[(SegmentNumber, SegmentUsage)],
        schedule: Schedule,
        free_space: u64,
    ) -> BTreeSet<SegmentNumber> {
        let mut due: Vec<(SegmentNumber, SegmentUsage)> = segments
            .iter()
            .filter(|(number, segment)| {
                !self.is_deferred(*number, segment.live) && schedule.should_compact(segment)
            })
            .copied()
            .collect();
        due.sort_small_by_key(|(_, segment)| {
            std::cmp::Reverse((schedule.should_zero(segment), segment.dead()))
        });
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

    /// Returns the segments that a step may process, or `None` if the step was spent on a recount.
    /// Blocks the calling thread.
    fn prepare_step(
        &self,
        schedule: Schedule,
    ) -> Result<Option<Vec<(SegmentNumber, SegmentUsage)>>, StoreError> {
        if !self.usage.totals().are_complete() {
            return self.recount(RECOUNT_BUDGET).map(|()| None);
        }
        if let Some(now) = schedule.now {
            let has_dated = self.usage.totals().date_dead_chunks(now);
            // An idle node takes no further checkpoint, and a lost date would restart the deadline.
            if has_dated && let Err(error) = self.usage.save() {
                log::warn!(%error, "failed to store the segment totals");
            }
        }
        Ok(Some(self.usage.closed_segments()))
    }

    /// Surveys `victims`. If one of their index rows is corrupt, they are deferred, so that they do
    /// not block the other segments until the row is repaired.
    async fn begin_round(
        self: &Arc<Self>,
        state: &mut CompactionState,
        victims: BTreeSet<SegmentNumber>,
    ) -> Result<CompactionRound, StoreError> {
        let (inner, numbers) = (Arc::clone(self), victims.clone());
        let begin = move || {
            let surveys = Arc::new(inner.survey(victims.iter().copied(), ScanDepth::Headers)?);
            let mut seen = BTreeSet::new();
            let all = surveys.values().flat_map(|survey| &survey.extents).copied();
            let extents = Arc::new(all.filter(|key| seen.insert(*key)).collect());
            Ok(CompactionRound { victims, surveys, extents, ..CompactionRound::default() })
        };
        let round = self.blocking(begin).await;
        if matches!(round, Err(StoreError::Damaged { .. })) {
            for number in numbers {
                self.group.suspects.insert(self.usage.disk(), number);
                let live = self.usage.segment(number).unwrap_or_default().live;
                state.defer(number, live, DeferReason::Corrupt);
            }
        }
        round
    }

    /// Returns the next extents with live chunks in the victims, and the new number of processed
    /// extents.
    async fn candidates(
        &self,
        round: &CompactionRound,
        copied_max: ByteCount,
    ) -> Result<(Vec<Candidate>, usize), StoreError> {
        let usage = Arc::clone(&self.usage);
        let CompactionRound { victims, extents, processed, .. } = round.clone();
        let find = move || {
            let (mut found, mut copied, mut row_bytes) = (Vec::new(), 0_u64, 0_usize);
            for (index, key) in extents.iter().copied().enumerate().skip(processed) {
                let Some(row) = usage.row(key)? else { continue };
                let runs = decode_runs(key, &row)?;
                let sizes = victims.iter().filter_map(|victim| runs.bytes_in(*victim));
                let Some(bytes) = sizes.reduce(u64::saturating_add) else { continue };
                copied = copied.saturating_add(bytes);
                row_bytes = row_bytes.saturating_add(row.len());
                let full = copied > copied_max.0
                    || row_bytes > ROW_BYTES_MAX
                    || found.len() >= EXTENTS_MAX;
                if full && !found.is_empty() {
                    return Ok((found, index));
                }
                found.push(Candidate { key, row, runs: Arc::new(runs) });
            }
            Ok((found, extents.len()))
        };
        self.blocking(find).await
    }

    /// Removes the victims of `round` that no index row points to.
    async fn remove(
        self: &Arc<Self>,
        round: &CompactionRound,
    ) -> Result<CompactionReport, StoreError> {
        let (segments, surveys) = (round.victims.clone(), Arc::clone(&round.surveys));
        // The order matters. After the writer replies, no open extent has chunks in these segments,
        // so no new row can point to them. No earlier seal will be replayed either, so the
        // lookups that follow see the rows that a restart would find or derive.
        let settled = match has_bug("unlink-unsettled") {
            true => segments,
            false => self.submit(0, |reply| Work::Checkpoint { segments, reply }).await?,
        };
        probe::crash_point("segments checkpointed but not yet unlinked");
        let inner = Arc::clone(self);
        self.blocking(move || {
            let unneeded = inner.unreferenced(settled, &surveys)?;
            inner.unlink(unneeded)
        })
        .await
    }

    /// Removes the files of `segments`. Blocks the calling thread.
    fn unlink(&self, segments: BTreeSet<SegmentNumber>) -> Result<CompactionReport, StoreError> {
        let mut report = CompactionReport::default();
        for number in segments {
            // A cancelled call may still be removing the same segment.
            let Some(segment) = self.usage.totals().remove(number) else { continue };
            if is_summarized(segment.length) {
                self.files.remove_summary(number);
            }
            if let Err(error) = self.files.remove(number) {
                *self.usage.totals().edit(number) = segment;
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
