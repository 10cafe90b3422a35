//! Response types that describe a node's background workers.

use serde::{Deserialize, Serialize};

/// The response to `GET /v1/workers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkersReport {
    /// The name of the responding node. The report covers only that node's workers.
    pub node: String,
    /// The workers, in the order in which they were started.
    pub workers: Vec<WorkerInfo>,
}

/// The current state of a background worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkerActivity {
    /// The worker is running a step.
    Working,
    /// The worker is idle until its next step is due.
    Waiting,
    /// The worker has finished and will run no more steps.
    Done,
}

/// A background worker, which performs one task in repeated steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerInfo {
    /// The worker name.
    pub name: String,
    /// The worker's current state.
    pub activity: WorkerActivity,
    /// The duration of the current step so far, in milliseconds; `null` if no step is running.
    pub working_ms: Option<u64>,
    /// The maximum time until the next step, in milliseconds; `null` if it is unknown.
    pub next_in_ms: Option<u64>,
    /// Whether new work wakes the worker before its next step is due.
    pub is_called: bool,
    /// The number of steps since the node started.
    pub steps: u64,
    /// The number of steps that failed. The worker retries after a failure.
    pub errors: u64,
    /// The error of the latest step; `null` if the step succeeded.
    pub error: Option<String>,
    /// The latest finished step.
    pub last: Option<LastStepInfo>,
    /// The kind of item that the worker counts, such as `extents`; `null` if it counts no items.
    pub counts: Option<String>,
    /// The number of items processed since the node started.
    pub total: u64,
}

/// A finished step of a background worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastStepInfo {
    /// The time since the step started, in milliseconds.
    pub ago_ms: u64,
    /// The duration of the step, in milliseconds.
    pub took_ms: u64,
    /// The number of items that the step processed.
    pub count: u64,
}

/// The response to `GET /v1/backlogs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BacklogsReport {
    /// The backlogs of the responding node.
    pub backlogs: Vec<BacklogInfo>,
}

/// One kind of queued background work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BacklogInfo {
    /// The kind of work, such as `garbage`.
    pub name: String,
    /// The amount of queued work. It may include work that is not due yet.
    pub size: u64,
    /// The unit of the size, such as `entries` or `bytes`.
    pub unit: String,
    /// The time for which the oldest work has been due, in milliseconds; 0 if no work is due.
    pub age_ms: u64,
    /// Whether the backlog is late and has grown for five minutes.
    pub is_growing: bool,
    /// The delay that the backlog adds to each client write through this node, in milliseconds.
    pub write_delay_ms: u64,
}
