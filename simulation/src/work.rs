//! Counts what the nodes of this thread's world ask of their disks and of the network. The same seed gives the same
//! counts on every machine, so a test can hold them, which it could not do with times.

use std::cell::Cell;

/// What was done, by all nodes together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// Rows that were looked up, or passed by a scan.
    pub rows_read: u64,
    /// Rows that were put, deleted or added to.
    pub rows_written: u64,
    /// Of the tables' log, and of segments.
    pub syncs: u64,
    /// Requests, answers and pieces of streams between nodes; not gossip.
    pub messages: u64,
    /// Their bytes.
    pub bytes_sent: u64,
}

std::thread_local! {
    static DONE: Cell<Work> = Cell::default();
}

/// Notes that something was done.
pub(crate) fn count(add: impl FnOnce(&mut Work)) {
    let mut done = DONE.get();
    add(&mut done);
    DONE.set(done);
}

/// What was done since the last call.
#[must_use]
pub fn take() -> Work {
    DONE.take()
}
