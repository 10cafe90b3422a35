//! The local scan of one slice, which is a range of rows under one routing key.

use bytes::{Bytes, BytesMut};

use quorate_base::env::{PerNode, metrics};
use quorate_base::ring::{Partition, ScanRange};
use quorate_store::{KeyRange, Rows, ScanCache, StoreError, Visit};

use super::digest::digest_of;
use super::key_intervals::{KeyIntervals, scan_ranges};
use super::local::Replica;
use super::message::{ReadDetail, ScanRequest, ScanVisibility, SliceRequest};
use super::prefix_gaps::GapCache;
use super::row_format::{RowFlags, record_in};
use super::row_key::stored_key;
use super::scan_codec::{ROWS_VISITED_MAX, ScanItem, SliceRows, Tombstone};
use super::table::{Presence, Schema, TableId};
use super::tombstone_spans::{SpanCache, SparseRecorder, SparseStep, TombstoneSpan};

/// The maximum size of a scan response across all slices, in bytes. It is well below the message
/// size limit.
pub(super) const SCAN_BYTES_MAX: usize = 2 << 20;

/// The largest record that a scan returns unabridged on request, in bytes.
pub(in crate::tables) const WHOLE_BYTES_MAX: usize = 32 << 10;

/// The size of an item excluding its keys and record, in bytes.
const ITEM_BYTES: usize = 32;

/// The minimum size of the buffers that hold the keys and records of items, in bytes.
const BUFFER_BYTES: usize = 4 << 10;

/// The maximum number of tombstones in one run. If replicas disagree on a run, its tombstones are
/// requested individually.
const RUN_ROWS_MAX: usize = 256;

/// The maximum size of the keys and records in one run, in bytes. All replicas must end a run at
/// the same row, regardless of the other request parameters.
const RUN_BYTES_MAX: usize = 256 << 10;

static SKIPPED: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_scan_tombstones_skipped_total",
        "Number of tombstones that listings skipped without reading because an earlier scan had \
         already visited them.",
    )
});

/// The partition that stores the start of a slice.
pub(crate) struct SliceLocation {
    pub(crate) partition: Partition,
    /// The first sort key that belongs to the next partition, if there is one.
    pub(crate) end: Option<Bytes>,
}

/// Scans one slice up to the end of its partition. This node may hold stale rows beyond that end,
/// so the result directs the coordinator to continue there. This function blocks.
pub(in crate::tables) fn scan_slice(
    rows: &Rows,
    schema: &dyn Schema,
    scan: &ScanRequest,
    slice: &SliceRequest,
    location: &SliceLocation,
) -> Result<SliceRows, StoreError> {
    let partition = location.partition;
    let base = stored_key(partition, &slice.routing, b"");
    let from = stored_key(partition, &slice.routing, &slice.from.clone().max(scan.prefix.clone()));
    let prefix_key = stored_key(partition, &slice.routing, &scan.prefix);
    // A boundary after `from` either has the requested prefix or lies beyond all keys with it.
    let boundary = location.end.clone().filter(|end| end.starts_with(&scan.prefix));
    let end = match &boundary {
        Some(boundary) => Some(stored_key(partition, &slice.routing, boundary).to_vec()),
        None => KeyRange::prefix(prefix_key.to_vec()).end,
    };
    let range = KeyRange { start: from.to_vec(), end };
    let bytes_max = SCAN_BYTES_MAX / scan.slices.len().max(1);
    let cache = rows.notes_for(scan.table.family(), &range);
    let mut scanner = SliceScanner::new(scan, schema, slice, bytes_max, &cache);
    scanner.end = range.end.as_deref();
    rows.meta().scan(scan.table.family(), &range, &mut |key, value| {
        scanner.visit(&base, key.get(base.len()..).unwrap_or_default(), value)
    })?;
    let SliceRows { items, next } = scanner.finish();
    Ok(SliceRows { items, next: next.or(boundary) })
}

impl Replica {
    /// Calls `visit` with the sort key and the record of each local row in one scan range of an index
    /// shard, in key order and excluding tombstones. The rows come from one consistent snapshot.
    pub async fn fold_scan_range<T: Default + Send + 'static>(
        &self,
        table: TableId,
        scan_range: &ScanRange,
        visit: impl Fn(&mut T, &[u8], &[u8]) + Send + 'static,
    ) -> Result<T, StoreError> {
        let sort_offset = stored_key(scan_range.partition, &scan_range.routing, b"").len();
        let ranges = KeyIntervals::of_scan_range(scan_range, table).stored_ranges(b"");
        self.fold_ranges(table, sort_offset, ranges, visit).await
    }

    async fn fold_ranges<T: Default + Send + 'static>(
        &self,
        table: TableId,
        sort_offset: usize,
        ranges: Vec<KeyRange>,
        visit: impl Fn(&mut T, &[u8], &[u8]) + Send + 'static,
    ) -> Result<T, StoreError> {
        let folded = self.rows().scan_with(move |meta| {
            let mut all = T::default();
            scan_ranges(meta, table.family(), &ranges, &mut |key, value| {
                if RowFlags::of(value).presence != Presence::Deleted {
                    visit(&mut all, key.get(sort_offset..).unwrap_or_default(), record_in(value));
                }
                Visit::Next
            })?;
            Ok(all)
        });
        folded.await
    }
}

/// The state of the scan of one slice.
struct SliceScanner<'a> {
    scan: &'a ScanRequest,
    schema: &'a dyn Schema,
    limit: usize,
    accepts_runs: bool,
    visited: usize,
    bytes: usize,
    bytes_max: usize,
    items: Vec<ScanItem>,
    /// Buffer space for the keys and records of upcoming items.
    buffer: BytesMut,
    /// The number of items that count toward the limit.
    counted: usize,
    run: Run,
    span_cache: SpanCache<'a>,
    /// The tombstone span in progress: the stored key of its first row, and the number of rows
    /// visited before it.
    span: Option<(Bytes, usize)>,
    /// The sparse span in progress. A common prefix, a full run or a cached span cancels it.
    sparse: Option<SparseRecorder>,
    gap_cache: GapCache<'a>,
    /// The end of the common prefix that the scan has just skipped, as a stored key.
    gap: Option<Bytes>,
    next: Option<Bytes>,
    /// The stored key at which the scan ends.
    end: Option<&'a [u8]>,
}

/// The first live row of a common prefix: its sort key, the length of the prefix, and its digest.
type PrefixRow = (Bytes, usize, [u8; 16]);

/// The tombstones visited since the last item.
#[derive(Default)]
struct Run {
    first: Bytes,
    rows: usize,
    /// Their keys and records, each prefixed with its length.
    digest_input: Vec<u8>,
}

impl<'a> SliceScanner<'a> {
    fn new(
        scan: &'a ScanRequest,
        schema: &'a dyn Schema,
        slice: &SliceRequest,
        bytes_max: usize,
        cache: &'a dyn ScanCache,
    ) -> Self {
        let (limit, accepts_runs) = (slice.limit as usize, slice.accepts_runs);
        let (items, buffer, run, next) = <_>::default();
        Self {
            scan,
            schema,
            limit,
            accepts_runs,
            visited: 0,
            bytes: 0,
            bytes_max,
            items,
            buffer,
            counted: 0,
            run,
            span_cache: SpanCache::of(scan, cache),
            span: None,
            sparse: None,
            gap_cache: GapCache::of(scan, cache),
            gap: None,
            next,
            end: None,
        }
    }

    fn finish(mut self) -> SliceRows {
        self.end_run();
        SliceRows { items: self.items, next: self.next }
    }

    /// Handles a tombstone that produces no item of its own. If a cached span starts at this row,
    /// skips the entire span. `record` is `None` if the row is within a common prefix.
    fn skip_tombstone(&mut self, base: &[u8], sort: &[u8], record: Option<&[u8]>) -> Visit {
        let key = || Bytes::from([base, sort].concat());
        if self.span.is_none() && self.run.rows == 0 {
            let first = key();
            if let Some(cached) = self.span_cache.get(&first).filter(|cached| self.may_skip(cached))
            {
                self.sparse = None;
                if !cached.steps.is_empty() {
                    return self.replay(&cached);
                }
                self.visited += cached.rows - 1;
                SKIPPED.inc_by(cached.rows as u64 - 1);
                cached.run.into_iter().for_each(|(digest, first)| self.emit_run(first, digest));
                return Visit::Seek([&cached.last[..], &[0]].concat());
            }
            if record.is_some() && self.sparse.is_none() {
                self.sparse = Some(SparseRecorder::new(first.clone()));
            }
            self.span = Some((first, self.visited - 1));
        }
        record.inspect(|record| self.add_to_run(sort, record));
        let is_finished = |(_, before): &mut (Bytes, usize)| {
            self.run.rows == 0 && (record.is_some() || self.visited - *before >= RUN_ROWS_MAX)
        };
        if let Some((first, before)) = self.span.take_if(is_finished) {
            let run = match self.items.last().filter(|_| record.is_some()) {
                Some(ScanItem::Run { first, digest }) => Some((*digest, first.clone())),
                _ => None,
            };
            let (rows, steps) = (self.visited - before, Bytes::new());
            self.span_cache.insert(first, TombstoneSpan { last: key(), rows, steps, run });
        }
        Visit::Next
    }

    /// Emits the items of a sparse span, whose first row is being visited.
    fn replay(&mut self, span: &TombstoneSpan) -> Visit {
        let mut steps = &span.steps[..];
        self.visited += span.rows - 1;
        while let Some(step) = SparseStep::take(&mut steps) {
            if self.is_full() {
                let next = if step.run_rows > 0 { step.run_first } else { step.sort };
                self.next = Some(Bytes::copy_from_slice(next));
                return Visit::Stop;
            }
            if step.run_rows > 0 {
                SKIPPED.inc_by(step.run_rows as u64);
                self.emit_run(span.steps.slice_ref(step.run_first), step.run_digest);
            }
            self.counted += 1;
            self.emit_row(step.sort, step.record, Tombstone::Live);
        }
        Visit::Seek([&span.last[..], &[0]].concat())
    }

    /// Ends the run before a row, and adds both to the sparse span in progress.
    fn end_run_before(&mut self, base: &[u8], sort: &[u8], record: &[u8]) {
        let run_rows = self.run.rows;
        self.end_run();
        let Some(sparse) = self.sparse.take() else { return };
        let (run_first, run_digest) = match self.items.last() {
            Some(ScanItem::Run { first, digest }) => (&first[..], *digest),
            _ => <_>::default(),
        };
        let step = SparseStep { run_rows, run_first, run_digest, sort, record };
        self.sparse = sparse.add(base, &step, &self.span_cache);
    }

    const fn is_full(&self) -> bool {
        self.counted >= self.limit || self.bytes >= self.bytes_max
    }

    /// Returns whether skipping `span` from its first row gives the same result as visiting all
    /// of its rows.
    fn may_skip(&self, span: &TombstoneSpan) -> bool {
        let has_same_items = span.run.is_none() || self.items.len() >= self.limit;
        // A span that was cached before a split may extend beyond the partition.
        let is_within = self.end.is_none_or(|end| span.last < end);
        has_same_items && is_within && self.visited + span.rows - 1 <= ROWS_VISITED_MAX
    }

    fn add_to_run(&mut self, sort: &[u8], record: &[u8]) {
        if self.run.rows == 0 {
            self.run.first = self.copy(sort);
        }
        for part in [sort, record] {
            self.run.digest_input.extend_from_slice(&(part.len() as u64).to_le_bytes());
            self.run.digest_input.extend_from_slice(part);
        }
        self.run.rows += 1;
        if self.run.rows == RUN_ROWS_MAX || self.run.digest_input.len() >= RUN_BYTES_MAX {
            self.sparse = None;
            self.end_run();
        }
    }

    fn end_run(&mut self) {
        if std::mem::take(&mut self.run.rows) > 0 {
            let (first, digest) =
                (std::mem::take(&mut self.run.first), digest_of(&self.run.digest_input));
            self.run.digest_input.clear();
            self.emit_run(first, digest);
        }
    }

    fn emit_run(&mut self, first: Bytes, digest: [u8; 16]) {
        self.bytes += first.len() + ITEM_BYTES;
        self.items.push(ScanItem::Run { first, digest });
    }

    fn visit(&mut self, base: &[u8], sort: &[u8], value: &[u8]) -> Visit {
        if self.is_full() || self.visited >= ROWS_VISITED_MAX {
            self.next = Some(Bytes::copy_from_slice(sort));
            return Visit::Stop;
        }
        self.visited += 1;
        let gap = self.gap.take();
        let deleted = match RowFlags::of(value).presence {
            Presence::Live => false,
            Presence::Hidden => self.scan.visibility == ScanVisibility::Ordinary,
            Presence::Deleted => true,
        };
        let record = record_in(value);
        let prefix = self.prefix_length(sort);
        if prefix.is_some() {
            self.sparse = None;
        }
        match (deleted, &prefix) {
            (true, Some(_)) => return self.skip_tombstone(base, sort, None),
            (true, None) if self.items.len() >= self.limit => {
                return self.skip_tombstone(base, sort, Some(record));
            }
            _ => self.end_run_before(base, sort, record),
        }
        self.span = None;
        self.counted += usize::from(!deleted || !self.accepts_runs);
        if let Some(length) = prefix {
            let (witness, digest) = (self.copy(sort), digest_of(record));
            if let Some(start) = gap {
                self.gap_cache.insert(start, [base, sort].concat().into(), digest);
            }
            return self.emit_prefixes(base, (witness, length, digest));
        }
        self.emit_row(sort, record, if deleted { Tombstone::Deleted } else { Tombstone::Live });
        Visit::Next
    }

    /// Emits a common prefix, and those that cached gaps show to follow it.
    fn emit_prefixes(&mut self, base: &[u8], mut row: PrefixRow) -> Visit {
        loop {
            let (witness, length, digest) = row;
            let prefix = witness.slice(..length);
            let end = quorate_store::next_prefix(&[base, &prefix].concat());
            self.bytes += witness.len() + length + ITEM_BYTES;
            self.items.push(ScanItem::Prefix { witness, digest, prefix });
            let Some(end) = end else { return Visit::Stop };
            let Some(next) = self.prefix_at(base, &end) else {
                self.gap = Some(Bytes::copy_from_slice(&end));
                return Visit::Seek(end);
            };
            if self.is_full() || self.visited >= ROWS_VISITED_MAX {
                self.next = Some(next.0);
                return Visit::Stop;
            }
            (self.visited, self.counted, row) = (self.visited + 1, self.counted + 1, next);
        }
    }

    /// Returns the first row at or after the stored key `start`, if the cache shows it to be in a common prefix.
    fn prefix_at(&self, base: &[u8], start: &[u8]) -> Option<PrefixRow> {
        let is_within = |key: &Bytes| self.end.is_none_or(|end| key[..] < *end);
        let (key, digest) = self.gap_cache.get(start).filter(|it| is_within(&it.0))?;
        let sort = key.strip_prefix(base)?;
        let length = self.prefix_length(sort)?;
        Some((key.slice_ref(sort), length, digest))
    }

    fn emit_row(&mut self, sort: &[u8], record: &[u8], tombstone: Tombstone) {
        // Omit the records of tombstones, which no caller needs. Tombstones then fill a response
        // with records no faster than they fill a response with digests.
        let includes_record = self.scan.want != ReadDetail::Digest && tombstone == Tombstone::Live;
        // If a live row comes without its record, the coordinator reads the row separately and gets
        // it from another replica.
        let listed = match self.scan.want {
            _ if !includes_record => None,
            ReadDetail::RecordAndBytes if record.len() <= WHOLE_BYTES_MAX => {
                self.schema.record_info(record).ok().map(|_| record.into())
            }
            _ => self.schema.listed(record),
        };
        let listed = listed.map(|listed| self.copy(&listed));
        self.bytes += sort.len() + ITEM_BYTES + listed.as_ref().map_or(0, Bytes::len);
        let sort = self.copy(sort);
        self.items.push(ScanItem::Row {
            sort,
            digest: digest_of(record),
            tombstone,
            record: listed,
        });
    }

    /// Copies `bytes` into a buffer that is shared with neighboring items.
    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if self.buffer.capacity() < bytes.len() {
            self.buffer = BytesMut::with_capacity(bytes.len().max(BUFFER_BYTES));
        }
        self.buffer.extend_from_slice(bytes);
        self.buffer.split().freeze()
    }

    fn prefix_length(&self, sort: &[u8]) -> Option<usize> {
        prefix_length(sort, &self.scan.prefix, self.scan.delimiter.as_deref())
    }
}

fn prefix_length(sort: &[u8], prefix: &[u8], delimiter: Option<&[u8]>) -> Option<usize> {
    let delimiter = delimiter.filter(|delimiter| !delimiter.is_empty())?;
    let rest = sort.strip_prefix(prefix)?;
    let at = rest.windows(delimiter.len()).position(|window| window == delimiter)?;
    Some(prefix.len() + at + delimiter.len())
}

/// Returns the common prefix of `sort`, which extends through the first delimiter after `prefix`.
#[must_use]
pub(crate) fn common_prefix(sort: &[u8], prefix: &[u8], delimiter: Option<&[u8]>) -> Option<Bytes> {
    prefix_length(sort, prefix, delimiter).map(|length| Bytes::copy_from_slice(&sort[..length]))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use proptest::prelude::{ProptestConfig, any, prop, prop_assert_eq, proptest};
    use serde::{Deserialize, Serialize};

    use super::{SliceRows, SliceScanner, Visit};
    use crate::tables::replica::message::{ReadDetail, ScanRequest, ScanVisibility, SliceRequest};
    use crate::tables::replica::row_format::{RowFlags, stored_value};
    use crate::tables::replica::table::{Presence, Record, SchemaOf, TableId};
    use crate::tables::replica::version::Version;
    use quorate_base::codec::{Format, encode_format};
    use quorate_store::{ScanCache, ScanSummary};

    /// A span cache for rows that never change.
    #[derive(Default)]
    struct MemoryScanCache(RefCell<BTreeMap<Bytes, ScanSummary>>);

    impl ScanCache for MemoryScanCache {
        fn find(&self, first: &[u8]) -> Option<ScanSummary> {
            self.0.borrow().get(first).cloned()
        }

        fn leave(&self, first: Bytes, note: ScanSummary) {
            self.0.borrow_mut().insert(first, note);
        }
    }

    /// A tombstone record.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct TombstoneRecord {
        version: Version,
    }

    impl Format for TombstoneRecord {
        const NAME: &'static str = "sample";
        const NUMBER: u16 = 1;
    }

    impl Record for TombstoneRecord {
        const TABLE: TableId = TableId::Objects;

        fn version(&self) -> &Version {
            &self.version
        }

        fn set_version(&mut self, version: Version) {
            self.version = version;
        }

        fn merge(self, _other: Self) -> Self {
            self
        }

        fn is_tombstone(&self) -> bool {
            true
        }
    }

    fn digests() -> ScanRequest {
        ScanRequest {
            table: TableId::Objects,
            indexed: false,
            slices: Vec::new(),
            prefix: Bytes::new(),
            delimiter: None,
            want: ReadDetail::Digest,
            visibility: ScanVisibility::Ordinary,
        }
    }

    fn entries(limit: u32) -> SliceRequest {
        SliceRequest { routing: Bytes::new(), from: Bytes::new(), limit, accepts_runs: true }
    }

    #[test]
    fn record_and_digest_scans_end_at_the_same_tombstone() {
        let record = encode_format(&TombstoneRecord { version: Version::unminted() }).unwrap();
        let flags = RowFlags { presence: Presence::Deleted, missing: false, n: 3 };
        let (row, schema) = (stored_value(flags, &record), SchemaOf::<TombstoneRecord>::new());

        let [with_records, with_digests] = [ReadDetail::Record, ReadDetail::Digest].map(|want| {
            let (scan, cache) = (ScanRequest { want, ..digests() }, MemoryScanCache::default());
            let mut scanner = SliceScanner::new(&scan, &schema, &entries(100), 1_000, &cache);
            let is_complete = (0..100).all(|key| scanner.visit(b"", &[key], &row) == Visit::Next);
            assert!(!is_complete, "the size limit must end the scan");
            (scanner.items, scanner.next)
        });

        assert_eq!(with_records, with_digests);
    }

    /// Returns a replica's scan result for `rows`, in which `-` and `=` denote tombstones.
    fn scan_pattern(rows: &str, slice: &SliceRequest) -> SliceRows {
        let (scan, schema, cache) =
            (digests(), SchemaOf::<TombstoneRecord>::new(), MemoryScanCache::default());
        let mut scanner = SliceScanner::new(&scan, &schema, slice, 1 << 20, &cache);
        let visit = |(key, letter): (u16, u8)| {
            let presence = if b"-=".contains(&letter) { Presence::Deleted } else { Presence::Live };
            let row = stored_value(RowFlags { presence, missing: false, n: 3 }, &[letter]);
            scanner.visit(b"", &key.to_be_bytes(), &row) == Visit::Next
        };
        let is_complete = (0..).zip(rows.bytes()).all(visit);
        assert_eq!(is_complete, scanner.next.is_none());
        scanner.finish()
    }

    #[test]
    fn tombstone_runs_differ_only_where_their_rows_differ() {
        let tombstones = "-".repeat(610);
        let rows = scan_pattern(&format!("{tombstones}a--b"), &entries(10));
        let other = scan_pattern(
            &format!("{}={}a--b", &tombstones[..300], &tombstones[301..]),
            &entries(10),
        );

        let runs: Vec<&[u8]> = rows.runs().map(|run| &run.position()[..]).collect();
        assert_eq!(runs, [10_u16, 266, 522, 611].map(u16::to_be_bytes));
        assert_eq!((rows.items.len(), &rows.next), (10 + 4 + 2, &None));
        let equal: Vec<bool> =
            rows.runs().zip(other.runs()).map(|(one, other)| one == other).collect();
        assert_eq!(equal, [true, false, true, true]);
    }

    /// Builds rows from groups. Each group has a row count, a kind (deleted, hidden or live) and a
    /// flag that puts it under its own common prefix.
    fn rows_of(groups: &[(usize, usize, bool)]) -> BTreeMap<Vec<u8>, Bytes> {
        let group = |(number, &(count, kind, has_own_prefix)): (u8, &(usize, usize, bool))| {
            let presence =
                [Presence::Deleted, Presence::Deleted, Presence::Hidden, Presence::Live][kind];
            let flags = RowFlags { presence, missing: false, n: 3 };
            let between = if has_own_prefix { '/' } else { '-' };
            let key = move |row| format!("k/{number:02}{between}{row:05}").into_bytes();
            (0..count).map(move |row| (key(row), stored_value(flags, &row.to_le_bytes())))
        };
        (0..).zip(groups).flat_map(group).collect()
    }

    /// Returns the scan result for `rows` and the number of rows visited.
    fn scan_rows(
        rows: &BTreeMap<Vec<u8>, Bytes>,
        scan: &ScanRequest,
        slice: &SliceRequest,
        cache: &MemoryScanCache,
    ) -> (SliceRows, usize) {
        let schema = SchemaOf::<TombstoneRecord>::new();
        let mut scanner = SliceScanner::new(scan, &schema, slice, 1 << 20, cache);
        let (mut rest, mut visited_rows) = (rows.range(slice.from.to_vec()..), 0);
        while let Some((key, value)) = rest.next().filter(|row| row.0.starts_with(&scan.prefix)) {
            visited_rows += 1;
            match scanner.visit(b"", key, value) {
                Visit::Next => {}
                Visit::Seek(target) => rest = rows.range(target..),
                Visit::Stop => break,
            }
        }
        (scanner.finish(), visited_rows)
    }

    #[test]
    fn cached_tombstone_spans_are_skipped() {
        let rows = rows_of(&[(10 + 20 * 256, 0, true), (1, 3, false)]);
        for delimiter in [None, Some("/".into())] {
            let scan = ScanRequest { prefix: "k/".into(), delimiter, ..digests() };
            let cache = MemoryScanCache::default();

            let [first, second] = [(); 2].map(|()| scan_rows(&rows, &scan, &entries(10), &cache));

            assert_eq!((first.1, second.1), (rows.len(), 10 + 20 + 1));
            assert_eq!(first.0, second.0);
        }
    }

    #[test]
    fn repeated_listing_of_folders_visits_one_row() {
        let (rows, cache) = (rows_of(&[(5, 3, true); 40]), MemoryScanCache::default());
        let scan = ScanRequest { prefix: "k/".into(), delimiter: Some("/".into()), ..digests() };

        let [first, second] = [(); 2].map(|()| scan_rows(&rows, &scan, &entries(100), &cache));

        assert_eq!((first.1, second.1, first.0.items.len()), (40, 1, 40));
        assert_eq!(first.0, second.0);
    }

    #[test]
    fn cached_span_does_not_extend_a_scan_beyond_its_prefix() {
        let (rows, cache) =
            (rows_of(&[(100, 0, false), (400, 0, false)]), MemoryScanCache::default());
        let [wide, narrow] =
            ["k/", "k/00"].map(|prefix| ScanRequest { prefix: prefix.into(), ..digests() });
        scan_rows(&rows, &wide, &entries(10), &cache);

        let with_cache = scan_rows(&rows, &narrow, &entries(10), &cache);

        assert_eq!(
            with_cache,
            scan_rows(&rows, &narrow, &entries(10), &MemoryScanCache::default())
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn cached_sparse_spans_do_not_change_results(
            groups in prop::collection::vec((0..40_usize, 0..3_usize, 0..40_u8), 50),
            requests in prop::collection::vec((any::<[bool; 2]>(), 1..40_u32, 0..20_u8), 16),
        ) {
            // Few groups form a full run, are hidden, or have a common prefix.
            let pair = |&(deleted, live, odd): &(usize, usize, u8)| {
                let deleted = if odd == 0 { 255 + live } else { deleted };
                [(deleted, if odd == 1 { 2 } else { 0 }, odd == 2), (live, 3, odd == 3)]
            };
            let rows = rows_of(&groups.iter().flat_map(pair).collect::<Vec<_>>());
            let cache = MemoryScanCache::default();
            for ([is_ordinary, has_records], limit, from) in requests {
                let visibility = if is_ordinary { ScanVisibility::Ordinary } else { ScanVisibility::All };
                let want = if has_records { ReadDetail::Record } else { ReadDetail::Digest };
                let (prefix, delimiter) = ("k/".into(), Some("/".into()));
                let scan = ScanRequest { prefix, delimiter, visibility, want, ..digests() };
                let slice = SliceRequest { from: format!("k/{from:02}").into(), ..entries(limit) };

                let with_cache = scan_rows(&rows, &scan, &slice, &cache).0;

                prop_assert_eq!(with_cache, scan_rows(&rows, &scan, &slice, &MemoryScanCache::default()).0);
            }
        }

        #[test]
        fn cached_gaps_do_not_change_results(
            groups in prop::collection::vec((0..3_usize, 1..6_usize, 0..8_u8), 40),
            requests in prop::collection::vec((0..3_usize, any::<bool>(), 1..40_u32, 0..20_u8), 24),
        ) {
            // Most groups are live folders.
            let groups = groups.iter().map(|&(count, kind, odd)| (count, kind.min(3), odd > 0));
            let (rows, cache) = (rows_of(&Vec::from_iter(groups)), MemoryScanCache::default());
            for (view, is_ordinary, limit, from) in requests {
                let (prefix, delimiter) = [("k/", "/"), ("k/1", "/"), ("k/", "/0")][view];
                let visibility = if is_ordinary { ScanVisibility::Ordinary } else { ScanVisibility::All };
                let from = format!("k/{from:02}").max(prefix.to_owned()).into();
                let (prefix, delimiter) = (prefix.into(), Some(delimiter.into()));
                let (scan, slice) = (ScanRequest { prefix, delimiter, visibility, ..digests() }, SliceRequest { from, ..entries(limit) });

                let with_cache = scan_rows(&rows, &scan, &slice, &cache).0;

                prop_assert_eq!(with_cache, scan_rows(&rows, &scan, &slice, &MemoryScanCache::default()).0);
            }
        }

        #[test]
        fn cached_spans_do_not_change_results(
            groups in prop::collection::vec((1..4_000_usize, 0..4_usize, any::<bool>()), 1..9),
            requests in prop::collection::vec((0..3_usize, any::<[bool; 2]>(), 0..3_usize, 0..3_u8), 12),
        ) {
            let (rows, cache) = (rows_of(&groups), MemoryScanCache::default());
            for (view, [is_ordinary, accepts_runs], limit, from) in requests {
                let (prefix, delimiter) = [("k/", None), ("k/", Some("/")), ("", Some("/"))][view];
                let shown = if is_ordinary { ScanVisibility::Ordinary } else { ScanVisibility::All };
                let (prefix, delimiter) = (prefix.into(), delimiter.map(Bytes::from));
                let scan = ScanRequest { prefix, delimiter, visibility: shown, ..digests() };
                let from = format!("k/{from:02}").into();
                let slice = SliceRequest { from, accepts_runs, ..entries([1, 257, 5_000][limit]) };

                let with_cache = scan_rows(&rows, &scan, &slice, &cache).0;

                prop_assert_eq!(with_cache, scan_rows(&rows, &scan, &slice, &MemoryScanCache::default()).0);
            }
        }
    }

    #[test]
    fn runs_are_sent_only_if_requested() {
        let rows =
            scan_pattern(&"-".repeat(600), &SliceRequest { accepts_runs: false, ..entries(10) });

        assert_eq!((rows.runs().count(), rows.items.len()), (0, 10));
        assert_eq!(rows.next.unwrap()[..], 10_u16.to_be_bytes());
    }
}
