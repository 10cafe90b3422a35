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
use quorate::env::Tasks;
use quorate::registry::Versioning;
use quorate::registry::settings::{BucketSettings, KvMode};
use quorate::types::Key;

use super::history::History;
use super::{CONVERGED, LIVELY_AGAIN};
use crate::cluster::{Cluster, Started};
use crate::entropy::Seed;
use crate::faults::Kind;
use crate::scenario::sloppy::converge::all_agree;
use crate::scenario::stage::{self, Curtain, Found, Stage};
use crate::scenario::{Plan, Report, RunOptions};
use crate::world::simulate;

use client::Client;
use versions::VersionLedger;

/// The bucket that the scenario uses.
const BUCKET: &str = "values";

/// The maximum interval between repair rounds, in seconds. No read touches the version row that an
/// interrupted overwrite leaves, so only anti-entropy copies that row to all replicas.
const INTERVAL_MAX: u64 = 20;

/// Generates the plan for `seed`. It is a `strong` plan with frequent repair.
#[must_use]
pub fn draw(seed: Seed, span: Duration) -> Plan {
    let plan = super::draw(seed.of("values"), span);
    let interval_seconds = plan.interval_seconds.min(INTERVAL_MAX);
    Plan { interval_seconds, partitions: 8, ..plan }
}

/// The state shared by all clients. It persists across node restarts.
struct State {
    keys: Vec<Key>,
    curtain: Curtain,
    /// Whether the plan contains a full-disk fault.
    may_be_full: bool,
    /// The history of key-value operations.
    values: Mutex<History>,
    versions: Mutex<VersionLedger>,
}

impl State {
    fn violate(&self, what: String) {
        self.values.lock().violations.push(what);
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
    let world = stage::world_of(seed, plan, options);
    let state = Arc::new(State {
        keys: plan.key_names(),
        curtain: Curtain::default(),
        may_be_full: plan.strikes(&[Kind::DiskFull]),
        values: Mutex::default(),
        versions: Mutex::default(),
    });
    let cluster = stage::cluster_of(&world, plan, clients(&state, plan.clients))?;
    if let Err(error) = conduct(&cluster, &state, plan).await {
        state.violate(format!("I8: {error:#}"));
    }
    let mut values = state.values.lock();
    values.check_order();
    let keys = values.keys();
    let found = Found {
        operations: values.operations.clone(),
        violations: std::mem::take(&mut values.violations),
        more_lines: keys.iter().map(|key| format!("{key}\n{}", values.describe(key))).collect(),
    };
    drop(values);
    Ok(stage::report(seed, &cluster, found))
}

/// Returns a callback that spawns clients on each node that starts.
fn clients(state: &Arc<State>, count: u8) -> Started {
    let state = Arc::clone(state);
    Box::new(move |node, sim| {
        if state.curtain.stage() == Stage::After {
            return;
        }
        for _ in 0..count {
            let client = Client::new(&state, node, "client");
            sim.tasks.spawn("client", Box::pin(client.work())).detach();
        }
    })
}

async fn conduct(cluster: &Arc<Cluster>, state: &Arc<State>, plan: &Plan) -> anyhow::Result<()> {
    let settings = BucketSettings { kv: KvMode::Strong, ..BucketSettings::default() };
    stage::found_with(cluster, plan, BUCKET, settings).await?;
    keep_versions(cluster).await?;
    state.curtain.enter(Stage::Faults);
    stage::suffer(cluster, plan).await;
    state.curtain.enter(Stage::After);
    stage::heal_all(cluster);
    stage::end_changes(cluster, plan).await?;
    look(cluster, state, plan).await?;
    stage::restart_all(cluster);
    look(cluster, state, plan).await
}

/// Enables versioning on the bucket.
async fn keep_versions(cluster: &Arc<Cluster>) -> anyhow::Result<()> {
    let nodes = cluster.all_up(LIVELY_AGAIN).await?;
    let directory = &nodes.first().context("a cluster needs at least one node")?.directory;
    let bucket = directory.bucket(BUCKET).context("the bucket does not exist")?;
    directory.set_versioning(&bucket, Versioning::Enabled).await?;
    Ok(())
}

/// Waits until every gateway serves requests and all replicas converge, and then reads all data
/// through each gateway.
async fn look(cluster: &Arc<Cluster>, state: &Arc<State>, plan: &Plan) -> anyhow::Result<()> {
    let time = cluster.world().time();
    let until = time.elapsed() + LIVELY_AGAIN;
    for node in cluster.all_up(LIVELY_AGAIN).await? {
        let client = Client::new(state, &node, "probe");
        while let Err(error) = Box::pin(client.probe()).await {
            if time.elapsed() >= until {
                let gateway = client.gateway.short();
                bail!("{LIVELY_AGAIN:?} after healing, requests via {gateway} still fail: {error}");
            }
            time.sleep(Duration::from_millis(500)).await;
        }
    }
    // Waits for operations that clients left in flight.
    time.sleep(plan.answer() * 8).await;
    all_agree(cluster, usize::from(plan.copies), CONVERGED).await?;
    for node in cluster.all_up(LIVELY_AGAIN).await? {
        let client = Client::new(state, &node, "audit");
        let read = Box::pin(client.read_all()).await;
        read.with_context(|| format!("cannot read via {} after healing", client.gateway.short()))?;
    }
    Ok(())
}
