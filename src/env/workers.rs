//! Background workers and their runner. Each worker performs one job in repeated steps.

use std::fmt::Display;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending, select};
use parking_lot::Mutex;
use prometheus::{CounterVec, IntCounterVec};
use tokio::sync::Notify;

use super::clock::{Clock, Monotonic};
use super::metrics;
use super::tasks::{TaskHandle, Tasks};

static STEPS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    metrics::counters(
        "quorate_worker_steps_total",
        "Number of steps completed by each background worker.",
        &["worker"],
    )
});

static ERRORS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    metrics::counters(
        "quorate_worker_errors_total",
        "Number of failed steps of each background worker.",
        &["worker"],
    )
});

static SECONDS: LazyLock<CounterVec> = LazyLock::new(|| {
    metrics::seconds(
        "quorate_worker_seconds_total",
        "Total time that each background worker spent running steps, in seconds.",
        &["worker"],
    )
});

/// Schedule for a worker's next step, and the error of its last step.
#[derive(Clone, Debug, Default)]
pub struct Next {
    pause: Option<Duration>,
    call: Option<Arc<Notify>>,
    gather: Duration,
    error: Option<String>,
}

impl Next {
    /// Schedules the step immediately.
    #[must_use]
    pub fn now() -> Self {
        Self::after(Duration::ZERO)
    }

    /// Schedules the step after `pause`. Notifications do not make it run earlier.
    #[must_use]
    pub fn after(pause: Duration) -> Self {
        Self { pause: Some(pause), ..Self::default() }
    }

    /// Schedules the step for when `by` is notified.
    #[must_use]
    pub fn called(by: &Arc<Notify>) -> Self {
        Self { call: Some(Arc::clone(by)), ..Self::default() }
    }

    /// Runs the step after `pause` at the latest, even without a notification.
    #[must_use]
    pub fn within(self, pause: Duration) -> Self {
        Self { pause: Some(pause), ..self }
    }

    /// Adds a debounce delay, so that one step handles several notifications.
    #[must_use]
    pub fn gathering(self, gather: Duration) -> Self {
        Self { gather, ..self }
    }

    /// Records the error in `result`, if any. The step is responsible for logging it.
    #[must_use]
    pub fn telling<T, E: Display>(self, result: &Result<T, E>) -> Self {
        Self { error: result.as_ref().err().map(ToString::to_string), ..self }
    }

    async fn come(&self, clock: &dyn Clock) {
        let pause = async {
            match self.pause {
                Some(pause) if pause.is_zero() => {}
                Some(pause) => clock.sleep(pause).await,
                None => pending().await,
            }
        };
        match &self.call {
            Some(call) => {
                select(pin!(call.notified()), pin!(pause)).await;
            }
            None => pause.await,
        }
        if !self.gather.is_zero() {
            clock.sleep(self.gather).await;
        }
    }
}

/// Function that runs one step on the worker's state. It returns `None` to stop the worker, for
/// example when the component that it serves has been dropped.
pub type Step<S> = for<'a> fn(&'a mut S) -> BoxFuture<'a, Option<Next>>;

trait Steps: Send {
    fn step(&mut self) -> BoxFuture<'_, Option<Next>>;
}

struct Stateful<S> {
    state: S,
    step: Step<S>,
}

impl<S: Send> Steps for Stateful<S> {
    fn step(&mut self) -> BoxFuture<'_, Option<Next>> {
        (self.step)(&mut self.state)
    }
}

/// A background job that runs in steps.
pub struct Worker {
    name: &'static str,
    first: Next,
    steps: Box<dyn Steps>,
    count: Count,
}

/// The name and reader of a worker's progress counter.
#[derive(Clone, Copy)]
struct Count {
    what: &'static str,
    read: fn() -> u64,
}

impl Worker {
    /// Creates a worker. The state must refer to its parent component weakly if it would otherwise
    /// keep that component alive.
    #[must_use]
    pub fn new<S: Send + 'static>(
        name: &'static str,
        first: Next,
        state: S,
        step: Step<S>,
    ) -> Self {
        let count = Count { what: "", read: || 0 };
        Self { name, first, steps: Box::new(Stateful { state, step }), count }
    }

    /// Attaches a progress counter. `what` names its unit, and `read` returns its value from a
    /// metric.
    #[must_use]
    pub fn counting(self, what: &'static str, read: fn() -> u64) -> Self {
        Self { count: Count { what, read }, ..self }
    }
}

/// Current activity of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doing {
    /// The worker is running a step that started at this time.
    Working(Monotonic),
    /// The worker is waiting for a timer or a notification.
    Waiting {
        /// Time of the next step, or `None` if only a notification triggers it.
        until: Option<Monotonic>,
        /// Whether a notification can trigger the step earlier.
        is_callable: bool,
    },
    /// The worker has stopped.
    Ended,
}

/// Summary of a completed step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastStep {
    /// Start time of the step.
    pub begun: Monotonic,
    /// Duration of the step.
    pub took: Duration,
    /// Increase of the progress counter since the previous step. It can include work that an
    /// earlier step started and that continued in the background.
    pub done: u64,
}

/// Status of a worker, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerState {
    /// The worker's name, which is also its metric label.
    pub name: &'static str,
    /// The current activity.
    pub doing: Doing,
    /// Number of completed steps, including failed ones.
    pub steps: u64,
    /// Number of failed steps.
    pub errors: u64,
    /// The most recent step.
    pub last: Option<LastStep>,
    /// The error of the most recent step, if it failed.
    pub error: Option<String>,
    /// Unit of the progress counter, or an empty string if there is none.
    pub counts: &'static str,
    /// Value of the progress counter since the process started.
    pub total: u64,
}

/// The background workers of a node. Dropping this value cancels them.
pub struct Workers {
    clock: Arc<dyn Clock>,
    tasks: Arc<dyn Tasks>,
    running: Mutex<Vec<(Arc<Mutex<WorkerState>>, TaskHandle)>>,
}

impl Workers {
    /// Creates an empty set of workers.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, tasks: Arc<dyn Tasks>) -> Self {
        Self { clock, tasks, running: Mutex::default() }
    }

    /// Starts the given workers.
    pub fn start(&self, workers: impl IntoIterator<Item = Worker>) {
        for worker in workers {
            let name = worker.name;
            let state = Arc::new(Mutex::new(WorkerState {
                name,
                doing: Doing::Waiting { until: None, is_callable: false },
                steps: 0,
                errors: 0,
                last: None,
                error: None,
                counts: worker.count.what,
                total: (worker.count.read)(),
            }));
            let run = run(worker, Arc::clone(&self.clock), Arc::clone(&state));
            let task = self.tasks.spawn(name, run.boxed());
            self.running.lock().push((state, task));
        }
    }

    /// Returns the status of each worker, in start order.
    #[must_use]
    pub fn states(&self) -> Vec<WorkerState> {
        self.running.lock().iter().map(|(state, _)| state.lock().clone()).collect()
    }
}

/// Runs a worker's steps until one returns `None`.
async fn run(mut worker: Worker, clock: Arc<dyn Clock>, state: Arc<Mutex<WorkerState>>) {
    let mut next = worker.first;
    loop {
        let until = next.pause.map(|pause| clock.monotonic() + pause);
        state.lock().doing = Doing::Waiting { until, is_callable: next.call.is_some() };
        next.come(&*clock).await;
        let begun = clock.monotonic();
        state.lock().doing = Doing::Working(begun);
        let Some(after) = worker.steps.step().await else { break };
        let took = clock.monotonic().since(begun);
        state.lock().note((begun, took), (worker.count.read)(), &after);
        next = after;
    }
    state.lock().doing = Doing::Ended;
}

impl WorkerState {
    fn note(&mut self, (begun, took): (Monotonic, Duration), total: u64, next: &Next) {
        let broke_off = u64::from(next.error.is_some());
        STEPS.with_label_values(&[self.name]).inc();
        ERRORS.with_label_values(&[self.name]).inc_by(broke_off);
        SECONDS.with_label_values(&[self.name]).inc_by(took.as_secs_f64());
        self.steps += 1;
        self.errors += broke_off;
        self.error.clone_from(&next.error);
        let before = std::mem::replace(&mut self.total, total);
        self.last = Some(LastStep { begun, took, done: total.saturating_sub(before) });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::{Arc, Weak};
    use std::time::Duration;

    use futures_util::FutureExt;
    use futures_util::future::BoxFuture;
    use tokio::sync::Notify;

    use super::{Doing, Next, Worker, Workers};
    use crate::env::{Clock, OsClock, TokioTasks};

    const SECOND: Duration = Duration::from_secs(1);

    struct Owner {
        steps: AtomicU64,
        wake: Arc<Notify>,
    }

    fn workers() -> (Workers, Arc<OsClock>) {
        let clock = Arc::new(OsClock::new());
        (Workers::new(clock.clone(), Arc::new(TokioTasks::current())), clock)
    }

    fn worker(owner: &Arc<Owner>, first: Next, step: super::Step<Weak<Owner>>) -> Worker {
        Worker::new("test", first, Arc::downgrade(owner), step)
    }

    fn owner() -> Arc<Owner> {
        Arc::new(Owner { steps: AtomicU64::new(0), wake: Arc::default() })
    }

    async fn step_once(owner: &Weak<Owner>) -> Option<Arc<Owner>> {
        let owner = owner.upgrade()?;
        owner.steps.fetch_add(1, Ordering::Relaxed);
        Some(owner)
    }

    #[tokio::test(start_paused = true)]
    async fn steps_come_after_their_pauses_until_the_owner_is_gone() {
        let ((workers, clock), owner) = (workers(), owner());
        let steps = |owner: &Owner| owner.steps.load(Ordering::Relaxed);
        workers.start([worker(&owner, Next::after(SECOND), |owner| {
            async move { step_once(owner).await.map(|_| Next::after(10 * SECOND)) }.boxed()
        })]);

        clock.sleep(SECOND / 2).await;
        assert_eq!(steps(&owner), 0);
        clock.sleep(15 * SECOND).await;
        assert_eq!(steps(&owner), 2);
        assert!(matches!(workers.states()[0].doing, Doing::Waiting { until: Some(_), .. }));

        drop(owner);
        clock.sleep(10 * SECOND).await;
        let state = &workers.states()[0];
        assert_eq!((state.steps, state.doing), (2, Doing::Ended));
    }

    /// A step that notifies its own worker during its first run.
    fn step_called(owner: &mut Weak<Owner>) -> BoxFuture<'_, Option<Next>> {
        let step = async move {
            let owner = step_once(owner).await?;
            if owner.steps.load(Ordering::Relaxed) == 1 {
                owner.wake.notify_one();
            }
            Some(Next::called(&owner.wake).within(60 * SECOND).gathering(SECOND))
        };
        step.boxed()
    }

    /// A step that fails on its first run.
    fn step_broken(owner: &mut Weak<Owner>) -> BoxFuture<'_, Option<Next>> {
        let step = async move {
            let is_first = step_once(owner).await?.steps.load(Ordering::Relaxed) == 1;
            let result = if is_first { Err("the disk is full") } else { Ok(()) };
            Some(Next::after(SECOND).telling(&result))
        };
        step.boxed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_brings_a_step_sooner_and_is_not_lost_while_one_is_done() {
        let ((workers, clock), owner) = (workers(), owner());
        workers.start([worker(&owner, Next::after(Duration::ZERO), step_called)]);

        clock.sleep(SECOND * 3 / 2).await;
        assert_eq!(workers.states()[0].steps, 2);
        owner.wake.notify_one();
        clock.sleep(SECOND * 3 / 2).await;
        assert_eq!(workers.states()[0].steps, 3);
        clock.sleep(61 * SECOND).await;
        assert_eq!(workers.states()[0].steps, 4);
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_that_broke_off_is_told_until_the_next_does_not() {
        let ((workers, clock), owner) = (workers(), owner());
        workers.start([worker(&owner, Next::after(SECOND), step_broken)]);

        clock.sleep(SECOND * 3 / 2).await;
        let broken = workers.states().remove(0);
        clock.sleep(SECOND).await;
        let well = workers.states().remove(0);

        assert_eq!((broken.errors, broken.error.as_deref()), (1, Some("the disk is full")));
        assert_eq!((well.errors, well.error), (1, None));
    }
}
