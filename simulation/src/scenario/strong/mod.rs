//! Strong buckets: clients of every gateway race for few keys, with and without conditions, while
//! everything fails that may.
//!
//! What must hold: one order of all calls of a key explains what each was told, whatever became of
//! those that nobody knows of (I2, I9); a condition that was not met is an observation like a read; a
//! listing shows what was acknowledged before it began; every byte is the right one (I5). A quorum
//! alone makes progress, all copies become equal, and neither a restart nor a machine that was emptied
//! changes what is read.

mod audit;
mod client;
mod history;
pub mod values;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate::env::Tasks;
use quorate::replication::Level;
use quorate::types::Key;

use super::sloppy::converge::all_agree;
use super::stage::{self, Curtain, Found, Stage};
use super::{Plan, Report, RunOptions};
use crate::cluster::{Cluster, Started};
use crate::entropy::Seed;
use crate::faults::{CLOCKS, DISKS, Kind, MACHINES, NETWORK, RUIN, pick};
use crate::trace::Trace;
use crate::world::simulate;

use client::Client;
use history::History;

/// The bucket that everything happens in.
const BUCKET: &str = "strong";

/// After the faults every request succeeds within this time.
const LIVELY_AGAIN: Duration = Duration::from_secs(30);

/// After all is healed, all copies are equal within this time.
const CONVERGED: Duration = Duration::from_secs(240);

/// Wrong clocks are off by minutes in some runs: no clock may break this level.
const MINUTES: i64 = 30;

/// The plan that follows from `seed`.
#[must_use]
pub fn draw(seed: Seed, span: Duration) -> Plan {
    let nodes = pick(seed.of("nodes"), &[3, 3, 3, 4, 5, 5, 7]);
    let mut plan = Plan {
        level: Level::Strong,
        // Calls that race for one key are what this is about.
        keys: u8::try_from(seed.of("keys").between(1, 4)).unwrap_or(1),
        ..Plan::sized(seed, nodes)
    };
    plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, RUIN, CLOCKS]);
    if seed.of("clocks").happens(500) {
        let jumps = plan.faults.iter_mut().filter(|planned| planned.fault.kind == Kind::ClockJump);
        jumps.for_each(|planned| planned.fault.amount *= MINUTES);
    }
    plan
}

/// What all clients share. It outlives every boot, as an observer does.
struct State {
    keys: Vec<Key>,
    curtain: Curtain,
    trace: Arc<Trace>,
    /// Whether a disk may be full.
    may_be_full: bool,
    history: Mutex<History>,
}

impl State {
    fn violate(&self, what: String) {
        self.history.lock().violations.push(what);
    }
}

/// Runs a plan.
///
/// # Errors
/// If the runtime cannot be made. Violations are in the report.
pub fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    simulate(Box::pin(run_plan(seed, plan, options)))?
}

async fn run_plan(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    let world = stage::world_of(seed, plan, options);
    let state = Arc::new(State {
        keys: plan.key_names(),
        curtain: Curtain::default(),
        trace: Arc::clone(world.trace()),
        may_be_full: plan.strikes(&[Kind::DiskFull]),
        history: Mutex::default(),
    });
    let cluster = stage::cluster_of(&world, plan, clients(&state, plan.clients))?;
    if let Err(error) = conduct(&cluster, &state, seed, plan).await {
        state.violate(format!("I8: {error:#}"));
    }
    let mut history = state.history.lock();
    history.check_order();
    let keys = history.keys();
    let found = Found {
        operations: history.operations.clone(),
        violations: std::mem::take(&mut history.violations),
        more_lines: keys.iter().map(|key| format!("{key}\n{}", history.describe(key))).collect(),
    };
    drop(history);
    Ok(stage::report(seed, &cluster, found))
}

/// Starts clients beside each node that starts.
fn clients(state: &Arc<State>, count: u8) -> Started {
    let state = Arc::clone(state);
    Box::new(move |node, sim| {
        if state.curtain.stage() == Stage::After {
            return;
        }
        for _ in 0..count {
            let client = Client::new(&state, node, sim.node, "client");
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

    // An emptied machine has no vote until it is rebuilt, nor one whose copy of a key has rotted about that
    // key: then all others are needed.
    if !plan.strikes(RUIN) {
        let core = stage::heal_core(cluster, seed, plan);
        audit::is_lively(cluster, state, &core).await?;
    }
    stage::heal_all(cluster);
    let nodes = cluster.members();
    audit::is_lively(cluster, state, &nodes).await?;
    // What clients have left is done by then.
    cluster.world().time().sleep(plan.answer() * 8).await;
    // Reads finish what was left half done, and anti-entropy brings it to all.
    audit::read_all(cluster, state).await?;
    all_agree(cluster, usize::from(plan.copies), CONVERGED).await?;
    let before = audit::look(cluster, state).await?;
    stage::restart_all(cluster);
    audit::is_lively(cluster, state, &nodes).await?;
    let after = audit::look(cluster, state).await?;
    audit::compare(state, &before, &after);
    all_agree(cluster, usize::from(plan.copies), CONVERGED).await?;
    super::health::is_not_critical(cluster).await
}
