//! The division of a read into windows, whose chunks are requested together. The module performs no
//! I/O.
//!
//! A window covers the same stripes of every fragment that it reads. It therefore consists of whole
//! stripes or of a part of one stripe, so that no chunk is transferred twice or in vain.

use std::ops::Range;

use quorate_base::types::Code;

use super::stripes::Stripes;

/// Maximum number of windows in flight.
pub(super) const WINDOWS_IN_FLIGHT_MAX: usize = 2;

/// Number of data chunks in a narrow window, unless one stripe has more.
const NARROW_CHUNKS: u32 = 8;

/// Maximum number of stripes in a window. Each node then sends 1 MiB per request.
const STRIPES_MAX: u32 = 4;

/// Maximum number of data chunks in a window of a download.
const CHUNKS_MAX: u32 = 32;

/// Returns the number of chunks that a fast download can use for reading ahead.
pub(crate) fn read_ahead_chunks(code: Code) -> u32 {
    Stripes::new(code, 0).wide_window() * WINDOWS_IN_FLIGHT_MAX as u32
}

/// Splits the `stripes` of a rebuild into windows.
pub(super) fn rebuild_windows(stripes: Range<u32>) -> Vec<Range<u32>> {
    let begin = stripes.clone().step_by(STRIPES_MAX as usize);
    begin.map(|first| first..first.saturating_add(STRIPES_MAX).min(stripes.end)).collect()
}

impl Stripes {
    /// Returns the size of the first window in chunks. The client's first byte waits for all of them.
    pub(super) fn narrow_window(self) -> u32 {
        NARROW_CHUNKS.max(self.data())
    }

    /// Returns the size of the largest window in chunks.
    pub(super) fn wide_window(self) -> u32 {
        (STRIPES_MAX * self.data()).clamp(NARROW_CHUNKS, CHUNKS_MAX)
    }

    /// Returns the end of a window that has the first of `chunks`, and at most `size` of them.
    pub(super) fn window_end(self, chunks: &Range<u32>, size: u32) -> u32 {
        let (data, limit) = (self.data(), chunks.end.min(chunks.start.saturating_add(size)));
        let stripe_end = (chunks.start / data + 1).saturating_mul(data);
        if !chunks.start.is_multiple_of(data) || limit <= stripe_end {
            limit.min(stripe_end)
        } else if limit == self.data_chunks() {
            limit
        } else {
            limit / data * data
        }
    }

    /// Returns the first stripe of `fragment` that no window before the data chunk `end` needs.
    pub(super) fn stripes_before(self, end: u32, fragment: Option<u8>) -> u32 {
        // The last window of an extent treats a short stripe as a whole one.
        let fragment = fragment.filter(|_| end < self.data_chunks());
        let position = fragment.and_then(|fragment| self.chunk(0, fragment)).unwrap_or(0);
        end.saturating_sub(position).div_ceil(self.data())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::{Code, Stripes};
    use crate::extent::CHUNK_BYTES;

    proptest! {
        #[test]
        fn windows_transfer_each_chunk_of_the_range_once_and_within_its_stream(
            data in 2_u8..=16,
            (first, count, after) in (0_u32..40, 1_u32..80, 0_u32..3),
            sizes in proptest::collection::vec(1_u32..=32, 80),
        ) {
            let (end, total) = (first + count, first + count + after);
            let length = u64::from(total) * CHUNK_BYTES as u64;
            let geometry = Stripes::new(Code::new(data, 1).unwrap(), length);
            let (mut start, mut transferred) = (first, Vec::new());

            for size in sizes {
                let window = start..geometry.window_end(&(start..end), size);
                prop_assert!(window.len() <= size as usize);
                let wanted: BTreeSet<u8> = window.clone().map(|it| geometry.locate(it).1).collect();
                for fragment in wanted {
                    let stripes = geometry.covering(&window);
                    prop_assert!(stripes.end <= geometry.stripes_before(end, Some(fragment)));
                    transferred.extend(stripes.filter_map(|it| geometry.chunk(it, fragment)));
                }
                start = window.end;
            }

            transferred.retain(|chunk| *chunk < total);
            transferred.sort_unstable();
            prop_assert_eq!(transferred, (first..end).collect::<Vec<_>>());
        }
    }
}
