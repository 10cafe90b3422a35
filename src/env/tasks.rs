//! Starting work, as the tasks seam gives it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

/// Whether work on so many bytes is bulk: if they are more than one chunk, or nobody knows how many.
#[must_use]
pub fn is_bulk(bytes: Option<u64>) -> bool {
    bytes.is_none_or(|bytes| bytes > 256 << 10)
}

/// Ends its task, at its next await, when it is dropped; `detach` lets the task run to its own end.
pub struct TaskHandle {
    abort: Option<Box<dyn FnOnce() + Send + Sync>>,
}

impl TaskHandle {
    /// A handle that ends its task by calling `abort`.
    pub fn new(abort: impl FnOnce() + Send + Sync + 'static) -> Self {
        Self { abort: Some(Box::new(abort)) }
    }

    /// Lets the task run to its own end.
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

/// Where a node's tasks run.
pub trait Tasks: Send + Sync + 'static {
    /// Runs `task` beside the caller. Dropping the handle ends it.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle;

    /// As [`Tasks::spawn`], for a task that works on many bytes: where there are threads for such, others do not queue
    /// behind it. What it spawns is no bulk unless it says so; what it blocks for is.
    fn spawn_bulk(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        self.spawn(name, task)
    }

    /// Runs `work`, which may block on a disk, off the async threads; the simulation runs it in
    /// place.
    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>);
}

/// Runs `work` off the async threads and waits for its value; `None` if the node is stopping
/// or `work` panicked.
pub async fn blocking<T: Send + 'static>(
    tasks: &Arc<dyn Tasks>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = oneshot::channel();
    tasks.run_blocking(Box::new(move || {
        // The caller may have gone away; then nobody wants the value.
        drop(sender.send(work()));
    }));
    receiver.await.ok()
}
