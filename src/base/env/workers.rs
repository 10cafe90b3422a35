//! Background workers and their runner. Each worker performs one job in repeated steps.

use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending, select};
use parking_lot::Mutex;
use prometheus::{CounterVec, IntCounterVec};
use tokio::sync::Notify;

use super::activity::Activity;
use super::clock::{Clock, Monotonic};
use super::metrics;
use super::node_slot::PerNode;
use super::tasks::{TaskHandle, Tasks};

static STEPS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_worker_steps_total",
        "Number of steps completed by each background worker.",
        &["worker"],
    )
});

static ERRORS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_worker_errors_total",
        "Number of failed steps of each background worker.",
        &["worker"],
    )
});

static SECONDS: PerNode<CounterVec> = PerNode::new(|| {
    metrics::seconds(
        "quorate_worker_seconds_total",
        "Total time that each background worker spent running steps, in seconds.",
        &["worker"],
    )
});

tokio::task_local! {
    static IN_STEP: ();
}

/// Returns whether the caller is part of a worker's step.
#[must_use]
pub fn is_in_worker() -> bool {
    IN_STEP.try_with(|()| ()).is_ok()
}

/// Schedule for a worker's next step, and the error of its last step.
#[derive(Clone, Debug, Default)]
pub struct NextStep {
    pause: Option<Duration>,
    notify: Option<Arc<Notify>>,
    debounce: Duration,
    rest: Option<Rest>,
    error: Option<String>,
}

/// The permission to skip steps while the node is idle.
#[derive(Clone, Copy, Debug)]
struct Rest {
    /// The time after which a step runs even on an idle node.
    due: Option<Duration>,
}

impl NextStep {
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

    /// Schedules the step to run when `by` is notified.
    #[must_use]
    pub fn called(by: &Arc<Notify>) -> Self {
        Self { notify: Some(Arc::clone(by)), ..Self::default() }
    }

    /// Runs the step after `pause` at the latest, even without a notification.
    #[must_use]
    pub fn within(self, pause: Duration) -> Self {
        Self { pause: Some(pause), ..self }
    }

    /// Adds a debounce delay, so that one step handles several notifications.
    #[must_use]
    pub fn gathering(self, debounce: Duration) -> Self {
        Self { debounce, ..self }
    }

    /// Skips the steps of this schedule while the node has not been [active](Activity) since the
    /// last two steps began. Use it only if the last step left nothing to do, and if time alone
    /// cannot create work. A failed step is repeated regardless.
    #[must_use]
    pub fn unless_idle(self) -> Self {
        Self { rest: Some(Rest { due: None }), ..self }
    }

    /// Works like [`Self::unless_idle`], but for work that becomes due after `due`.
    #[must_use]
    pub fn unless_idle_for(self, due: Duration) -> Self {
        Self { rest: Some(Rest { due: Some(due) }), ..self }
    }

    /// Records the error in `result`, if any. The step is responsible for logging it.
    #[must_use]
    pub fn with_error_of<T, E: Display>(self, result: &Result<T, E>) -> Self {
        Self { error: result.as_ref().err().map(ToString::to_string), ..self }
    }

    /// Waits until the step is due. `activity` is the node's activity and its count at the start of
    /// the last step but one.
    async fn wait(
        &self,
        clock: &dyn Clock,
        activity: Option<(&Activity, u64)>,
        state: &Mutex<WorkerState>,
    ) {
        let now = clock.monotonic();
        let until = self.pause.map(|pause| now + pause);
        state.lock().doing = WorkerPhase::Waiting { until, is_callable: self.notify.is_some() };
        let pause = async {
            if self.pause != Some(Duration::ZERO) {
                sleep_until(clock, until).await;
            }
            if let (Some(rest), Some((activity, seen)), None) = (self.rest, activity, &self.error)
                && activity.count() == seen
                && rest.due.is_none_or(|due| Some(due) > self.pause)
            {
                let until = rest.due.map(|due| now + due);
                state.lock().doing = WorkerPhase::Waiting { until, is_callable: true };
                let resumed = async {
                    activity.exceeds(seen).await;
                    clock.sleep(self.until_next_turn(clock.monotonic().since(now))).await;
                };
                select(pin!(resumed), pin!(sleep_until(clock, until))).await;
            }
        };
        match &self.notify {
            Some(notify) => {
                select(pin!(notify.notified()), pin!(pause)).await;
            }
            None => pause.await,
        }
        if !self.debounce.is_zero() {
            clock.sleep(self.debounce).await;
        }
    }

    /// Returns the time from `waited` to the next multiple of the pause. Resting workers keep their
    /// rhythm, so that the first request to an idle node does not compete with all of them.
    fn until_next_turn(&self, waited: Duration) -> Duration {
        let pause = self.pause.unwrap_or_default().as_nanos();
        let left = waited.as_nanos().checked_rem(pause).map_or(0, |elapsed| pause - elapsed);
        Duration::from_nanos(u64::try_from(left).unwrap_or(u64::MAX))
    }
}

async fn sleep_until(clock: &dyn Clock, time: Option<Monotonic>) {
    match time {
        Some(time) => clock.sleep_until(time).await,
        None => pending().await,
    }
}

/// Function that runs one step on the worker's state. It returns `None` to stop the worker, for
/// example when the component that it serves has been dropped.
pub type Step<S> = for<'a> fn(&'a mut S) -> BoxFuture<'a, Option<NextStep>>;

trait Steps: Send {
    fn step(&mut self) -> BoxFuture<'_, Option<NextStep>>;
}

struct Stateful<S> {
    state: S,
    step: Step<S>,
}

impl<S: Send> Steps for Stateful<S> {
    fn step(&mut self) -> BoxFuture<'_, Option<NextStep>> {
        (self.step)(&mut self.state)
    }
}

/// A background job that runs in steps.
pub struct Worker {
    name: &'static str,
    first: NextStep,
    steps: Box<dyn Steps>,
    count: ProgressCounter,
}

/// The name and reader of a worker's progress counter.
#[derive(Clone, Copy)]
struct ProgressCounter {
    unit: &'static str,
    read: fn() -> u64,
}

impl Worker {
    /// Creates a worker. The state must use a weak reference to its parent component if a strong
    /// reference would keep that component alive.
    #[must_use]
    pub fn new<S: Send + 'static>(
        name: &'static str,
        first: NextStep,
        state: S,
        step: Step<S>,
    ) -> Self {
        let count = ProgressCounter { unit: "", read: || 0 };
        Self { name, first, steps: Box::new(Stateful { state, step }), count }
    }

    /// Attaches a progress counter. `unit` names the counter's unit, and `read` returns the
    /// counter's value from a metric.
    #[must_use]
    pub fn counting(self, unit: &'static str, read: fn() -> u64) -> Self {
        Self { count: ProgressCounter { unit, read }, ..self }
    }
}

/// Current activity of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkerPhase {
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
    /// Increase of the progress counter since the previous step. It can include background work
    /// that an earlier step started.
    pub done: u64,
}

/// Status of a worker, for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerState {
    /// The worker's name, which is also its metric label.
    pub name: &'static str,
    /// The current activity.
    pub doing: WorkerPhase,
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
    activity: Option<Arc<Activity>>,
    running: Mutex<Vec<(Arc<Mutex<WorkerState>>, TaskHandle)>>,
}

impl Workers {
    /// Creates an empty set of workers.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, tasks: Arc<dyn Tasks>) -> Self {
        Self { clock, tasks, activity: None, running: Mutex::default() }
    }

    /// Lets the workers rest while there is no `activity`. Otherwise they keep their schedules.
    #[must_use]
    pub fn resting_without(self, activity: Arc<Activity>) -> Self {
        Self { activity: Some(activity), ..self }
    }

    /// Starts the given workers.
    pub fn start(&self, workers: impl IntoIterator<Item = Worker>) {
        for worker in workers {
            let name = worker.name;
            let state = Arc::new(Mutex::new(WorkerState {
                name,
                doing: WorkerPhase::Waiting { until: None, is_callable: false },
                steps: 0,
                errors: 0,
                last: None,
                error: None,
                counts: worker.count.unit,
                total: (worker.count.read)(),
            }));
            let run =
                run(worker, Arc::clone(&self.clock), self.activity.clone(), Arc::clone(&state));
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
async fn run(
    mut worker: Worker,
    clock: Arc<dyn Clock>,
    activity: Option<Arc<Activity>>,
    state: Arc<Mutex<WorkerState>>,
) {
    // Two steps follow each event, because some of its effects become visible only after it is noted.
    let (mut next, mut seen, mut last) = (worker.first, None, None);
    loop {
        next.wait(&*clock, activity.as_deref().zip(seen), &state).await;
        seen = std::mem::replace(&mut last, activity.as_deref().map(Activity::count));
        let started = clock.monotonic();
        state.lock().doing = WorkerPhase::Working(started);
        let Some(after) = IN_STEP.scope((), worker.steps.step()).await else { break };
        let elapsed = clock.monotonic().since(started);
        state.lock().record_step((started, elapsed), (worker.count.read)(), &after);
        next = after;
    }
    state.lock().doing = WorkerPhase::Ended;
}

impl WorkerState {
    fn record_step(&mut self, (begun, took): (Monotonic, Duration), total: u64, next: &NextStep) {
        let failed = u64::from(next.error.is_some());
        STEPS.with_label_values(&[self.name]).inc();
        ERRORS.with_label_values(&[self.name]).inc_by(failed);
        SECONDS.with_label_values(&[self.name]).inc_by(took.as_secs_f64());
        self.steps += 1;
        self.errors += failed;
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

    use super::{NextStep, Worker, WorkerPhase, Workers};
    use crate::env::{Activity, Clock, OsClock, TokioTasks};

    const SECOND: Duration = Duration::from_secs(1);

    struct Component {
        steps: AtomicU64,
        wake: Arc<Notify>,
    }

    fn workers() -> (Workers, Arc<OsClock>) {
        let clock = Arc::new(OsClock::new());
        (Workers::new(clock.clone(), Arc::new(TokioTasks::current())), clock)
    }

    fn worker(
        component: &Arc<Component>,
        first: NextStep,
        step: super::Step<Weak<Component>>,
    ) -> Worker {
        Worker::new("test", first, Arc::downgrade(component), step)
    }

    fn component() -> Arc<Component> {
        Arc::new(Component { steps: AtomicU64::new(0), wake: Arc::default() })
    }

    async fn step_once(component: &Weak<Component>) -> Option<Arc<Component>> {
        let component = component.upgrade()?;
        component.steps.fetch_add(1, Ordering::Relaxed);
        Some(component)
    }

    #[tokio::test(start_paused = true)]
    async fn steps_run_on_schedule_until_component_is_dropped() {
        let ((workers, clock), component) = (workers(), component());
        let steps = |component: &Component| component.steps.load(Ordering::Relaxed);
        workers.start([worker(&component, NextStep::after(SECOND), |component| {
            async move { step_once(component).await.map(|_| NextStep::after(10 * SECOND)) }.boxed()
        })]);

        clock.sleep(SECOND / 2).await;
        assert_eq!(steps(&component), 0);
        clock.sleep(15 * SECOND).await;
        assert_eq!(steps(&component), 2);
        assert!(matches!(workers.states()[0].doing, WorkerPhase::Waiting { until: Some(_), .. }));

        drop(component);
        clock.sleep(10 * SECOND).await;
        let state = &workers.states()[0];
        assert_eq!((state.steps, state.doing), (2, WorkerPhase::Ended));
    }

    /// A step that notifies its own worker during its first run.
    fn self_notifying_step(component: &mut Weak<Component>) -> BoxFuture<'_, Option<NextStep>> {
        let step = async move {
            let component = step_once(component).await?;
            if component.steps.load(Ordering::Relaxed) == 1 {
                component.wake.notify_one();
            }
            Some(NextStep::called(&component.wake).within(60 * SECOND).gathering(SECOND))
        };
        step.boxed()
    }

    /// A step that fails on its first run.
    fn failing_step(component: &mut Weak<Component>) -> BoxFuture<'_, Option<NextStep>> {
        let step = async move {
            let is_first = step_once(component).await?.steps.load(Ordering::Relaxed) == 1;
            let result = if is_first { Err("the disk is full") } else { Ok(()) };
            Some(NextStep::after(SECOND).with_error_of(&result))
        };
        step.boxed()
    }

    #[tokio::test(start_paused = true)]
    async fn notification_triggers_step_and_is_not_lost() {
        let ((workers, clock), component) = (workers(), component());
        workers.start([worker(&component, NextStep::after(Duration::ZERO), self_notifying_step)]);

        clock.sleep(SECOND * 3 / 2).await;
        assert_eq!(workers.states()[0].steps, 2);
        component.wake.notify_one();
        clock.sleep(SECOND * 3 / 2).await;
        assert_eq!(workers.states()[0].steps, 3);
        clock.sleep(61 * SECOND).await;
        assert_eq!(workers.states()[0].steps, 4);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_worker_runs_only_after_activity_or_at_its_due_time() {
        let ((workers, clock), component) = (workers(), component());
        let activity = Arc::new(Activity::default());
        let workers = workers.resting_without(Arc::clone(&activity));
        workers.start([worker(&component, NextStep::now(), |component| {
            let next = NextStep::after(SECOND).unless_idle_for(100 * SECOND);
            async move { step_once(component).await.map(|_| next) }.boxed()
        })]);

        clock.sleep(50 * SECOND + SECOND / 4).await;
        assert_eq!(workers.states()[0].steps, 2);
        activity.note();
        clock.sleep(SECOND / 2).await;
        assert_eq!(workers.states()[0].steps, 2, "the worker waits for its turn");
        clock.sleep(SECOND / 2).await;
        assert_eq!(workers.states()[0].steps, 3);
        clock.sleep(50 * SECOND).await;
        assert_eq!(workers.states()[0].steps, 4);
        clock.sleep(60 * SECOND).await;
        assert_eq!(workers.states()[0].steps, 5);
    }

    #[tokio::test(start_paused = true)]
    async fn error_is_reported_until_next_success() {
        let ((workers, clock), component) = (workers(), component());
        workers.start([worker(&component, NextStep::after(SECOND), failing_step)]);

        clock.sleep(SECOND * 3 / 2).await;
        let broken = workers.states().remove(0);
        clock.sleep(SECOND).await;
        let recovered = workers.states().remove(0);

        assert_eq!((broken.errors, broken.error.as_deref()), (1, Some("the disk is full")));
        assert_eq!((recovered.errors, recovered.error), (1, None));
    }
}
