//! The signal that something has happened on a node, for which idle background workers wait.
//!
//! Whatever can create work for a worker, apart from the passage of time, must call
//! [`Activity::note`] after its effect has become visible.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

/// A counter of the events of one node, such as commits, client requests and changes in gossip.
#[derive(Debug, Default)]
pub struct Activity {
    count: AtomicU64,
    /// The number of events that show that the cluster has clients.
    requests: AtomicU64,
    /// Whether a task may be waiting. It keeps the lock of `waiters` off the path of a busy node.
    is_awaited: AtomicBool,
    waiters: Notify,
}

/// A request of a client in progress, whose end is an event.
#[must_use]
pub struct RunningRequest<'a>(&'a Activity);

impl Drop for RunningRequest<'_> {
    fn drop(&mut self) {
        self.0.note();
    }
}

impl Activity {
    /// Records the start of a client's request now, and its end when the result is dropped.
    pub fn request(&self) -> RunningRequest<'_> {
        self.note_request();
        RunningRequest(self)
    }

    /// Records an event, and wakes the tasks that wait for one.
    pub fn note(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        if self.is_awaited.load(Ordering::SeqCst) && self.is_awaited.swap(false, Ordering::SeqCst) {
            self.waiters.notify_waiters();
        }
    }

    /// Records an event that shows that the cluster has clients.
    pub fn note_request(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.note();
    }

    /// Returns the number of events that showed that the cluster has clients.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Returns the number of events so far.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// Waits until there have been more than `count` events.
    pub async fn exceeds(&self, count: u64) {
        while self.count() <= count {
            // The future receives every `notify_waiters` from its creation on.
            let noted = pin!(self.waiters.notified());
            self.is_awaited.store(true, Ordering::SeqCst);
            if self.count() <= count {
                noted.await;
            }
        }
    }
}
