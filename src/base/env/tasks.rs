//! The trait for spawning async and blocking tasks.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use super::disk_wait::DiskWait;

/// Returns whether work on `bytes` bytes counts as bulk: the size exceeds one chunk or is unknown.
#[must_use]
pub fn is_bulk(bytes: Option<u64>) -> bool {
    bytes.is_none_or(|bytes| bytes > 256 << 10)
}

/// Handle that cancels its task at the next await point when dropped, unless `detach` was called.
pub struct TaskHandle {
    abort: Option<Box<dyn FnOnce() + Send + Sync>>,
}

impl TaskHandle {
    /// Creates a handle that calls `abort` to cancel its task.
    pub fn new(abort: impl FnOnce() + Send + Sync + 'static) -> Self {
        Self { abort: Some(Box::new(abort)) }
    }

    /// Lets the task run to completion.
    pub fn detach(mut self) {
        self.abort = None;
    }
}

impl Drop for TaskHandle {
    fn drop(&mut self) {
        if let Some(abort) = self.abort.take() {
            abort();
        }
    }
}

/// Task spawner of a node.
pub trait Tasks: Send + Sync + 'static {
    /// Spawns `task`. Dropping the handle cancels it.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle;

    /// Spawns a task that processes a lot of data. The task runs on the bulk runtime, if there is
    /// one, so that it does not delay other tasks. Its blocking work also runs there. Its child
    /// tasks run there only if they are spawned with this method.
    fn spawn_bulk(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        self.spawn(name, task)
    }

    /// Runs `work`, which may block on disk I/O, outside the async threads. The simulation runs it
    /// inline.
    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>);

    /// Returns the wait for the simulated disks that the latest blocking work uses. Real disks need
    /// none, because they block the work itself.
    fn simulated_io(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Begins the measurement of blocking work that is about to be submitted.
    fn disk_wait(&self) -> DiskWait {
        DiskWait::of_threads()
    }
}

/// Runs `work` outside the async threads and returns its result. Returns `None` if the node is
/// shutting down or `work` panicked.
pub async fn blocking<T: Send + 'static>(
    tasks: &Arc<dyn Tasks>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = oneshot::channel();
    tasks.run_blocking(Box::new(move || {
        // The send fails only if the caller has stopped waiting.
        drop(sender.send(work()));
    }));
    if let Some(io) = tasks.simulated_io() {
        io.await;
    }
    receiver.await.ok()
}
