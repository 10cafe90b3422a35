//! The state that all clients of a workload share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_base::env::OsClock;

use super::BUCKET;
use super::worker::Worker;
use crate::client::Client;
use crate::history::{CONDITION, History, Kind, RACE};
use crate::node_location::NodeLocation;

/// Maximum number of violations that are recorded.
const VIOLATIONS_MAX: usize = 100;

/// The shared state of a workload: its target nodes, history, counters and violations.
pub struct WorkloadContext {
    /// The bucket that the clients use.
    pub(super) bucket: &'static str,
    pub(super) client: Client,
    pub(super) clock: Arc<OsClock>,
    pub(super) locations: Vec<NodeLocation>,
    /// The 1-based numbers of the nodes that clients send requests to.
    targets: Mutex<Vec<usize>>,
    history: History,
    writes: AtomicU64,
    processes: AtomicU64,
    write_once_count: AtomicU64,
    /// The current generation of each key number.
    generations: Mutex<BTreeMap<u64, u64>>,
    stopping: AtomicBool,
    counts: Mutex<RequestCounts>,
    violations: Mutex<Vec<String>>,
}

/// Request counts by outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// Requests with a valid response.
    pub served: u64,
    /// Requests that failed or are indeterminate.
    pub refused: u64,
    /// The error of the most recent unsuccessful request.
    pub example: Option<String>,
}

impl WorkloadContext {
    /// Creates a context for these nodes and the default bucket.
    #[must_use]
    pub fn new(
        client: Client,
        clock: Arc<OsClock>,
        locations: Vec<NodeLocation>,
        history: History,
    ) -> Arc<Self> {
        Self::in_bucket(BUCKET, client, clock, locations, history)
    }

    /// Creates a context for these nodes and `bucket`.
    #[must_use]
    pub fn in_bucket(
        bucket: &'static str,
        client: Client,
        clock: Arc<OsClock>,
        locations: Vec<NodeLocation>,
        history: History,
    ) -> Arc<Self> {
        Arc::new(Self {
            bucket,
            client,
            clock,
            targets: Mutex::new((1..=locations.len()).collect()),
            locations,
            history,
            writes: AtomicU64::new(0),
            processes: AtomicU64::new(0),
            write_once_count: AtomicU64::new(0),
            generations: Mutex::default(),
            stopping: AtomicBool::new(false),
            counts: Mutex::default(),
            violations: Mutex::default(),
        })
    }

    /// Creates a client whose random choices are derived from `seed` and its process number.
    #[must_use]
    pub fn hand(self: &Arc<Self>, seed: u64) -> Worker {
        Worker::new(Arc::clone(self), self.next_process(), seed)
    }

    /// Allocates a unique process number.
    pub(super) fn next_process(&self) -> u64 {
        self.processes.fetch_add(1, Ordering::Relaxed)
    }

    /// Allocates a unique write number.
    pub(super) fn next_write(&self) -> u64 {
        self.writes.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Allocates the number of a new write-once object, or returns `None` if `limit` objects exist
    /// already.
    pub(super) fn next_write_once(&self, limit: u64) -> Option<u64> {
        let next = |number: u64| (number < limit).then_some(number + 1);
        self.write_once_count.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).ok()
    }

    /// Returns the number of write-once objects.
    pub(super) fn write_once_count(&self) -> u64 {
        self.write_once_count.load(Ordering::Relaxed)
    }

    /// Returns the current generation of key `number`, starting at 0.
    pub(super) fn generation(&self, number: u64) -> u64 {
        self.generations.lock().get(&number).copied().unwrap_or_default()
    }

    /// Retires a generation of key `number`, so that clients use the next generation.
    pub(super) fn retire_generation(&self, number: u64, generation: u64) {
        let mut generations = self.generations.lock();
        let current = generations.entry(number).or_default();
        *current = (*current).max(generation + 1);
    }

    /// Returns the history that records all operations.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    pub(super) fn count(&self, kind: Kind, error: Option<&str>) {
        let mut counts = self.counts.lock();
        let is_served =
            error.is_some_and(|error| error.starts_with(CONDITION) || error.starts_with(RACE));
        match kind {
            Kind::Invoke => {}
            Kind::Ok => counts.served += 1,
            Kind::Fail if is_served => counts.served += 1,
            Kind::Fail | Kind::Info => {
                counts.refused += 1;
                counts.example = error.map(str::to_owned);
            }
        }
    }

    /// Returns the request counts since the last call.
    #[must_use]
    pub fn take_tally(&self) -> RequestCounts {
        std::mem::take(&mut self.counts.lock())
    }

    /// Returns the 1-based numbers of the target nodes. All nodes are targets by default.
    #[must_use]
    pub fn nodes(&self) -> Vec<usize> {
        self.targets.lock().clone()
    }

    /// Directs subsequent requests to `nodes`.
    pub fn ask(&self, nodes: Vec<usize>) {
        *self.targets.lock() = nodes;
    }

    /// Stops all clients after their current operations.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Returns whether the clients should stop.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    /// Records a violation.
    pub fn violation(&self, message: String) {
        let mut violations = self.violations.lock();
        if violations.len() < VIOLATIONS_MAX {
            violations.push(message);
        }
    }

    /// Returns the violations recorded so far.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        self.violations.lock().clone()
    }
}
