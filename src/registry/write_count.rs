//! The count of recent client writes, which tells busy buckets from quiet ones.

use std::sync::atomic::{AtomicU32, Ordering};

/// The number of writes between two surveys that make a bucket busy.
const BUSY_WRITES: u32 = 100;

/// The number of client writes to one bucket that this node has admitted since the last survey.
#[derive(Default)]
pub(super) struct WriteCount(AtomicU32);

impl WriteCount {
    /// Counts one write. The count stops at the threshold, so that the writers of a busy bucket do
    /// not contend for it.
    pub(super) fn increment(&self) {
        if self.0.load(Ordering::Relaxed) < BUSY_WRITES {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Resets the count, and returns whether the bucket was busy.
    pub(super) fn take_is_busy(&self) -> bool {
        self.0.swap(0, Ordering::Relaxed) >= BUSY_WRITES
    }
}
