//! Deferred wakeups, which let work accumulate for a task without a timer.

use std::pin::pin;
use std::task::{Context, Waker};

use super::bulk_runtime::is_bulk_thread;

/// Wakes a task when this thread runs out of ready tasks, or next checks its sockets.
///
/// After a plain wakeup, Tokio runs the task before all other ready tasks, so a consumer would see
/// each item alone. A thread without a scheduler wakes the task immediately. So does a bulk thread,
/// whose tasks can run for milliseconds.
///
/// Do not call this function from a waker, because Tokio's list of deferred tasks is not reentrant.
pub fn wake_deferred(waker: &Waker) {
    // The first poll of `yield_now` hands the waker to the scheduler.
    let yielding = pin!(tokio::task::yield_now());
    if is_bulk_thread() || yielding.poll(&mut Context::from_waker(waker)).is_ready() {
        waker.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::task::Wake;
    use std::time::Duration;

    use tokio::runtime::Builder;

    use super::*;
    use crate::env::{BulkThreads, Tasks};

    struct Recorder(mpsc::Sender<&'static str>);

    impl Wake for Recorder {
        fn wake(self: Arc<Self>) {
            self.0.send("woken").unwrap();
        }
    }

    /// Returns the order of the wakeup and of the caller's next statement.
    fn order(run: impl FnOnce(Box<dyn FnOnce() + Send>)) -> [&'static str; 2] {
        let (events, recorded) = mpsc::channel();
        run(Box::new(move || {
            wake_deferred(&Waker::from(Arc::new(Recorder(events.clone()))));
            events.send("continued").unwrap();
        }));
        [(); 2].map(|()| recorded.recv_timeout(Duration::from_secs(60)).unwrap())
    }

    #[test]
    fn only_request_threads_defer_a_wakeup() {
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let bulk = BulkThreads::start().unwrap();
        let tasks = bulk.beside(runtime.handle());

        let on_main = order(|work| tasks.spawn("test", Box::pin(async { work() })).detach());
        let on_bulk = order(|work| tasks.spawn_bulk("test", Box::pin(async { work() })).detach());

        assert_eq!(on_main, ["continued", "woken"]);
        assert_eq!(on_bulk, ["woken", "continued"]);
        assert_eq!(order(|work| tasks.run_blocking(work)), ["woken", "continued"]);
        assert_eq!(order(|work| work()), ["woken", "continued"]);
    }
}
