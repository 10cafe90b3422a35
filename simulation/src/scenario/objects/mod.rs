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
use quorate_base::env::Tasks;
use quorate_base::types::Key;

use super::phases::{self, Findings, Phase, SharedPhase};
use super::{Plan, Report, RunOptions};
use crate::clock::WorldTime;
use crate::cluster::{Cluster, StartCallback};
use crate::entropy::Seed;
use crate::faults::{CLOCKS, DESTRUCTIVE, DISKS, FaultMix, Kind, MACHINES, MULTI_DISK, NETWORK};
use crate::trace::Trace;
use crate::world::simulate;

use client::Client;
use history::History;

/// The bucket that the scenario uses.
const BUCKET: &str = "objects";

/// The metadata header that identifies the write that created an object.
const WRITE_HEADER: &str = "x-amz-meta-write";

/// The time after healing within which every request must succeed.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(30);

/// The time in which each machine scrubs all its data and repairs any corruption.
const SCRUB_TIME: Duration = Duration::from_secs(150);

/// The time in which the extents of a lost disk are fetched again. If a failed write left an extent
/// only on that disk, the extent is freed instead.
const DISK_DRAIN_TIMEOUT: Duration = Duration::from_secs(900);

/// Generates the plan for `seed`.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    let nodes = [3, 3, 3, 4, 5, 5, 6, 7];
    let nodes = crate::faults::pick(seed.of("nodes"), &nodes);
    let plan = Plan::sized(seed, nodes);
    // Half of the runs have no clock faults, which rules out clock skew as the cause of a lost
    // write.
    let clocks = if seed.of("clocks").happens(500) { CLOCKS } else { &[] };
    plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, DESTRUCTIVE, clocks])
}

/// Generates a plan with many large, erasure-coded objects.
#[must_use]
pub fn generate_erasure_plan(seed: Seed, span: Duration) -> Plan {
    let (nodes, code) = crate::faults::pick(seed.of("code"), &CODES);
    let sizes = Plan::sized(seed, nodes);
    // Few keys are used because every stored replica of an object occupies memory.
    let plan = Plan { code: code.parse().ok(), copies: 3, keys: sizes.keys.min(6), ..sizes };
    plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, DESTRUCTIVE])
}

/// Generates a plan for multi-disk machines, with either replication or erasure coding.
#[must_use]
pub fn generate_multi_disk_plan(seed: Seed, span: Duration) -> Plan {
    let is_erasure_coded = seed.of("coded").happens(300);
    let mut plan = if is_erasure_coded {
        generate_erasure_plan(seed, span)
    } else {
        generate_plan(seed, span)
    };
    plan.bays = crate::faults::pick(seed.of("bays"), &[2, 3]);
    // Every run has single-disk faults in addition to the random fault mix.
    let mix = FaultMix::of(MULTI_DISK, span / 4);
    let disk_faults = crate::faults::plan(seed.of("bays' faults"), &plan.machine_ids(), span, &mix);
    plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS]);
    plan.faults.extend(disk_faults);
    plan
}

/// Cluster sizes, each with an erasure code that fits it.
const CODES: [(u8, &str); 5] = [(3, "2+1"), (4, "2+2"), (5, "2+2"), (6, "4+2"), (7, "3+2")];

/// The state shared by all clients. It persists across node restarts.
struct State {
    keys: Vec<Key>,
    world_time: WorldTime,
    trace: Arc<Trace>,
    phase: SharedPhase,
    /// Whether the plan contains a full-disk fault.
    may_be_full: bool,
    /// Whether large objects are erasure-coded.
    is_erasure_coded: bool,
    history: Mutex<History>,
}

impl State {
    fn current_phase(&self) -> Phase {
        self.phase.stage()
    }

    fn seconds(&self) -> f64 {
        self.world_time.elapsed().as_secs_f64()
    }

    fn record_violation(&self, violation: String) {
        self.history.lock().violations.push(violation);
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
    let world = phases::create_world(seed, plan, options);
    let state = Arc::new(State {
        keys: plan.key_names(),
        world_time: world.time(),
        trace: Arc::clone(world.trace()),
        phase: SharedPhase::default(),
        may_be_full: plan.strikes(&[Kind::DiskFull]),
        is_erasure_coded: plan.code.is_some(),
        history: Mutex::default(),
    });
    let cluster = phases::create_cluster(&world, plan, clients(&state, plan.clients))?;
    if let Err(error) = run_phases(&cluster, &state, seed, plan).await {
        state.record_violation(format!("I8: {error:#}"));
    }
    let mut history = state.history.lock();
    history.check_seen();
    let findings = Findings {
        operations: history.operations.clone(),
        violations: std::mem::take(&mut history.violations),
        more_lines: history
            .keys()
            .iter()
            .map(|key| format!("{key}\n{}", history.describe(key)))
            .collect(),
    };
    drop(history);
    Ok(phases::report(seed, &cluster, findings))
}

/// Returns a callback that spawns clients on each node that starts.
fn clients(state: &Arc<State>, count: u8) -> StartCallback {
    let state = Arc::clone(state);
    Box::new(move |node, sim| {
        if state.current_phase() == Phase::After {
            return;
        }
        for _ in 0..count {
            let client = Client::new(&state, node, sim);
            sim.tasks.spawn("client", Box::pin(client.work())).detach();
        }
    })
}

async fn run_phases(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
    seed: Seed,
    plan: &Plan,
) -> anyhow::Result<()> {
    phases::bootstrap(cluster, plan, BUCKET).await?;
    state.phase.enter(Phase::Faults);
    phases::inject_faults(cluster, plan).await;
    state.phase.enter(Phase::After);
    phases::finish_membership_changes(cluster, plan).await?;

    // The core phase heals only a majority of the replicas and expects them to serve all requests.
    // The phase is skipped if a node was wiped, because a rebuilding node does not count toward a
    // quorum. It is also skipped if objects are erasure-coded.
    if !plan.strikes(&[Kind::Wipe]) && plan.code.is_none() {
        let core = phases::heal_core(cluster, seed, plan);
        audit::check_liveness(cluster, state, &core, LIVENESS_TIMEOUT).await?;
    }
    phases::heal_all(cluster);
    let nodes = cluster.members();
    audit::check_liveness(cluster, state, &nodes, LIVENESS_TIMEOUT).await?;
    // Waits for multipart completions whose clients have disconnected.
    cluster.world().time().sleep(plan.answer() * 8).await;
    let before = audit::converge(cluster, state).await?;
    phases::restart_all(cluster);
    audit::check_liveness(cluster, state, &nodes, LIVENESS_TIMEOUT).await?;
    let after = audit::converge(cluster, state).await?;
    audit::compare(state, &before, &after);
    if plan.strikes(DESTRUCTIVE) {
        // No other machine may fail until the destroyed data has been detected and repaired.
        cluster.world().time().sleep(SCRUB_TIME).await;
    }
    if plan.bays > 0 {
        cluster.until_disks_are_emptied(DISK_DRAIN_TIMEOUT).await?;
    }
    // A wiped machine counts toward quorums again only after repair has reached enough replicas
    // since its restart.
    if !plan.strikes(&[Kind::Wipe]) && nodes.len() > 2 {
        audit::check_single_node_failures(cluster, state, &after).await?;
    }
    audit::wait_for_gc(cluster, plan.answer() * 20).await?;
    let last = audit::converge(cluster, state).await?;
    audit::compare(state, &after, &last);
    super::health::is_not_critical(cluster).await
}
