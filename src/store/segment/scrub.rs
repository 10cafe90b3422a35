//! The scrub of a segment. It verifies all chunks in one sequential read of the file, and checks the
//! segment's totals against the index rows.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_macros::boxed;

use super::log::{Inner, SegmentLog};
use super::scan::ScanDepth;
use super::survey::Survey;
use super::totals::SegmentUsage;
use super::{FragmentKey, SegmentNumber};
use crate::error::StoreError;
use quorate_base::env::UnixMillis;
use quorate_base::types::ExtentId;

/// The result of scrubbing some segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubReport {
    /// Total bytes of the live chunks that matched their checksums.
    pub verified_bytes: u64,
    /// Extents with a chunk that was corrupt or was not found. Some may have been written or moved
    /// in the meantime, so [`SegmentLog::verify`] decides.
    pub suspects: BTreeSet<(ExtentId, u8)>,
    /// Whether damage required a scan of the whole index. The segments of one call share that scan.
    pub used_index: bool,
}

impl SegmentLog {
    /// Returns the numbers of the segments in `range`, in the order of writing.
    #[must_use]
    pub fn segment_numbers(&self, range: &RangeInclusive<u32>) -> Vec<u32> {
        let totals = self.inner.usage.totals();
        totals.segments.keys().map(|number| number.0).filter(|it| range.contains(it)).collect()
    }

    /// Verifies those of `segments` that still exist. The caller is responsible for pacing.
    ///
    /// # Errors
    /// Returns an error if an index row is unreadable, or if too many files are open.
    #[boxed]
    pub async fn scrub(&self, segments: Vec<u32>) -> Result<ScrubReport, StoreError> {
        let inner = Arc::clone(&self.inner);
        let scrub = move || {
            let (segments, mut report) =
                (segments.into_iter().map(SegmentNumber), ScrubReport::default());
            for (number, survey) in inner.survey(segments, ScanDepth::Payloads)? {
                inner.report_survey(number, &survey, &mut report)?;
            }
            Ok(report)
        };
        self.inner.blocking(scrub).await
    }
}

impl Inner {
    fn report_survey(
        &self,
        number: SegmentNumber,
        survey: &Survey,
        report: &mut ScrubReport,
    ) -> Result<(), StoreError> {
        report.used_index |= survey.used_index;
        let chunks = &survey.file.chunks;
        let mut is_live = vec![false; chunks.len()];
        for key @ FragmentKey { extent, fragment } in survey.extents.iter().copied() {
            let runs = self.usage.runs(key)?;
            let here = (0..).zip(runs.iter()).filter(|(_, it)| it.address.segment == number);
            for (chunk, location) in here {
                let index = survey.file.find(key, chunk, location);
                if let Some(index) = index {
                    is_live[index] = true;
                }
                if index.is_some_and(|index| chunks[index].is_intact) {
                    report.verified_bytes += u64::from(location.length);
                } else {
                    report.suspects.insert((extent, fragment));
                }
            }
        }
        let mut dead = chunks.iter().zip(is_live).filter(|(_, is_live)| !is_live);
        if dead.all(|(chunk, _)| chunk.is_blank) {
            return Ok(());
        }
        if survey.is_closed {
            // Zeroing is cheapest now, while the file is in the page cache.
            self.usage.update(number, |segment| segment.dead_since = Some(UnixMillis(1)));
        } else if survey.had_no_open_chunks() {
            self.usage.update(number, SegmentUsage::note_dead_chunk);
        }
        Ok(())
    }
}
