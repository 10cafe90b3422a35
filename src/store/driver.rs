//! The background task that drives a queued writer. Whenever the writer has work, the task drains
//! its queue on a blocking thread, one run at a time.

use std::sync::{Arc, OnceLock};

use tokio::sync::Notify;

use quorate_base::env::{Activity, TaskHandle, Tasks, blocking};

/// A reference to the node's activity, which is connected after the store has been opened.
#[derive(Clone, Default)]
pub(super) struct ActivityLink(Arc<OnceLock<Arc<Activity>>>);

impl ActivityLink {
    /// Connects this link and its clones. Only the first call has an effect.
    pub(super) fn connect(&self, activity: &Arc<Activity>) {
        self.0.get_or_init(|| Arc::clone(activity));
    }

    pub(super) fn note(&self) {
        if let Some(activity) = self.0.get() {
            activity.note();
        }
    }
}

/// A writer that drains its own queue.
pub(super) trait QueuedWriter: Send + Sync + 'static {
    /// Returns the signal that is notified when the queue becomes non-empty.
    fn wake(&self) -> Arc<Notify>;

    /// Processes queued requests, and may block on disk I/O. A writer that leaves requests in its
    /// queue must notify its signal again.
    fn run(&self);

    /// Completes a run on the async task. Waking callers from here crosses threads once per run,
    /// whereas the blocking thread would wake an async thread for each caller.
    fn after_run(&self) {}

    /// Rejects all queued and future requests. Called when the node is stopping or a run has
    /// panicked.
    fn reject_all(&self);
}

/// Starts the task, which ends when the returned handle is dropped. The task holds a strong
/// reference to the writer only during a run, so an idle task does not keep the writer's
/// directories locked.
pub(super) fn start<B: QueuedWriter>(
    name: &'static str,
    writer: &Arc<B>,
    tasks: Arc<dyn Tasks>,
) -> TaskHandle {
    let runner = Arc::clone(&tasks);
    let wake = writer.wake();
    let writer = Arc::downgrade(writer);
    tasks.spawn(
        name,
        Box::pin(async move {
            loop {
                wake.notified().await;
                let Some(active_writer) = writer.upgrade() else { return };
                let finished = blocking(&runner, move || active_writer.run()).await;
                let Some(writer) = writer.upgrade() else { return };
                match finished {
                    Some(()) => writer.after_run(),
                    None => return writer.reject_all(),
                }
            }
        }),
    )
}
