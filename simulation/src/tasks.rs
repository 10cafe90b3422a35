//! Simulated task scheduler: runs tasks on one thread in a seeded start order, and can stop all
//! tasks of a node.
#![expect(
    clippy::disallowed_methods,
    reason = "this file implements the task spawner that other code must use"
)]

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use quorate_base::env::{DiskWait, TaskHandle, Tasks};
use quorate_base::types::NodeId;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::entropy::Seed;
use crate::stalls::{self, Devices};
use crate::{seeks, work_counters};

/// The maximum number of times that a new task yields before its first poll.
const YIELDS_MAX: u64 = 3;

/// The tasks that each write to a fixed set of devices, and acknowledge from inside blocking work.
const WRITERS: [&str; 2] = ["segment writer", "row committer"];

std::thread_local! {
    static RUNNING: Cell<Option<NodeId>> = const { Cell::new(None) };
    static RUNNING_TASK: Cell<&'static str> = const { Cell::new("test") };
    /// The task panics on this thread that [`SimTasks::panics`] has not returned to any check.
    static UNREPORTED_PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Removes and returns the task panics on this thread that no check has seen.
pub(crate) fn take_unreported_panics() -> Vec<String> {
    UNREPORTED_PANICS.take()
}

/// A guard that restores the previously running node when it is dropped.
struct RunningNodeGuard(Option<NodeId>);

impl Drop for RunningNodeGuard {
    fn drop(&mut self) {
        RUNNING.set(self.0);
    }
}

/// Returns the node whose task this thread is polling, or `None` outside of node tasks.
#[must_use]
pub fn running_node() -> Option<NodeId> {
    RUNNING.get()
}

/// Runs `work` in the calling task, but attributes its allocations and probes to `node`.
pub async fn on_behalf_of<F: Future>(node: NodeId, work: F) -> F::Output {
    let mut work = Box::pin(work);
    poll_fn(|context| {
        let _guard = RunningNodeGuard(RUNNING.replace(Some(node)));
        work.poll_unpin(context)
    })
    .await
}

/// Returns the name of the task that this thread is polling.
pub(crate) fn running_task() -> &'static str {
    RUNNING_TASK.get()
}

/// Runs `work`, and attributes its costs to the task `name`.
fn as_task<T>(name: &'static str, work: impl FnOnce() -> T) -> T {
    let previous = RUNNING_TASK.replace(name);
    let result = work();
    RUNNING_TASK.set(previous);
    result
}

/// The end of the seeks of some blocking work, and its devices if one is stalled.
type IoDelay = (Option<Instant>, Option<Box<Devices>>);

#[derive(Default)]
struct TaskTable {
    /// Receives the delay of the latest blocking work.
    latest_io: Option<oneshot::Receiver<IoDelay>>,
    /// The devices that each of the [`WRITERS`] has used.
    writers: Vec<(tokio::task::Id, Devices)>,
    /// The devices that an async task has just used. No task runs while one of them is hung.
    blocked_on: Option<Devices>,
    tasks_that_blocked: BTreeSet<&'static str>,
    /// Whether new tasks are rejected because the node crashed or the simulation ended.
    stopped: bool,
    started: u64,
    running: BTreeMap<u64, AbortHandle>,
    /// The wakers of suspended tasks, or `None` if the node is not paused.
    paused: Option<Vec<Waker>>,
    panics: Vec<String>,
}

impl TaskTable {
    fn devices_of(&mut self, writer: tokio::task::Id) -> &mut Devices {
        let index = self.writers.iter().position(|it| it.0 == writer).unwrap_or_else(|| {
            self.writers.push((writer, Devices::default()));
            self.writers.len() - 1
        });
        &mut self.writers[index].1
    }
}

/// The scheduler for one boot of one node. Clones share the same set of tasks.
#[derive(Clone)]
pub struct SimTasks {
    seed: Seed,
    /// The node that runs these tasks, or `None` for network delivery tasks.
    node: Option<NodeId>,
    blocking_max: Duration,
    /// The extra latency of each blocking operation, in milliseconds.
    slow_millis: Arc<AtomicU64>,
    table: Arc<Mutex<TaskTable>>,
}

impl SimTasks {
    /// Creates a scheduler without tasks. A blocking operation takes a seeded time of up to
    /// `blocking_max`, or runs inline if `blocking_max` is zero.
    #[must_use]
    pub fn new(seed: Seed, blocking_max: Duration) -> Self {
        Self { seed, node: None, blocking_max, slow_millis: Arc::default(), table: Arc::default() }
    }

    /// Attributes the tasks of this scheduler to `node`.
    #[must_use]
    pub fn of(mut self, node: NodeId) -> Self {
        self.node = Some(node);
        self
    }

    /// Suspends all tasks until [`SimTasks::resume`], as with SIGSTOP. Time keeps advancing, so
    /// timers fire late.
    pub fn pause(&self) {
        self.table.lock().paused.get_or_insert_default();
    }

    /// Resumes the suspended tasks.
    pub fn resume(&self) {
        let waiting = self.table.lock().paused.take();
        waiting.into_iter().flatten().for_each(Waker::wake);
    }

    /// Polls a task on behalf of the node, unless the node is paused or blocked.
    fn step(&self, task: &mut BoxFuture<'static, ()>, context: &mut Context<'_>) -> Poll<()> {
        let mut table = self.table.lock();
        if let Some(waiting) = &mut table.paused {
            waiting.push(context.waker().clone());
            return Poll::Pending;
        }
        if let Some(devices) = &table.blocked_on {
            std::task::ready!(devices.poll_responsive(context));
            table.blocked_on = None;
        }
        drop(table);
        work_counters::count_task(running_task(), |task| task.polls += 1);
        let _guard = RunningNodeGuard(RUNNING.replace(self.node));
        let (poll, used) = stalls::observe(|| task.poll_unpin(context));
        if !used.is_empty() && self.node.is_some() {
            let mut table = self.table.lock();
            table.tasks_that_blocked.insert(running_task());
            table.blocked_on = used.is_stalled().then_some(used);
        }
        poll
    }

    pub(crate) fn tasks_that_blocked(&self) -> BTreeSet<&'static str> {
        self.table.lock().tasks_that_blocked.clone()
    }

    /// Adds `by` to the duration of each later blocking operation, to simulate a failing disk.
    pub fn slow_down(&self, by: Duration) {
        let millis = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
        self.slow_millis.store(millis, Ordering::Relaxed);
    }

    /// Aborts all tasks before their next poll and rejects new tasks. A task that calls this method
    /// keeps running until its next await.
    pub fn stop_all(&self) {
        let running = {
            let mut table = self.table.lock();
            table.stopped = true;
            std::mem::take(&mut table.running)
        };
        for task in running.into_values() {
            task.abort();
        }
    }

    /// Returns whether [`SimTasks::stop_all`] was called.
    #[must_use]
    pub fn stopped(&self) -> bool {
        self.table.lock().stopped
    }

    /// Returns the task panics, formatted as `name: message`. A simulated node must never panic.
    #[must_use]
    pub fn panics(&self) -> Vec<String> {
        let panics = self.table.lock().panics.clone();
        UNREPORTED_PANICS
            .with_borrow_mut(|unreported| unreported.retain(|it| !panics.contains(it)));
        panics
    }

    fn start(&self, name: &'static str, task: BoxFuture<'static, ()>) -> Option<u64> {
        let number = {
            let mut table = self.table.lock();
            if table.stopped {
                return None;
            }
            table.started += 1;
            table.started
        };
        let yields = self.seed.with(number).between(0, YIELDS_MAX);
        let shared = Arc::clone(&self.table);
        let (tasks, mut task) = (self.clone(), task);
        let handle = tokio::spawn(async move {
            for _ in 0..yields {
                tokio::task::yield_now().await;
            }
            let stepping = poll_fn(move |context| as_task(name, || tasks.step(&mut task, context)));
            let ended = AssertUnwindSafe(stepping).catch_unwind().await;
            let mut table = shared.lock();
            table.running.remove(&number);
            if let Err(panic) = ended {
                let panic = format!("{name}: {}", message(&*panic));
                UNREPORTED_PANICS.with_borrow_mut(|unreported| unreported.push(panic.clone()));
                table.panics.push(panic);
            }
        })
        .abort_handle();
        self.table.lock().running.insert(number, handle);
        Some(number)
    }
}

fn message(panic: &(dyn std::any::Any + Send)) -> String {
    if let Some(text) = panic.downcast_ref::<&str>() {
        (*text).to_owned()
    } else if let Some(text) = panic.downcast_ref::<String>() {
        text.clone()
    } else {
        "panic without a message".to_owned()
    }
}

impl Tasks for SimTasks {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) -> TaskHandle {
        work_counters::count(|counters| counters.spawns += u64::from(self.node.is_some()));
        work_counters::count_task(name, |task| task.spawns += 1);
        let started = self.start(name, task);
        let table = Arc::clone(&self.table);
        TaskHandle::new(move || {
            let task = started.and_then(|number| table.lock().running.remove(&number));
            if let Some(task) = task {
                task.abort();
            }
        })
    }

    fn disk_wait(&self) -> DiskWait {
        DiskWait::simulated()
    }

    fn simulated_io(&self) -> Option<BoxFuture<'static, ()>> {
        let io = self.table.lock().latest_io.take()?;
        // Tokio's cooperative budget must not add yields on disks without a seek time.
        Some(Box::pin(tokio::task::unconstrained(async {
            let (seeks_end, stalled) = io.await.unwrap_or_default();
            if let Some(end) = seeks_end {
                tokio::time::sleep_until(end).await;
            }
            if let Some(devices) = stalled {
                Box::pin(devices.respond()).await;
            }
        })))
    }

    fn run_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work_counters::count(|counters| counters.blocking_jobs += u64::from(self.node.is_some()));
        let (caller, (sender, receiver)) = (running_task(), oneshot::channel());
        self.table.lock().latest_io = Some(receiver);
        let writer = tokio::task::try_id().filter(|_| WRITERS.contains(&caller));
        let expected = writer.map(|writer| self.table.lock().devices_of(writer).clone());
        let stalled = expected.filter(Devices::is_stalled).map(Box::new);
        let (table, waits_first) = (Arc::clone(&self.table), stalled.is_some());
        let work = move || {
            let (seeks_end, used) = stalls::observe(|| as_task(caller, || seeks::timed(work)));
            if let Some(writer) = writer {
                table.lock().devices_of(writer).extend(&used);
            }
            let stalled = (!waits_first && used.is_stalled()).then(|| Box::new(used));
            let _if_awaited = sender.send((seeks_end, stalled));
        };
        let slow = Duration::from_millis(self.slow_millis.load(Ordering::Relaxed));
        if self.blocking_max.is_zero() && slow.is_zero() && !waits_first {
            if !self.stopped() {
                work();
            }
            return;
        }
        let started = self.table.lock().started;
        let longest = u64::try_from(self.blocking_max.as_millis()).unwrap_or(u64::MAX);
        let pause =
            Duration::from_millis(self.seed.of("blocking").with(started).between(0, longest));
        self.start(
            "blocking work",
            Box::pin(async move {
                tokio::time::sleep(pause + slow).await;
                if let Some(devices) = stalled {
                    Box::pin(devices.respond()).await;
                }
                work();
            }),
        );
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use quorate_base::env::{Tasks, blocking};

    use super::SimTasks;
    use crate::clock::WorldTime;
    use crate::entropy::Seed;

    #[tokio::test(start_paused = true)]
    async fn tasks_of_a_stopped_node_do_not_run() {
        let time = WorldTime::begin();
        let tasks = SimTasks::new(Seed(1), Duration::ZERO);
        let steps = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&steps);
        let work = async move {
            loop {
                time.sleep(Duration::from_millis(10)).await;
                counted.fetch_add(1, Ordering::Relaxed);
            }
        };

        tasks.spawn("counter", Box::pin(work)).detach();
        time.sleep(Duration::from_millis(35)).await;
        tasks.stop_all();
        time.sleep(Duration::from_millis(100)).await;

        assert_eq!(steps.load(Ordering::Relaxed), 3);
        tasks.spawn("late", Box::pin(async { panic!("a task started after stop_all") })).detach();
        time.sleep(Duration::from_millis(10)).await;
        assert!(tasks.panics().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn panic_is_recorded_with_the_task_name() {
        let time = WorldTime::begin();
        let tasks = SimTasks::new(Seed(1), Duration::ZERO);

        tasks.spawn("worker", Box::pin(async { panic!("broken") })).detach();
        time.sleep(Duration::from_millis(1)).await;

        assert_eq!(tasks.panics(), ["worker: broken"]);
    }

    #[tokio::test(start_paused = true)]
    async fn blocking_work_takes_simulated_time() {
        let time = WorldTime::begin();
        let tasks: Arc<dyn Tasks> = Arc::new(SimTasks::new(Seed(3), Duration::from_millis(50)));

        let value = blocking(&tasks, || 7).await;

        assert_eq!(value, Some(7));
        assert!(time.elapsed() <= Duration::from_millis(51));
    }
}
