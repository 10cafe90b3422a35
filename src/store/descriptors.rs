//! File descriptor budget. It divides the process's descriptor limit between files and connections.
//!
//! The metadata store and the segment logs each keep many files open, and every client connection
//! uses a descriptor, so the usual soft limit of 1,024 is quickly exhausted. A process may raise
//! its soft limit to the hard limit, which is usually far higher.
//!
//! A client that cannot connect will retry, but a metadata store that cannot open its next file
//! rejects all writes until the node restarts. Clients therefore get only the descriptors that
//! files never need.
//!
//! The nodes of a server share one process, so each gets an equal part of the descriptors for files
//! and of the blocking threads.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_base::env::log;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::Semaphore;

/// Each open-file cache gets the descriptor limit divided by this value, clamped to the bounds
/// below.
const FILE_CACHE_DIVISOR: u64 = 8;
const FILES_MIN: u64 = 32;
/// The same minimum for a node that shares its process. RocksDB raises it to 20 table files, of which
/// it sets aside ten for the files that the reserve also covers.
const SHARED_FILES_MIN: u64 = 16;
/// Reopening a segment costs one system call, so a small cache is sufficient.
const SEGMENT_FILES_MAX: u64 = 512;
/// An open segment has one descriptor for buffered I/O and may have another for direct I/O.
const SEGMENT_DESCRIPTORS: u64 = 2;
/// Reopening an SST file reads and parses its metadata, which costs more than several lookups. All
/// SST files should therefore stay open. This many files hold about 4 TiB of rows.
const TABLE_FILES_MAX: u64 = 65_536;

/// The usual soft limit. Bulk TCP connections to peers may use only a fraction of the descriptors
/// beyond this limit, up to a fixed maximum.
const USUAL_LIMIT: u64 = 1_024;
const PEER_CONNECTIONS_DIVISOR: u64 = 16;
const PEER_CONNECTIONS_MAX: u64 = 1_024;

/// The largest divisor of a node's limits on blocking threads. It leaves one disk enough concurrent
/// reads to fill its queue.
const THREAD_DIVISOR_MAX: u64 = 4;

/// The number of nodes in this process.
static NODES: AtomicU64 = AtomicU64::new(1);

/// Divides the descriptors and the blocking threads of the process among `nodes` nodes. A node keeps
/// the share with which it started, so call this first.
pub fn share_descriptors(nodes: usize) {
    NODES.store(u64::try_from(nodes).unwrap_or(u64::MAX).max(1), Ordering::Relaxed);
}

/// Returns the number of nodes in this process.
pub(super) fn nodes() -> u64 {
    NODES.load(Ordering::Relaxed)
}

/// Returns how many threads a node may use for a kind of read for which a sole node may use `limit`.
/// Each of them stays blocked while the disk hangs.
pub(super) fn thread_share(limit: usize) -> usize {
    limit.div_ceil(saturating_usize(nodes().min(THREAD_DIVISOR_MAX)))
}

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

/// Returns the number of files that the segment logs of one node may keep open.
pub(super) fn segment_files_max() -> usize {
    saturating_usize(segment_files(current_limit(), nodes()))
}

fn segment_files(limit: u64, nodes: u64) -> u64 {
    file_cache_size(limit, nodes, SEGMENT_FILES_MAX * SEGMENT_DESCRIPTORS) / SEGMENT_DESCRIPTORS
}

/// Returns the number of files that the metadata store of one node may keep open.
pub(super) fn table_files_max() -> usize {
    saturating_usize(file_cache_size(current_limit(), nodes(), TABLE_FILES_MAX))
}

/// Returns how many of the [allowed connections](max_connections_for_limit) each node may use for bulk
/// TCP connections to peers. The result is 0 under the usual limit of 1,024.
#[must_use]
pub fn max_peer_connections(limit: u64) -> usize {
    peer_connections(limit, nodes())
}

fn peer_connections(limit: u64, nodes: u64) -> usize {
    let all = limit.saturating_sub(USUAL_LIMIT) / PEER_CONNECTIONS_DIVISOR;
    saturating_usize((all / nodes).min(PEER_CONNECTIONS_MAX))
}

/// Returns the total number of connections that the process may have under a descriptor limit of
/// `limit`.
///
/// The result excludes a reserve of twice the combined size of the open-file caches of all nodes.
/// The extra descriptors cover files that are being written, files that are still being read after
/// eviction from a cache, listening sockets and logs.
#[must_use]
pub fn max_connections_for_limit(limit: u64) -> usize {
    connections(limit, nodes())
}

fn connections(limit: u64, nodes: u64) -> usize {
    let cache = |maximum| file_cache_size(limit, nodes, maximum);
    let files = cache(SEGMENT_FILES_MAX) + cache(TABLE_FILES_MAX);
    let connections = limit.saturating_sub(nodes.saturating_mul(2 * files));
    saturating_usize(connections).min(Semaphore::MAX_PERMITS)
}

fn current_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

fn file_cache_size(limit: u64, nodes: u64, maximum: u64) -> u64 {
    let minimum = if nodes == 1 { FILES_MIN } else { SHARED_FILES_MIN };
    (limit / FILE_CACHE_DIVISOR / nodes).clamp(minimum, maximum)
}

fn saturating_usize(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::{
        SEGMENT_FILES_MAX, TABLE_FILES_MAX, connections, file_cache_size,
        max_connections_for_limit, max_peer_connections, peer_connections, raise_descriptor_limit,
        segment_files,
    };
    use rustix::process::{Resource, getrlimit};
    use tokio::sync::Semaphore;

    #[test]
    fn soft_open_file_limit_is_raised_to_the_hard_limit() {
        let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);

        assert_eq!(raise_descriptor_limit(), hard);
    }

    #[test]
    fn open_segments_fit_into_their_share_with_two_descriptors_each() {
        let cases =
            [(1_024, 1, 64), (1_024, 4, 16), (1_024, 12, 8), (8_192, 1, 512), (1 << 20, 4, 512)];

        for (limit, nodes, files) in cases {
            assert_eq!(segment_files(limit, nodes), files, "{nodes} nodes, limit {limit}");
        }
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
                [SEGMENT_FILES_MAX, TABLE_FILES_MAX].map(|max| file_cache_size(limit, 1, max));

            assert_eq!(max_peer_connections(limit), peer_connections);
            assert_eq!((caches, max_connections_for_limit(limit)), (files, connections));
        }
        assert_eq!(max_connections_for_limit(u64::MAX), Semaphore::MAX_PERMITS);
    }

    #[test]
    fn nodes_of_one_process_divide_its_limit() {
        let cases = [
            (1_024, 12, [16, 16], 0, 256),
            (1_024, 16, [16, 16], 0, 0),
            (4_096, 12, [42, 42], 16, 2_080),
            (65_536, 12, [512, 682], 336, 36_880),
            (1_048_576, 48, [512, 2_730], 1_024, 737_344),
        ];
        for (limit, nodes, files, with_peers, total) in cases {
            let caches =
                [SEGMENT_FILES_MAX, TABLE_FILES_MAX].map(|max| file_cache_size(limit, nodes, max));

            assert_eq!(peer_connections(limit, nodes), with_peers);
            assert_eq!((caches, connections(limit, nodes)), (files, total));
        }
    }
}
