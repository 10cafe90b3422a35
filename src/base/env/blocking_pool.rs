//! A front for Tokio's blocking pool that gives work to the thread that became idle last.
//!
//! Tokio wakes the thread that has been idle longest. Under steady load, no thread would then reach
//! its idle timeout, and the threads of the worst disk stall would remain with their stacks and
//! allocator caches.
#![expect(clippy::disallowed_methods, reason = "this file implements env::Tasks")]

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, ThreadId};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::async_threads::allow_blocking;

/// The time for which a thread waits for more work before it returns to Tokio's pool.
const IDLE_TIME: Duration = Duration::from_secs(2);

/// The idle timeout of Tokio's pool. It is short, because that pool retains one thread for each call
/// that it receives within this time.
pub const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(100);

/// The most threads that wait here. The rest of Tokio's pool stays available to `leave_runtime`.
const IDLE_THREADS_MAX: usize = 256;

type Work = Box<dyn FnOnce() + Send>;

/// The waiting threads, oldest first, or `None` once the runtime has stopped. A thread that another
/// thread removes from this list keeps waiting until it receives work or its sender is dropped.
type IdleThreads = Arc<Mutex<Option<VecDeque<(ThreadId, SyncSender<Work>)>>>>;

pub(super) struct BlockingPool {
    runtime: Handle,
    idle: IdleThreads,
}

/// Releases the waiting threads, which would otherwise delay the runtime's shutdown.
struct ReleaseOnDrop(IdleThreads);

impl Drop for ReleaseOnDrop {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

impl BlockingPool {
    pub(super) fn new(runtime: &Handle) -> Self {
        let idle = Arc::new(Mutex::new(Some(VecDeque::new())));
        let release = ReleaseOnDrop(Arc::clone(&idle));
        drop(runtime.spawn(async move {
            let _until_shutdown = release;
            std::future::pending::<()>().await;
        }));
        Self { runtime: runtime.clone(), idle }
    }

    pub(super) fn run(&self, work: Work) {
        let newest = self.idle.lock().as_mut().and_then(VecDeque::pop_back);
        if let Some((_, thread)) = newest {
            return drop(thread.send(work));
        }
        let idle = Arc::clone(&self.idle);
        drop(self.runtime.spawn_blocking(move || {
            allow_blocking(work);
            while let Some(work) = wait_for_work(&idle) {
                allow_blocking(work);
            }
        }));
    }
}

fn wait_for_work(idle: &IdleThreads) -> Option<Work> {
    let (sender, receiver): (_, Receiver<Work>) = sync_channel(1);
    let id = thread::current().id();
    idle.lock().as_mut().filter(|it| it.len() < IDLE_THREADS_MAX)?.push_back((id, sender));
    receiver.recv_timeout(IDLE_TIME).ok().or_else(|| {
        if let Some(threads) = idle.lock().as_mut() {
            threads.retain(|(other, _)| *other != id);
        }
        receiver.recv().ok()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier, mpsc};
    use std::thread;

    use super::BlockingPool;

    #[test]
    fn steady_work_after_a_burst_stays_on_one_thread() {
        const BURST: usize = 8;
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let (pool, stall) = (BlockingPool::new(runtime.handle()), Arc::new(Barrier::new(BURST)));
        let idle = || pool.idle.lock().iter().flatten().map(|it| it.0).collect::<Vec<_>>();
        for stall in std::iter::repeat_n(stall, BURST) {
            pool.run(Box::new(move || _ = stall.wait()));
        }
        while idle().len() < BURST {
            thread::yield_now();
        }

        let newest = idle()[BURST - 1];
        for _ in 0..2 * BURST {
            let (sender, receiver) = mpsc::channel();
            pool.run(Box::new(move || sender.send(thread::current().id()).unwrap()));
            assert_eq!(receiver.recv().unwrap(), newest);
            while !idle().contains(&newest) {
                thread::yield_now();
            }
        }

        drop(runtime);
        assert!(pool.idle.lock().is_none());
    }
}
