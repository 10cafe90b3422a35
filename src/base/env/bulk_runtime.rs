//! Separate runtime for CPU-heavy bulk work, so that small requests do not queue behind it.
//!
//! A task that hashes, encrypts or copies chunks can occupy its thread for milliseconds, and dozens
//! of such tasks may be queued. This runtime gives them their own queue, on threads with a lower OS
//! priority.
//!
//! Timers and new sockets are registered with the main runtime, so a task on either runtime can wait
//! on them. Each event on such a socket wakes a main thread, which preempts a bulk thread only to
//! pass the event on. A large transfer therefore moves its socket with [`SocketPoller`].

use std::cell::OnceCell;
use std::future::poll_fn;
use std::io;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rustix::process::{getpriority_process, setpriority_process};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle, Runtime};

use super::async_threads::{BLOCKING_THREADS_MAX, mark_async_thread};
use super::blocking_pool::{BlockingPool, THREAD_KEEP_ALIVE};
use super::clock::Clock as _;
use super::real::{OsClock, TokioTasks};
use super::tasks::{TaskHandle, Tasks};
use crate::types::PooledBuffer;

/// Increment for the nice value of the bulk threads (sched(7)). A bulk thread that competes with a
/// busy normal thread still gets a tenth of a core.
const NICE_INCREMENT: i32 = 10;

/// Number of tasks that a busy bulk thread polls between two checks of the sockets. Tokio's default
/// of 61 assumes much shorter tasks.
const EVENT_INTERVAL: u32 = 8;

/// The time for which a pooled buffer must stay unused before its memory returns to the system.
const BUFFER_IDLE_TIME: Duration = Duration::from_secs(3);

thread_local! {
    /// The bulk runtime that this thread belongs to, if any.
    static BULK_RUNTIME: OnceCell<Handle> = const { OnceCell::new() };
}

/// Returns whether the calling thread belongs to a bulk runtime.
#[must_use]
pub fn is_bulk_thread() -> bool {
    BULK_RUNTIME.try_with(|runtime| runtime.get().is_some()).unwrap_or(false)
}

/// Runs `work` with the calling thread's own runtime as the current one. A bulk task otherwise sees
/// the main runtime, and would take threads from its pool.
pub(super) fn in_own_runtime<T>(work: impl FnOnce() -> T) -> T {
    BULK_RUNTIME.with(|runtime| {
        let _entered = runtime.get().map(Handle::enter);
        work()
    })
}

/// The runtime whose threads wait for the events of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SocketPoller {
    /// The main runtime, which polls every new socket.
    Main,
    /// The bulk runtime.
    Bulk,
}

impl SocketPoller {
    /// Returns the runtime of the calling thread.
    #[must_use]
    pub fn current() -> Self {
        if is_bulk_thread() { Self::Bulk } else { Self::Main }
    }

    /// Moves `socket`, which `self` polls, to the runtime of the calling task, and updates `self`.
    /// A task that was waiting for the socket must poll it again.
    ///
    /// # Errors
    /// Returns an error, and closes the socket, if the kernel rejects the registration or the
    /// runtime is stopping.
    pub fn move_here(&mut self, socket: TcpStream) -> io::Result<TcpStream> {
        if *self == Self::current() {
            return Ok(socket);
        }
        *self = Self::current();
        in_own_runtime(|| TcpStream::from_std(socket.into_std()?))
    }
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
            mark_async_thread();
            BULK_RUNTIME.with(|runtime| drop(runtime.set(Handle::current())));
            // If the priority cannot be lowered, bulk tasks still benefit from a separate queue.
            let _lowered = setpriority_process(None, nice);
        };
        Builder::new_multi_thread()
            .thread_name("bulk")
            .enable_io()
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_keep_alive(THREAD_KEEP_ALIVE)
            .event_interval(EVENT_INTERVAL)
            .on_thread_start(begin)
            .build()
            .map(Self)
    }

    /// Cancels the tasks, and waits at most `timeout` for threads that a disk blocks.
    pub fn stop(self, timeout: Duration) {
        self.0.shutdown_timeout(timeout);
    }

    /// Returns a spawner that runs bulk tasks on this runtime and all other tasks on `main`. Also
    /// starts the task on `main` that releases the idle buffers of bulk work.
    #[must_use]
    pub fn beside(&self, main: &Handle) -> impl Tasks + use<> {
        let on = |runtime: &Handle| TokioTasks { runtime: runtime.clone() };
        on(main).spawn("buffer release", Box::pin(release_idle_buffers())).detach();
        DualRuntimeTasks {
            main: on(main),
            bulk: on(self.0.handle()),
            main_pool: BlockingPool::new(main),
            bulk_pool: BlockingPool::new(self.0.handle()),
        }
    }
}

/// Shrinks the buffer pool. The task has no timer while the pool is empty.
async fn release_idle_buffers() {
    loop {
        poll_fn(PooledBuffer::poll_idle).await;
        PooledBuffer::release_unused();
        OsClock::new().sleep(BUFFER_IDLE_TIME).await;
    }
}

struct DualRuntimeTasks {
    main: TokioTasks,
    bulk: TokioTasks,
    main_pool: BlockingPool,
    bulk_pool: BlockingPool,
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
        let pool = if is_bulk_thread() { &self.bulk_pool } else { &self.main_pool };
        pool.run(work);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use tokio::sync::oneshot;

    use super::*;
    use crate::env::blocking;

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

    #[test]
    fn moved_socket_depends_only_on_its_new_runtime() {
        use std::io::Write as _;
        use tokio::io::AsyncReadExt as _;

        let main = Builder::new_current_thread().enable_all().build().unwrap();
        let bulk = BulkThreads::start().unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = main.block_on(TcpStream::connect(listener.local_addr().unwrap())).unwrap();
        listener.accept().unwrap().0.write_all(&[1, 2]).unwrap();
        let (sender, receiver) = mpsc::channel();

        // The main runtime does not run during this task.
        let read = async move {
            let mut poller = SocketPoller::Main;
            let mut socket = poller.move_here(socket).unwrap();
            let first = socket.read_u8().await.unwrap();
            sender.send((first, poller, socket)).unwrap();
        };
        bulk.beside(main.handle()).spawn_bulk("read", Box::pin(read)).detach();
        let (first, mut poller, socket) = receiver.recv_timeout(Duration::from_secs(60)).unwrap();
        assert_eq!((first, poller), (1, SocketPoller::Bulk));

        let mut socket = main.block_on(async { poller.move_here(socket) }).unwrap();
        drop(bulk);
        assert_eq!((main.block_on(socket.read_u8()).unwrap(), poller), (2, SocketPoller::Main));
    }
}
