//! The space totals of one disk's segments, in memory.
//!
//! Bytes are *live* if a row of `Family::Chunks` points to them, and *open* if they belong to an
//! extent that is being written. All other bytes are dead: deleted, replaced or abandoned chunks
//! and their seals. The size of live seals is estimated. Totals only schedule work, and never
//! justify the removal of a byte.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::index::Runs;
use super::record::HEADER_LENGTH;
use super::{FragmentKey, SegmentNumber, SegmentStats, saturating_u64};
use quorate_base::env::UnixMillis;

/// Estimated size of a seal in bytes; a seal with a long object key is about 1 KiB. Seals must
/// count as live bytes, because compaction writes a new seal for each moved extent. Otherwise a
/// segment of tiny extents would be compacted forever.
const SEAL_BYTES: u64 = 1024;

/// The space usage of one segment, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentUsage {
    /// The length of the file, or 0 if the file is missing or has not been measured.
    pub(super) length: u64,
    pub(super) live: u64,
    pub(super) open: u64,
    /// Number of extents whose seal is in or near this segment.
    pub(super) sealed: u64,
    /// The time since which the segment has held a dead chunk that is still readable.
    pub(super) dead_since: Option<UnixMillis>,
}

impl SegmentUsage {
    pub(super) fn dead(&self) -> u64 {
        let seals = self.sealed.saturating_mul(SEAL_BYTES);
        let needed = self.live.saturating_add(self.open).saturating_add(seals);
        self.length.saturating_sub(HEADER_LENGTH.saturating_add(needed))
    }

    /// Returns whether at least `percent` percent of the file is dead.
    pub(super) fn is_dead_by(&self, percent: u8) -> bool {
        let threshold = self.length.max(1).saturating_mul(u64::from(percent.clamp(1, 100)));
        self.dead().saturating_mul(100) >= threshold
    }

    /// Returns the age of the oldest dead chunk that is still readable.
    pub(super) fn dead_for(&self, now: UnixMillis) -> Option<Duration> {
        self.dead_since.map(|since| Duration::from_millis(now.0.saturating_sub(since.0)))
    }

    /// Records that a chunk has died. Writers have no clock, so they store a time in the future,
    /// which [`Totals::date_dead_chunks`] replaces.
    pub(super) fn note_dead_chunk(&mut self) {
        self.dead_since.get_or_insert(UnixMillis(u64::MAX));
    }
}

/// The extents that a count includes. The order of the values is the order of progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CountedKeys {
    #[default]
    None,
    Through(FragmentKey),
    All,
}

impl CountedKeys {
    pub(super) fn includes(self, key: FragmentKey) -> bool {
        Self::Through(key) <= self
    }
}

/// The totals of all segments of a disk.
#[derive(Default)]
pub(super) struct Totals {
    pub(super) segments: BTreeMap<SegmentNumber, SegmentUsage>,
    /// The extents that `segments` includes.
    pub(super) counted: CountedKeys,
    /// The progress of a recount, which may be ahead of `counted`.
    pub(super) scanned: CountedKeys,
    /// The totals of the extents between `counted` and `scanned`. A recount changes all segments in
    /// random order, so every write would otherwise have to store thousands of pages.
    ahead: BTreeMap<SegmentNumber, SegmentUsage>,
    /// Files whose length is not known yet.
    pub(super) unmeasured: BTreeSet<SegmentNumber>,
    /// Segments whose stored page is out of date.
    pub(super) unpaged: BTreeSet<SegmentNumber>,
    /// Whether anything has changed since the totals were last stored.
    pub(super) is_changed: bool,
}

impl Totals {
    /// Returns whether every extent has been counted and every file has been measured.
    pub(super) fn are_complete(&self) -> bool {
        self.counted == CountedKeys::All && self.unmeasured.is_empty()
    }

    /// Returns the totals of a segment for a change that must be stored.
    pub(super) fn edit(&mut self, number: SegmentNumber) -> &mut SegmentUsage {
        self.is_changed = true;
        self.unpaged.insert(number);
        self.segments.entry(number).or_default()
    }

    pub(super) fn remove(&mut self, number: SegmentNumber) -> Option<SegmentUsage> {
        self.is_changed = true;
        self.unpaged.insert(number);
        self.segments.remove(&number)
    }

    /// Returns the newest segment that has a file.
    pub(super) fn active(&self) -> Option<(SegmentNumber, SegmentUsage)> {
        let newest = self.segments.iter().rfind(|(_, segment)| segment.length > 0);
        newest.map(|(number, segment)| (*number, *segment))
    }

    /// Counts the runs `after` for an extent in place of the runs `before`.
    pub(super) fn replace(&mut self, key: FragmentKey, before: &Runs, after: &Runs) {
        if before == after {
            return;
        }
        self.apply(key, after, u64::saturating_add);
        self.apply(key, before, u64::saturating_sub);
        for number in before.segments_vacated_by(after) {
            self.edit(number).note_dead_chunk();
        }
    }

    /// Records that a chunk of a segment has died, unless the segment has been removed.
    pub(super) fn note_dead_chunk_in(&mut self, number: SegmentNumber) {
        if self.segments.contains_key(&number) {
            self.edit(number).note_dead_chunk();
        }
    }

    fn apply(&mut self, key: FragmentKey, runs: &Runs, operation: fn(u64, u64) -> u64) {
        if !self.scanned.includes(key) {
            return;
        }
        let chunks = runs.bytes_by_segment().map(|(number, bytes)| (number, bytes, 0));
        let seal = runs.last_segment().map(|number| (number, 0, 1));
        for (number, bytes, seals) in chunks.chain(seal) {
            let segment = match self.counted.includes(key) {
                true => self.edit(number),
                false => self.ahead.entry(number).or_default(),
            };
            segment.live = operation(segment.live, bytes);
            segment.sealed = operation(segment.sealed, seals);
        }
    }

    /// Moves the progress of a recount into the totals that are stored.
    pub(super) fn absorb_recount(&mut self) {
        for (number, found) in std::mem::take(&mut self.ahead) {
            let segment = self.edit(number);
            segment.live = segment.live.saturating_add(found.live);
            segment.sealed = segment.sealed.saturating_add(found.sealed);
        }
        self.is_changed |= self.counted != self.scanned;
        self.counted = self.scanned;
    }

    /// Discards the live bytes of all segments, so that they are counted again.
    pub(super) fn begin_recount(&mut self) {
        for (number, segment) in &mut self.segments {
            (segment.live, segment.sealed) = (0, 0);
            self.unpaged.insert(*number);
        }
        self.ahead.clear();
        (self.counted, self.scanned) = (CountedKeys::None, CountedKeys::None);
        self.is_changed = true;
    }

    /// Reconciles the totals with the sorted list of the files that exist. A missing file with
    /// live bytes keeps its totals, so that the scrubber reports its extents.
    pub(super) fn adopt_files(&mut self, files: &[SegmentNumber]) {
        let known = self.segments.keys().copied();
        let missing: Vec<_> = known.filter(|it| files.binary_search(it).is_err()).collect();
        for number in missing {
            let segment = self.edit(number);
            segment.length = 0;
            if segment.live == 0 {
                self.remove(number);
            }
        }
        for number in files {
            if self.segments.entry(*number).or_default().length == 0 {
                self.unmeasured.insert(*number);
            }
        }
    }

    /// Assigns the time `now` to the chunks that have died since the previous call, and returns
    /// whether there were any.
    pub(super) fn date_dead_chunks(&mut self, now: UnixMillis) -> bool {
        let mut has_dated = false;
        for (number, segment) in &mut self.segments {
            if segment.dead_since.is_some_and(|since| since.0 > now.0) {
                segment.dead_since = Some(now);
                self.unpaged.insert(*number);
                has_dated = true;
            }
        }
        self.is_changed |= has_dated;
        has_dated
    }

    /// Sums up the segments. During a recount, all bytes count as live and an unmeasured file counts
    /// as `segment_size` bytes, so that no caller overestimates the available space.
    pub(super) fn stats(&self, segment_size: u64) -> SegmentStats {
        let mut stats = SegmentStats {
            segments: saturating_u64(self.segments.len()),
            bytes: saturating_u64(self.unmeasured.len()).saturating_mul(segment_size),
            ..SegmentStats::default()
        };
        for segment in self.segments.values() {
            stats.bytes = stats.bytes.saturating_add(segment.length);
            stats.live_bytes = stats.live_bytes.saturating_add(segment.live);
            stats.dead_bytes = stats.dead_bytes.saturating_add(segment.dead());
        }
        if self.counted != CountedKeys::All {
            (stats.live_bytes, stats.dead_bytes) = (stats.bytes, 0);
        }
        stats
    }
}
