//! Padding, which moves a run of chunks to the file offset at which a direct write needs no copy.
//!
//! A padding record is a chunk of zeros that belongs to the extent of the following chunk, and has a
//! number that no seal can include. It is not a new format: every release treats it as a dead chunk
//! that has already been zeroed.
//!
//! # Invariants
//! 1. A padding record directly precedes a chunk of its extent in the same segment. It therefore
//!    makes no further extent suspect, and adds none to the segment's summary.
//! 2. A run has at most one padding record in each segment. A record takes under 1% of the run's size,
//!    and counts as dead bytes.
//! 3. Compaction writes no padding, so its copies never cause more compaction.

use bytes::Bytes;

use super::FragmentKey;
use super::record::{HEADER_BYTES, HEADER_LENGTH, RecordHeader, RecordKind};
use super::request::{Action, Request, Work};
use crate::direct_io::BLOCK_BYTES;
use quorate_base::codec::Crc32c;

/// The chunk number of a padding record.
pub(super) const PADDING_CHUNK: u32 = u32::MAX;
/// The size in bytes of the shortest run that is worth the space of a padding record.
const RUN_BYTES_MIN: usize = 512 << 10;

static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// The position of a chunk's record in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// The record directly follows the previous record.
    Packed,
    /// The record follows the padding that aligns its payload, if it needs any.
    Aligned,
}

/// Returns the placement of each request. A *run* consists of successive chunks of one extent that
/// are spaced in memory like their records, so that one padding record aligns all of them.
pub(super) fn placements(requests: &[Request]) -> impl Iterator<Item = Placement> + use<> {
    let continues = |first: &Request, next: &Request| {
        chunk_of(first).zip(chunk_of(next)).is_some_and(|((key, first), (next_key, next))| {
            let expected = first.as_ptr_range().end.addr().wrapping_add(HEADER_BYTES);
            key == next_key && expected % BLOCK_BYTES == next.as_ptr().addr() % BLOCK_BYTES
        })
    };
    let place = |run: &[Request]| {
        let placement = if is_long(run) { Placement::Aligned } else { Placement::Packed };
        std::iter::repeat_n(placement, run.len())
    };
    // Groups of small writes are frequent, and need no allocation.
    let examined = if is_long(requests) { requests } else { &[] };
    let found: Vec<_> = examined.chunk_by(continues).flat_map(place).collect();
    found.into_iter().chain(std::iter::repeat(Placement::Packed)).take(requests.len())
}

fn is_long(requests: &[Request]) -> bool {
    let lengths = requests.iter().filter_map(chunk_of).map(|(_, payload)| payload.len());
    lengths.sum::<usize>() >= RUN_BYTES_MIN
}

fn chunk_of(request: &Request) -> Option<(FragmentKey, &[u8])> {
    match &request.work {
        Work::Extent(key, _, Action::Chunk { payload, .. }) => Some((*key, payload)),
        _ => None,
    }
}

/// Returns the record that aligns `payload` when it is written at the file offset `end`, before the
/// record of `payload`. Returns `None` if `payload` is aligned without it.
pub(super) fn padding_before(
    key: FragmentKey,
    payload: &[u8],
    end: u64,
) -> Option<(RecordHeader, Bytes)> {
    let gap = (payload.as_ptr().addr() as u64).wrapping_sub(end + HEADER_LENGTH);
    let length = u32::try_from(gap.wrapping_sub(HEADER_LENGTH) % BLOCK_BYTES as u64).ok()?;
    (!gap.is_multiple_of(BLOCK_BYTES as u64)).then(|| {
        let zeros = Bytes::from_static(&ZEROS[..length as usize]);
        let (kind, payload) = (RecordKind::Chunk, Crc32c::of(&zeros));
        (RecordHeader { kind, key, chunk: PADDING_CHUNK, length, payload }, zeros)
    })
}

#[cfg(test)]
mod tests {
    use super::Placement::{Aligned, Packed};
    use super::{Action, BLOCK_BYTES, Crc32c, FragmentKey, Request, Work};
    use super::{padding_before, placements};
    use crate::segment::headroom::WriteSource;
    use quorate_base::types::{ExtentId, PooledBuffer};

    const fn key(extent: u8) -> FragmentKey {
        FragmentKey { extent: ExtentId::from_bytes([extent; 16]), fragment: 0 }
    }

    #[test]
    fn padding_aligns_the_payload_at_every_offset() {
        let payload = PooledBuffer::take_at(9, 80);

        for end in 40..40 + BLOCK_BYTES as u64 {
            let padding = padding_before(key(1), &payload, end);

            let length = padding.as_ref().map_or(0, |(header, _)| header.record_length());
            assert_eq!((end + length + 40) % BLOCK_BYTES as u64, 80);
            assert_eq!(padding.is_none(), end == 40);
            assert!(padding.is_none_or(|(header, zeros)| header.length as usize == zeros.len()));
        }
    }

    #[test]
    fn only_several_chunks_of_one_extent_with_the_spacing_of_records_are_aligned() {
        let chunk = |(extent, offset)| {
            let payload = PooledBuffer::take_at(256 << 10, offset).freeze();
            let action = Action::Chunk { number: 0, crc: Crc32c(0), payload };
            Request { work: Work::Extent(key(extent), WriteSource::Client, action), permit: None }
        };
        let requests = [(1, 4_080), (1, 24), (2, 64), (3, 104), (3, 104), (4, 0), (4, 40), (4, 80)];

        let found: Vec<_> = placements(&requests.map(chunk)).collect();

        assert_eq!(found, [Aligned, Aligned, Packed, Packed, Packed, Aligned, Aligned, Aligned]);
    }
}
