//! Load generator that runs concurrent requests for a fixed duration.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::bail;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use quorate_base::env::{Clock, Monotonic, OsClock, TaskHandle, Tasks, TokioTasks};
use quorate_base::types::{ByteCount, SortedMap, counted};
use quorate_network::client::Condition;

use super::client::{BenchClient, Failure, Transferred};
use super::content::{Content, mix};
use super::stats::{Histogram, Interval};
use super::{Api, BenchArgs, DEFAULT_KEYS, Operation};
use crate::progress;

/// Number of workers that write the initial objects before a measurement.
const FILL_WORKERS: u64 = 32;
/// Maximum number of attempts to write each initial object.
const FILL_ATTEMPTS: u32 = 5;
/// Delay after a failed request, so that workers do not flood a server that is down.
const FAILURE_DELAY: Duration = Duration::from_millis(20);
const MAX_ERROR_KINDS: usize = 32;
const MAX_CORRUPTION_REPORTS: usize = 5;

/// Results of a run.
#[derive(Default)]
pub(super) struct RunResults {
    /// Duration of the measurement.
    pub(super) elapsed: Duration,
    /// Latency histogram and bytes transferred for each operation.
    pub(super) by_operation: SortedMap<Operation, (Histogram, u64)>,
    /// Number of failures of each kind.
    pub(super) errors: SortedMap<String, u64>,
    /// Descriptions of the first few responses that contained wrong data.
    pub(super) corruptions: Vec<String>,
    /// Throughput and latency over time. Only the sustained workload records them.
    pub(super) timeline: Vec<Interval>,
}

impl RunResults {
    /// Returns the number of successful requests.
    pub(super) fn operations(&self) -> u64 {
        self.by_operation.values().map(|(histogram, _)| histogram.count()).sum()
    }

    /// Returns the number of object bytes transferred.
    pub(super) fn bytes(&self) -> u64 {
        self.by_operation.values().map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn record_success(
        &mut self,
        operation: Operation,
        latency: Duration,
        transferred: Transferred,
    ) {
        let (histogram, bytes) =
            self.by_operation.entry(operation).or_insert_with(|| (Histogram::new(), 0));
        histogram.record(latency);
        *bytes += transferred.bytes;
    }

    pub(super) fn record_failure(&mut self, failure: Failure) {
        let kind = match failure {
            Failure::Corruption(description) => {
                if self.corruptions.len() < MAX_CORRUPTION_REPORTS {
                    self.corruptions.push(description);
                }
                "damaged".to_owned()
            }
            Failure::Request { kind, .. } => kind,
        };
        let known = self.errors.contains_key(&kind) || self.errors.len() < MAX_ERROR_KINDS;
        *self.errors.entry(if known { kind } else { "other".to_owned() }).or_default() += 1;
    }

    fn merge(&mut self, other: Self) {
        for (operation, (histogram, bytes)) in other.by_operation {
            let (sum, all) =
                self.by_operation.entry(operation).or_insert_with(|| (Histogram::new(), 0));
            sum.merge(&histogram);
            *all += bytes;
        }
        for (kind, count) in other.errors {
            *self.errors.entry(kind).or_default() += count;
        }
        self.corruptions.extend(other.corruptions);
        self.corruptions.truncate(MAX_CORRUPTION_REPORTS);
    }
}

/// Live counters for the progress line.
#[derive(Default)]
struct Progress {
    operations: AtomicU64,
    bytes: AtomicU64,
    errors: AtomicU64,
}

/// Workload to run against a bucket.
pub(super) struct LoadGenerator {
    client: Arc<BenchClient>,
    clock: Arc<OsClock>,
    api: Api,
    /// The context of the last read or write of each key index, for key-value swaps.
    contexts: Mutex<BTreeMap<u64, String>>,
    operation: Operation,
    size: u64,
    concurrency: u64,
    duration: Duration,
    prefix: String,
    keys: Option<u64>,
    reads: u8,
    uses_keys_once: bool,
    next: AtomicU64,
    progress: Progress,
}

impl LoadGenerator {
    /// Creates the workload that `args` describe.
    pub(super) fn new(client: Arc<BenchClient>, clock: Arc<OsClock>, args: &BenchArgs) -> Self {
        let bounded = args.operation.needs_objects();
        Self {
            client,
            clock,
            api: args.api,
            contexts: Mutex::default(),
            operation: args.operation,
            size: args.size.0,
            concurrency: u64::from(args.concurrency),
            duration: args.duration,
            prefix: args.prefix.clone(),
            keys: args.keys.or(bounded.then_some(DEFAULT_KEYS)),
            reads: args.reads,
            uses_keys_once: args.once
                || matches!(args.operation, Operation::Create | Operation::Delete),
            next: AtomicU64::new(0),
            progress: Progress::default(),
        }
    }

    fn key(&self, index: u64) -> String {
        format!("{}{index:012}", self.prefix)
    }

    /// Writes every key that the measurement will read, list or delete.
    pub(super) async fn fill(self: &Arc<Self>, tasks: &TokioTasks) -> anyhow::Result<()> {
        let keys = self.keys.unwrap_or(DEFAULT_KEYS);
        let text =
            format!("preparing: writing {} of {}\n", counted(keys, "object"), ByteCount(self.size));
        drop(std::io::stderr().write_all(text.as_bytes()));
        let results = self
            .run_workers(tasks, FILL_WORKERS.min(keys), |load, worker| async move {
                let mut results = RunResults::default();
                for index in (worker..keys).step_by(FILL_WORKERS as usize) {
                    if let Err(failure) = load.fill_one(index).await {
                        results.record_failure(failure);
                        break;
                    }
                }
                results
            })
            .await;
        match results.errors.first_key_value() {
            Some((kind, _)) => bail!("cannot write the initial objects: {kind}"),
            None => Ok(()),
        }
    }

    /// Reads the context of every key, so that each measured swap is a single request.
    pub(super) async fn read_contexts(self: &Arc<Self>, tasks: &TokioTasks) -> anyhow::Result<()> {
        let keys = self.keys.unwrap_or(DEFAULT_KEYS);
        let read = |load: Arc<Self>, worker: u64| async move {
            let mut results = RunResults::default();
            for index in (worker..keys).step_by(FILL_WORKERS as usize) {
                match load.client.read_context(&load.key(index)).await {
                    Ok(context) => drop(load.contexts.lock().insert(index, context)),
                    Err(failure) => results.record_failure(failure),
                }
            }
            results
        };
        match self.run_workers(tasks, FILL_WORKERS.min(keys), read).await.errors.first_key_value() {
            Some((kind, _)) => bail!("cannot read the initial values: {kind}"),
            None => Ok(()),
        }
    }

    async fn fill_one(&self, index: u64) -> Result<(), Failure> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            match self.put(index, Condition::None).await {
                Ok(_) => return Ok(()),
                Err(failure) if attempts == FILL_ATTEMPTS => return Err(failure),
                Err(_) => self.clock.sleep(FAILURE_DELAY * 10).await,
            }
        }
    }

    /// Runs the workload and returns its results.
    pub(super) async fn measure(self: &Arc<Self>, tasks: &TokioTasks) -> RunResults {
        let start = self.clock.monotonic();
        let end = start + self.duration;
        let display = progress::Progress::new();
        let line = self.clone().progress_line(start, display.clone());
        let _line = tasks.spawn("bench progress", Box::pin(line));
        let mut results = self
            .run_workers(tasks, self.concurrency, move |load, worker| async move {
                load.work(worker, end).await
            })
            .await;
        results.elapsed = self.clock.monotonic().since(start);
        display.erase();
        results
    }

    /// Runs `count` workers concurrently and merges their results.
    async fn run_workers<F>(
        self: &Arc<Self>,
        tasks: &TokioTasks,
        count: u64,
        work: impl Fn(Arc<Self>, u64) -> F,
    ) -> RunResults
    where
        F: Future<Output = RunResults> + Send + 'static,
    {
        let (sender, mut receiver) = mpsc::channel(64);
        let workers: Vec<TaskHandle> = (0..count)
            .map(|worker| {
                let (sender, work) = (sender.clone(), work(Arc::clone(self), worker));
                let task = async move { drop(sender.send(work.await).await) };
                tasks.spawn("bench worker", Box::pin(task))
            })
            .collect();
        drop(sender);
        let mut sum = RunResults::default();
        while let Some(results) = receiver.recv().await {
            sum.merge(results);
        }
        drop(workers);
        sum
    }

    async fn work(&self, worker: u64, end: Monotonic) -> RunResults {
        let mut results = RunResults::default();
        let mut random = mix(worker);
        loop {
            let start = self.clock.monotonic();
            random = mix(random);
            let Some((operation, index)) = self.choose(worker, random).filter(|_| start < end)
            else {
                return results;
            };
            match self.perform(operation, index).await {
                Ok(transferred) => {
                    let latency = self.clock.monotonic().since(start);
                    self.progress.operations.fetch_add(1, Ordering::Relaxed);
                    self.progress.bytes.fetch_add(transferred.bytes, Ordering::Relaxed);
                    results.record_success(operation, latency, transferred);
                }
                Err(failure) => {
                    self.progress.errors.fetch_add(1, Ordering::Relaxed);
                    results.record_failure(failure);
                    self.clock.sleep(FAILURE_DELAY).await;
                }
            }
        }
    }

    /// Picks the next operation and key index. Returns `None` if no key is left.
    fn choose(&self, worker: u64, random: u64) -> Option<(Operation, u64)> {
        let keys = self.keys.unwrap_or(u64::MAX);
        let next_index = || self.next.fetch_add(1, Ordering::Relaxed);
        let index = match self.operation {
            _ if self.uses_keys_once => Some(next_index()).filter(|it| *it < keys)?,
            // Each worker has its own keys, so that no swap fails because of another worker.
            Operation::Replace if self.api == Api::Kv => {
                worker + random % (keys / self.concurrency).max(1) * self.concurrency
            }
            Operation::Put | Operation::Replace => next_index() % keys,
            _ => random % keys,
        };
        let is_read = random >> 32 & 0xffff < u64::from(self.reads) * 0x1_0000 / 100;
        let operation = match self.operation {
            Operation::Mixed if is_read => Operation::Get,
            Operation::Mixed => Operation::Put,
            other => other,
        };
        Some((operation, index))
    }

    async fn perform(&self, operation: Operation, index: u64) -> Result<Transferred, Failure> {
        match operation {
            Operation::Put => self.put(index, Condition::None).await,
            Operation::Create => self.put(index, Condition::Absent).await,
            Operation::Replace if self.api == Api::Kv => self.swap(index).await,
            Operation::Replace => {
                let etag = Content::for_key(&self.key(index)).etag(self.size);
                self.put(index, Condition::Matches(&etag)).await
            }
            Operation::Get | Operation::Mixed | Operation::Sustained | Operation::Verify => {
                let key = self.key(index);
                self.client.get(&key, Content::for_key(&key), self.size).await
            }
            Operation::Delete => self.client.delete(&self.key(index)).await,
            Operation::List => {
                let expected = self.keys.unwrap_or(DEFAULT_KEYS).min(1_000);
                match self.api {
                    Api::S3 => self.client.list(&self.prefix, expected).await,
                    Api::Kv => self.client.scan(&self.prefix, expected).await,
                }
            }
        }
    }

    /// Swaps a value. After a failed swap, the next one reads the key's context again.
    async fn swap(&self, index: u64) -> Result<Transferred, Failure> {
        let (key, known) = (self.key(index), self.contexts.lock().remove(&index));
        let context = match known {
            Some(context) => context,
            None => self.client.read_context(&key).await?,
        };
        let next = self.client.swap(&key, self.size, context).await?;
        self.contexts.lock().extend(next.map(|context| (index, context)));
        Ok(Transferred { bytes: self.size })
    }

    async fn put(&self, index: u64, condition: Condition<'_>) -> Result<Transferred, Failure> {
        let key = self.key(index);
        self.client.put(&key, Content::for_key(&key), self.size, condition).await
    }

    async fn progress_line(self: Arc<Self>, start: Monotonic, display: progress::Progress) {
        let mut before = (0, 0);
        loop {
            self.clock.sleep(Duration::from_secs(1)).await;
            let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
            let now = (read(&self.progress.operations), read(&self.progress.bytes));
            let line = format!(
                "{:>4} s  {} op/s  {}/s  errors: {}",
                self.clock.monotonic().since(start).as_secs(),
                now.0 - before.0,
                ByteCount(now.1 - before.1),
                read(&self.progress.errors)
            );
            display.show(&line);
            before = now;
        }
    }
}
