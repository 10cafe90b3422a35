//! Separate runtime for CPU-heavy bulk work, so that small requests do not queue behind it.
//!
//! A task that hashes, encrypts or copies chunks can occupy its thread for milliseconds, and dozens
//! of such tasks may be queued. This runtime gives them their own queue, on threads with a lower OS
//! priority.
//!
//! The bulk threads only poll tasks. Sockets and timers stay registered with the main runtime, so a
//! task on either runtime can wait on them.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;

use futures_util::future::BoxFuture;
use rustix::process::{getpriority_process, setpriority_process};
use tokio::runtime::{Builder, Handle, Runtime};

use super::real::TokioTasks;
use super::tasks::{TaskHandle, Tasks};

/// Increment for the nice value of the bulk threads (sched(7)). A bulk thread that competes with a
/// busy normal thread still gets a tenth of a core.
const NICE_INCREMENT: i32 = 10;

thread_local! {
    static IS_BULK_THREAD: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn is_bulk_thread() -> bool {
    IS_BULK_THREAD.get()
}

/// The bulk runtime, with one thread per core. Dropping it cancels its tasks. Drop it before the
/// main runtime, and outside of any async context.
pub struct BulkThreads(Runtime);

impl BulkThreads {
    /// Starts the threads.
    ///
    /// # Errors
    /// Returns an error if the operating system cannot create the runtime.
    pub fn start() -> io::Result<Self> {
        // On Linux, the nice value is per thread and is inherited from the creating thread.
        let nice = getpriority_process(None).unwrap_or_default() + NICE_INCREMENT;
        let begin = move || {
            IS_BULK_THREAD.set(true);
            // If the priority cannot be lowered, bulk tasks still benefit from a separate queue.
            let _lowered = setpriority_process(None, nice);
        };
        Builder::new_multi_thread().thread_name("bulk").on_thread_start(begin).build().map(Self)
    }

    /// Returns a spawner that runs bulk tasks on this runtime and all other tasks on `main`.
    #[must_use]
    pub fn beside(&self, main: &Handle) -> impl Tasks + use<> {
        let on = |runtime: &Handle| TokioTasks { runtime: runtime.clone() };
        DualRuntimeTasks { main: on(main), bulk: on(self.0.handle()) }
    }
}

struct DualRuntimeTasks {
    main: TokioTasks,
    bulk: TokioTasks,
}

impl Tasks for DualRuntimeTasks {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        self.main.spawn(name, task)
    }

    fn spawn_bulk(&self, name: &'static str, mut task: BoxFuture<'static, ()>) -> TaskHandle {
        let main = self.main.runtime.clone();
        let task = poll_fn(move |context| {
            let _sockets_and_timers = main.enter();
            task.as_mut().poll(context)
        });
        self.bulk.spawn(name, Box::pin(task))
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        // A thread created by a bulk thread inherits its low priority and cannot raise it. Such a
        // thread must not join the blocking pool that commits rows.
        let pool = if IS_BULK_THREAD.get() { &self.bulk } else { &self.main };
        pool.run_blocking(work);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;
    use crate::env::{Clock, OsClock, blocking};

    fn nice() -> i32 {
        getpriority_process(None).unwrap()
    }

    fn with_tasks(test: impl AsyncFnOnce(Arc<dyn Tasks>)) {
        let main = Builder::new_current_thread().enable_all().build().unwrap();
        let bulk = BulkThreads::start().unwrap();
        main.block_on(test(Arc::new(bulk.beside(main.handle()))));
    }

    #[test]
    fn bulk_tasks_have_timers_and_low_priority() {
        with_tasks(async |tasks| {
            let (sender, receiver) = oneshot::channel();
            let inner = Arc::clone(&tasks);
            let work = async move {
                OsClock::new().sleep(Duration::from_millis(1)).await;
                sender.send([nice(), blocking(&inner, nice).await.unwrap()]).unwrap();
            };

            let _task = tasks.spawn_bulk("bulk", Box::pin(work));

            assert_eq!(receiver.await.unwrap(), [(nice() + NICE_INCREMENT).min(19); 2]);
            assert_eq!(blocking(&tasks, nice).await, Some(nice()));
        });
    }

    #[test]
    fn main_tasks_run_while_bulk_thread_is_blocked() {
        with_tasks(async |tasks| {
            let ((begin, begun), (release, held)) = (oneshot::channel(), mpsc::channel());
            let (end, ended) = oneshot::channel();
            let bulk = async move {
                begin.send(()).unwrap();
                end.send(held.recv_timeout(Duration::from_secs(20))).unwrap();
            };
            let small = async move {
                begun.await.unwrap();
                release.send(()).unwrap();
            };

            let _tasks =
                [tasks.spawn_bulk("bulk", Box::pin(bulk)), tasks.spawn("small", Box::pin(small))];

            assert_eq!(ended.await.unwrap(), Ok(()));
        });
    }
}
