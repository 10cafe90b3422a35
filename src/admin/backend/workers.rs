//! The report of this node's background workers, for `quorate workers`.

use std::time::Duration;

use crate::admin_api::{LastStepInfo, WorkerActivity, WorkerInfo, WorkersReport};
use crate::backend::LocalNode;
use quorate_base::env::{Monotonic, WorkerPhase, WorkerState};

pub(super) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Converts a worker's state into its API form, with times relative to `now`.
fn worker_info(state: WorkerState, now: Monotonic) -> WorkerInfo {
    let (activity, since, until, is_called) = match state.doing {
        WorkerPhase::Working(since) => (WorkerActivity::Working, Some(since), None, false),
        WorkerPhase::Waiting { until, is_callable } => {
            (WorkerActivity::Waiting, None, until, is_callable)
        }
        WorkerPhase::Ended => (WorkerActivity::Done, None, None, false),
    };
    WorkerInfo {
        name: state.name.to_owned(),
        activity,
        working_ms: since.map(|since| millis(now.since(since))),
        next_in_ms: until.map(|until| millis(until.since(now))),
        is_called,
        steps: state.steps,
        errors: state.errors,
        error: state.error,
        last: state.last.map(|last| LastStepInfo {
            ago_ms: millis(now.since(last.begun)),
            took_ms: millis(last.took),
            count: last.done,
        }),
        counts: (!state.counts.is_empty()).then(|| state.counts.to_owned()),
        total: state.total,
    }
}

impl dyn LocalNode {
    /// Lists this node's background workers and their last results.
    pub(super) fn workers_report(&self) -> WorkersReport {
        let now = self.clock.monotonic();
        let workers = self.workers().states().into_iter().map(|state| worker_info(state, now));
        WorkersReport { node: self.name.clone(), workers: workers.collect() }
    }
}
