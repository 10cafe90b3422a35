//! A cache of tombstone spans that earlier scans have visited, which lets later scans skip them.
//!
//! A scan summarizes consecutive tombstones as one item, called a run. A span is a sequence of rows
//! that produce no scan item of their own, and it starts at a row where no run is open. A span ends
//! with one run, or with no run if all its rows are within common prefixes. Skipping a span gives
//! exactly the same result as visiting it, so replicas agree regardless of what each has cached.

use bytes::{Buf, BufMut, Bytes};

use super::message::{ScanRequest, ScanVisibility};
use quorate_store::{ScanCache, ScanSummary};

/// The cached result of visiting a span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TombstoneSpan {
    /// The stored key of the last row.
    pub(super) last: Bytes,
    pub(super) rows: usize,
    /// The digest and first sort key of the run that ends the span.
    pub(super) run: Option<([u8; 16], Bytes)>,
}

/// The cached spans for one set of scan parameters.
pub(super) struct SpanCache<'a> {
    cache: &'a dyn ScanCache,
    /// The encoded scan parameters that determine which rows count as deleted, how rows are
    /// grouped, and where the scan ends. Each cache entry starts with these bytes.
    parameters: Vec<u8>,
}

impl<'a> SpanCache<'a> {
    pub(super) fn of(scan: &ScanRequest, cache: &'a dyn ScanCache) -> Self {
        let delimiter = scan.delimiter.as_deref().unwrap_or_default();
        let mut parameters = vec![u8::from(scan.visibility == ScanVisibility::Ordinary)];
        // The length is enough, because the keys contain the prefix itself.
        parameters.put_u64(scan.prefix.len() as u64);
        parameters.put_u64(delimiter.len() as u64);
        parameters.put_slice(delimiter);
        Self { cache, parameters }
    }

    /// Returns the cached span that starts at the stored key `first`.
    pub(super) fn get(&self, first: &[u8]) -> Option<TombstoneSpan> {
        let ScanSummary { last, text } = self.cache.find(first)?;
        let mut rest = text.strip_prefix(&self.parameters[..])?;
        let rows = usize::try_from(rest.try_get_u64().ok()?).ok()?;
        let run = rest.split_first_chunk().map(|(digest, sort)| (*digest, text.slice_ref(sort)));
        Some(TombstoneSpan { last, rows, run })
    }

    /// Caches a span that starts at the stored key `first`.
    pub(super) fn insert(&self, first: Bytes, TombstoneSpan { last, rows, run }: TombstoneSpan) {
        let mut text = self.parameters.clone();
        text.put_u64(rows as u64);
        if let Some((digest, sort)) = run {
            text.put_slice(&digest);
            text.put_slice(&sort);
        }
        self.cache.leave(first, ScanSummary { last, text: text.into_boxed_slice().into() });
    }
}
