//! The tasks of one node in a process that runs several, which can be cancelled together.
//!
//! # Invariants
//! 1. Every task and all blocking work of a scope runs, and is dropped, in the scope's [`NodeSlot`].
//! 2. After [`TaskScope::cancel`], no task of the scope starts or continues, and no blocking work
//!    starts. Blocking work that has started cannot be interrupted.
//! 3. A panic ends one task and is reported to the owner of the scope. It reaches no other scope.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::disk_wait::DiskWait;
use super::node_slot::NodeSlot;
use super::tasks::{TaskHandle, Tasks};

/// The handles of the running tasks. An index stays reserved until its task has been dropped.
#[derive(Default)]
struct Handles {
    entries: Vec<Entry>,
    free: Vec<usize>,
}

#[derive(Default)]
struct Entry {
    /// The number of tasks that have left this entry, which tells its users apart.
    generation: u64,
    handle: Option<TaskHandle>,
}

#[derive(Clone, Copy)]
struct TaskKey {
    index: usize,
    generation: u64,
}

impl Handles {
    fn reserve(&mut self) -> TaskKey {
        let index = self.free.pop().unwrap_or_else(|| {
            self.entries.push(Entry::default());
            self.entries.len() - 1
        });
        TaskKey { index, generation: self.entries[index].generation }
    }

    /// Returns the entry of a task that has not been dropped.
    fn entry(&mut self, key: TaskKey) -> Option<&mut Entry> {
        self.entries.get_mut(key.index).filter(|entry| entry.generation == key.generation)
    }

    fn release(&mut self, key: TaskKey) -> Option<TaskHandle> {
        let entry = self.entry(key)?;
        entry.generation += 1;
        let handle = entry.handle.take();
        self.free.push(key.index);
        handle
    }
}

struct Shared {
    slot: NodeSlot,
    handles: Mutex<Handles>,
    is_cancelled: AtomicBool,
    /// The number of tasks and of pieces of blocking work that have not ended.
    running: AtomicUsize,
    /// The name of the first task that panicked.
    panicked: Mutex<Option<&'static str>>,
}

impl Shared {
    /// Runs `work` in the slot. Returns `None` if it panics.
    fn guard<T>(&self, name: &'static str, work: impl FnOnce() -> T) -> Option<T> {
        let result = self.slot.enter(|| catch_unwind(AssertUnwindSafe(work))).ok();
        if result.is_none() {
            self.panicked.lock().get_or_insert(name);
        }
        result
    }
}

/// A unit of [`Shared::running`].
struct Running(Arc<Shared>);

impl Running {
    fn new(shared: &Arc<Shared>) -> Self {
        shared.running.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(shared))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::SeqCst);
    }
}

struct ScopedTask {
    name: &'static str,
    key: TaskKey,
    task: Option<BoxFuture<'static, ()>>,
    running: Running,
}

impl Future for ScopedTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Self { name, task, running: Running(shared), .. } = &mut *self;
        match task.as_mut().filter(|_| !shared.is_cancelled.load(Ordering::SeqCst)) {
            Some(task) => {
                shared.guard(name, || task.as_mut().poll(context)).unwrap_or(Poll::Ready(()))
            }
            None => Poll::Ready(()),
        }
    }
}

impl Drop for ScopedTask {
    fn drop(&mut self) {
        let (shared, task) = (&self.running.0, self.task.take());
        shared.guard(self.name, || drop(task));
        let handle = shared.handles.lock().release(self.key);
        handle.into_iter().for_each(TaskHandle::detach);
    }
}

/// The spawner of one node's tasks.
pub struct TaskScope {
    tasks: Arc<dyn Tasks>,
    shared: Arc<Shared>,
}

impl TaskScope {
    /// Creates a scope whose work runs on `tasks`.
    #[must_use]
    pub fn new(tasks: Arc<dyn Tasks>, slot: NodeSlot) -> Arc<Self> {
        let shared = Arc::new(Shared {
            slot,
            handles: Mutex::default(),
            is_cancelled: AtomicBool::new(false),
            running: AtomicUsize::new(0),
            panicked: Mutex::new(None),
        });
        Arc::new(Self { tasks, shared })
    }

    /// Returns the slot in which the work of this scope runs.
    #[must_use]
    pub fn slot(&self) -> NodeSlot {
        self.shared.slot
    }

    /// Cancels all tasks, including detached ones and those that are spawned later.
    pub fn cancel(&self) {
        self.shared.is_cancelled.store(true, Ordering::SeqCst);
        let mut handles = self.shared.handles.lock();
        let taken: Vec<_> = handles.entries.iter_mut().filter_map(|it| it.handle.take()).collect();
        // A cancelled task may be dropped at once, which takes the lock.
        drop(handles);
        drop(taken);
    }

    /// Returns whether no task and no blocking work is left.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.shared.running.load(Ordering::SeqCst) == 0
    }

    /// Returns the name of the first task that panicked.
    #[must_use]
    pub fn panicked(&self) -> Option<&'static str> {
        *self.shared.panicked.lock()
    }

    fn spawn_with(
        &self,
        name: &'static str,
        task: BoxFuture<'static, ()>,
        spawn: fn(&dyn Tasks, &'static str, BoxFuture<'static, ()>) -> TaskHandle,
    ) -> TaskHandle {
        let shared = Arc::clone(&self.shared);
        let key = shared.handles.lock().reserve();
        let scoped = ScopedTask { name, key, task: Some(task), running: Running::new(&shared) };
        let mut handle = Some(spawn(&*self.tasks, name, Box::pin(scoped)));
        let mut handles = shared.handles.lock();
        // The flag is read under the lock, so `cancel` either finds the handle or is seen here.
        if let Some(entry) =
            handles.entry(key).filter(|_| !shared.is_cancelled.load(Ordering::SeqCst))
        {
            entry.handle = handle.take();
        }
        drop(handles);
        drop(handle);
        TaskHandle::new(move || {
            let handle = shared.handles.lock().entry(key).and_then(|entry| entry.handle.take());
            drop(handle);
        })
    }
}

impl Tasks for TaskScope {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        self.spawn_with(name, task, <dyn Tasks>::spawn)
    }

    fn spawn_bulk(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        self.spawn_with(name, task, <dyn Tasks>::spawn_bulk)
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        let running = Running::new(&self.shared);
        self.tasks.run_blocking(Box::new(move || {
            let running = running;
            let is_cancelled = running.0.is_cancelled.load(Ordering::SeqCst);
            running.0.guard("blocking work", || if is_cancelled { drop(work) } else { work() });
        }));
    }

    fn simulated_io(&self) -> Option<BoxFuture<'static, ()>> {
        self.tasks.simulated_io()
    }

    fn disk_wait(&self) -> DiskWait {
        self.tasks.disk_wait()
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::Arc;

    use tokio::sync::oneshot;
    use tokio::task::yield_now;

    use super::{NodeSlot, TaskScope};
    use crate::env::{Tasks, TokioTasks, blocking};

    fn scope(slot: u16) -> Arc<TaskScope> {
        TaskScope::new(Arc::new(TokioTasks::current()), NodeSlot(slot))
    }

    /// Spawns a task that never ends. The receiver fails once the task has been dropped.
    fn spawn_forever(scope: &TaskScope) -> (super::TaskHandle, oneshot::Receiver<()>) {
        let (alive, dropped) = oneshot::channel();
        let task = async move {
            let _alive = alive;
            pending::<()>().await;
        };
        (scope.spawn("forever", Box::pin(task)), dropped)
    }

    #[tokio::test]
    async fn cancelling_ends_detached_and_later_tasks_of_only_one_scope() {
        let (ours, theirs) = (scope(1), scope(2));
        let ((early, early_end), (_other, mut other_end)) =
            (spawn_forever(&ours), spawn_forever(&theirs));
        early.detach();
        yield_now().await;

        ours.cancel();
        let (late, late_end) = spawn_forever(&ours);
        late.detach();

        assert!(early_end.await.is_err() && late_end.await.is_err());
        assert!(ours.is_empty());
        assert_eq!(other_end.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        assert_eq!(blocking(&(ours as Arc<dyn Tasks>), || 1).await, None);
    }

    #[tokio::test]
    async fn handle_of_an_ended_task_does_not_cancel_its_successor() {
        let scope = scope(1);
        let ended = scope.spawn("short", Box::pin(async {}));
        yield_now().await;
        let (successor, mut end) = spawn_forever(&scope);

        drop(ended);
        yield_now().await;
        assert_eq!(end.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        drop(successor);
        assert!(end.await.is_err());
    }

    #[tokio::test]
    async fn work_runs_in_the_slot_and_a_panic_is_reported() {
        let scope = scope(3);
        let tasks = Arc::clone(&scope) as Arc<dyn Tasks>;

        assert_eq!(blocking(&tasks, NodeSlot::current).await, Some(NodeSlot(3)));
        assert_eq!(scope.panicked(), None);
        let _task = tasks.spawn("faulty", Box::pin(async { panic!("planted") }));
        yield_now().await;
        assert_eq!(scope.panicked(), Some("faulty"));
    }
}
