//! Separate runtime for CPU-heavy bulk work, so that small requests do not queue behind it.
//!
//! A task that hashes, encrypts or copies chunks can occupy its thread for milliseconds, and dozens
//! of such tasks may be queued. This runtime gives them their own queue, on threads with a lower OS
//! priority.
//!
//! The bulk threads only poll tasks. Sockets and timers stay registered with the main runtime, so
//! work can move between the runtimes together with the resources that it waits on.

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
const NICER_BY: i32 = 10;

thread_local! {
    static IS_BULK_THREAD: Cell<bool> = const { Cell::new(false) };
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
        let nice = getpriority_process(None).unwrap_or_default() + NICER_BY;
        let begin = move || {
            IS_BULK_THREAD.set(true);
            // If the priority cannot be lowered, bulk tasks still benefit from a separate queue.
            let _lowered = setpriority_process(None, nice);
        };
        Builder::new_multi_thread().thread_name("bulk").on_thread_start(begin).build().map(Self)
    }

    /// Returns a spawner that runs bulk tasks on this runtime and all other tasks on `others`.
    #[must_use]
    pub fn beside(&self, others: &Handle) -> impl Tasks + use<> {
        let on = |runtime: &Handle| TokioTasks { runtime: runtime.clone() };
        Sorted { others: on(others), bulk: on(self.0.handle()) }
    }
}

struct Sorted {
    others: TokioTasks,
    bulk: TokioTasks,
}

impl Tasks for Sorted {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        self.others.spawn(name, task)
    }

    fn spawn_bulk(&self, name: &'static str, mut task: BoxFuture<'static, ()>) -> TaskHandle {
        let others = self.others.runtime.clone();
        let task = poll_fn(move |context| {
            let _sockets_and_timers = others.enter();
            task.as_mut().poll(context)
        });
        self.bulk.spawn(name, Box::pin(task))
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        // A thread created by a bulk thread inherits its low priority and cannot raise it. Such a
        // thread must not join the blocking pool that commits rows.
        let pool = if IS_BULK_THREAD.get() { &self.bulk } else { &self.others };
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
        let others = Builder::new_current_thread().enable_all().build().unwrap();
        let bulk = BulkThreads::start().unwrap();
        others.block_on(test(Arc::new(bulk.beside(others.handle()))));
    }

    #[test]
    fn bulk_has_timers_and_gives_way_as_does_what_it_blocks_for() {
        with_tasks(async |tasks| {
            let (tell, told) = oneshot::channel();
            let inner = Arc::clone(&tasks);
            let work = async move {
                OsClock::new().sleep(Duration::from_millis(1)).await;
                tell.send([nice(), blocking(&inner, nice).await.unwrap()]).unwrap();
            };

            let _task = tasks.spawn_bulk("bulk", Box::pin(work));

            assert_eq!(told.await.unwrap(), [(nice() + NICER_BY).min(19); 2]);
            assert_eq!(blocking(&tasks, nice).await, Some(nice()));
        });
    }

    #[test]
    fn other_tasks_run_while_bulk_keeps_its_thread() {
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
