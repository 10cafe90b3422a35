//! The scenarios for the counters, sets and expiring keys of the key-value API. `key-types` uses a
//! bucket with siblings and sloppy quorums, and `strong-key-types` uses a strong bucket.
//!
//! Besides the random faults, every plan sets one clock back by more than the TTL of a key, and cuts
//! off one node for a third of the run.
//!
//! # Invariants
//! - The history satisfies [`quorate_jepsen::checker::key_types`] (I2, I4, I9).
//! - All replicas converge (I3), and the background worker deletes every expired key.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use quorate_base::causality::CausalContext;
use quorate_base::env::{Entropy, Tasks};
use quorate_base::types::Key;
use quorate_catalog::CatalogError;
use quorate_cluster::tables::{Level, Outcome, ScanQuery, ScanVisibility, TableId};
use quorate_jepsen::checker::key_types::{self, Request, TTL};
use quorate_jepsen::history::{Entry, FINAL_READS, Kind, NEMESIS, Operation};
use quorate_node::Node;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{BucketSettings, KvMode};
use quorate_values::{KvChange, KvData, KvState, KvWrite, Values};
use serde_json::Value;

use super::phases::{self, Findings, Phase, SharedPhase};
use super::sloppy::convergence::wait_for_convergence;
use super::{Plan, Report, RunOptions};
use crate::cluster::{Cluster, StartCallback};
use crate::coverage::Counts;
use crate::entropy::Seed;
use crate::faults::{self, CLOCKS, DISKS, Fault, MACHINES, NETWORK, PlannedFault, pick};
use crate::world::{World, simulate};

const BUCKET: &str = "key-types";
/// The time after healing within which replicas must converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(240);
/// The time after which no write is in flight, and every expired key is overdue on all replicas.
const SETTLING_TIME: Duration = Duration::from_secs(75);
/// An upper bound on the error of a clock under all clock faults of a run.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(60);
/// The number of recent writes whose keys the clients read.
const RECENT_WRITES: u64 = 24;

/// The history and the counters that all clients share. They persist across node restarts.
#[derive(Default)]
struct Ledger {
    entries: Vec<Entry>,
    writes: u64,
    processes: u64,
    operations: Counts,
    violations: Vec<String>,
}

struct State {
    world: Arc<World>,
    phase: SharedPhase,
    ledger: Mutex<Ledger>,
}

impl State {
    fn record(&self, operation: &Operation, kind: Kind) {
        let time = u64::try_from(self.world.time().elapsed().as_nanos()).unwrap_or(u64::MAX);
        let mut ledger = self.ledger.lock();
        let entry = operation.entry(ledger.entries.len() as u64, time, kind, None);
        ledger.entries.push(entry);
    }

    /// Records the invocation of a request. Each request is a process of its own.
    fn invoke(&self, key: &str, request: Request, level: Level) -> Operation {
        let (function, value) = request.describe();
        let process = {
            let mut ledger = self.ledger.lock();
            ledger.processes += 1;
            ledger.processes.to_string()
        };
        let (f, key, mode) = (function.to_owned(), Some(key.to_owned()), Some(level.to_string()));
        let operation = Operation { process, f, key, value, mode, ..Operation::default() };
        self.record(&operation, Kind::Invoke);
        operation
    }

    fn complete(&self, operation: &Operation, error: Option<&CatalogError>) {
        let (kind, outcome) = match error {
            None => (Kind::Ok, "done"),
            Some(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => {
                (Kind::Info, "unknown")
            }
            Some(error @ (CatalogError::Internal { .. } | CatalogError::Refused { .. })) => {
                self.ledger.lock().violations.push(format!("I7: {error}"));
                (Kind::Info, "unknown")
            }
            Some(_) => (Kind::Fail, "not done"),
        };
        *self.ledger.lock().operations.entry(outcome).or_default() += 1;
        self.record(operation, kind);
    }
}

/// Generates the plan for a bucket with siblings.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    plan_at(pick(seed.of("level"), &[Level::Eventual, Level::Quorum]), seed, span)
}

/// Generates the plan for a strong bucket.
#[must_use]
pub fn generate_strong_plan(seed: Seed, span: Duration) -> Plan {
    plan_at(Level::Strong, seed, span)
}

fn plan_at(level: Level, seed: Seed, span: Duration) -> Plan {
    let sized = Plan::sized(seed, pick(seed.of("nodes"), &[3, 4, 5]));
    let plan = Plan {
        level,
        copies: 3,
        partitions: 8,
        answer_millis: seed.of("answer").between(1_000, 3_000),
        interval_seconds: sized.interval_seconds.clamp(10, 20),
        ..sized
    };
    let mut plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, CLOCKS]);
    let span = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let fault = |kind, label| Fault::at(kind, pick(seed.of(label), &plan.node_ids()));
    let slow = Fault { amount: -2_000, ..fault(faults::Kind::ClockJump, "slow") };
    let isolated = fault(faults::Kind::Isolate, "isolated");
    plan.faults.push(PlannedFault { at_millis: span / 10, lasts_millis: span / 2, fault: slow });
    plan.faults.push(PlannedFault { at_millis: span / 2, lasts_millis: span / 3, fault: isolated });
    plan.faults.sort_by_key(|planned| planned.at_millis);
    plan
}

/// Runs a plan.
///
/// # Errors
/// Returns an error if the runtime cannot be created. Invariant violations are returned in the
/// report.
pub fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    simulate(Box::pin(run_plan(seed, plan, options)))?
}

async fn run_plan(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    let world = phases::create_world(seed, plan, options);
    let (phase, ledger) = <_>::default();
    let state = Arc::new(State { world: Arc::clone(&world), phase, ledger });
    let cluster = phases::create_cluster(&world, plan, clients(&state))?;
    let result = run_phases(&cluster, &state, plan).await;
    let Ledger { entries, operations, mut violations, .. } =
        std::mem::take(&mut *state.ledger.lock());
    for violation in key_types::check(&entries, CLOCK_ERROR_MAX)?.violations {
        let lines: Vec<_> = violation.witness.iter().map(|entry| entry.index).collect();
        let key = violation.key.unwrap_or_default();
        violations.push(format!("I2: {} ('{key}', history lines {lines:?})", violation.what));
    }
    violations.extend(result.err().map(|error| format!("I3: {error:#}")));
    let more_lines = entries.iter().filter_map(|entry| serde_json::to_string(entry).ok()).collect();
    Ok(phases::report(seed, &cluster, Findings { operations, violations, more_lines }))
}

/// Returns a callback that starts the expiry worker and a client on each node that starts.
fn clients(state: &Arc<State>) -> StartCallback {
    let state = Arc::clone(state);
    Box::new(move |node, sim| {
        node.start_key_expiry();
        if state.phase.stage() != Phase::After {
            let client = Client { state: Arc::clone(&state), node: Arc::clone(node) };
            sim.tasks.spawn("client", Box::pin(client.work())).detach();
        }
    })
}

async fn run_phases(cluster: &Arc<Cluster>, state: &Arc<State>, plan: &Plan) -> anyhow::Result<()> {
    let (kv, table, level) = match plan.level {
        Level::Strong => (KvMode::Strong, TableId::Registers, Level::Strong),
        _ => (KvMode::Siblings, TableId::Kv, Level::All),
    };
    phases::bootstrap_with(cluster, plan, BUCKET, BucketSettings { kv, ..<_>::default() }).await?;
    state.phase.enter(Phase::Faults);
    phases::inject_faults(cluster, plan).await;
    state.phase.enter(Phase::After);
    phases::heal_all(cluster);
    cluster.all_up(Duration::from_secs(30)).await?;
    cluster.world().time().sleep(SETTLING_TIME).await;
    wait_for_convergence(cluster, usize::from(plan.copies), CONVERGENCE_TIMEOUT).await?;

    let nodes = cluster.all_up(Duration::from_secs(30)).await?;
    let node = nodes.last().context("a cluster needs at least one node")?;
    let bucket = node.registry().bucket(BUCKET).context("the bucket does not exist")?;
    wait_for_reclamation(state, node, (&bucket, table, level)).await?;
    let marker = Operation { process: NEMESIS.into(), f: FINAL_READS.into(), ..<_>::default() };
    state.record(&marker, Kind::Info);
    let client = Client { state: Arc::clone(state), node: Arc::clone(node) };
    let last = state.ledger.lock().writes;
    for (key, read) in Request::final_reads(last) {
        let read = Box::pin(client.read(&bucket, (&key, read), level)).await;
        read.with_context(|| format!("cannot read '{key}' after healing"))?;
    }
    Ok(())
}

/// Waits until no expiring key is stored. It scans the rows, because a read would delete them itself.
async fn wait_for_reclamation(
    state: &State,
    node: &Node,
    (bucket, table, level): (&BucketRecord, TableId, Level),
) -> anyhow::Result<()> {
    let routing = |shard: u16| [&bucket.id.as_bytes()[..], &shard.to_be_bytes()].concat().into();
    let query = ScanQuery {
        table,
        slices: (0..bucket.index_shards).map(routing).collect(),
        prefix: "lease".into(),
        delimiter: None,
        from: "lease".into(),
        max: 10_000,
        n: usize::from(bucket.n),
        level,
        shown: ScanVisibility::Ordinary,
    };
    for _ in 0..24 {
        if node.coordinator.scan(&query).await.is_ok_and(|page| page.entries.is_empty()) {
            return Ok(());
        }
        state.world.time().sleep(Duration::from_secs(5)).await;
    }
    bail!("expired keys are still stored")
}

/// A client that runs on a gateway node.
struct Client {
    state: Arc<State>,
    node: Arc<Node>,
}

impl Client {
    async fn work(self) {
        let entropy = self.node.environment().entropy.fork("client");
        loop {
            self.node
                .environment()
                .clock
                .sleep(Duration::from_millis(50 + entropy.below(500)))
                .await;
            match (self.state.phase.stage(), self.node.registry().bucket(BUCKET)) {
                (Phase::Faults, Some(bucket)) => Box::pin(self.step(&bucket, &*entropy)).await,
                (Phase::After, _) => return,
                _ => {}
            }
        }
    }

    async fn step(&self, bucket: &BucketRecord, entropy: &dyn Entropy) {
        let number = {
            let mut ledger = self.state.ledger.lock();
            ledger.writes += 1;
            ledger.writes
        };
        let (key, write) = Request::write(number);
        Box::pin(self.write(bucket, (&key, write), None)).await;
        let is_strong = bucket.level == Level::Strong;
        for _ in 0..3 {
            let (key, read) = Request::read(number.saturating_sub(entropy.below(RECENT_WRITES)));
            let reads_all = read == Request::Probe && !is_strong && entropy.below(2) == 0;
            let level = if reads_all { Level::All } else { bucket.level };
            let Ok(state) = Box::pin(self.read(bucket, (&key, read), level)).await else { return };
            if let Some(member) = members(&state).first().filter(|_| entropy.below(6) == 0) {
                let context = state.context.filter(|_| !is_strong);
                Box::pin(self.write(bucket, (&key, Request::Remove(*member)), context)).await;
            }
        }
    }

    async fn write(
        &self,
        bucket: &BucketRecord,
        (name, request): (&str, Request),
        context: Option<CausalContext>,
    ) {
        let (one, none) = (|member: u64| [member.to_string()].into(), <_>::default());
        let mut write = KvWrite::new(KvChange::Delete, bucket.level);
        write.base = context.into();
        write.change = match request {
            Request::Increment(amount) => KvChange::Increment(amount),
            Request::Insert(member) => KvChange::Members { add: one(member), remove: none },
            Request::Remove(member) => KvChange::Members { add: none, remove: one(member) },
            _ => {
                // The write must reach a replica, so that a read of all replicas finds it.
                (write.ttl, write.level) = (Some(TTL), Level::Strict);
                KvChange::Put { value: name.to_owned().into(), content_type: None }
            }
        };
        let Ok(key) = Key::new(name.to_owned()) else { return };
        let operation = self.state.invoke(name, request, write.level);
        let written = self.node.catalog.kv().write(bucket, &key, write).await;
        self.state.complete(&operation, written.err().map(CatalogError::from).as_ref());
    }

    async fn read(
        &self,
        bucket: &BucketRecord,
        (name, request): (&str, Request),
        level: Level,
    ) -> anyhow::Result<KvState> {
        let key = Key::new(name.to_owned())?;
        let mut operation = self.state.invoke(name, request, level);
        let read = self.node.catalog.kv().read(bucket, &key, level).await;
        if let Ok(state) = &read {
            operation.value = match state.items.first().map(|item| &item.data) {
                None => Value::Null,
                Some(None) => true.into(),
                Some(Some(KvData::Counter(sum))) => (*sum).into(),
                Some(Some(KvData::Set(_))) => members(state).into(),
            };
        }
        self.state.complete(&operation, read.as_ref().err());
        Ok(read?)
    }
}

fn members(state: &KvState) -> Vec<u64> {
    match state.items.first().and_then(|item| item.data.as_ref()) {
        Some(KvData::Set(members)) => members.iter().filter_map(|it| it.parse().ok()).collect(),
        _ => Vec::new(),
    }
}
