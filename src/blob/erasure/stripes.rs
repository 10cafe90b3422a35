//! Stripe geometry. It maps the chunks of an erasure-coded extent to stripes and fragments. The
//! module performs no I/O.
//!
//! A stripe consists of k consecutive data chunks and their parity chunks. Each fragment holds one
//! chunk of each stripe, and the chunk's number within the fragment equals the stripe's number. The
//! last stripe may be short. Its missing bytes are treated as zeros and are not stored.

use std::ops::Range;

use crate::extent::{CHUNK_BYTES, chunk_count};
use quorate_base::types::Code;

/// The stripe geometry of an extent. Fragments are numbered from 1, with the data fragments first.
/// Number 0 denotes a full replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stripes {
    pub(super) code: Code,
    length: u64,
}

impl Stripes {
    pub(crate) const fn new(code: Code, length: u64) -> Self {
        Self { code, length }
    }

    /// Returns the number of data chunks in the extent.
    pub(super) fn data_chunks(self) -> u32 {
        chunk_count(self.length)
    }

    /// Returns the number of data chunks in a full stripe.
    pub(super) fn data(self) -> u32 {
        u32::try_from(self.code.data()).unwrap_or(u32::MAX)
    }

    /// Returns the number of stripes.
    pub(super) fn count(self) -> u32 {
        self.data_chunks().div_ceil(self.data())
    }

    /// Returns the stripes that contain `chunks`.
    pub(super) fn covering(self, chunks: &Range<u32>) -> Range<u32> {
        chunks.start / self.data()..chunks.end.div_ceil(self.data())
    }

    /// Returns the stripe and fragment number of a data chunk.
    pub(crate) fn locate(self, chunk: u32) -> (u32, u8) {
        let fragment = u8::try_from(chunk % self.data()).unwrap_or(u8::MAX).saturating_add(1);
        (chunk / self.data(), fragment)
    }

    /// Returns the number of the data chunk at this stripe and fragment, which may be past the end
    /// of the extent. Returns `None` for a parity fragment.
    pub(super) fn chunk(self, stripe: u32, fragment: u8) -> Option<u32> {
        let index = u32::from(fragment).checked_sub(1).filter(|index| *index < self.data())?;
        stripe.checked_mul(self.data())?.checked_add(index)
    }

    /// Returns the length in bytes of a fragment's chunk in a stripe, or 0 if there is no such
    /// chunk.
    pub(super) fn chunk_length(self, stripe: u32, fragment: u8) -> usize {
        // A parity chunk is as long as the stripe's first chunk, which is the longest.
        let chunk =
            self.chunk(stripe, fragment).or_else(|| self.chunk(stripe, 1)).unwrap_or(u32::MAX);
        let left = self.length.saturating_sub(u64::from(chunk) * CHUNK_BYTES as u64);
        usize::try_from(left).unwrap_or(usize::MAX).min(CHUNK_BYTES)
    }

    /// Returns the number of chunks in a fragment.
    pub(crate) fn chunks(self, fragment: u8) -> u32 {
        let count = self.count();
        let has_last_chunk = count > 0 && self.chunk_length(count - 1, fragment) > 0;
        if has_last_chunk { count } else { count.saturating_sub(1) }
    }

    /// Returns the length of a fragment in bytes.
    pub(crate) fn fragment_length(self, fragment: u8) -> u64 {
        (0..self.chunks(fragment)).map(|stripe| self.chunk_length(stripe, fragment) as u64).sum()
    }

    /// Returns all fragment numbers.
    pub(crate) fn fragments(self) -> impl Iterator<Item = u8> {
        1..=u8::try_from(self.code.fragments()).unwrap_or(u8::MAX)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Stripes;
    use crate::extent::{CHUNK_BYTES, EXTENT_BYTES_MAX, ErasureCoding, chunk_count};
    use quorate_base::codec::Crc32c;
    use quorate_base::types::Code;

    const CHUNK: u64 = CHUNK_BYTES as u64;

    #[test]
    fn chunks_are_assigned_round_robin_to_data_fragments() {
        // The first stripe has four chunks, and the second has one chunk of 5 bytes.
        let stripes = Stripes::new("4+2".parse().unwrap(), 4 * CHUNK + 5);

        assert_eq!(stripes.count(), 2);
        assert_eq!([0, 3, 4].map(|chunk| stripes.locate(chunk)), [(0, 1), (0, 4), (1, 1)]);
        assert_eq!([1, 2, 4, 5, 6].map(|fragment| stripes.chunks(fragment)), [2, 1, 1, 2, 2]);
        assert_eq!(stripes.chunk_length(1, 1), 5);
        assert_eq!(stripes.chunk_length(1, 2), 0);
        assert_eq!(stripes.chunk_length(1, 6), 5);
        assert_eq!(stripes.covering(&(3..4)), 0..1);
        assert_eq!(stripes.covering(&(3..5)), 0..2);
    }

    #[test]
    fn checksums_are_indexed_by_chunk() {
        let coded = ErasureCoding::new("2+1".parse().unwrap(), &[Crc32c(7), Crc32c(0x0102_0304)]);

        assert_eq!(coded.checksum(1), Some(Crc32c(0x0102_0304)));
        assert_eq!(coded.checksum(2), None);
        assert_eq!(coded.checksum(u32::MAX), None);
    }

    proptest! {
        #[test]
        fn chunk_location_round_trips(
            data in 2_u8..=16,
            parity in 1_u8..=4,
            length in 1..=EXTENT_BYTES_MAX,
        ) {
            let stripes = Stripes::new(Code::new(data, parity).unwrap(), length);

            for chunk in 0..chunk_count(length) {
                let (stripe, fragment) = stripes.locate(chunk);
                prop_assert_eq!(stripes.chunk(stripe, fragment), Some(chunk));
                prop_assert!(stripe < stripes.chunks(fragment));
            }
            let data_bytes: u64 = (1..=data).map(|fragment| stripes.fragment_length(fragment)).sum();
            prop_assert_eq!(data_bytes, length);
        }
    }
}
