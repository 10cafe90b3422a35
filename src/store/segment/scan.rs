//! The segment scanner. It reads a segment record by record and skips corrupt ranges.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::index::{ChunkLocation, IndexRow, take_u32};
use super::padding::PADDING_CHUNK;
use super::record::{
    FileHeader, HEADER_BYTES, HEADER_LENGTH, RECORD_MAGIC, RecordAddress, RecordHeader, RecordKind,
    decode_file_header,
};
use super::{FragmentKey, SegmentNumber, saturating_u64};
use crate::disk::DiskFile;
use crate::error::StoreError;
use quorate_base::types::DiskId;

/// Size of the read-ahead window in bytes.
const WINDOW_BYTES: usize = 1 << 20;
/// The chunk length in bytes from which skipping payloads is cheaper than reading them.
const SKIPPED_CHUNK_BYTES_MIN: u32 = 128 << 10;
/// Size of the read-ahead window in bytes while payloads are skipped.
const HEADER_WINDOW_BYTES: usize = 4096;
/// Granularity in bytes at which unreadable ranges are skipped.
const SECTOR_BYTES: u64 = 4096;

/// A seal whose record is intact.
pub(super) struct FoundSeal {
    /// [`RecordKind::Seal`] or [`RecordKind::Moved`].
    pub(super) kind: RecordKind,
    pub(super) key: FragmentKey,
    pub(super) offset: u64,
    pub(super) row: Bytes,
    pub(super) record: Bytes,
}

/// The records that an invalid span may have contained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LostRecords {
    /// Any number of records of any kind.
    Anything,
    /// The payload of a chunk whose header is intact.
    Chunk,
    /// The seal of this extent. The seal's header is intact.
    Seal(FragmentKey),
}

/// A byte range that is not a valid record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BadSpan {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) lost: LostRecords,
}

/// The result of scanning a segment.
pub(super) struct SegmentScan {
    pub(super) header: FileHeader,
    pub(super) length: u64,
    pub(super) seals: Vec<FoundSeal>,
    pub(super) bad: Vec<BadSpan>,
    /// The offset of the first record of each extent, whether or not the extent is sealed.
    pub(super) first_offsets: BTreeMap<FragmentKey, u64>,
}

/// Scans `file`, starting at offset `from`. Blocks the calling thread.
pub(super) fn scan(
    file: Arc<dyn DiskFile>,
    disk: DiskId,
    segment: SegmentNumber,
    from: u64,
) -> Result<SegmentScan, StoreError> {
    let length = file.length()?;
    let mut scanner = Scanner { window: Window::new(file, length), disk, segment, length };
    let header = match scanner.window.view(0, HEADER_BYTES) {
        Ok(bytes) => decode_file_header(bytes, disk, segment),
        Err(_) => FileHeader::Corrupt,
    };
    let mut found = SegmentScan {
        header,
        length,
        seals: Vec::new(),
        bad: Vec::new(),
        first_offsets: BTreeMap::new(),
    };
    if header == FileHeader::Foreign {
        return Ok(found);
    }
    let mut position = from.max(HEADER_LENGTH);
    while position < length {
        position = scanner.step(position, &mut found);
    }
    Ok(found)
}

/// The parts of each record that [`list_chunks`] reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ScanDepth {
    Headers,
    Payloads,
}

/// A chunk record whose header is intact.
pub(super) struct FoundChunk {
    pub(super) key: FragmentKey,
    pub(super) number: u32,
    pub(super) location: ChunkLocation,
    /// Whether the payload was read and matched its checksum.
    pub(super) is_intact: bool,
    /// Whether the payload was read and consists of zeros.
    pub(super) is_blank: bool,
}

/// The chunks of a segment, in file order.
#[derive(Default)]
pub(super) struct ChunkList {
    pub(super) chunks: Vec<FoundChunk>,
    /// The number of bytes that the list covers.
    pub(super) length: u64,
    /// Whether valid records cover all those bytes, so that no chunk is missing from the list.
    pub(super) is_complete: bool,
}

impl ChunkList {
    /// Returns the index of the record at `location`, if that record is chunk `number` of `key`.
    pub(super) fn find(
        &self,
        key: FragmentKey,
        number: u32,
        location: ChunkLocation,
    ) -> Option<usize> {
        let index = self.chunks.partition_point(|chunk| chunk.location.address < location.address);
        let chunk = self.chunks.get(index)?;
        ((chunk.key, chunk.number, chunk.location) == (key, number, location)).then_some(index)
    }
}

/// Lists the chunks in the first `length` bytes of `file`. Blocks the calling thread.
pub(super) fn list_chunks(
    file: Arc<dyn DiskFile>,
    disk: DiskId,
    segment: SegmentNumber,
    length: u64,
    depth: ScanDepth,
) -> ChunkList {
    let mut scanner = Scanner { window: Window::new(file, length), disk, segment, length };
    let (mut chunks, mut is_complete, mut position) = (Vec::new(), true, HEADER_LENGTH);
    while position < length {
        let header = scanner.header(position).filter(|it| position + it.record_length() <= length);
        let Some(header) = header else {
            is_complete = false;
            position = scanner.resynchronise(position + 1);
            continue;
        };
        if header.kind == RecordKind::Chunk {
            chunks.push(scanner.chunk(position, &header, depth));
        }
        position += header.record_length();
    }
    ChunkList { chunks, length, is_complete: is_complete && position == length }
}

/// A record that [`visit_records`] has found.
pub(super) enum FoundRecord {
    Chunk(FoundChunk),
    Seal(FoundSeal),
}

/// Visits the intact seals and chunk headers of `file` in order, without reading large chunks.
pub(super) fn visit_records(
    file: Arc<dyn DiskFile>,
    disk: DiskId,
    segment: SegmentNumber,
    visit: &mut dyn FnMut(FoundRecord),
) -> Result<(), StoreError> {
    let length = file.length()?;
    let mut scanner = Scanner { window: Window::new(file, length), disk, segment, length };
    let mut offset = HEADER_LENGTH;
    while offset < length {
        let Some(header) = scanner.header(offset) else {
            offset = scanner.resynchronise(offset + 1);
            continue;
        };
        let RecordHeader { kind, key, .. } = header;
        if kind == RecordKind::Chunk {
            visit(FoundRecord::Chunk(scanner.chunk(offset, &header, ScanDepth::Headers)));
        } else if let Some((row, record)) = scanner.payload(offset, &header).and_then(parse_seal) {
            visit(FoundRecord::Seal(FoundSeal { kind, key, offset, row, record }));
        }
        offset += header.record_length();
    }
    Ok(())
}

struct Scanner {
    window: Window,
    disk: DiskId,
    segment: SegmentNumber,
    length: u64,
}

impl Scanner {
    /// Processes the record at `position` and returns the next position, which is always greater.
    fn step(&mut self, position: u64, found: &mut SegmentScan) -> u64 {
        let Some(header) = self.header(position) else {
            let end = self.resynchronise(position + 1);
            found.bad.push(BadSpan { start: position, end, lost: LostRecords::Anything });
            return end;
        };
        found.first_offsets.entry(header.key).or_insert(position);
        let end = position.saturating_add(header.record_length());
        match self.payload(position, &header) {
            Some(payload) if header.kind != RecordKind::Chunk => match parse_seal(payload) {
                Some((row, record)) => {
                    let (kind, key) = (header.kind, header.key);
                    found.seals.push(FoundSeal { kind, key, offset: position, row, record });
                }
                None => found.bad.push(bad_record(position, end, &header)),
            },
            Some(_) => {}
            None => found.bad.push(bad_record(position, end.min(self.length), &header)),
        }
        end
    }

    fn chunk(&mut self, position: u64, header: &RecordHeader, depth: ScanDepth) -> FoundChunk {
        let length = usize::try_from(header.length).unwrap_or(usize::MAX);
        let payload = match depth {
            ScanDepth::Payloads => self.window.view(position + HEADER_LENGTH, length).ok(),
            ScanDepth::Headers => {
                // Padding is short, but only precedes large chunks.
                let is_large =
                    header.length >= SKIPPED_CHUNK_BYTES_MIN || header.chunk == PADDING_CHUNK;
                self.window.read_ahead = if is_large { HEADER_WINDOW_BYTES } else { WINDOW_BYTES };
                None
            }
        };
        let payload = payload.filter(|bytes| bytes.len() == length);
        let address = RecordAddress { segment: self.segment, offset: position };
        FoundChunk {
            key: header.key,
            number: header.chunk,
            location: ChunkLocation { address, length: header.length },
            is_intact: payload.is_some_and(|bytes| header.payload.matches(bytes)),
            is_blank: payload.is_some_and(|bytes| bytes.iter().all(|byte| *byte == 0)),
        }
    }

    fn header(&mut self, position: u64) -> Option<RecordHeader> {
        let address = RecordAddress { segment: self.segment, offset: position };
        let bytes = self.window.view(position, HEADER_BYTES).ok()?;
        RecordHeader::decode(bytes, self.disk, address)
    }

    fn payload(&mut self, position: u64, header: &RecordHeader) -> Option<&[u8]> {
        let length = usize::try_from(header.length).ok()?;
        let bytes = self.window.view(position + HEADER_LENGTH, length).ok()?;
        (bytes.len() == length && header.payload.matches(bytes)).then_some(bytes)
    }

    /// Returns the next position that has a valid header, or the end of the file.
    fn resynchronise(&mut self, from: u64) -> u64 {
        let mut position = from;
        while position < self.length {
            let Ok(bytes) = self.window.view(position, RECORD_MAGIC.len()) else {
                position = (position / SECTOR_BYTES + 1) * SECTOR_BYTES;
                continue;
            };
            if bytes.len() < RECORD_MAGIC.len() {
                break;
            }
            if *bytes == RECORD_MAGIC && self.header(position).is_some() {
                return position;
            }
            position += 1 + saturating_u64(self.window.skip(position + 1, RECORD_MAGIC[0]));
        }
        self.length
    }
}

fn bad_record(start: u64, end: u64, header: &RecordHeader) -> BadSpan {
    let lost = match header.kind {
        RecordKind::Chunk => LostRecords::Chunk,
        RecordKind::Seal | RecordKind::Moved => LostRecords::Seal(header.key),
    };
    BadSpan { start, end, lost }
}

/// Parses a seal's payload, which consists of the index row's length, the index row and the extent
/// record.
fn parse_seal(payload: &[u8]) -> Option<(Bytes, Bytes)> {
    let (length, rest) = take_u32(payload)?;
    let (row, record) = rest.split_at_checked(usize::try_from(length).ok()?)?;
    match IndexRow::decode(row) {
        Some((IndexRow::Sealed(_), [])) => {
            Some((Bytes::copy_from_slice(row), Bytes::copy_from_slice(record)))
        }
        _ => None,
    }
}

/// A sliding, buffered window over the file.
struct Window {
    file: Arc<dyn DiskFile>,
    file_length: u64,
    /// Minimum size of a read in bytes.
    read_ahead: usize,
    start: u64,
    bytes: Vec<u8>,
}

impl Window {
    fn new(file: Arc<dyn DiskFile>, file_length: u64) -> Self {
        Self { file, file_length, read_ahead: WINDOW_BYTES, start: 0, bytes: Vec::new() }
    }

    /// Returns `length` bytes from `position`, or fewer at the end of the file.
    fn view(&mut self, position: u64, length: usize) -> Result<&[u8], StoreError> {
        if !self.contains(position, length) {
            self.load(position, length.saturating_add(self.read_ahead))
                .or_else(|_| self.load(position, length))?;
        }
        let from = usize::try_from(position.saturating_sub(self.start)).unwrap_or(usize::MAX);
        let from = from.min(self.bytes.len());
        let to = from.saturating_add(length).min(self.bytes.len());
        Ok(&self.bytes[from..to])
    }

    /// Returns the number of buffered bytes between `position` and the next occurrence of `byte`.
    fn skip(&self, position: u64, byte: u8) -> usize {
        let from = usize::try_from(position.saturating_sub(self.start)).unwrap_or(usize::MAX);
        let Some(rest) = self.bytes.get(from..) else { return 0 };
        rest.iter().position(|&other| other == byte).unwrap_or(rest.len())
    }

    fn contains(&self, position: u64, length: usize) -> bool {
        let end = position.saturating_add(saturating_u64(length)).min(self.file_length);
        position >= self.start && end <= self.start + saturating_u64(self.bytes.len())
    }

    /// Moves the window to `position`. Buffered bytes are not read again, so that the reads of a
    /// scan are strictly sequential.
    fn load(&mut self, position: u64, length: usize) -> Result<(), StoreError> {
        let left = usize::try_from(self.file_length.saturating_sub(position)).unwrap_or(length);
        let mut bytes = std::mem::take(&mut self.bytes);
        let passed = position.checked_sub(self.start).and_then(|it| usize::try_from(it).ok());
        bytes.drain(..passed.unwrap_or(usize::MAX).min(bytes.len()));
        self.start = position;
        let kept = bytes.len();
        bytes.resize(length.min(left).max(kept), 0);
        let filled = self.file.read_at(position + saturating_u64(kept), &mut bytes[kept..])?;
        bytes.truncate(kept + filled);
        self.bytes = bytes;
        Ok(())
    }
}
