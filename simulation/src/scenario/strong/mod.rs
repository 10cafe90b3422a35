//! The `strong` scenario: clients on every gateway race on a few keys of a strong bucket, with and
//! without preconditions, under all kinds of faults.
//!
//! # Invariants
//! - The history of each key is linearizable (I2, I9). An operation with an unknown outcome may
//!   count as applied or as not applied. A failed precondition counts as a read.
//! - A listing reflects every write that was acknowledged before the listing started.
//! - Reads return exactly the written bytes (I5).
//! - A quorum makes progress on its own, and all replicas converge.
//! - Neither a restart nor a wiped machine changes the results of reads.

mod audit;
mod client;
mod history;
pub mod values;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_base::env::Tasks;
use quorate_base::types::Key;
use quorate_cluster::tables::Level;

use super::phases::{self, Findings, Phase, SharedPhase};
use super::sloppy::convergence::wait_for_convergence;
use super::{Plan, Report, RunOptions};
use crate::cluster::{Cluster, StartCallback};
use crate::entropy::Seed;
use crate::faults::{CLOCKS, DESTRUCTIVE, DISKS, Kind, MACHINES, NETWORK, pick};
use crate::trace::Trace;
use crate::world::simulate;

use client::Client;
use history::History;

/// The bucket that the scenario uses.
const BUCKET: &str = "strong";

/// The time after healing within which every request must succeed.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(30);

/// The time after healing within which all replicas must converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(240);

/// The factor that scales clock jumps to minutes in some runs. Clock skew must never break the
/// strong level.
const CLOCK_JUMP_FACTOR: i64 = 30;

/// Generates the plan for `seed`.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    let nodes = pick(seed.of("nodes"), &[3, 3, 3, 4, 5, 5, 7]);
    let mut plan = Plan {
        level: Level::Strong,
        // Few keys are used so that operations race on the same key.
        keys: u8::try_from(seed.of("keys").between(1, 4)).unwrap_or(1),
        ..Plan::sized(seed, nodes)
    };
    plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, DESTRUCTIVE, CLOCKS]);
    if seed.of("clocks").happens(500) {
        let jumps = plan.faults.iter_mut().filter(|planned| planned.fault.kind == Kind::ClockJump);
        jumps.for_each(|planned| planned.fault.amount *= CLOCK_JUMP_FACTOR);
    }
    plan
}

/// The state shared by all clients. It persists across node restarts.
struct State {
    keys: Vec<Key>,
    phase: SharedPhase,
    trace: Arc<Trace>,
    /// Whether the plan contains a full-disk fault.
    may_be_full: bool,
    history: Mutex<History>,
}

impl State {
    fn record_violation(&self, violation: String) {
        self.history.lock().violations.push(violation);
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
        trace: Arc::clone(world.trace()),
        may_be_full: plan.strikes(&[Kind::DiskFull]),
        history: Mutex::default(),
    });
    let cluster = phases::create_cluster(&world, plan, clients(&state, plan.clients))?;
    if let Err(error) = run_phases(&cluster, &state, seed, plan).await {
        state.record_violation(format!("I8: {error:#}"));
    }
    let mut history = state.history.lock();
    history.check_linearizable();
    let keys = history.keys();
    let findings = Findings {
        operations: history.operations.clone(),
        violations: std::mem::take(&mut history.violations),
        more_lines: keys.iter().map(|key| format!("{key}\n{}", history.describe(key))).collect(),
    };
    drop(history);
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
            let client = Client::new(&state, node, sim.node, "client");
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

    // A wiped machine cannot vote until it is rebuilt, and a machine with a corrupt row cannot vote
    // on that key. In both cases all other replicas are needed, so the run skips the core phase,
    // which heals only a quorum.
    if !plan.strikes(DESTRUCTIVE) {
        let core = phases::heal_core(cluster, seed, plan);
        audit::check_liveness(cluster, state, &core).await?;
    }
    phases::heal_all(cluster);
    let nodes = cluster.members();
    audit::check_liveness(cluster, state, &nodes).await?;
    // Waits for operations that clients left in flight.
    cluster.world().time().sleep(plan.answer() * 8).await;
    // Reads complete unfinished Paxos rounds, and anti-entropy spreads the results to all replicas.
    audit::read_all(cluster, state).await?;
    wait_for_convergence(cluster, usize::from(plan.copies), CONVERGENCE_TIMEOUT).await?;
    let before = audit::read_agreed_state(cluster, state).await?;
    phases::restart_all(cluster);
    audit::check_liveness(cluster, state, &nodes).await?;
    let after = audit::read_agreed_state(cluster, state).await?;
    audit::compare(state, &before, &after);
    wait_for_convergence(cluster, usize::from(plan.copies), CONVERGENCE_TIMEOUT).await?;
    super::health::is_not_critical(cluster).await
}
