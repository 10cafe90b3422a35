//! How many files and connections this process may have open.
//!
//! Tables and segments keep up to 512 files open each, and every client takes a descriptor too:
//! the usual soft limit of 1,024 is soon used up. A process may raise it by itself, up to a hard
//! one that is mostly far higher.
//!
//! A client that finds no descriptor comes again. Tables that find none for their next file take no
//! more writes until the node is started again. So clients get only what files never need.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::Semaphore;

/// Files that a cache may keep open: this part of the limit, within these bounds.
const PART_OF_LIMIT: u64 = 8;
const FILES_MIN: u64 = 32;
const FILES_MAX: u64 = 512;

/// Connections with peers get this part of what is beyond the usual limit, up to a bound.
const USUAL_LIMIT: u64 = 1_024;
const PIPES_PART: u64 = 16;
const PIPES_MAX: u64 = 1_024;

/// Raises the soft limit of open files to the hard one, and returns what it is now; `u64::MAX`
/// stands for none. If the system refuses, it is as it was.
pub fn raise_descriptor_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
        if let Err(error) = setrlimit(Resource::Nofile, raised) {
            tracing::warn!(%error, "the limit of open files cannot be raised");
        }
    }
    limit_now()
}

/// Files that the tables, and the segments, each keep open.
pub(super) fn files_each() -> usize {
    narrowed(files_within(limit_now()))
}

/// How many of [those](connections_within) may be with peers: none under the usual limit.
#[must_use]
pub fn pipes_within(limit: u64) -> usize {
    narrowed((limit.saturating_sub(USUAL_LIMIT) / PIPES_PART).min(PIPES_MAX))
}

/// How many connections all ports together may have where so many descriptors are allowed.
///
/// As much again as both caches hold is left for files that are written or were read after they
/// left a cache, for the ports themselves, and for logs.
#[must_use]
pub fn connections_within(limit: u64) -> usize {
    let connections = limit.saturating_sub(files_within(limit).saturating_mul(4));
    narrowed(connections).min(Semaphore::MAX_PERMITS)
}

fn limit_now() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

fn files_within(limit: u64) -> u64 {
    (limit / PART_OF_LIMIT).clamp(FILES_MIN, FILES_MAX)
}

fn narrowed(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::{connections_within, files_within, pipes_within, raise_descriptor_limit};
    use rustix::process::{Resource, getrlimit};
    use tokio::sync::Semaphore;

    #[test]
    fn the_soft_limit_of_open_files_becomes_the_hard_one() {
        let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);

        assert_eq!(raise_descriptor_limit(), hard);
    }

    #[test]
    fn connections_leave_twice_what_the_caches_of_open_files_hold() {
        let cases = [
            (0, 32, 0, 0),
            (256, 32, 0, 128),
            (1_024, 128, 0, 512),
            (4_096, 512, 192, 2_048),
            (65_536, 512, 1_024, 63_488),
        ];
        for (limit, files, pipes, connections) in cases {
            assert_eq!(pipes_within(limit), pipes);
            assert_eq!((files_within(limit), connections_within(limit)), (files, connections));
        }
        assert_eq!(connections_within(u64::MAX), Semaphore::MAX_PERMITS);
    }
}
