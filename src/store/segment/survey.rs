//! The survey of a segment, which finds the extents that may have chunks in it.
//!
//! Every record header names its extent, so a segment is its own index, regardless of the release
//! that wrote it. Compaction needs only the extents, and takes them from a summary if there is one.
//!
//! # Failure handling
//! - *A header is corrupt, or the file is truncated or missing.* Some extents are then unknown, so
//!   the survey falls back to one scan of the whole index for all affected segments.
//! - *The extents do not add up to the segment's total.* The survey also scans the index. If the
//!   index contradicts the total too, the disk is recounted.

use std::collections::{BTreeMap, BTreeSet};

use super::index::decode_runs;
use super::locations::Location;
use super::log::Inner;
use super::scan::{ChunkList, ScanDepth, list_chunks};
use super::summary::read_summary;
use super::totals::SegmentUsage;
use super::{FragmentKey, SegmentNumber};
use crate::error::StoreError;
use crate::meta::{Family, KeyRange, Visit};
use crate::metrics::INDEX_SCANS;
use quorate_base::env::log;

/// The result of surveying one segment.
pub(super) struct Survey {
    /// The chunks in the file, whether live or dead. It lists none if a summary was used.
    pub(super) file: ChunkList,
    /// The extents of those chunks in file order, followed by those that only the index revealed.
    pub(super) extents: Vec<FragmentKey>,
    /// Whether the records were insufficient, so that the index was scanned.
    pub(super) used_index: bool,
    /// The live bytes of the extents in this segment.
    live: u64,
    /// The segment's totals before the file was read.
    before: SegmentUsage,
    /// Whether the segment could no longer gain extents at that time.
    pub(super) is_closed: bool,
}

impl Survey {
    pub(super) fn had_no_open_chunks(&self) -> bool {
        self.before.open == 0
    }

    fn add_extents(&mut self, keys: impl IntoIterator<Item = FragmentKey>) {
        let mut known: BTreeSet<FragmentKey> = self.extents.iter().copied().collect();
        self.extents.extend(keys.into_iter().filter(|key| known.insert(*key)));
    }
}

pub(super) type Surveys = BTreeMap<SegmentNumber, Survey>;

impl Inner {
    /// Surveys those of `segments` that still exist. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if an index row that could point to one of the segments is unreadable.
    pub(super) fn survey(
        &self,
        segments: impl IntoIterator<Item = SegmentNumber>,
        depth: ScanDepth,
    ) -> Result<Surveys, StoreError> {
        let had_totals = self.usage.totals().are_complete();
        let mut surveys = Surveys::new();
        for number in segments {
            let Some(mut survey) = self.read_records(number, depth)? else { continue };
            let is_contradicted = self.contradicts_total(number, &mut survey)? && had_totals;
            survey.used_index = is_contradicted || !survey.file.is_complete;
            surveys.extend(self.usage.segment(number).map(|_| (number, survey)));
        }
        let unclear = surveys.iter().filter(|(_, survey)| survey.used_index);
        let mut indexed = self.scan_index(unclear.map(|(number, _)| *number))?;
        for (number, survey) in &mut surveys {
            let Some(keys) = indexed.remove(number) else { continue };
            survey.add_extents(keys);
            if self.contradicts_total(*number, survey)? && had_totals {
                log::warn!(segment = number.0, disk = %self.usage.disk(), live = survey.live,
                    total = survey.before.live, "found a wrong segment total and started a recount");
                self.usage.totals().begin_recount();
            }
        }
        Ok(surveys)
    }

    fn read_records(
        &self,
        number: SegmentNumber,
        depth: ScanDepth,
    ) -> Result<Option<Survey>, StoreError> {
        let is_active = self.usage.totals().active().is_some_and(|(active, _)| active == number);
        let Some(before) = self.usage.segment(number) else { return Ok(None) };
        let listed = self.files.get_or_open(number).and_then(|file| {
            // The writer may be in the middle of a record beyond the recorded length.
            let length = if is_active { before.length } else { file.length()? };
            let disk = self.usage.disk();
            if depth == ScanDepth::Headers
                && let Some(keys) = read_summary((self.files.disk(), disk), number, &*file, length)
            {
                return Ok((ChunkList { chunks: Vec::new(), length, is_complete: true }, keys));
            }
            let list = list_chunks(file, disk, number, length, depth);
            let keys = list.chunks.iter().map(|chunk| chunk.key).collect();
            Ok((list, keys))
        });
        let (file, keys) = match listed {
            Err(error @ StoreError::TooManyFiles { .. }) => return Err(error),
            listed => listed.unwrap_or_default(),
        };
        if (1..before.length).contains(&file.length) {
            self.group.suspects.insert_short(self.usage.disk(), number, file.length);
            self.group.suspects.store(self.reader.meta());
        }
        if file.length != before.length && file.length > 0 {
            self.usage.update(number, |segment| segment.length = file.length);
        }
        let is_closed = !is_active && before.open == 0;
        let mut survey =
            Survey { file, extents: Vec::new(), used_index: false, live: 0, before, is_closed };
        survey.add_extents(keys);
        Ok(Some(survey))
    }

    /// Sums up the live bytes of a survey, and returns whether they differ from the segment's total
    /// by more than concurrent changes explain.
    fn contradicts_total(
        &self,
        number: SegmentNumber,
        survey: &mut Survey,
    ) -> Result<bool, StoreError> {
        survey.live = 0;
        for key in &survey.extents {
            let bytes = self.usage.counted_runs(*key)?.bytes_in(number);
            survey.live = survey.live.saturating_add(bytes.unwrap_or(0));
        }
        let (before, totals) = (survey.before, self.usage.totals());
        Ok(totals.segments.get(&number).is_some_and(|after| {
            let expected = before.live.min(after.live)..=before.live.max(after.live);
            (survey.is_closed || before == *after) && !expected.contains(&survey.live)
        }))
    }

    /// Returns the extents that the index or the totals place in each of `segments`.
    fn scan_index(
        &self,
        segments: impl Iterator<Item = SegmentNumber>,
    ) -> Result<BTreeMap<SegmentNumber, Vec<FragmentKey>>, StoreError> {
        let mut found: BTreeMap<_, Vec<_>> = segments.map(|number| (number, Vec::new())).collect();
        if found.is_empty() {
            return Ok(found);
        }
        INDEX_SCANS.inc();
        let (mut decoded, locations) = (Ok(()), &self.group.shared_index.locations);
        self.reader.meta().scan(Family::Chunks, &KeyRange::prefix([]), &mut |key, row| {
            let here =
                Location::parse(key, row).filter(|it| locations.may_be_on(it, self.usage.disk()));
            let Some(Location { key, row, .. }) = here else { return Visit::Next };
            decoded = decode_runs(key, row).map(|runs| {
                for (number, _) in runs.bytes_by_segment() {
                    found.entry(number).and_modify(|keys| keys.push(key));
                }
            });
            if decoded.is_ok() { Visit::Next } else { Visit::Stop }
        })?;
        for (key, pinned) in &self.usage.state.lock().pinned {
            for (number, _) in pinned.counted.bytes_by_segment() {
                found.entry(number).and_modify(|keys| keys.push(*key));
            }
        }
        decoded.map(|()| found)
    }

    /// Returns the members of `settled` that no index row points to. No new row can point to those
    /// segments, but `surveys` may date from before that was certain. Blocks the calling thread.
    pub(super) fn unreferenced(
        &self,
        settled: BTreeSet<SegmentNumber>,
        surveys: &Surveys,
    ) -> Result<BTreeSet<SegmentNumber>, StoreError> {
        let (mut unreferenced, mut unclear) = (BTreeSet::new(), Vec::new());
        for number in settled {
            let Some(survey) = surveys.get(&number) else { continue };
            if self.any_points_to(number, &survey.extents)? {
                continue;
            }
            let length = self.files.get_or_open(number).and_then(|file| file.length());
            if survey.used_index || length.ok() != Some(survey.file.length) {
                unclear.push(number);
            } else {
                unreferenced.insert(number);
            }
        }
        for (number, keys) in self.scan_index(unclear.into_iter())? {
            if !self.any_points_to(number, &keys)? {
                unreferenced.insert(number);
            }
        }
        Ok(unreferenced)
    }

    fn any_points_to(
        &self,
        number: SegmentNumber,
        keys: &[FragmentKey],
    ) -> Result<bool, StoreError> {
        for key in keys {
            if self.usage.runs(*key)?.bytes_in(number).is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
