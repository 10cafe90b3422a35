//! The chunk index format. An extent's chunk locations are stored as *runs*. A run is a sequence of
//! adjacent chunks of equal length in one segment.
//!
//! The same encoding is used in the seal (the extent's commit record in the log) and in the value
//! of the `Family::Chunks` row.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use super::record::{HEADER_LENGTH, RecordAddress};
use super::{FragmentKey, SegmentNumber, rejection_error, saturating_u64};
use crate::error::StoreError;
use crate::meta::Family;
use quorate_base::types::{DiskId, ExtentId};

const ROW_FORMAT: u16 = 1;
const POSITION_FORMAT: u16 = 1;
const RUN_BYTES: usize = 20;
const ROW_HEADER_BYTES: usize = 8;

/// A sequence of adjacent chunks of equal length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    first: RecordAddress,
    count: u32,
    length: u32,
}

impl Run {
    /// Returns the size of the run's records in bytes, including headers.
    fn bytes(&self) -> u64 {
        u64::from(self.count).saturating_mul(HEADER_LENGTH + u64::from(self.length))
    }

    fn address(&self, index: u32) -> RecordAddress {
        let stride = HEADER_LENGTH + u64::from(self.length);
        let offset = self.first.offset.saturating_add(u64::from(index).saturating_mul(stride));
        RecordAddress { segment: self.first.segment, offset }
    }
}

/// The location and payload length of one chunk record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChunkLocation {
    pub(super) address: RecordAddress,
    pub(super) length: u32,
}

impl ChunkLocation {
    /// Returns the size of the record in bytes, including its header.
    pub(super) fn bytes(&self) -> u64 {
        HEADER_LENGTH + u64::from(self.length)
    }
}

/// The runs of one extent, in chunk order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Runs(Vec<Run>);

impl Runs {
    /// Adds the next chunk.
    pub(super) fn push(&mut self, chunk: ChunkLocation) {
        if let Some(last) = self.0.last_mut()
            && last.length == chunk.length
            && last.address(last.count) == chunk.address
        {
            last.count += 1;
            return;
        }
        self.0.push(Run { first: chunk.address, count: 1, length: chunk.length });
    }

    pub(super) fn chunks(&self) -> u32 {
        self.0.iter().fold(0, |sum, run| sum.saturating_add(run.count))
    }

    /// Returns the total payload length in bytes.
    pub(super) fn length(&self) -> u64 {
        let lengths = self.0.iter().map(|run| u64::from(run.count) * u64::from(run.length));
        lengths.fold(0, u64::saturating_add)
    }

    /// Iterates over the chunks in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = ChunkLocation> + '_ {
        self.0.iter().flat_map(|run| {
            (0..run.count)
                .map(|index| ChunkLocation { address: run.address(index), length: run.length })
        })
    }

    /// Returns the segment and size in bytes of each run.
    pub(super) fn bytes_by_segment(&self) -> impl Iterator<Item = (SegmentNumber, u64)> + '_ {
        self.0.iter().map(|run| (run.first.segment, run.bytes()))
    }

    /// Returns the segments of the chunks that `successor` no longer has in the same place.
    pub(super) fn segments_vacated_by(&self, successor: &Self) -> Vec<SegmentNumber> {
        let vacated = self.0.iter().filter(|run| !successor.0.contains(run));
        vacated.map(|run| run.first.segment).collect()
    }

    /// Returns the segment of the last chunk. The seal is in or near that segment.
    pub(super) fn last_segment(&self) -> Option<SegmentNumber> {
        self.0.last().map(|run| run.first.segment)
    }

    /// Returns the size in bytes of the records in `segment`, or `None` if no run points to it.
    pub(super) fn bytes_in(&self, segment: SegmentNumber) -> Option<u64> {
        let in_segment = self.bytes_by_segment().filter(|(number, _)| *number == segment);
        in_segment.map(|(_, bytes)| bytes).reduce(u64::saturating_add)
    }

    /// Returns the ranges of chunk numbers that are stored in `segment`.
    pub(super) fn chunks_in(&self, segment: SegmentNumber) -> Vec<Range<u32>> {
        let mut first = 0_u32;
        let mut ranges = Vec::new();
        for run in &self.0 {
            let next = first.saturating_add(run.count);
            if run.first.segment == segment {
                ranges.push(first..next);
            }
            first = next;
        }
        ranges
    }

    pub(super) fn locate(&self, chunk: u32) -> Option<ChunkLocation> {
        let mut index = chunk;
        for run in &self.0 {
            if index < run.count {
                return Some(ChunkLocation { address: run.address(index), length: run.length });
            }
            index -= run.count;
        }
        None
    }
}

/// Returns the runs of an extent, provided that `chunks` holds exactly the numbers below `count`.
pub(super) fn runs_of(
    key: FragmentKey,
    chunks: &BTreeMap<u32, ChunkLocation>,
    count: u32,
) -> Result<Runs, StoreError> {
    let mut runs = Runs::default();
    for number in 0..count {
        let Some(location) = chunks.get(&number) else {
            return Err(rejection_error(
                "seal",
                key,
                format!("chunk {number} of {count} is missing"),
            ));
        };
        runs.push(*location);
    }
    if saturating_u64(chunks.len()) > u64::from(count) {
        let reason = format!(
            "the number of appended chunks ({}) exceeds the number in the seal ({count})",
            chunks.len()
        );
        return Err(rejection_error("seal", key, reason));
    }
    Ok(runs)
}

/// The index entry of an extent in this log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum IndexRow {
    /// The extent is durable at these locations.
    Sealed(Runs),
    /// The extent's seal may have been in a corrupt range. The extent may have been stored here,
    /// but cannot be read.
    Suspect,
}

impl IndexRow {
    pub(super) fn encode(&self) -> Bytes {
        let (state, runs): (u8, &[Run]) = match self {
            Self::Sealed(runs) => (0, &runs.0),
            Self::Suspect => (1, &[]),
        };
        let mut bytes = BytesMut::with_capacity(ROW_HEADER_BYTES + runs.len() * RUN_BYTES);
        bytes.put_u16_le(ROW_FORMAT);
        bytes.put_u8(state);
        bytes.put_u8(0);
        bytes.put_u32_le(u32::try_from(runs.len()).unwrap_or(u32::MAX));
        for run in runs {
            bytes.put_u32_le(run.first.segment.0);
            bytes.put_u64_le(run.first.offset);
            bytes.put_u32_le(run.count);
            bytes.put_u32_le(run.length);
        }
        bytes.freeze()
    }

    /// Decodes the row at the start of `bytes`, and returns it with the remaining bytes.
    pub(super) fn decode(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (format, rest) = take_u16(bytes)?;
        let (state, rest) = rest.split_first_chunk::<2>()?;
        let (count, mut rest) = take_u32(rest)?;
        if format != ROW_FORMAT || usize::try_from(count).ok()? > rest.len() / RUN_BYTES {
            return None;
        }
        let mut runs = Vec::with_capacity(usize::try_from(count).ok()?);
        for _ in 0..count {
            let (run, after) = take_run(rest)?;
            runs.push(run);
            rest = after;
        }
        match state[0] {
            0 => Some((Self::Sealed(Runs(runs)), rest)),
            1 => Some((Self::Suspect, rest)),
            _ => None,
        }
    }
}

/// Decodes the runs of a `Family::Chunks` row. Returns `None` unless the row describes a sealed
/// extent.
pub(super) fn sealed_runs(row: &[u8]) -> Option<Runs> {
    match IndexRow::decode(row) {
        Some((IndexRow::Sealed(runs), [])) => Some(runs),
        _ => None,
    }
}

/// Decodes the runs of a `Family::Chunks` row. A suspect extent has none.
pub(super) fn decode_runs(key: FragmentKey, row: &[u8]) -> Result<Runs, StoreError> {
    match IndexRow::decode(row) {
        Some((IndexRow::Sealed(runs), [])) => Ok(runs),
        Some((IndexRow::Suspect, [])) => Ok(Runs::default()),
        _ => Err(StoreError::Damaged {
            path: Family::Chunks.name().into(),
            reason: format!(
                "cannot decode the index row of extent {}; rewrite or delete the extent",
                key.extent
            ),
        }),
    }
}

/// Returns the key of an extent record: the 16-byte id followed by the 1-byte fragment number.
pub(super) fn extent_key(key: FragmentKey) -> Bytes {
    let mut bytes = BytesMut::with_capacity(17);
    bytes.put_slice(key.extent.as_bytes());
    bytes.put_u8(key.fragment);
    bytes.freeze()
}

/// Parses a key of `Family::Extents` or `Family::Fresh`.
pub(super) fn parse_extent_key(key: &[u8]) -> Option<FragmentKey> {
    let (extent, rest) = key.split_first_chunk::<16>()?;
    let [fragment] = rest else { return None };
    Some(FragmentKey { extent: ExtentId::from_bytes(*extent), fragment: *fragment })
}

/// Returns the key of a log's position in `Family::Local`.
pub(super) fn position_key(disk: DiskId) -> Bytes {
    let mut bytes = BytesMut::with_capacity(32);
    bytes.put_slice(b"segment-position");
    bytes.put_slice(disk.as_bytes());
    bytes.freeze()
}

pub(super) fn encode_position(position: RecordAddress) -> Bytes {
    let mut bytes = BytesMut::with_capacity(14);
    bytes.put_u16_le(POSITION_FORMAT);
    bytes.put_u32_le(position.segment.0);
    bytes.put_u64_le(position.offset);
    bytes.freeze()
}

pub(super) fn decode_position(bytes: &[u8]) -> Option<RecordAddress> {
    let (format, rest) = take_u16(bytes)?;
    let (segment, rest) = take_u32(rest)?;
    let offset = u64::from_le_bytes(*rest.first_chunk()?);
    let is_valid = format == POSITION_FORMAT && rest.len() == 8;
    is_valid.then_some(RecordAddress { segment: SegmentNumber(segment), offset })
}

fn take_run(bytes: &[u8]) -> Option<(Run, &[u8])> {
    let (segment, rest) = take_u32(bytes)?;
    let (offset, rest) = rest.split_first_chunk::<8>()?;
    let (count, rest) = take_u32(rest)?;
    let (length, rest) = take_u32(rest)?;
    let first =
        RecordAddress { segment: SegmentNumber(segment), offset: u64::from_le_bytes(*offset) };
    Some((Run { first, count, length }, rest))
}

fn take_u16(bytes: &[u8]) -> Option<(u16, &[u8])> {
    let (number, rest) = bytes.split_first_chunk::<2>()?;
    Some((u16::from_le_bytes(*number), rest))
}

/// Decodes a little-endian `u32` at the start of `bytes`, and returns it with the remaining bytes.
pub(super) fn take_u32(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (number, rest) = bytes.split_first_chunk::<4>()?;
    Some((u32::from_le_bytes(*number), rest))
}

#[cfg(test)]
mod tests {
    use super::{
        ChunkLocation, IndexRow, RecordAddress, Runs, SegmentNumber, decode_position,
        encode_position,
    };
    use proptest::prelude::{any, prop, proptest};

    fn at(segment: u32, offset: u64) -> RecordAddress {
        RecordAddress { segment: SegmentNumber(segment), offset }
    }

    #[test]
    fn adjacent_chunks_form_one_run() {
        let mut runs = Runs::default();
        for index in 0..4 {
            runs.push(ChunkLocation { address: at(1, 40 + index * 140), length: 100 });
        }
        runs.push(ChunkLocation { address: at(2, 40), length: 100 });

        assert_eq!(runs.0.len(), 2);
        assert_eq!((runs.chunks(), runs.length()), (5, 500));
        assert_eq!(runs.locate(3), Some(ChunkLocation { address: at(1, 460), length: 100 }));
        assert_eq!(runs.locate(4), Some(ChunkLocation { address: at(2, 40), length: 100 }));
        assert_eq!(runs.locate(5), None);
    }

    #[test]
    fn corrupt_row_with_overflowing_lengths_saturates() {
        let row = [&[1, 0, 0, 0, 3, 0, 0, 0][..], &[0xff; 3 * super::RUN_BYTES]].concat();

        let runs = super::sealed_runs(&row).unwrap();

        assert_eq!((runs.chunks(), runs.length()), (u32::MAX, u64::MAX));
        assert_eq!(runs.bytes_in(SegmentNumber(u32::MAX)), Some(u64::MAX));
    }

    proptest! {
        #[test]
        fn rows_round_trip(
            chunks in prop::collection::vec((any::<u32>(), any::<u64>(), any::<u32>()), 0..20),
        ) {
            let mut runs = Runs::default();
            for (segment, offset, length) in chunks {
                runs.push(ChunkLocation { address: at(segment, offset), length });
            }
            let row = IndexRow::Sealed(runs);

            let bytes = row.encode();

            assert_eq!(IndexRow::decode(&bytes), Some((row, &b""[..])));
            for length in 0..bytes.len() {
                assert_eq!(IndexRow::decode(&bytes[..length]), None);
            }
        }
    }

    #[test]
    fn truncated_position_is_rejected() {
        let bytes = encode_position(at(5, 77));

        assert_eq!(decode_position(&bytes), Some(at(5, 77)));
        for length in 0..bytes.len() {
            assert_eq!(decode_position(&bytes[..length]), None);
        }
    }
}
