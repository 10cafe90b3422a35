//! Counters for the disk and network operations of the simulation on this thread. A seed produces
//! the same counts on every machine, so tests can assert on the counts. Timings would differ
//! between machines.

use std::cell::Cell;

/// Operation counts, summed over all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IoCounters {
    /// The number of rows read by lookups and scans.
    pub rows_read: u64,
    /// The number of rows put, deleted or incremented.
    pub rows_written: u64,
    /// The number of syncs of the metadata log and of files.
    pub syncs: u64,
    /// The number of requests, responses and stream frames between nodes, excluding gossip.
    pub messages: u64,
    /// The total size of those messages, in bytes.
    pub bytes_sent: u64,
}

std::thread_local! {
    static COUNTERS: Cell<IoCounters> = Cell::default();
}

/// Updates the counters.
pub(crate) fn count(add: impl FnOnce(&mut IoCounters)) {
    let mut counters = COUNTERS.get();
    add(&mut counters);
    COUNTERS.set(counters);
}

/// Returns the counters and resets them to zero.
#[must_use]
pub fn take() -> IoCounters {
    COUNTERS.take()
}
