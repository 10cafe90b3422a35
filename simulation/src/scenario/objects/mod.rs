//! The `objects` scenario: clients on every gateway use objects under network, node and clock
//! faults.
//!
//! # Invariants
//! - An acknowledged write is stored on a quorum, so any one machine can fail (I1).
//! - No acknowledged write is lost (I2).
//! - Replicas converge (I3).
//! - Deleted data does not reappear (I4).
//! - Reads return exactly the written bytes (I5).
//! - No node panics (I7).
//! - Every request terminates, and all requests succeed soon after healing (I8).
//! - A write that was reported as failed is never visible (I9).

mod audit;
pub(super) mod body;
mod client;
pub(super) mod history;
mod listing;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::env::Tasks;
use quorate::types::Key;

use super::stage::{self, Curtain, Found, Stage};
use super::{Plan, Report, RunOptions};
use crate::clock::WorldTime;
use crate::cluster::{Cluster, Started};
use crate::entropy::Seed;
use crate::faults::{BAYS, CLOCKS, DISKS, Kind, MACHINES, Mix, NETWORK, RUIN};
use crate::trace::Trace;
use crate::world::simulate;

use client::Client;
use history::History;

/// The bucket that the scenario uses.
const BUCKET: &str = "objects";

/// The metadata header that identifies the write that created an object.
const WRITE_HEADER: &str = "x-amz-meta-write";

/// The time after healing within which every request must succeed.
const LIVELY_AGAIN: Duration = Duration::from_secs(30);

/// The time in which each machine scrubs all its data and repairs any corruption.
const SCRUBBED: Duration = Duration::from_secs(150);

/// The time in which the extents of a lost disk are fetched again. Extents that a failed write left
/// only on that disk are freed instead.
const DISKS_EMPTIED: Duration = Duration::from_secs(900);

/// Generates the plan for `seed`.
#[must_use]
pub fn draw(seed: Seed, span: Duration) -> Plan {
    let nodes = [3, 3, 3, 4, 5, 5, 6, 7];
    let nodes = crate::faults::pick(seed.of("nodes"), &nodes);
    let plan = Plan::sized(seed, nodes);
    // Half of the runs have no clock faults, which rules out clock skew as the cause of a lost
    // write.
    let clocks = if seed.of("clocks").happens(500) { CLOCKS } else { &[] };
    plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, RUIN, clocks])
}

/// Generates a plan with many large, erasure-coded objects.
#[must_use]
pub fn draw_coded(seed: Seed, span: Duration) -> Plan {
    let (nodes, code) = crate::faults::pick(seed.of("code"), &CODES);
    let sizes = Plan::sized(seed, nodes);
    // Few keys are used because every stored replica of an object occupies memory.
    let plan = Plan { code: code.parse().ok(), copies: 3, keys: sizes.keys.min(6), ..sizes };
    plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, RUIN])
}

/// Generates a plan for multi-disk machines, with either replication or erasure coding.
#[must_use]
pub fn draw_disks(seed: Seed, span: Duration) -> Plan {
    let is_coded = seed.of("coded").happens(300);
    let mut plan = if is_coded { draw_coded(seed, span) } else { draw(seed, span) };
    plan.bays = crate::faults::pick(seed.of("bays"), &[2, 3]);
    // Every run has single-disk faults in addition to the random fault mix.
    let mix = Mix::of(BAYS, span / 4);
    let of_bays = crate::faults::plan(seed.of("bays' faults"), &plan.machine_ids(), span, &mix);
    plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS]);
    plan.faults.extend(of_bays);
    plan
}

/// Cluster sizes, each with an erasure code that fits it.
const CODES: [(u8, &str); 5] = [(3, "2+1"), (4, "2+2"), (5, "2+2"), (6, "4+2"), (7, "3+2")];

/// The state shared by all clients. It persists across node restarts.
struct State {
    keys: Vec<Key>,
    world_time: WorldTime,
    trace: Arc<Trace>,
    curtain: Curtain,
    /// Whether the plan contains a full-disk fault.
    may_be_full: bool,
    /// Whether large objects are erasure-coded.
    is_coded: bool,
    history: Mutex<History>,
}

impl State {
    fn stage(&self) -> Stage {
        self.curtain.stage()
    }

    fn seconds(&self) -> f64 {
        self.world_time.elapsed().as_secs_f64()
    }

    fn violate(&self, what: String) {
        self.history.lock().violations.push(what);
    }
}

/// Runs a plan.
///
/// # Errors
/// Returns an error if the runtime or the cluster cannot be created. Invariant violations are
/// returned in the report.
pub fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    simulate(Box::pin(run_plan(seed, plan, options)))?
}

async fn run_plan(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    let world = stage::world_of(seed, plan, options);
    let state = Arc::new(State {
        keys: plan.key_names(),
        world_time: world.time(),
        trace: Arc::clone(world.trace()),
        curtain: Curtain::default(),
        may_be_full: plan.strikes(&[Kind::DiskFull]),
        is_coded: plan.code.is_some(),
        history: Mutex::default(),
    });
    let cluster = stage::cluster_of(&world, plan, clients(&state, plan.clients))?;
    if let Err(error) = conduct(&cluster, &state, seed, plan).await {
        state.violate(format!("I8: {error:#}"));
    }
    let mut history = state.history.lock();
    history.check_seen();
    let found = Found {
        operations: history.operations.clone(),
        violations: std::mem::take(&mut history.violations),
        more_lines: history
            .keys()
            .iter()
            .map(|key| format!("{key}\n{}", history.describe(key)))
            .collect(),
    };
    drop(history);
    Ok(stage::report(seed, &cluster, found))
}

/// Returns a callback that spawns clients on each node that starts.
fn clients(state: &Arc<State>, count: u8) -> Started {
    let state = Arc::clone(state);
    Box::new(move |node, sim| {
        if state.stage() == Stage::After {
            return;
        }
        for _ in 0..count {
            let client = Client::new(&state, node, sim);
            sim.tasks.spawn("client", Box::pin(client.work())).detach();
        }
    })
}

async fn conduct(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
    seed: Seed,
    plan: &Plan,
) -> anyhow::Result<()> {
    stage::found(cluster, plan, BUCKET).await?;
    state.curtain.enter(Stage::Faults);
    stage::suffer(cluster, plan).await;
    state.curtain.enter(Stage::After);
    stage::end_changes(cluster, plan).await?;

    // The core phase needs a majority to be sufficient. That is not the case if a wiped node is
    // rebuilding, because it does not count toward a quorum, or if objects are erasure-coded.
    if !plan.strikes(&[Kind::Wipe]) && plan.code.is_none() {
        let core = stage::heal_core(cluster, seed, plan);
        audit::is_lively(cluster, state, &core, LIVELY_AGAIN).await?;
    }
    stage::heal_all(cluster);
    let nodes = cluster.members();
    audit::is_lively(cluster, state, &nodes, LIVELY_AGAIN).await?;
    // Waits for multipart completions whose clients have disconnected.
    cluster.world().time().sleep(plan.answer() * 8).await;
    let before = audit::converge(cluster, state).await?;
    stage::restart_all(cluster);
    audit::is_lively(cluster, state, &nodes, LIVELY_AGAIN).await?;
    let after = audit::converge(cluster, state).await?;
    audit::compare(state, &before, &after);
    if plan.strikes(RUIN) {
        // No other machine may fail until the destroyed data has been detected and repaired.
        cluster.world().time().sleep(SCRUBBED).await;
    }
    if plan.bays > 0 {
        cluster.until_disks_are_emptied(DISKS_EMPTIED).await?;
    }
    // A wiped machine counts toward quorums again only after repair has reached enough replicas
    // since its restart.
    if !plan.strikes(&[Kind::Wipe]) && nodes.len() > 2 {
        audit::spares_each(cluster, state, &after).await?;
    }
    audit::is_tidy(cluster, plan.answer() * 20).await?;
    let last = audit::converge(cluster, state).await?;
    audit::compare(state, &after, &last);
    super::health::is_not_critical(cluster).await
}
