//! An in-memory cache of scan results. Each entry summarizes a range of rows, so that a later scan
//! can skip that range.
//!
//! # Invariants
//! 1. An entry is returned only if its range is unchanged for two scans: the scan that created the
//!    entry and the scan that looks it up. A range is unchanged for a scan if none of its rows had
//!    a queued write when the scan began, and none has been written since. The entry therefore
//!    matches the rows that the second scan would read itself.
//! 2. The ranges of entries do not overlap.
//! 3. Memory use is bounded. Dropping or rejecting an entry makes a scan slower but never changes
//!    its result.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::meta::{Family, KeyRange};
use quorate_base::types::SortedMap;

/// Maximum bytes of the ordinary entries and their keys. Exceeding it drops them all.
const BYTES_MAX: usize = 16 << 20;
/// Maximum bytes of the minor entries. Further ones are rejected, so that a large scan does not evict its own start.
const MINOR_BYTES_MAX: usize = 4 << 20;
/// The number of those rejections after which the minor entries make room for newer ones.
const REJECTIONS_MAX: usize = 100_000;
/// Memory overhead of an entry in bytes, excluding its keys and summary.
const ENTRY_OVERHEAD_BYTES: usize = 256;
/// Maximum number of concurrent writes to a scan's range. After more writes than this, the scan
/// neither reads nor inserts entries.
const WRITTEN_MAX: usize = 256;

/// A scan's summary of a range of rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanSummary {
    /// The key of the last row in the range.
    pub last: Bytes,
    /// The summary, in a format that the scan defines.
    pub text: Bytes,
    /// Whether the entry saves only one seek. Such entries are many, and must not displace the others.
    pub is_minor: bool,
}

/// One scan's view of the scan cache of a column family.
pub trait ScanCache {
    /// Returns the entry for the range that starts at the row `first`, provided that no row in the
    /// range has changed.
    fn find(&self, first: &[u8]) -> Option<ScanSummary>;

    /// Inserts this scan's summary of the range that starts at the row `first`.
    fn leave(&self, first: Bytes, summary: ScanSummary);
}

/// The identifier of a scan in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ScanNumber(u64);

struct Scan {
    family: Family,
    range: KeyRange,
    /// Keys in the range for which the scan may have read a stale value, or `None` if there are too
    /// many to track.
    written: Option<Vec<Bytes>>,
}

impl Scan {
    /// Returns whether the scan sees the current values of the rows from `first` to `last`.
    fn is_current(&self, first: &[u8], last: &[u8]) -> bool {
        let is_within = |key: &Bytes| (first..=last).contains(&&key[..]);
        self.written.as_ref().is_some_and(|written| !written.iter().any(is_within))
    }

    fn record_write(&mut self, key: &Bytes) {
        let is_within = key[..] >= self.range.start[..]
            && self.range.end.as_ref().is_none_or(|end| key[..] < end[..]);
        if is_within {
            self.written.take_if(|written| written.len() >= WRITTEN_MAX);
            self.written.iter_mut().for_each(|written| written.push(key.clone()));
        }
    }
}

/// One node's cached scan results, and the scans in progress that may add to them.
#[derive(Default)]
pub(super) struct ScanSummaries {
    /// The entries of each column family, keyed by their first row.
    summaries: SortedMap<Family, BTreeMap<Bytes, ScanSummary>>,
    /// The bytes of the ordinary entries, and of the minor ones.
    bytes: [usize; 2],
    rejections: usize,
    scans: BTreeMap<ScanNumber, Scan>,
    scans_started: u64,
}

impl ScanSummaries {
    /// Registers a scan of `range`. `pending` yields, in order from the start of the range, the
    /// keys whose writes are not yet in the metadata store.
    pub(super) fn begin<'a>(
        &mut self,
        family: Family,
        range: KeyRange,
        pending: impl Iterator<Item = &'a Bytes>,
    ) -> ScanNumber {
        let mut scan = Scan { family, range, written: Some(Vec::new()) };
        pending.take(WRITTEN_MAX + 1).for_each(|key| scan.record_write(key));
        self.scans_started += 1;
        self.scans.insert(ScanNumber(self.scans_started), scan);
        ScanNumber(self.scans_started)
    }

    pub(super) fn end(&mut self, scan: ScanNumber) {
        self.scans.remove(&scan);
    }

    /// Invalidates cached results for a row that is about to be written or deleted.
    pub(super) fn record_write(&mut self, family: Family, key: &Bytes) {
        let scans = self.scans.values_mut().filter(|scan| scan.family == family);
        scans.for_each(|scan| scan.record_write(key));
        self.invalidate_range(family, key, key);
    }

    /// Returns the entry that starts at `first`, if it is valid for `scan`.
    pub(super) fn find(&self, scan: ScanNumber, first: &[u8]) -> Option<ScanSummary> {
        let scan = self.scans.get(&scan)?;
        let summary = self.summaries.get(&scan.family)?.get(first)?;
        scan.is_current(first, &summary.last).then(|| summary.clone())
    }

    /// Inserts the entry of `scan` that starts at `first`, unless it may be stale.
    pub(super) fn leave(&mut self, scan: ScanNumber, first: Bytes, summary: ScanSummary) {
        let Some(scan) = self.scans.get(&scan).filter(|it| it.is_current(&first, &summary.last))
        else {
            return;
        };
        let (family, bytes) = (scan.family, entry_bytes(&first, &summary));
        let (kind, limit) = if summary.is_minor { (1, MINOR_BYTES_MAX) } else { (0, BYTES_MAX) };
        if self.bytes[kind] + bytes > limit {
            self.rejections += kind;
            if summary.is_minor && self.rejections < REJECTIONS_MAX {
                return;
            }
            for entries in self.summaries.values_mut() {
                entries.retain(|_, it| it.is_minor != summary.is_minor);
            }
            (self.bytes[kind], self.rejections) = (0, 0);
        }
        self.invalidate_range(family, &first, &summary.last);
        self.bytes[kind] += bytes;
        self.summaries.entry(family).or_default().insert(first, summary);
    }

    /// Drops the entries that overlap the keys from `first` to `last`.
    fn invalidate_range(&mut self, family: Family, first: &Bytes, last: &Bytes) {
        let Some(summaries) = self.summaries.get_mut(&family) else { return };
        while let Some((begin, summary)) = summaries.range::<Bytes, _>(..=last).next_back()
            && summary.last >= *first
        {
            self.bytes[usize::from(summary.is_minor)] -= entry_bytes(begin, summary);
            summaries.remove(&begin.clone());
        }
    }
}

fn entry_bytes(first: &Bytes, summary: &ScanSummary) -> usize {
    first.len() + summary.last.len() + summary.text.len() + ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAMILY: Family = Family::Objects;

    fn key(number: u16) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes())
    }

    fn begin(summaries: &mut ScanSummaries, pending: &[Bytes]) -> ScanNumber {
        summaries.begin(FAMILY, KeyRange::prefix(Vec::new()), pending.iter())
    }

    fn leave(summaries: &mut ScanSummaries, scan: ScanNumber, first: u16, last: u16) {
        summaries.leave(
            scan,
            key(first),
            ScanSummary { last: key(last), text: Bytes::new(), is_minor: false },
        );
    }

    fn first_keys(summaries: &mut ScanSummaries) -> Vec<u16> {
        let scan = begin(summaries, &[]);
        (0..=u16::MAX).filter(|first| summaries.find(scan, &key(*first)).is_some()).collect()
    }

    #[test]
    fn write_invalidates_its_range_before_during_or_after_a_scan() {
        let cases = [(9, &[10, 21][..]), (10, &[21]), (15, &[21]), (20, &[21]), (21, &[10])];
        for (written, left) in cases {
            for moment in ["before the scan", "during the scan", "after the scan"] {
                let mut summaries = ScanSummaries::default();
                let pending = Vec::from_iter((moment == "before the scan").then(|| key(written)));
                let scan = begin(&mut summaries, &pending);
                let family = |now| [Family::Votes, FAMILY][usize::from(moment == now)];

                summaries.record_write(family("during the scan"), &key(written));
                leave(&mut summaries, scan, 10, 20);
                leave(&mut summaries, scan, 21, 30);
                summaries.end(scan);
                summaries.record_write(family("after the scan"), &key(written));

                assert_eq!(first_keys(&mut summaries), left, "{written} {moment}");
            }
        }
    }

    #[test]
    fn scan_ignores_summaries_newer_than_its_snapshot() {
        let mut summaries = ScanSummaries::default();
        let earlier = begin(&mut summaries, &[]);
        summaries.record_write(FAMILY, &key(15));
        let later = begin(&mut summaries, &[]);

        leave(&mut summaries, later, 10, 20);

        assert!(
            summaries.find(earlier, &key(10)).is_none()
                && summaries.find(later, &key(10)).is_some()
        );
    }

    #[test]
    fn summary_replaces_overlapping_summaries() {
        let mut summaries = ScanSummaries::default();
        let scan = begin(&mut summaries, &[]);
        for first in [0, 10, 20, 30, 40] {
            leave(&mut summaries, scan, first, first + 9);
        }

        leave(&mut summaries, scan, 19, 30);

        assert_eq!(first_keys(&mut summaries), [0, 19, 40]);
        assert_eq!(summaries.bytes, [3 * (ENTRY_OVERHEAD_BYTES + 4), 0]);
    }

    #[test]
    fn scan_with_many_concurrent_writes_caches_nothing() {
        let mut summaries = ScanSummaries::default();
        let pending: Vec<Bytes> = (0..1_000).map(key).collect();
        let scan = begin(&mut summaries, &pending);

        leave(&mut summaries, scan, 900, 910);

        assert_eq!(first_keys(&mut summaries), [0_u16; 0]);
    }

    #[test]
    fn minor_entries_displace_only_each_other() {
        let mut summaries = ScanSummaries::default();
        let (scan, room) =
            (begin(&mut summaries, &[]), MINOR_BYTES_MAX / (ENTRY_OVERHEAD_BYTES + 4));
        leave(&mut summaries, scan, 0, 0);
        let leave_minor = |summaries: &mut ScanSummaries, first| {
            summaries.leave(
                scan,
                key(first),
                ScanSummary { last: key(first), text: Bytes::new(), is_minor: true },
            );
        };

        (1..u16::MAX).for_each(|first| leave_minor(&mut summaries, first));
        assert_eq!(first_keys(&mut summaries), Vec::from_iter((0..).take(1 + room)));
        (0..REJECTIONS_MAX).for_each(|_| leave_minor(&mut summaries, u16::MAX));

        assert_eq!(first_keys(&mut summaries), [0, u16::MAX]);
    }

    #[test]
    fn cache_stays_within_its_memory_limit() {
        let mut summaries = ScanSummaries::default();
        let scan = begin(&mut summaries, &[]);

        (0..=u16::MAX).for_each(|first| leave(&mut summaries, scan, first, first));

        let first_keys = first_keys(&mut summaries);
        assert!(
            first_keys.len() <= BYTES_MAX / (ENTRY_OVERHEAD_BYTES + 4)
                && first_keys.contains(&u16::MAX)
        );
    }
}
