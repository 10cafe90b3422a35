//! How much of what a log writes stays in the system's page cache: the last segment's worth, of those groups
//! that are too small to go past it (`store/direct.rs`).
//!
//! What was just written is likely to be read. If all of it stayed, a stream of puts would push out what clients do read,
//! and every write would take pages that no cache of the processor, nor of a virtual machine's host, has seen of late.

use std::ops::Range;

/// Bytes that are let go at once. Linux drops only whole folios, and those have 2 MiB at most.
const STEP: u64 = 4 << 20;

/// What is let go of the segment before, when the active one has grown by `written`.
pub(super) fn outdated_by(written: Range<u64>) -> Range<u64> {
    written.start / STEP * STEP..written.end / STEP * STEP
}

/// What is left of the segment before, when the active one ends at `end`. No segment is longer than `size`, by more than
/// a record.
pub(super) fn left_after(end: u64, size: u64) -> Range<u64> {
    outdated_by(end..size.saturating_add(2 * STEP))
}

#[cfg(test)]
mod tests {
    use super::{STEP, left_after, outdated_by};

    #[test]
    fn every_byte_of_a_segment_is_let_go_once_while_the_next_is_written() {
        let size = 10 * STEP + 7;
        let ends = [40, 100, STEP - 1, STEP, 3 * STEP + 5, 3 * STEP + 6, 9 * STEP + 1];

        let writes = ends.windows(2).map(|ends| outdated_by(ends[0]..ends[1]));
        let all: Vec<_> = writes.chain([left_after(ends[6], size)]).collect();

        assert!(all.windows(2).all(|two| two[0].end == two[1].start), "{all:?}");
        assert!(all[0].start == 0 && all[6].end > size, "{all:?}");
        assert_eq!(all.iter().filter(|bytes| !bytes.is_empty()).count(), 4);
    }
}
