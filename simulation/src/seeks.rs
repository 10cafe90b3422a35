//! The head of a simulated hard disk, which performs one seek at a time.
//!
//! Disk operations are synchronous and cannot wait for simulated time. They therefore record when
//! their seeks end, and the scheduler withholds the result of the blocking work until then.
#![expect(clippy::disallowed_methods, reason = "a disk does not belong to one boot's clock")]

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

use crate::costs;

std::thread_local! {
    /// The end of the last seek of the running blocking work.
    static LAST_SEEK_END: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// The position and the queue of a disk's head.
#[derive(Clone, Copy, Default)]
pub(crate) struct Head {
    pub(crate) seek_time: Duration,
    /// The file and the offset at which the last transfer ended.
    position: Option<(u64, u64)>,
    busy_until: Option<Instant>,
}

impl Head {
    /// Accounts for a read or a write, which needs a seek unless it continues the previous one.
    pub(crate) fn transfer(&mut self, file: u64, offset: u64, length: usize) {
        if self.position != Some((file, offset)) {
            self.seek();
        }
        self.position = Some((file, offset.saturating_add(length as u64)));
    }

    /// Accounts for a seek, which waits for the earlier seeks of this disk and of the running work.
    pub(crate) fn seek(&mut self) {
        costs::count(|cost| cost.disk_seeks += 1);
        self.position = None;
        if !self.seek_time.is_zero() {
            let start = self.busy_until.max(LAST_SEEK_END.get()).max(Some(Instant::now()));
            self.busy_until = start.map(|start| start + self.seek_time);
            LAST_SEEK_END.set(self.busy_until);
        }
    }
}

/// Runs `work`, and returns the end of its last seek on a disk that has a seek time.
pub(crate) fn timed(work: impl FnOnce()) -> Option<Instant> {
    let outer = LAST_SEEK_END.take();
    work();
    LAST_SEEK_END.replace(outer)
}
