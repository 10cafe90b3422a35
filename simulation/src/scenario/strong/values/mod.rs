//! The `values` scenario: single-value key-value entries and object versions in a strong bucket.
//!
//! # Invariants
//! - The history of each value is linearizable (I2, I9).
//! - An acknowledged version is listed and readable until it is deleted, and never afterwards (I2,
//!   I4).
//! - Versions are listed in write order, and the newest version is the current one.
//! - All replicas converge (I3), and all of these properties survive a restart.

mod client;
mod versions;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use parking_lot::Mutex;
use quorate_base::env::Tasks;
use quorate_base::types::Key;
use quorate_registry::Versioning;
use quorate_registry::settings::{BucketSettings, KvMode};

use super::history::History;
use super::{CONVERGENCE_TIMEOUT, LIVENESS_TIMEOUT};
use crate::cluster::{Cluster, StartCallback};
use crate::entropy::Seed;
use crate::faults::Kind;
use crate::scenario::phases::{self, Findings, Phase, SharedPhase};
use crate::scenario::sloppy::convergence::wait_for_convergence;
use crate::scenario::{Plan, Report, RunOptions};
use crate::world::simulate;

use client::Client;
use versions::VersionLedger;

/// The bucket that the scenario uses.
const BUCKET: &str = "values";

/// The maximum interval between repair rounds, in seconds. An interrupted overwrite leaves a
/// version row that no read touches. Only anti-entropy copies that row to all replicas.
const REPAIR_INTERVAL_SECONDS_MAX: u64 = 20;

/// Generates the plan for `seed`. It is a `strong` plan with frequent repair.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    let plan = super::generate_plan(seed.of("values"), span);
    let interval_seconds = plan.interval_seconds.min(REPAIR_INTERVAL_SECONDS_MAX);
    Plan { interval_seconds, partitions: 8, ..plan }
}

/// The state shared by all clients. It persists across node restarts.
struct State {
    keys: Vec<Key>,
    phase: SharedPhase,
    /// Whether the plan contains a full-disk fault.
    may_be_full: bool,
    /// The history of key-value operations.
    values: Mutex<History>,
    versions: Mutex<VersionLedger>,
}

impl State {
    fn record_violation(&self, violation: String) {
        self.values.lock().violations.push(violation);
    }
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
    let state = Arc::new(State {
        keys: plan.key_names(),
        phase: SharedPhase::default(),
        may_be_full: plan.strikes(&[Kind::DiskFull]),
        values: Mutex::default(),
        versions: Mutex::default(),
    });
    let cluster = phases::create_cluster(&world, plan, clients(&state, plan.clients))?;
    if let Err(error) = run_phases(&cluster, &state, plan).await {
        state.record_violation(format!("I8: {error:#}"));
    }
    let mut values = state.values.lock();
    values.check_linearizable();
    let keys = values.keys();
    let findings = Findings {
        operations: values.operations.clone(),
        violations: std::mem::take(&mut values.violations),
        more_lines: keys.iter().map(|key| format!("{key}\n{}", values.describe(key))).collect(),
    };
    drop(values);
    Ok(phases::report(seed, &cluster, findings))
}

/// Returns a callback that spawns clients on each node that starts.
fn clients(state: &Arc<State>, count: u8) -> StartCallback {
    let state = Arc::clone(state);
    Box::new(move |node, sim| {
        if state.phase.stage() == Phase::After {
            return;
        }
        for _ in 0..count {
            let client = Client::new(&state, node, "client");
            sim.tasks.spawn("client", Box::pin(client.work())).detach();
        }
    })
}

async fn run_phases(cluster: &Arc<Cluster>, state: &Arc<State>, plan: &Plan) -> anyhow::Result<()> {
    let settings = BucketSettings { kv: KvMode::Strong, ..BucketSettings::default() };
    phases::bootstrap_with(cluster, plan, BUCKET, settings).await?;
    enable_versioning(cluster).await?;
    state.phase.enter(Phase::Faults);
    phases::inject_faults(cluster, plan).await;
    state.phase.enter(Phase::After);
    phases::heal_all(cluster);
    phases::finish_membership_changes(cluster, plan).await?;
    audit(cluster, state, plan).await?;
    phases::restart_all(cluster);
    audit(cluster, state, plan).await
}

/// Enables versioning on the bucket.
async fn enable_versioning(cluster: &Arc<Cluster>) -> anyhow::Result<()> {
    let nodes = cluster.all_up(LIVENESS_TIMEOUT).await?;
    let registry = &nodes.first().context("a cluster needs at least one node")?.registry();
    let bucket = registry.bucket(BUCKET).context("the bucket does not exist")?;
    registry.set_versioning(&bucket, Versioning::Enabled).await?;
    Ok(())
}

/// Waits until every gateway serves requests and all replicas converge, and then reads all data
/// through each gateway.
async fn audit(cluster: &Arc<Cluster>, state: &Arc<State>, plan: &Plan) -> anyhow::Result<()> {
    let time = cluster.world().time();
    let until = time.elapsed() + LIVENESS_TIMEOUT;
    for node in cluster.all_up(LIVENESS_TIMEOUT).await? {
        let client = Client::new(state, &node, "probe");
        while let Err(error) = Box::pin(client.probe()).await {
            if time.elapsed() >= until {
                let gateway = client.gateway.short();
                bail!(
                    "{LIVENESS_TIMEOUT:?} after healing, requests via {gateway} still fail: {error}"
                );
            }
            time.sleep(Duration::from_millis(500)).await;
        }
    }
    // Waits for operations that clients left in flight.
    time.sleep(plan.answer() * 8).await;
    wait_for_convergence(cluster, usize::from(plan.copies), CONVERGENCE_TIMEOUT).await?;
    for node in cluster.all_up(LIVENESS_TIMEOUT).await? {
        let client = Client::new(state, &node, "audit");
        let read = Box::pin(client.read_all()).await;
        read.with_context(|| format!("cannot read via {} after healing", client.gateway.short()))?;
    }
    Ok(())
}
