//! Page cache eviction for written segments. Writes that are too small for direct I/O go through
//! the page cache. This module keeps only the most recent of them cached, about one segment's
//! worth.
//!
//! Recently written data is likely to be read. However, if all written data stayed cached, a stream
//! of PUTs would evict the data that clients read. Every write would also use pages that are cold
//! in the CPU caches and, in a virtual machine, on the host.

use std::ops::Range;

/// Eviction granularity in bytes. Linux evicts only whole folios, which are at most 2 MiB.
const EVICTION_STEP_BYTES: u64 = 4 << 20;

/// Returns the range of the previous segment to evict after the range `written` was appended to the
/// active segment.
pub(super) fn range_to_evict(written: Range<u64>) -> Range<u64> {
    written.start / EVICTION_STEP_BYTES * EVICTION_STEP_BYTES
        ..written.end / EVICTION_STEP_BYTES * EVICTION_STEP_BYTES
}

/// Returns the range of the previous segment that is still cached when the active segment ends at
/// `end`. A segment exceeds `size` by at most one record.
pub(super) fn remaining_range_to_evict(end: u64, size: u64) -> Range<u64> {
    range_to_evict(end..size.saturating_add(2 * EVICTION_STEP_BYTES))
}

#[cfg(test)]
mod tests {
    use super::{EVICTION_STEP_BYTES, range_to_evict, remaining_range_to_evict};

    #[test]
    fn each_byte_is_evicted_once_while_the_next_segment_is_written() {
        let size = 10 * EVICTION_STEP_BYTES + 7;
        let ends = [
            40,
            100,
            EVICTION_STEP_BYTES - 1,
            EVICTION_STEP_BYTES,
            3 * EVICTION_STEP_BYTES + 5,
            3 * EVICTION_STEP_BYTES + 6,
            9 * EVICTION_STEP_BYTES + 1,
        ];

        let writes = ends.windows(2).map(|ends| range_to_evict(ends[0]..ends[1]));
        let all: Vec<_> = writes.chain([remaining_range_to_evict(ends[6], size)]).collect();

        assert!(all.windows(2).all(|two| two[0].end == two[1].start), "{all:?}");
        assert!(all[0].start == 0 && all[6].end > size, "{all:?}");
        assert_eq!(all.iter().filter(|bytes| !bytes.is_empty()).count(), 4);
    }
}
