//! File descriptor budget. It divides the process's descriptor limit between files and connections.
//!
//! The metadata store and the segment logs each keep up to 512 files open, and every client
//! connection uses a descriptor, so the usual soft limit of 1,024 is quickly exhausted. A process
//! may raise its soft limit to the hard limit, which is usually far higher.
//!
//! A client that cannot connect will retry, but a metadata store that cannot open its next file
//! rejects all writes until the node restarts. Clients therefore get only the descriptors that
//! files never need.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::Semaphore;

/// Each open-file cache gets the descriptor limit divided by this value, clamped to the bounds
/// below.
const FILE_CACHE_DIVISOR: u64 = 8;
const FILES_MIN: u64 = 32;
const FILES_MAX: u64 = 512;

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
            tracing::warn!(%error, "failed to raise the open file limit");
        }
    }
    current_limit()
}

/// Returns the number of files that the metadata store and the segment logs may each keep open.
pub(super) fn file_cache_size() -> usize {
    saturating_usize(file_cache_size_for_limit(current_limit()))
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
    let connections = limit.saturating_sub(file_cache_size_for_limit(limit).saturating_mul(4));
    saturating_usize(connections).min(Semaphore::MAX_PERMITS)
}

fn current_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

fn file_cache_size_for_limit(limit: u64) -> u64 {
    (limit / FILE_CACHE_DIVISOR).clamp(FILES_MIN, FILES_MAX)
}

fn saturating_usize(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::{
        file_cache_size_for_limit, max_connections_for_limit, max_peer_connections,
        raise_descriptor_limit,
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
            (0, 32, 0, 0),
            (256, 32, 0, 128),
            (1_024, 128, 0, 512),
            (4_096, 512, 192, 2_048),
            (65_536, 512, 1_024, 63_488),
        ];
        for (limit, files, peer_connections, connections) in cases {
            assert_eq!(max_peer_connections(limit), peer_connections);
            assert_eq!(
                (file_cache_size_for_limit(limit), max_connections_for_limit(limit)),
                (files, connections)
            );
        }
        assert_eq!(max_connections_for_limit(u64::MAX), Semaphore::MAX_PERMITS);
    }
}
