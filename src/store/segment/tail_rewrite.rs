//! The tail rewrite, which recovery performs before it relies on the end of the log.
//!
//! After a failed sync, the kernel may mark pages as clean although they never reached the disk.
//! Such pages are still readable, but no later sync writes them and a power failure loses them. A
//! restarted process cannot distinguish them from durable pages. Recovery therefore writes the same
//! bytes back to the same offsets, so that the next sync really persists them. A crash during the
//! rewrite is harmless.
//!
//! Only the part of the last segment after the stored log position needs the rewrite. All earlier
//! bytes are durable, because a position is written only after a sync and each segment is synced
//! before the next one is created.

use std::ops::Range;

use crate::disk::DiskFile;
use crate::error::StoreError;

/// Bytes rewritten per write call.
const WINDOW_BYTES: u64 = 1 << 20;
/// Granularity in bytes at which unreadable ranges are skipped.
const SECTOR_BYTES: u64 = 4096;

/// Rewrites and syncs the readable bytes of `file`, starting at `from`. Blocks the calling thread.
pub(super) fn rewrite_tail(file: &dyn DiskFile, from: u64) -> Result<(), StoreError> {
    let length = file.length()?;
    if from >= length {
        return Ok(());
    }
    for window in split_aligned(from..length, WINDOW_BYTES) {
        if !rewrite_range(file, &window)? {
            // One bad sector must not prevent the rewrite of the other sectors.
            for sector in split_aligned(window, SECTOR_BYTES) {
                rewrite_range(file, &sector)?;
            }
        }
    }
    file.sync()
}

/// Rewrites a range of `file` in place. Returns false if the range cannot be read.
fn rewrite_range(file: &dyn DiskFile, part: &Range<u64>) -> Result<bool, StoreError> {
    let mut bytes = vec![0; usize::try_from(part.end - part.start).unwrap_or_default()];
    let Ok(filled) = file.read_at(part.start, &mut bytes) else { return Ok(false) };
    file.write_at(part.start, &[&bytes[..filled]])?;
    Ok(true)
}

/// Splits `range` at every multiple of `length`.
fn split_aligned(range: Range<u64>, length: u64) -> impl Iterator<Item = Range<u64>> {
    let mut start = range.start;
    std::iter::from_fn(move || {
        let end = (start / length + 1).saturating_mul(length).min(range.end);
        let part = start..end;
        start = end;
        (!part.is_empty()).then_some(part)
    })
}

#[cfg(test)]
mod tests {
    use super::split_aligned;

    #[test]
    fn range_is_split_at_multiples_without_gaps() {
        let cut = |range, length| {
            split_aligned(range, length).map(|part| (part.start, part.end)).collect::<Vec<_>>()
        };

        assert_eq!(cut(3..11, 4), [(3, 4), (4, 8), (8, 11)]);
        assert_eq!(cut(4..8, 4), [(4, 8)]);
        assert_eq!(cut(5..6, 4), [(5, 6)]);
        assert!(cut(8..8, 4).is_empty());
    }
}
