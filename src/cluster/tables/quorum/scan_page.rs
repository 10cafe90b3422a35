//! Assembly of a scan page. This module tracks the resolved part of each slice, selects the slices
//! to fetch next, and merges them into one page.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::tables::quorum::level::ServiceLevel;
use crate::tables::replica::scan_codec::{ScanItem, SliceRows, Tombstone};
use quorate_store::next_prefix;

use super::scan_query::{ScanEntry, ScanPage};

/// The maximum number of requests per slice for one page. It ends a page early when there are very
/// many tombstones.
const ITERATIONS_MAX: usize = 16;

/// The minimum number of rows requested from a slice. The first request asks for fewer if the page
/// is smaller.
const REQUEST_ROWS_MIN: usize = 64;

/// The maximum number of times that the request size for a slice doubles.
const DOUBLINGS_MAX: usize = 3;

/// The total size of resolved entries at which a page ends early, in bytes. One more batch of
/// responses may exceed it.
const BUFFERED_BYTES_MAX: usize = 16 << 20;

/// The resolved part of one slice.
pub(super) struct SliceProgress {
    /// The resolved entries that are not in the page yet, in order.
    pub(super) ready: Vec<ScanEntry>,
    /// The first unresolved key, or `None` if the entire slice is resolved.
    pub(super) from: Option<Bytes>,
}

impl SliceProgress {
    /// Creates the state for a slice whose scan starts at `from`.
    pub(super) fn starting_at(from: Bytes) -> Self {
        Self { ready: Vec::new(), from: Some(from) }
    }

    /// Appends rows on which all replicas agree.
    pub(super) fn append(&mut self, rows: SliceRows) {
        let mut prefix_end = None;
        for item in rows.items {
            match item {
                ScanItem::Row {
                    sort, tombstone: Tombstone::Live, record: Some(record), ..
                } => {
                    self.ready.push(ScanEntry::Row { sort, record });
                }
                ScanItem::Row { .. } | ScanItem::Run { .. } => {}
                ScanItem::Prefix { prefix, .. } => {
                    prefix_end = next_prefix(&prefix);
                    self.ready.push(ScanEntry::Prefix(prefix));
                }
            }
        }
        self.advance(rows.next, prefix_end);
    }

    /// Continues the scan at `bound`, or at `prefix_end` if that is later. `prefix_end` is the end
    /// of a common prefix that was already returned.
    pub(super) fn advance(&mut self, bound: Option<Bytes>, prefix_end: Option<Vec<u8>>) {
        self.from = skip_prefix(bound, prefix_end);
    }

    /// Drops the entries at or after `end`, and finishes the slice if its scan has reached `end`.
    pub(super) fn end_at(&mut self, end: &Bytes) {
        self.ready.retain(|entry| entry.position() < end);
        self.from.take_if(|from| *from >= *end);
    }

    /// Returns the number of entries at or after `bound`.
    fn ahead(&self, bound: &Bytes) -> usize {
        self.ready.len() - self.ready.partition_point(|entry| entry.position() < bound)
    }
}

/// Returns the later of `bound` and `prefix_end`, the end of a common prefix that was already
/// returned.
fn skip_prefix(bound: Option<Bytes>, prefix_end: Option<Vec<u8>>) -> Option<Bytes> {
    match (bound, prefix_end) {
        (Some(bound), Some(prefix_end)) => Some(bound.max(prefix_end.into())),
        (bound, _) => bound,
    }
}

/// Returns the number of rows to request from a slice in each iteration. The limits grow, because
/// the same common prefix may occur in every slice, and replicas may disagree on a long run of
/// tombstones.
pub(super) fn request_limits(max: usize, slices: usize) -> impl Iterator<Item = usize> {
    let fraction = max / slices.max(1);
    let share = (fraction + fraction / 4 + 8).max(REQUEST_ROWS_MIN);
    let first = share.min(max.saturating_add(1));
    std::iter::once(first)
        .chain((1..ITERATIONS_MAX).map(move |iteration| share << iteration.min(DOUBLINGS_MAX)))
}

/// Returns the slices that must be extended by `limit` rows to complete the page. The result is
/// empty if the page is complete or has reached its size limit.
pub(super) fn lagging_slices(slices: &[&SliceProgress], max: usize, limit: usize) -> Vec<usize> {
    let Some(bound) = slices.iter().filter_map(|slice| slice.from.as_ref()).min() else {
        return Vec::new();
    };
    // A key belongs to one slice, but a common prefix may occur in all of them.
    let (mut rows, mut prefixes, mut buffered_bytes) = (0, BTreeSet::new(), 0);
    for entry in slices.iter().flat_map(|slice| &slice.ready) {
        buffered_bytes += bytes_of(entry);
        match entry {
            _ if entry.position() >= bound => {}
            ScanEntry::Row { .. } => rows += 1,
            ScanEntry::Prefix(prefix) => {
                prefixes.insert(prefix);
            }
        }
    }
    let found = rows + prefixes.len();
    if found > max || buffered_bytes > BUFFERED_BYTES_MAX {
        return Vec::new();
    }
    // Select the slice that is furthest behind. Also select the slices that are close to it,
    // because they would block the page next. A slice that already has enough entries to fill the
    // page never blocks the page.
    let enough = (max + 1 - found).min(limit.div_ceil(4));
    let is_behind = |slice: &SliceProgress| slice.from.is_some() && slice.ahead(bound) < enough;
    (0..slices.len()).filter(|&index| is_behind(slices[index])).collect()
}

/// Returns the approximate memory size of an entry, in bytes.
fn bytes_of(entry: &ScanEntry) -> usize {
    let record = match entry {
        ScanEntry::Row { record, .. } => record.len(),
        ScanEntry::Prefix(_) => 0,
    };
    size_of::<ScanEntry>() + entry.position().len() + record
}

/// Merges the resolved entries of all slices into one page.
pub(super) fn page(slices: Vec<SliceProgress>, max: usize, served: ServiceLevel) -> ScanPage {
    let bound: Option<Bytes> = slices.iter().filter_map(|slice| slice.from.clone()).min();
    let mut entries: Vec<ScanEntry> = slices
        .into_iter()
        .flat_map(|slice| slice.ready)
        .filter(|entry| bound.as_ref().is_none_or(|bound| entry.position() < bound))
        .collect();
    entries.sort_by(|one, other| one.position().cmp(other.position()));
    entries.dedup_by(|one, other| one.position() == other.position());
    let next = if entries.len() > max {
        let next = after(entries.get(max.wrapping_sub(1)), &entries[max]);
        entries.truncate(max);
        Some(next)
    } else {
        // The slice that is furthest behind may be inside a common prefix that another slice has
        // already returned.
        let prefix_end = match entries.last() {
            Some(ScanEntry::Prefix(prefix)) => next_prefix(prefix),
            _ => None,
        };
        skip_prefix(bound, prefix_end)
    };
    ScanPage { entries, next, served }
}

/// Returns the start of the page that follows `last`. `first` is the first entry that did not fit.
fn after(last: Option<&ScanEntry>, first: &ScanEntry) -> Bytes {
    match last {
        Some(ScanEntry::Prefix(prefix)) => {
            next_prefix(prefix).map_or_else(|| first.position().clone(), Bytes::from)
        }
        Some(ScanEntry::Row { sort, .. }) => {
            let mut next = sort.to_vec();
            next.push(0);
            next.into()
        }
        None => first.position().clone(),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{BUFFERED_BYTES_MAX, SliceProgress, lagging_slices, page, request_limits};
    use crate::tables::quorum::ScanEntry;
    use crate::tables::quorum::level::{Level, ServiceLevel};
    use crate::tables::replica::scan_codec::{ScanItem, SliceRows};

    const SERVED: ServiceLevel = ServiceLevel { level: Level::Strict, degraded: false };

    /// Returns the scan result of a slice that has one key under each of 1,200 common prefixes.
    fn scan_result(slice: usize, from: &Bytes, limit: usize) -> SliceRows {
        let key = |prefix_number: usize| Bytes::from(format!("{prefix_number:04}/{slice:02}"));
        let prefix = |prefix_number: usize| ScanItem::Prefix {
            prefix: format!("{prefix_number:04}/").into(),
            witness: key(prefix_number),
            digest: [0; 16],
        };
        let mut left = (0..1_200).filter(|prefix_number| key(*prefix_number) >= *from);
        let items = left.by_ref().take(limit).map(prefix).collect();
        SliceRows { items, next: left.next().map(key) }
    }

    #[test]
    fn prefixes_spread_over_all_slices_need_few_iterations() {
        let (max, mut iterations) = (1_000, 0);
        let mut slices: Vec<SliceProgress> =
            (0..16).map(|_| SliceProgress::starting_at(Bytes::new())).collect();
        for limit in request_limits(max, slices.len()) {
            let behind = lagging_slices(&slices.iter().collect::<Vec<_>>(), max, limit);
            iterations += usize::from(!behind.is_empty());
            for index in behind {
                let from = slices[index].from.clone().unwrap();
                slices[index].append(scan_result(index, &from, limit));
            }
        }

        let page = page(slices, max, SERVED);

        assert_eq!((page.entries.len(), iterations), (max, 4));
    }

    #[test]
    fn short_page_continues_after_its_last_prefix() {
        let prefix = |prefix: &'static str| ScanEntry::Prefix(prefix.into());
        let slices = vec![
            SliceProgress { ready: vec![prefix("a/"), prefix("b/")], from: Some("c/1".into()) },
            SliceProgress { ready: vec![prefix("a/")], from: Some("b/5".into()) },
        ];

        let page = page(slices, 10, SERVED);

        assert_eq!(page.entries, [prefix("a/"), prefix("b/")]);
        assert_eq!(page.next, Some("b0".into()));
    }

    #[test]
    fn page_ends_early_at_the_size_limit() {
        let record = |bytes| Bytes::from(vec![7; bytes]);
        let slice = |record| SliceProgress {
            ready: vec![ScanEntry::Row { sort: "a".into(), record }],
            from: Some("b".into()),
        };

        assert_eq!(lagging_slices(&[&slice(record(100))], 10, 64), [0]);
        assert!(lagging_slices(&[&slice(record(BUFFERED_BYTES_MAX))], 10, 64).is_empty());
    }
}
