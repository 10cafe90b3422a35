//! Segment and write buffer sizes, scaled down for small disks.
//!
//! Compaction frees a segment only after it has copied the segment's live data, and RocksDB writes
//! new files before it deletes old ones. Both need headroom that client writes must not use: two
//! segments plus twice the write buffers. On a small disk, the default sizes would make the
//! headroom larger than the space for objects, and without the headroom no space could ever be
//! freed. A segment is therefore limited to 1/64 of the disk, and the write buffers to 1/32. The
//! headroom is then less than 10% of any disk of at least 128 MiB:
//!
//! | disk | segment | initial write buffers | headroom |
//! |---|---|---|---|
//! | 256 MiB | 4 MiB | 8 MiB | 24 MiB |
//! | 1 GiB | 16 MiB | 32 MiB | 96 MiB |
//! | 10 GiB | 160 MiB | 32 MiB | 384 MiB |
//! | 10 TiB | 256 MiB | 32 MiB | 576 MiB |

use crate::config::Config;
use quorate_base::types::ByteCount;
use quorate_catalog::STREAMED_BODY_KIB;

/// A segment is limited to `disk size / SEGMENT_DIVISOR`, but the limit is at least
/// [`SEGMENT_MIN`].
const SEGMENT_DIVISOR: u64 = 64;
const SEGMENT_MIN: ByteCount = ByteCount::mib(1);

/// The write buffers are limited to `disk size / BUFFERS_DIVISOR`, but the limit is at least
/// [`BUFFERS_MIN`].
const BUFFERS_DIVISOR: u64 = 32;
const BUFFERS_MIN: ByteCount = ByteCount::mib(4);

/// Returns the segment size for a disk of `total` bytes.
pub(crate) fn segment_size(configured: ByteCount, total: u64) -> ByteCount {
    fit_to_disk(configured, total / SEGMENT_DIVISOR, SEGMENT_MIN)
}

/// Returns the initial size of the RocksDB write buffers for a disk of `total` bytes.
pub(crate) fn write_buffers(configured: ByteCount, total: u64) -> ByteCount {
    fit_to_disk(configured, total / BUFFERS_DIVISOR, BUFFERS_MIN)
}

fn fit_to_disk(configured: ByteCount, limit: u64, minimum: ByteCount) -> ByteCount {
    match limit {
        // The file system does not report its size.
        0 => configured,
        _ => configured.min(ByteCount(limit).max(minimum)),
    }
}

/// Returns the number of streamed uploads that fit into `limits.body_bytes`.
pub(crate) fn max_concurrent_bodies(config: &Config) -> usize {
    (config.limits.body_bytes.as_usize() / (STREAMED_BODY_KIB << 10)).max(1)
}

/// Returns the memory of `bodies` streamed uploads.
pub(crate) const fn body_memory(bodies: usize) -> ByteCount {
    ByteCount((bodies as u64).saturating_mul((STREAMED_BODY_KIB as u64) << 10))
}

#[cfg(test)]
mod tests {
    use super::{segment_size, write_buffers};
    use quorate_base::types::ByteCount;

    #[test]
    fn headroom_stays_below_a_tenth_of_the_disk() {
        let defaults = (ByteCount::mib(256), ByteCount::mib(32));
        let cases = [(256, 4, 8), (1 << 10, 16, 32), (10 << 10, 160, 32), (10 << 20, 256, 32)];
        for (disk, segment, buffers) in cases {
            let total = ByteCount::mib(disk).0;
            let sizes = (segment_size(defaults.0, total), write_buffers(defaults.1, total));

            assert_eq!(sizes, (ByteCount::mib(segment), ByteCount::mib(buffers)));
            assert!(2 * (sizes.0.0 + sizes.1.0) < total / 10);
        }
    }

    #[test]
    fn configured_sizes_apply_if_small_or_if_the_disk_size_is_unknown() {
        let tiny = ByteCount::kib(8);

        assert_eq!(segment_size(tiny, 1 << 20), tiny);
        assert_eq!(segment_size(ByteCount::mib(256), 1 << 20), ByteCount::mib(1));
        assert_eq!(segment_size(ByteCount::mib(256), 0), ByteCount::mib(256));
        assert_eq!(write_buffers(ByteCount::mib(32), 1 << 20), ByteCount::mib(4));
    }
}
