//! Crash recovery for a segment log. It rebuilds lost index rows, truncates a torn tail and reports
//! corruption.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::files::SegmentFiles;
use super::index::{IndexRow, Runs, extent_key, sealed_runs};
use super::reader::read_checked;
use super::record::{FileHeader, HEADER_LENGTH, RecordAddress, RecordKind};
use super::scan::{BadSpan, FoundSeal, LostRecords, SegmentScan, scan};
use super::shared_index::SharedIndex;
use super::suspects::SuspectSet;
use super::tail_rewrite::rewrite_tail;
use super::totals::CountedKeys;
use super::usage::UsageTracker;
use super::{FragmentKey, SegmentNumber};
use crate::disk::Create;
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, MetaStore};
use crate::metrics::CORRUPT_SPANS;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{log, probe};
use quorate_base::types::{DiskId, ExtentId};

/// Maximum number of corrupt spans, and of suspect extents, listed in a report. Further spans are
/// only counted.
const REPORTED_MAX: usize = 1000;
/// The value in [`Family::Fresh`] for an extent whose seal survived a crash while some of its
/// chunks did not.
pub(super) const INCOMPLETE: &[u8] = b"incomplete";
/// Batch size in bytes at which derived rows are written.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// The result of recovering a segment log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Number of segment files.
    pub segments: u64,
    /// Bytes scanned after the stored log position.
    pub replayed_bytes: u64,
    /// Number of extents whose rows were rebuilt.
    pub replayed_seals: u64,
    /// The torn tail that was truncated, if any.
    pub torn: Option<TornTail>,
    /// The first 1,000 corrupt spans.
    pub damage: Vec<CorruptSpan>,
    /// Total number of corrupt spans.
    pub damage_count: u64,
    /// The first 1,000 extents whose seal may have been in a corrupt span. Reads of these extents
    /// return `Damaged` until the extents are rewritten.
    pub suspects: Vec<(ExtentId, u8)>,
}

/// Bytes truncated from the last segment. They were never acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The segment number.
    pub segment: u32,
    /// The offset at which the segment was truncated.
    pub offset: u64,
    /// Number of bytes removed.
    pub bytes: u64,
}

/// A range of previously synced bytes that is now corrupt or missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptSpan {
    /// The segment number.
    pub segment: u32,
    /// The offset of the first corrupt byte.
    pub start: u64,
    /// The offset of the next valid byte, or the end of the file.
    pub end: u64,
}

/// The recovered state from which the writer resumes.
pub(super) struct RecoveredLog {
    pub(super) report: RecoveryReport,
    /// The end of the last segment, or `None` if the writer must start a new segment.
    pub(super) active: Option<RecordAddress>,
    /// The number of the next segment.
    pub(super) next: SegmentNumber,
}

/// Recovers a log. Segments before the stored position are not opened. Blocks the calling thread.
pub(super) fn recover(
    files: &SegmentFiles,
    meta: &dyn MetaStore,
    usage: &Arc<UsageTracker>,
    shared_index: &SharedIndex,
    suspect_segments: &SuspectSet,
) -> Result<RecoveredLog, StoreError> {
    suspect_segments.load(meta)?;
    let mut numbers: Vec<SegmentNumber> =
        files.disk().list()?.iter().filter_map(|name| SegmentNumber::parse(name)).collect();
    let (disk, stored_position) = (usage.disk(), usage.position());
    remove_unused(files, disk, &mut numbers, stored_position)?;
    let mut recovery = Recovery {
        files,
        disk,
        shared_index,
        suspect_segments,
        last: numbers.last().copied(),
        replay: Replay::default(),
        report: RecoveryReport {
            segments: super::saturating_u64(numbers.len()),
            ..Default::default()
        },
        tail_is_clean: true,
    };
    if let Some(stored_position) = stored_position
        && !numbers.contains(&stored_position.segment)
    {
        recovery.record_corruption(stored_position.segment, 0, stored_position.offset);
        suspect_segments.insert_short(disk, stored_position.segment, 0);
    }
    let start = stored_position.unwrap_or(RecordAddress { segment: SegmentNumber(0), offset: 0 });
    for number in numbers.iter().copied().filter(|number| *number >= start.segment) {
        let from = if number == start.segment { start.offset } else { 0 };
        usage.set_length(number, recovery.segment(number, from)?);
    }
    for (number, segment) in &usage.totals().segments {
        if segment.live > 0 && numbers.binary_search(number).is_err() {
            suspect_segments.insert_short(disk, *number, 0);
        }
    }
    suspect_segments.store(meta);
    // The writer will append to the last segment, whose directory entry may not be durable yet.
    files.disk().sync_folder()?;
    let recovered = recovery.finish(meta, stored_position, usage)?;
    let mut totals = usage.totals();
    totals.adopt_files(&numbers);
    if stored_position.is_none() && numbers.is_empty() {
        // A new disk has no extents to count.
        totals.scanned = CountedKeys::All;
        totals.absorb_recount();
    }
    Ok(recovered)
}

/// Removes the last segment if it has neither a valid header nor seals, which means that a crash
/// interrupted its creation.
fn remove_unused(
    files: &SegmentFiles,
    disk: DiskId,
    numbers: &mut Vec<SegmentNumber>,
    stored_position: Option<RecordAddress>,
) -> Result<(), StoreError> {
    let Some(&last) = numbers.last() else { return Ok(()) };
    if stored_position.is_some_and(|stored_position| stored_position.segment >= last) {
        return Ok(());
    }
    let found = scan(files.disk().open(&last.file_name(), Create::MustExist)?, disk, last, 0)?;
    if found.header == FileHeader::Corrupt && found.seals.is_empty() {
        log::warn!(segment = last.0, "removed a segment whose creation was interrupted");
        files.disk().remove(&last.file_name())?;
        files.disk().sync_folder()?;
        numbers.pop();
    }
    Ok(())
}

/// The records found in the segments, in log order.
#[derive(Default)]
struct Replay {
    seals: Vec<(SegmentNumber, FoundSeal)>,
    seen: BTreeMap<FragmentKey, RecordAddress>,
    corrupt_spans: Vec<(RecordAddress, LostRecords)>,
    end: Option<RecordAddress>,
}

struct Recovery<'a> {
    files: &'a SegmentFiles,
    disk: DiskId,
    shared_index: &'a SharedIndex,
    suspect_segments: &'a SuspectSet,
    last: Option<SegmentNumber>,
    replay: Replay,
    report: RecoveryReport,
    tail_is_clean: bool,
}

impl Recovery<'_> {
    /// Recovers one segment, starting at offset `from`, and returns its length.
    fn segment(&mut self, number: SegmentNumber, from: u64) -> Result<u64, StoreError> {
        let file = self.files.get_or_open(number)?;
        if Some(number) == self.last {
            // Rewrite the tail before scanning it, so that the scan sees the bytes that are
            // actually on disk.
            rewrite_tail(&*file, from)?;
        }
        let mut found = scan(Arc::clone(&file), self.disk, number, from)?;
        if found.header == FileHeader::Foreign {
            return Err(number.corruption_error(format!(
                "the segment does not belong to disk {}, or was written by a newer release; \
                 check that the correct directory is configured",
                self.disk
            )));
        }
        if found.length < from {
            self.record_corruption(number, found.length, from);
            self.suspect_segments.insert_short(self.disk, number, found.length);
            self.replay.corrupt_spans.push((
                RecordAddress { segment: number, offset: found.length },
                LostRecords::Anything,
            ));
        }
        if found.header == FileHeader::Corrupt {
            self.record_corruption(number, 0, HEADER_LENGTH.min(found.length));
            self.suspect_segments.insert(self.disk, number);
        }
        if let Some(truncate_at) = self.truncation_offset(number, &found) {
            file.truncate(truncate_at)?;
            probe::sometimes("a torn tail is truncated");
            self.report.torn = Some(TornTail {
                segment: number.0,
                offset: truncate_at,
                bytes: found.length - truncate_at,
            });
            log::warn!(
                segment = number.0,
                offset = truncate_at,
                bytes = found.length - truncate_at,
                "truncated the torn tail of the segment log"
            );
            found.bad.retain(|span| span.start < truncate_at);
            found.first_offsets.retain(|_, offset| *offset < truncate_at);
            found.length = truncate_at;
        }
        // Replayed extents become readable, so they must be durable first.
        file.sync()?;
        self.report.replayed_bytes += found.length.saturating_sub(from);
        let length = found.length;
        self.add_scan(number, from, found);
        Ok(length)
    }

    /// Returns the truncation offset, which is the start of the first invalid span after the last
    /// seal of the last segment.
    fn truncation_offset(&self, number: SegmentNumber, found: &SegmentScan) -> Option<u64> {
        if Some(number) != self.last {
            return None;
        }
        let sealed = found.seals.last().map_or(0, |seal| seal.offset);
        found.bad.iter().map(|span| span.start).find(|start| *start > sealed)
    }

    fn add_scan(&mut self, number: SegmentNumber, from: u64, found: SegmentScan) {
        for BadSpan { start, end, lost } in found.bad {
            self.record_corruption(number, start, end);
            self.replay
                .corrupt_spans
                .push((RecordAddress { segment: number, offset: start }, lost));
        }
        for (key, offset) in found.first_offsets {
            self.replay.seen.entry(key).or_insert(RecordAddress { segment: number, offset });
        }
        self.replay.seals.extend(found.seals.into_iter().map(|seal| (number, seal)));
        self.replay.end = Some(RecordAddress { segment: number, offset: found.length.max(from) });
    }

    fn record_corruption(&mut self, segment: SegmentNumber, start: u64, end: u64) {
        CORRUPT_SPANS.inc();
        log::error!(segment = segment.0, start, end, disk = %self.disk,
            "found corruption in the segment log; the affected data must be repaired from other \
             replicas");
        self.report.damage_count += 1;
        if self.report.damage.len() < REPORTED_MAX {
            self.report.damage.push(CorruptSpan { segment: segment.0, start, end });
        }
        if Some(segment) == self.last {
            self.tail_is_clean = false;
        }
    }

    /// Returns the extents whose seal may have been in a corrupt span.
    fn suspects(&self) -> BTreeSet<FragmentKey> {
        let seals = self.replay.seals.iter().filter(|(_, seal)| seal.kind == RecordKind::Seal);
        let sealed: BTreeSet<FragmentKey> = seals.map(|(_, seal)| seal.key).collect();
        let mut suspects = BTreeSet::new();
        for (corrupt_at, lost) in &self.replay.corrupt_spans {
            match lost {
                LostRecords::Chunk => {}
                LostRecords::Seal(key) => suspects.extend(Some(*key)),
                LostRecords::Anything => suspects.extend(
                    self.replay
                        .seen
                        .iter()
                        .filter(|(_, first)| *first < corrupt_at)
                        .map(|(key, _)| *key),
                ),
            }
        }
        suspects.retain(|key| !sealed.contains(key));
        suspects
    }

    fn finish(
        mut self,
        meta: &dyn MetaStore,
        stored_position: Option<RecordAddress>,
        usage: &Arc<UsageTracker>,
    ) -> Result<RecoveredLog, StoreError> {
        let mut rows = DerivedRows { meta, usage, batch: Batch::new(), replayed: BTreeMap::new() };
        if has_bug("skip-replay") {
            self.replay.seals.clear();
        }
        let suspects = self.suspects();
        for (_, seal) in std::mem::take(&mut self.replay.seals) {
            probe::sometimes("a seal is replayed");
            let absence = match stored_position {
                Some(_) if !suspects.contains(&seal.key) => Absence::Deleted,
                _ => Absence::Lost,
            };
            self.replay_seal(&mut rows, seal, absence)?;
        }
        for key in suspects {
            let index = self.shared_index;
            if !rows.replayed.contains_key(&key) && index.locations.find(key)?.is_none() {
                index.assign(key, None, self.disk, IndexRow::Suspect.encode(), &mut rows.batch);
                self.report.suspects.push((key.extent, key.fragment));
                rows.flush_if_large()?;
            }
        }
        self.report.suspects.truncate(REPORTED_MAX);
        if let Some(end) = self.replay.end.filter(|end| Some(*end) != stored_position) {
            usage.advance(end, &[], std::mem::take(&mut rows.batch), Durability::Synced)?;
        }
        rows.flush(Durability::Synced)?;
        let newest = self.last.max(stored_position.map(|stored_position| stored_position.segment));
        let next = newest.map_or(SegmentNumber(1), SegmentNumber::next);
        let clean = self.tail_is_clean && newest == self.last;
        let active = self.replay.end.filter(|end| clean && Some(end.segment) == self.last);
        Ok(RecoveredLog { report: self.report, active, next })
    }

    /// Derives the rows of one seal.
    fn replay_seal(
        &mut self,
        rows: &mut DerivedRows<'_>,
        seal: FoundSeal,
        absence: Absence,
    ) -> Result<(), StoreError> {
        let row = rows.current(seal.key)?;
        let before = row.as_deref().and_then(sealed_runs);
        // A power failure may have preserved a seal but lost one of its chunks. The bytes of the
        // extent's previous seal still exist, because their segment is removed only after the log
        // position has passed this seal.
        if let Some(before) = &before
            && !self.is_intact(&seal, Some(before))?
        {
            log::warn!(extent = %seal.key.extent, fragment = seal.key.fragment,
                "retained an extent's older bytes because the newer bytes were lost in a crash");
            return Ok(());
        }
        let moved = seal.kind == RecordKind::Moved;
        if moved && row.is_none() && absence == Absence::Deleted {
            return Ok(());
        }
        // It is unknown which of the two disks sealed the extent last, but either copy is
        // acceptable if it is intact.
        let previous = self.shared_index.locations.find(seal.key)?;
        let is_elsewhere = previous.as_ref().is_some_and(|previous| previous.disk != self.disk);
        if is_elsewhere && (moved || !self.is_intact(&seal, None)?) {
            return Ok(());
        }
        let (counted, batch) = (before.clone().unwrap_or_default(), &mut rows.batch);
        let pin = rows.usage.announce_change(seal.key, &counted, batch);
        batch.attach_guard(Arc::new(pin));
        self.shared_index.assign(seal.key, previous.as_ref(), self.disk, seal.row.clone(), batch);
        if !moved || before.is_none() {
            let is_complete =
                self.replay.corrupt_spans.is_empty() || self.is_intact(&seal, None)?;
            rows.batch.put(Family::Extents, extent_key(seal.key), seal.record);
            let value = if is_complete { Bytes::new() } else { Bytes::from_static(INCOMPLETE) };
            rows.batch.put(Family::Fresh, extent_key(seal.key), value);
        }
        rows.replayed.insert(seal.key, seal.row);
        self.report.replayed_seals += 1;
        rows.flush_if_large()
    }

    /// Returns whether the chunks of `seal` are readable. Chunks that have the same location in
    /// `before` are not checked.
    fn is_intact(&self, seal: &FoundSeal, before: Option<&Runs>) -> Result<bool, StoreError> {
        let Some(runs) = sealed_runs(&seal.row) else { return Ok(false) };
        let mut old = before.into_iter().flat_map(Runs::iter);
        for (chunk, location) in (0..).zip(runs.iter()) {
            if old.next() == Some(location) {
                continue;
            }
            match read_checked(self.files, self.disk, seal.key, chunk, location) {
                Ok(_) => {}
                Err(error @ StoreError::TooManyFiles { .. }) => return Err(error),
                Err(_) => return Ok(false),
            }
        }
        Ok(true)
    }
}

/// The reason why a previously sealed extent has no index row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Absence {
    /// The rows of its earlier seal were derived, so the extent must have been deleted.
    Deleted,
    /// The row may have been lost.
    Lost,
}

/// A buffer of derived rows that have not yet been written.
struct DerivedRows<'a> {
    meta: &'a dyn MetaStore,
    usage: &'a Arc<UsageTracker>,
    batch: Batch,
    /// The latest replayed index row of each extent.
    replayed: BTreeMap<FragmentKey, Bytes>,
}

impl DerivedRows<'_> {
    /// Returns the extent's index row, including the changes replayed so far.
    fn current(&self, key: FragmentKey) -> Result<Option<Bytes>, StoreError> {
        match self.replayed.get(&key) {
            Some(row) => Ok(Some(row.clone())),
            None => self.usage.row(key),
        }
    }

    fn flush_if_large(&mut self) -> Result<(), StoreError> {
        // Computing the batch size takes linear time, so it is checked only at multiples of 512
        // operations.
        let due = self.batch.operations().len().is_multiple_of(512);
        if due && self.batch.weight() > BATCH_BYTES_MAX {
            return self.flush(Durability::Derived);
        }
        Ok(())
    }

    fn flush(&mut self, durability: Durability) -> Result<(), StoreError> {
        let batch = std::mem::take(&mut self.batch);
        if batch.is_empty() {
            return Ok(());
        }
        self.meta.write(&[batch], durability)
    }
}
