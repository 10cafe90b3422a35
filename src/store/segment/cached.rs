//! Page cache eviction for written segments. The cache retains about one segment's worth of the
//! most recent writes that were too small for direct I/O.
//!
//! Recently written data is likely to be read. If all written data stayed cached, a stream of PUTs
//! would evict the data that clients read. Every write would also use pages that are cold in the
//! CPU caches and, in a virtual machine, on the host.

use std::ops::Range;

/// Eviction granularity in bytes. Linux evicts only whole folios, which are at most 2 MiB.
const STEP: u64 = 4 << 20;

/// Returns the range of the previous segment to evict after the range `written` was appended to the
/// active segment.
pub(super) fn outdated_by(written: Range<u64>) -> Range<u64> {
    written.start / STEP * STEP..written.end / STEP * STEP
}

/// Returns the range of the previous segment that is still cached when the active segment ends at
/// `end`. A segment exceeds `size` by at most one record.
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
