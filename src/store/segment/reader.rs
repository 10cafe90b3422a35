//! The read path of the segment log. It verifies every chunk before returning it.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::files::SegmentFiles;
use super::index::{ChunkLocation, IndexRow, Runs, extent_key};
use super::locations::Locations;
use super::record::{HEADER_BYTES, PAYLOAD_BYTES_MAX, RecordHeader, RecordKind};
use super::{FragmentKey, SealedExtent, saturating_u64};
use crate::error::StoreError;
use crate::meta::{Family, MetaStore};
use crate::metrics::{BYTES_READ, BYTES_READ_CACHED, CORRUPT_READS};
use quorate_base::codec::Crc32c;
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{log, probe};
use quorate_base::types::DiskId;

/// Maximum bytes that one multi-chunk read returns. A single chunk may exceed it.
const READ_BYTES_MAX: u64 = 4 << 20;

/// Maximum number of times that a read retries because its chunk was moved concurrently.
const MOVES_FOLLOWED_MAX: u32 = 16;

/// Number of in-flight reads at which a disk counts as busy, because its request queue may soon be
/// full.
const BUSY_READS_MIN: usize = 8;

/// A chunk that matched its stored checksum.
pub type CheckedChunk = (Crc32c, Bytes);

pub(super) struct Reader {
    disk: DiskId,
    locations: Arc<Locations>,
    files: Arc<SegmentFiles>,
    /// A counter of in-flight reads. Each multi-chunk read holds a clone while it blocks.
    in_flight: Arc<()>,
}

impl Reader {
    pub(super) fn new(disk: DiskId, locations: Arc<Locations>, files: Arc<SegmentFiles>) -> Self {
        Self { disk, locations, files, in_flight: Arc::default() }
    }

    pub(super) fn meta(&self) -> &dyn MetaStore {
        &*self.locations.meta
    }

    /// Returns the size and the record of the extent that has the index row `row`.
    pub(super) fn describe(
        &self,
        key: FragmentKey,
        row: &[u8],
    ) -> Result<Option<SealedExtent>, StoreError> {
        let runs = self.decode(key, row)?;
        let Some(record) = self.meta().get(Family::Extents, &extent_key(key))? else {
            return Ok(None);
        };
        Ok(Some(SealedExtent { length: runs.length(), chunks: runs.chunks(), record }))
    }

    /// Returns the chunk locations of a sealed extent.
    pub(super) fn runs(&self, key: FragmentKey) -> Result<Option<Runs>, StoreError> {
        self.locations.row_on(key, self.disk)?.map(|row| self.decode(key, &row)).transpose()
    }

    /// Returns the chunk locations in an index row.
    pub(super) fn decode(&self, key: FragmentKey, row: &[u8]) -> Result<Runs, StoreError> {
        match IndexRow::decode(row) {
            Some((IndexRow::Sealed(runs), [])) => Ok(runs),
            Some((IndexRow::Suspect, [])) => {
                Err(self
                    .corruption_error(key, "the extent's seal was in a corrupt part of a segment"))
            }
            _ => {
                Err(self.corruption_error(key, "cannot decode the extent's row in the chunk index"))
            }
        }
    }

    /// Returns a page cache reader for the extent with the index row `row`, unless the disk is busy.
    pub(super) fn cached_extent(
        self: &Arc<Self>,
        key: FragmentKey,
        row: &[u8],
    ) -> Option<CachedExtent> {
        if Arc::strong_count(&self.in_flight) > BUSY_READS_MIN {
            return None;
        }
        let (IndexRow::Sealed(runs), []) = IndexRow::decode(row)? else { return None };
        Some(CachedExtent { reader: Arc::clone(self), key, runs })
    }

    /// Reads one chunk from the location given by `runs`. Blocks the calling thread.
    ///
    /// If compaction or a new seal has moved the chunk, the read follows the current index row.
    /// Returns `None` if the extent has been deleted.
    fn read(
        &self,
        key: FragmentKey,
        chunk: u32,
        runs: &Runs,
    ) -> Result<Option<CheckedChunk>, StoreError> {
        let mut moved;
        let mut runs = runs;
        for _ in 0..MOVES_FOLLOWED_MAX {
            let Some(location) = runs.locate(chunk) else { return Ok(None) };
            let error = match read_checked(&self.files, self.disk, key, chunk, location) {
                Ok(checked) => {
                    BYTES_READ.inc_by(saturating_u64(checked.1.len()));
                    return Ok(Some(checked));
                }
                Err(error @ StoreError::TooManyFiles { .. }) => return Err(error),
                Err(error) => error,
            };
            let Some(current) = self.runs(key)? else { return Ok(None) };
            if current == *runs {
                CORRUPT_READS.inc();
                probe::sometimes("a corrupt chunk is detected");
                log::warn!(%error, extent = %key.extent, fragment = key.fragment, chunk,
                    "chunk verification failed");
                return Err(error);
            }
            moved = current;
            runs = &moved;
        }
        Err(self.corruption_error(key, "the extent was moved too many times during the read"))
    }

    /// Reads a prefix of `chunks` in order, up to `READ_BYTES_MAX` and at least one chunk. Stops
    /// early if the extent has been deleted. Blocks the calling thread.
    pub(super) fn read_many(
        &self,
        key: FragmentKey,
        runs: &Runs,
        chunks: Range<u32>,
    ) -> Vec<Result<CheckedChunk, StoreError>> {
        let _in_flight = Arc::clone(&self.in_flight);
        let mut read = Vec::new();
        let mut budget = READ_BYTES_MAX;
        let mut next = chunks.start;
        while next < chunks.end {
            let span = self.span(runs, next..chunks.end, budget);
            let Some(last) = span.last() else { break };
            let bytes = span.iter().map(ChunkLocation::bytes).sum::<u64>();
            if bytes > budget && !read.is_empty() {
                break;
            }
            log::trace!(extent = %key.extent, last = last.address.offset, bytes, "started reading a span of chunks");
            let count = self.read_span(key, next, &span, runs, &mut read);
            if count < span.len() {
                break;
            }
            next = next.saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
            budget = budget.saturating_sub(bytes);
        }
        read
    }

    /// Returns the leading chunks whose records are adjacent, so that one read can fetch them all.
    fn span(&self, runs: &Runs, chunks: Range<u32>, budget: u64) -> Vec<ChunkLocation> {
        let mut span: Vec<ChunkLocation> = Vec::new();
        let mut bytes = 0;
        for location in chunks.map_while(|chunk| runs.locate(chunk)) {
            let length = location.bytes();
            let is_adjacent = span.last().is_none_or(|last| {
                let end = last.address.offset.saturating_add(last.bytes());
                last.address.segment == location.address.segment && end == location.address.offset
            });
            if !is_adjacent || (bytes + length > budget && !span.is_empty()) {
                break;
            }
            bytes += length;
            span.push(location);
        }
        span
    }

    /// Reads adjacent chunks into `read` and returns their number. The result is short only if the
    /// extent has been deleted.
    fn read_span(
        &self,
        key: FragmentKey,
        first: u32,
        span: &[ChunkLocation],
        runs: &Runs,
        read: &mut Vec<Result<CheckedChunk, StoreError>>,
    ) -> usize {
        // One bad sector must not fail the adjacent chunks, so each failed chunk is retried
        // separately. The retry also counts and logs the failure.
        let mut records = read_records(&self.files, span).unwrap_or_default().into_iter();
        for (index, (chunk, location)) in (first..).zip(span).enumerate() {
            let record = records.next().unwrap_or_default();
            let checked = match check(self.disk, key, chunk, *location, &record) {
                Ok(checked) => {
                    BYTES_READ.inc_by(u64::from(location.length));
                    Ok(Some(checked))
                }
                Err(_) => self.read(key, chunk, runs),
            };
            match checked.transpose() {
                Some(checked) => read.push(checked),
                None => return index,
            }
        }
        span.len()
    }

    fn corruption_error(&self, key: FragmentKey, reason: &str) -> StoreError {
        let path = std::path::PathBuf::from(format!("extent {} on disk {}", key.extent, self.disk));
        StoreError::Damaged { path, reason: reason.to_owned() }
    }
}

/// A reader for the chunks of an extent that are in the page cache. It never starts disk I/O.
pub struct CachedExtent {
    reader: Arc<Reader>,
    key: FragmentKey,
    runs: Runs,
}

impl CachedExtent {
    /// Returns a verified chunk from the page cache. `None` is inconclusive: only a blocking read
    /// can determine whether the chunk is uncached, moved or corrupt.
    #[must_use]
    pub fn chunk(&self, chunk: u32) -> Option<CheckedChunk> {
        let location = self.runs.locate(chunk)?;
        let length = usize::try_from(location.bytes()).ok();
        let length = length.filter(|length| *length <= HEADER_BYTES + PAYLOAD_BYTES_MAX)?;
        let file = self.reader.files.get_if_open(location.address.segment)?;
        let record = file.read_cached(location.address.offset, length)?;
        let checked = check(self.reader.disk, self.key, chunk, location, &record).ok()?;
        BYTES_READ.inc_by(u64::from(location.length));
        BYTES_READ_CACHED.inc_by(u64::from(location.length));
        Some(checked)
    }
}

/// Reads and verifies the record of one chunk. Blocks the calling thread.
pub(super) fn read_checked(
    files: &SegmentFiles,
    disk: DiskId,
    key: FragmentKey,
    chunk: u32,
    location: ChunkLocation,
) -> Result<CheckedChunk, StoreError> {
    let record = read_records(files, &[location])?.pop().unwrap_or_default();
    check(disk, key, chunk, location, &record)
}

fn check(
    disk: DiskId,
    key: FragmentKey,
    chunk: u32,
    location: ChunkLocation,
    record: &Bytes,
) -> Result<CheckedChunk, StoreError> {
    let segment = location.address.segment;
    let describe =
        || format!("chunk {chunk} of extent {} at offset {}", key.extent, location.address.offset);
    let header = RecordHeader::decode(record, disk, location.address).ok_or_else(|| {
        segment.corruption_error(format!("invalid record header for {}", describe()))
    })?;
    let expected = (RecordKind::Chunk, key, chunk, location.length);
    if (header.kind, header.key, header.chunk, header.length) != expected {
        return Err(segment
            .corruption_error(format!("found a different record in place of {}", describe())));
    }
    let payload = record.slice(HEADER_BYTES..);
    if !header.payload.matches(&payload) && !has_bug("chunks-unchecked") {
        return Err(segment.corruption_error(format!("checksum mismatch in {}", describe())));
    }
    Ok((header.payload, payload))
}

/// Reads adjacent records into separate buffers, because a slow client may hold one record for a
/// long time.
fn read_records(files: &SegmentFiles, span: &[ChunkLocation]) -> Result<Vec<Bytes>, StoreError> {
    let Some(address) = span.first().map(|first| first.address) else { return Ok(Vec::new()) };
    let unreadable = |error: StoreError| match error {
        // The file was never read, so this error does not indicate corruption.
        StoreError::TooManyFiles { .. } => error,
        error => address.segment.corruption_error(error.to_string()),
    };
    let length_of =
        |location: &ChunkLocation| usize::try_from(location.bytes()).unwrap_or(usize::MAX);
    let lengths: Vec<usize> = span.iter().map(length_of).collect();
    let length = lengths.iter().copied().fold(0, usize::saturating_add);
    if length > HEADER_BYTES + PAYLOAD_BYTES_MAX {
        return Err(address.segment.corruption_error("an index row has an invalid chunk length"));
    }
    let file = files.get_or_open(address.segment).map_err(unreadable)?;
    let records = file.read_parts(address.offset, &lengths).map_err(unreadable)?;
    if records.iter().map(Bytes::len).sum::<usize>() < length {
        let reason = format!("the segment ends before offset {} + {length}", address.offset);
        return Err(address.segment.corruption_error(reason));
    }
    Ok(records)
}
