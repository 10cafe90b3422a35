//! Operations that outlast the request that starts them. The caller repeats its request until the
//! result is available, and an operation continues if its caller goes away.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use quorate_base::env::{Monotonic, deadline_in};
use quorate_base::types::SortedMap;
use quorate_cluster::tables::NodeContext;

use super::{POLL_INTERVAL, PlacementError};

/// The maximum number of jobs of one kind on one node.
const JOBS_MAX: usize = 64;
/// The time for which one request waits for a result.
pub(super) const WAIT: Duration = Duration::from_secs(5);
/// The time for which a result waits for its caller.
const RETENTION: Duration = Duration::from_secs(5);

/// The description of the step that a job is performing.
#[derive(Clone, Default)]
pub(super) struct Phase(Arc<Mutex<String>>);

impl Phase {
    pub(super) fn set(&self, text: impl Into<String>) {
        *self.0.lock() = text.into();
    }

    pub(super) fn get(&self) -> String {
        self.0.lock().clone()
    }
}

/// The state of a job.
pub(super) enum Progress<T> {
    /// The job is in this phase.
    Running(String),
    /// The job has succeeded.
    Finished(T),
}

struct Job<T> {
    phase: Phase,
    /// The time at which the job ended, and its result.
    result: Mutex<Option<(Monotonic, Result<T, PlacementError>)>>,
}

/// The jobs of one kind, by name.
pub(super) struct Jobs<T>(Mutex<SortedMap<String, Arc<Job<T>>>>);

impl<T> Default for Jobs<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone + Send + 'static> Jobs<T> {
    /// Starts the job `name` with `start` unless it is running, and waits briefly for its result.
    pub(super) async fn run(
        &self,
        context: &NodeContext,
        name: String,
        start: impl FnOnce(Phase) -> BoxFuture<'static, Result<T, PlacementError>> + Send,
    ) -> Result<Progress<T>, PlacementError> {
        let job = self.find_or_start(context, &name, start)?;
        let deadline = deadline_in(&*context.clock, WAIT);
        loop {
            let result = job.result.lock().clone();
            if let Some((_, result)) = result {
                self.0.lock().retain(|_, other| !Arc::ptr_eq(other, &job));
                return result.map(Progress::Finished);
            }
            if context.clock.monotonic() >= deadline {
                return Ok(Progress::Running(job.phase.get()));
            }
            context.clock.sleep(POLL_INTERVAL).await;
        }
    }

    fn find_or_start(
        &self,
        context: &NodeContext,
        name: &str,
        start: impl FnOnce(Phase) -> BoxFuture<'static, Result<T, PlacementError>>,
    ) -> Result<Arc<Job<T>>, PlacementError> {
        let (mut jobs, now) = (self.0.lock(), context.clock.monotonic());
        jobs.retain(|_, job| job.result.lock().as_ref().is_none_or(|it| now < it.0 + RETENTION));
        if let Some(job) = jobs.get(name) {
            return Ok(Arc::clone(job));
        }
        if jobs.len() >= JOBS_MAX {
            let reason = format!("this node is running {JOBS_MAX} such operations; retry later");
            return Err(PlacementError::unavailable(reason));
        }
        let job = Arc::new(Job { phase: Phase::default(), result: Mutex::default() });
        let (work, shared) = (start(job.phase.clone()), Arc::clone(&job));
        let clock = Arc::clone(&context.clock);
        let task = async move {
            let result = work.await;
            *shared.result.lock() = Some((clock.monotonic(), result));
        };
        context.tasks.spawn("placement operation", task.boxed()).detach();
        jobs.insert(name.to_owned(), Arc::clone(&job));
        Ok(job)
    }
}
