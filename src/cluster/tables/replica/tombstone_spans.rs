//! A cache of tombstone spans that earlier scans have visited, which lets later scans skip them.
//!
//! A scan summarizes consecutive tombstones as one item, called a run. A span is a sequence of rows
//! that produce no scan item of their own, and it starts at a row where no run is open. A span ends
//! with one run, or with no run if all its rows are within common prefixes. Skipping a span gives
//! exactly the same result as visiting it, so replicas agree regardless of what each has cached.
//!
//! Where live rows are scattered among tombstones, runs are so short that a seek costs as much as
//! visiting them. A *sparse span* therefore caches several runs together with those live rows.

use bytes::{Buf, BufMut, Bytes};

use super::message::{ScanRequest, ScanVisibility};
use quorate_store::{ScanCache, ScanSummary};

/// The number of rows after which a sparse span ends. A write to any of them discards the span.
const SPARSE_ROWS: usize = 128;
/// The minimum number of rows in a cached sparse span for each of its live rows.
const ROWS_PER_LIVE_ROW_MIN: usize = 3;
/// The maximum size of a sparse span, in bytes.
const SPARSE_BYTES_MAX: usize = 32 << 10;

/// A live row of a sparse span, and the run before it.
pub(super) struct SparseStep<'a> {
    /// The number of tombstones in the run. If it is zero, the other fields of the run are unused.
    pub(super) run_rows: usize,
    pub(super) run_first: &'a [u8],
    pub(super) run_digest: [u8; 16],
    pub(super) sort: &'a [u8],
    pub(super) record: &'a [u8],
}

impl<'a> SparseStep<'a> {
    /// Decodes the first of the encoded `steps`, and removes it.
    pub(super) fn take(steps: &mut &'a [u8]) -> Option<Self> {
        let run_rows = steps.try_get_u32().ok()? as usize;
        let run_digest = steps.try_get_u128().ok()?.to_be_bytes();
        let mut part = || {
            let length = steps.try_get_u32().ok()? as usize;
            steps.split_off(..length)
        };
        Some(Self { run_rows, run_digest, run_first: part()?, sort: part()?, record: part()? })
    }
}

/// A sparse span that a scan is visiting.
pub(super) struct SparseRecorder {
    /// The stored key of the first row, which starts a run.
    first: Bytes,
    rows: usize,
    live_rows: usize,
    steps: Vec<u8>,
}

impl SparseRecorder {
    pub(super) const fn new(first: Bytes) -> Self {
        Self { first, rows: 0, live_rows: 0, steps: Vec::new() }
    }

    /// Adds a step whose stored keys start with `base`. Returns the recorder unless the span ends.
    pub(super) fn add(
        mut self,
        base: &[u8],
        step: &SparseStep<'_>,
        cache: &SpanCache<'_>,
    ) -> Option<Self> {
        self.rows += step.run_rows + 1;
        self.live_rows += 1;
        if self.live_rows * ROWS_PER_LIVE_ROW_MIN > SPARSE_ROWS
            || self.steps.len() + step.record.len() > SPARSE_BYTES_MAX
        {
            return None;
        }
        self.steps.put_u32(u32::try_from(step.run_rows).ok()?);
        self.steps.put_slice(&step.run_digest);
        for part in [step.run_first, step.sort, step.record] {
            self.steps.put_u32(u32::try_from(part.len()).ok()?);
            self.steps.put_slice(part);
        }
        if self.rows < SPARSE_ROWS {
            return Some(self);
        }
        let (last, steps) = ([base, step.sort].concat().into(), self.steps.into());
        cache.insert(self.first, TombstoneSpan { last, rows: self.rows, steps, run: None });
        None
    }
}

/// The cached result of visiting a span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TombstoneSpan {
    /// The stored key of the last row.
    pub(super) last: Bytes,
    pub(super) rows: usize,
    /// The encoded [`SparseStep`]s, if this is a sparse span.
    pub(super) steps: Bytes,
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
        let ScanSummary { last, text, .. } = self.cache.find(first)?;
        let mut rest = text.strip_prefix(&self.parameters[..])?;
        let rows = usize::try_from(rest.try_get_u64().ok()?).ok()?;
        let length = usize::try_from(rest.try_get_u64().ok()?).ok()?;
        let steps = text.slice_ref(rest.split_off(..length)?);
        let run = rest.split_first_chunk().map(|(digest, sort)| (*digest, text.slice_ref(sort)));
        Some(TombstoneSpan { last, rows, steps, run })
    }

    /// Caches a span that starts at the stored key `first`.
    pub(super) fn insert(
        &self,
        first: Bytes,
        TombstoneSpan { last, rows, steps, run }: TombstoneSpan,
    ) {
        let mut text = self.parameters.clone();
        text.put_u64(rows as u64);
        text.put_u64(steps.len() as u64);
        text.put_slice(&steps);
        if let Some((digest, sort)) = run {
            text.put_slice(&digest);
            text.put_slice(&sort);
        }
        self.cache.leave(
            first,
            ScanSummary { last, text: text.into_boxed_slice().into(), is_minor: false },
        );
    }
}
