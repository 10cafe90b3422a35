//! The single-writer workload of the crash scenarios. Clients write unique bodies, read them back,
//! list the bucket and delete keys.
//!
//! Each client has its own keys and performs one operation at a time. The responses to that client
//! therefore determine the possible values of each key.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::env::{Clock, OsClock, TaskHandle, Tasks};
use tokio::sync::oneshot;

use crate::client::{Client, Outcome};
use crate::content::{WriteSpec, mix};
use crate::expectation::{Expectations, Value};
use crate::history::{History, Kind, Operation};

/// The bucket that all clients share.
pub const BUCKET: &str = "jepsen";

/// Number of keys per client. The number is small so that each key is written often.
const KEYS: u64 = 24;

/// Body sizes in bytes, which cover each storage path: inline, attached and extents.
const SIZES: [usize; 6] = [64, 1_000, 12 * 1024, 60 * 1024, 500 * 1024, 2_500 * 1024];

/// Maximum number of violations that are recorded.
const VIOLATIONS_MAX: usize = 100;

/// State shared by all clients of a run.
pub struct Load {
    client: Client,
    clock: Arc<OsClock>,
    endpoints: Vec<SocketAddr>,
    history: History,
    state: Mutex<State>,
    writes: AtomicU64,
    stopping: AtomicBool,
    failure_policy: Mutex<FailurePolicy>,
}

struct State {
    /// The 1-based numbers of the nodes that clients send requests to.
    targets: Vec<usize>,
    expectations: Expectations,
    violations: Vec<String>,
    /// Operation counts by (node, outcome) since the last [`Load::take_counts`].
    counts: BTreeMap<(usize, &'static str), u64>,
    total: u64,
}

/// The policy for operations that do not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailurePolicy {
    /// An operation may fail if the response reports the failure.
    Failures,
    /// Every unsuccessful operation is a violation.
    Nothing,
}

/// A running client.
pub struct ClientHandle {
    task: TaskHandle,
    ended: oneshot::Receiver<()>,
}

impl Load {
    /// Creates a workload that targets all `endpoints`.
    #[must_use]
    pub fn new(
        client: Client,
        clock: Arc<OsClock>,
        endpoints: Vec<SocketAddr>,
        history: History,
    ) -> Arc<Self> {
        let state = State {
            targets: (1..=endpoints.len()).collect(),
            expectations: Expectations::default(),
            violations: Vec::new(),
            counts: BTreeMap::new(),
            total: 0,
        };
        Arc::new(Self {
            client,
            clock,
            endpoints,
            history,
            state: Mutex::new(state),
            writes: AtomicU64::new(0),
            stopping: AtomicBool::new(false),
            failure_policy: Mutex::new(FailurePolicy::Failures),
        })
    }

    /// Starts `count` clients whose random choices are derived from `seed`.
    pub fn start(self: &Arc<Self>, tasks: &dyn Tasks, count: u64, seed: u64) -> Vec<ClientHandle> {
        let start = |number| {
            let (sender, ended) = oneshot::channel();
            let worker = Worker {
                load: Arc::clone(self),
                number,
                process: number,
                step: count,
                rng_state: mix(seed ^ mix(number)),
            };
            let work = async move {
                worker.work().await;
                let _ = sender.send(());
            };
            ClientHandle { task: tasks.spawn("client", Box::pin(work)), ended }
        };
        (1..=count).map(start).collect()
    }

    /// Stops all clients after their current operations.
    pub async fn stop(&self, running: Vec<ClientHandle>) {
        self.stopping.store(true, Ordering::Relaxed);
        for client in running {
            // An error means that the client panicked, which is a bug in the test.
            if client.ended.await.is_err() {
                self.violation("a test client panicked".to_owned());
            }
            client.task.detach();
        }
    }

    /// Restricts subsequent requests to `targets`.
    pub fn ask(&self, targets: Vec<usize>) {
        self.state.lock().targets = targets;
    }

    /// Sets the failure policy for subsequent operations.
    pub fn tolerate(&self, failure_policy: FailurePolicy) {
        *self.failure_policy.lock() = failure_policy;
    }

    /// Returns the operation counts by (node, outcome) since the last call.
    pub fn take_counts(&self) -> BTreeMap<(usize, &'static str), u64> {
        std::mem::take(&mut self.state.lock().counts)
    }

    /// Records a violation.
    pub fn violation(&self, message: String) {
        let mut state = self.state.lock();
        if state.violations.len() < VIOLATIONS_MAX {
            state.violations.push(message);
        }
    }

    /// Returns the violations recorded so far.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        self.state.lock().violations.clone()
    }

    /// Returns the history that records the operations.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the number of operations and the number of keys that must exist.
    #[must_use]
    pub fn size(&self) -> (u64, usize) {
        let state = self.state.lock();
        (state.total, state.expectations.acknowledged())
    }

    /// Reads every key and lists the bucket through every node. Call this after all faults have
    /// ended.
    pub async fn audit(&self) {
        let keys = self.state.lock().expectations.keys();
        for node in 1..=self.endpoints.len() {
            for key in &keys {
                self.audit_key(node, key).await;
            }
            self.audit_list(node, &keys).await;
        }
    }

    async fn audit_key(&self, node: usize, key: &str) {
        let mut last_error = String::new();
        for _ in 0..5 {
            match self.read("audit", node, key).await {
                Ok(()) => return,
                Err(reason) => last_error = reason,
            }
            self.clock.sleep(Duration::from_millis(500)).await;
        }
        self.violation(format!("cannot read {key} through node {node}: {last_error}"));
    }

    async fn audit_list(&self, node: usize, keys: &[String]) {
        let mut last_error = String::new();
        for _ in 0..5 {
            match self.list("audit", node, "", keys).await {
                Ok(()) => return,
                Err(reason) => last_error = reason,
            }
            self.clock.sleep(Duration::from_millis(500)).await;
        }
        self.violation(format!("cannot list the bucket through node {node}: {last_error}"));
    }

    /// Reads a key and compares it with the expected values. Returns an error only if the request
    /// failed.
    async fn read(&self, process: &str, node: usize, key: &str) -> Result<(), String> {
        let mut operation = operation(process, "read", node, Some(key));
        self.history.append(&operation, Kind::Invoke, None);
        let path = format!("/{BUCKET}/{key}");
        match self.client.get(self.endpoints[node - 1], &path).await {
            Outcome::Ok(found) => {
                let identified = self.state.lock().expectations.recognise(key, found.as_ref());
                operation.bytes = found.map(|bytes| bytes.len());
                match identified {
                    Ok(value) => {
                        operation.value = value.map(|written| written.number).into();
                        self.history.append(&operation, Kind::Ok, None);
                    }
                    Err(message) => {
                        self.history.append(&operation, Kind::Ok, Some(message.clone()));
                        self.violation(format!("through node {node}: {message}"));
                    }
                }
                Ok(())
            }
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.history.append(&operation, Kind::Fail, Some(reason.clone()));
                Err(reason)
            }
        }
    }

    /// Lists `prefix` and compares the result with `keys`, which must all start with `prefix`.
    async fn list(
        &self,
        process: &str,
        node: usize,
        prefix: &str,
        keys: &[String],
    ) -> Result<(), String> {
        let operation = operation(process, "list", node, Some(prefix));
        self.history.append(&operation, Kind::Invoke, None);
        let listed = match self.client.list(self.endpoints[node - 1], BUCKET, prefix).await {
            Outcome::Ok(listed) => listed,
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.history.append(&operation, Kind::Fail, Some(reason.clone()));
                return Err(reason);
            }
        };
        self.history.append(&operation, Kind::Ok, None);
        let expectations = self.state.lock().expectations.clone();
        for key in keys {
            if expectations.must_exist(key) == Some(true) && !listed.contains(key) {
                self.violation(format!("{key} is missing from a listing through node {node}"));
            }
        }
        for key in &listed {
            if expectations.must_exist(key) == Some(false) {
                self.violation(format!(
                    "{key} must not exist, but a listing through node {node} contains it"
                ));
            }
        }
        if !listed.is_sorted_by(|one, other| one < other) {
            self.violation(format!("a listing through node {node} is unsorted or has duplicates"));
        }
        Ok(())
    }

    /// Writes or deletes a key.
    async fn change(&self, process: &str, node: usize, key: &str, value: Value) -> OperationResult {
        let mut operation = operation(process, "delete", node, Some(key));
        if let Some(written) = value {
            "write".clone_into(&mut operation.f);
            operation.value = written.number.into();
            operation.bytes = Some(written.length);
        }
        self.history.append(&operation, Kind::Invoke, None);
        let path = format!("/{BUCKET}/{key}");
        let endpoint = self.endpoints[node - 1];
        let outcome = match value {
            Some(written) => self.client.put(endpoint, &path, written.bytes()).await.map(|_| ()),
            None => self.client.delete(endpoint, &path).await,
        };
        match outcome {
            Outcome::Ok(()) => {
                self.state.lock().expectations.settled(key, value);
                self.history.append(&operation, Kind::Ok, None);
                OperationResult::Done
            }
            Outcome::Fail(reason) => {
                self.history.append(&operation, Kind::Fail, Some(reason.clone()));
                OperationResult::Failed(reason)
            }
            Outcome::Info(reason) => {
                self.state.lock().expectations.uncertain(key, value);
                self.history.append(&operation, Kind::Info, Some(reason.clone()));
                OperationResult::Unknown(reason)
            }
        }
    }

    /// Returns a write with a number that is unique within the run.
    fn next_write(&self, length: usize) -> WriteSpec {
        WriteSpec { number: self.writes.fetch_add(1, Ordering::Relaxed) + 1, length }
    }
}

enum OperationResult {
    Done,
    Failed(String),
    Unknown(String),
}

struct Worker {
    load: Arc<Load>,
    number: u64,
    /// The process number in the history. It increases by `step` after each indeterminate
    /// operation.
    process: u64,
    step: u64,
    rng_state: u64,
}

impl Worker {
    fn random_below(&mut self, bound: u64) -> u64 {
        self.rng_state = mix(self.rng_state);
        self.rng_state % bound
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> Option<T> {
        let index = self.random_below(from.len().max(1) as u64);
        from.get(usize::try_from(index).ok()?).copied()
    }

    async fn work(mut self) {
        while !self.load.stopping.load(Ordering::Relaxed) {
            let targets = self.load.state.lock().targets.clone();
            if let Some(node) = self.pick(&targets) {
                let failure_policy = *self.load.failure_policy.lock();
                let result = self.operate(node).await;
                self.count(node, failure_policy, &result);
                if matches!(result, OperationResult::Unknown(_)) {
                    self.process += self.step;
                }
            }
            let pause = Duration::from_millis(self.random_below(20));
            self.load.clock.sleep(pause).await;
        }
    }

    async fn operate(&mut self, node: usize) -> OperationResult {
        let index = self.random_below(KEYS);
        let key = format!("c{}/k{index}", self.number);
        let process = self.process.to_string();
        let read = |result: Result<(), String>| match result {
            Ok(()) => OperationResult::Done,
            Err(reason) => OperationResult::Failed(reason),
        };
        match self.random_below(100) {
            0..45 => {
                let length = self.pick(&SIZES).unwrap_or_default();
                let written = self.load.next_write(length);
                self.load.change(&process, node, &key, Some(written)).await
            }
            45..55 => self.load.change(&process, node, &key, None).await,
            55..97 => read(self.load.read(&process, node, &key).await),
            _ => {
                let prefix = format!("c{}/", self.number);
                let keys = self.load.state.lock().expectations.keys();
                let own: Vec<String> =
                    keys.into_iter().filter(|key| key.starts_with(&prefix)).collect();
                read(self.load.list(&process, node, &prefix, &own).await)
            }
        }
    }

    fn count(&self, node: usize, failure_policy: FailurePolicy, result: &OperationResult) {
        let (outcome, reason) = match result {
            OperationResult::Done => ("ok", None),
            OperationResult::Failed(reason) => ("fail", Some(reason)),
            OperationResult::Unknown(reason) => ("info", Some(reason)),
        };
        {
            let mut state = self.load.state.lock();
            state.total += 1;
            *state.counts.entry((node, outcome)).or_default() += 1;
        }
        if let Some(reason) = reason.filter(|_| failure_policy == FailurePolicy::Nothing) {
            self.load.violation(format!("a request to node {node} failed: {reason}"));
        }
    }
}

fn operation(process: &str, f: &str, node: usize, key: Option<&str>) -> Operation {
    Operation {
        process: process.to_owned(),
        f: f.to_owned(),
        key: key.map(str::to_owned),
        node: Some(node),
        ..Operation::default()
    }
}
