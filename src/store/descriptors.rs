//! File descriptor budget. It divides the process's descriptor limit between files and connections.
//!
//! The metadata store and the segment logs each keep many files open, and every client connection
//! uses a descriptor, so the usual soft limit of 1,024 is quickly exhausted. A process may raise
//! its soft limit to the hard limit, which is usually far higher.
//!
//! A client that cannot connect will retry, but a metadata store that cannot open its next file
//! rejects all writes until the node restarts. Clients therefore get only the descriptors that
//! files never need.

use quorate_base::env::log;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::Semaphore;

/// Each open-file cache gets the descriptor limit divided by this value, clamped to the bounds
/// below.
const FILE_CACHE_DIVISOR: u64 = 8;
const FILES_MIN: u64 = 32;
/// Reopening a segment costs one system call, so a small cache is sufficient.
const SEGMENT_FILES_MAX: u64 = 512;
/// Reopening an SST file reads and parses its metadata, which costs more than several lookups. All
/// SST files should therefore stay open. This many files hold about 4 TiB of rows.
const TABLE_FILES_MAX: u64 = 65_536;

/// The usual soft limit. Bulk TCP connections to peers may use only a fraction of the descriptors
/// beyond this limit, up to a fixed maximum.
const USUAL_LIMIT: u64 = 1_024;
const PEER_CONNECTIONS_DIVISOR: u64 = 16;
const PEER_CONNECTIONS_MAX: u64 = 1_024;

/// Raises the soft limit on open files to the hard limit and returns the resulting limit
/// (`u64::MAX` means unlimited). The limit is unchanged if the system call fails.
pub fn raise_descriptor_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
        if let Err(error) = setrlimit(Resource::Nofile, raised) {
            log::warn!(%error, "failed to raise the open file limit");
        }
    }
    current_limit()
}

/// Returns the number of files that the segment logs may keep open.
pub(super) fn segment_files_max() -> usize {
    saturating_usize(file_cache_size(current_limit(), SEGMENT_FILES_MAX))
}

/// Returns the number of files that the metadata store may keep open.
pub(super) fn table_files_max() -> usize {
    saturating_usize(file_cache_size(current_limit(), TABLE_FILES_MAX))
}

/// Returns how many of the [allowed connections](max_connections_for_limit) may be bulk TCP
/// connections to peers. The result is 0 under the usual limit of 1,024.
#[must_use]
pub fn max_peer_connections(limit: u64) -> usize {
    saturating_usize(
        (limit.saturating_sub(USUAL_LIMIT) / PEER_CONNECTIONS_DIVISOR).min(PEER_CONNECTIONS_MAX),
    )
}

/// Returns the total number of connections that all listeners may have under a descriptor limit of
/// `limit`.
///
/// The result excludes a reserve of twice the combined size of the two open-file caches. The extra
/// descriptors cover files that are being written, files that are still being read after eviction
/// from a cache, listening sockets and logs.
#[must_use]
pub fn max_connections_for_limit(limit: u64) -> usize {
    let files = file_cache_size(limit, SEGMENT_FILES_MAX) + file_cache_size(limit, TABLE_FILES_MAX);
    let connections = limit.saturating_sub(2 * files);
    saturating_usize(connections).min(Semaphore::MAX_PERMITS)
}

fn current_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

fn file_cache_size(limit: u64, maximum: u64) -> u64 {
    (limit / FILE_CACHE_DIVISOR).clamp(FILES_MIN, maximum)
}

fn saturating_usize(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::{
        SEGMENT_FILES_MAX, TABLE_FILES_MAX, file_cache_size, max_connections_for_limit,
        max_peer_connections, raise_descriptor_limit,
    };
    use rustix::process::{Resource, getrlimit};
    use tokio::sync::Semaphore;

    #[test]
    fn soft_open_file_limit_is_raised_to_the_hard_limit() {
        let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);

        assert_eq!(raise_descriptor_limit(), hard);
    }

    #[test]
    fn connection_limit_reserves_twice_the_file_caches() {
        let cases = [
            (0, [32, 32], 0, 0),
            (256, [32, 32], 0, 128),
            (1_024, [128, 128], 0, 512),
            (4_096, [512, 512], 192, 2_048),
            (65_536, [512, 8_192], 1_024, 48_128),
            (1_048_576, [512, 65_536], 1_024, 916_480),
        ];
        for (limit, files, peer_connections, connections) in cases {
            let caches =
                [SEGMENT_FILES_MAX, TABLE_FILES_MAX].map(|max| file_cache_size(limit, max));

            assert_eq!(max_peer_connections(limit), peer_connections);
            assert_eq!((caches, max_connections_for_limit(limit)), (files, connections));
        }
        assert_eq!(max_connections_for_limit(u64::MAX), Semaphore::MAX_PERMITS);
    }
}
