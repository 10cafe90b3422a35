//! The `sloppy` scenario: buckets with sloppy quorums stay available while replicas are down, and
//! the replicas converge after they return.
//!
//! # Invariants
//! - The cluster keeps accepting writes at level `eventual` if any two replicas of a key are down,
//!   or if a network partition divides the cluster in two.
//! - After healing, all hints are delivered and no acknowledged write is superseded by an older
//!   write. All replicas store the same rows, other nodes store none, and every Merkle leaf is the
//!   sum of the hashes of its rows (I2, I3, I4, I9).
//! - A key-value entry never loses a sibling that no writer has read.

pub(super) mod convergence;
mod siblings;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use parking_lot::Mutex;
use quorate_base::env::Tasks;
use quorate_base::types::Key;
use quorate_cluster::tables::Level;

use super::phases::{self, Findings, Phase, SharedPhase};
use super::{Plan, Report, RunOptions};
use crate::cluster::{Cluster, StartCallback};
use crate::entropy::Seed;
use crate::faults::{DISKS, Fault, Kind, MACHINES, NETWORK, PlannedFault, pick};
use crate::world::simulate;

use siblings::{SiblingLedger, SiblingWriter};
use writer::{Ledger, Writer};

/// The bucket that the scenario uses.
const BUCKET: &str = "sloppy";

/// The time after healing within which hints must be delivered and replicas must converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(240);

/// The time after which no write from the fault phase can still be in flight.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(40);

/// The state shared by all writers. It persists across node restarts.
struct State {
    keys: Vec<Key>,
    phase: SharedPhase,
    replication_factor: usize,
    ledger: Mutex<Ledger>,
    siblings: Mutex<SiblingLedger>,
    operations: Mutex<BTreeMap<&'static str, u64>>,
    violations: Mutex<Vec<String>>,
}

impl State {
    fn record_violation(&self, violation: String) {
        self.violations.lock().push(violation);
    }

    fn count(&self, outcome: &'static str) {
        *self.operations.lock().entry(outcome).or_default() += 1;
    }
}

/// Generates the plan for `seed`: a two-way network partition, two simultaneous node crashes, or a
/// random fault mix.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    let nodes = pick(seed.of("nodes"), &[5, 5, 5, 6, 7]);
    let mut plan = Plan {
        // `Eventual` is the level that must never reject a write.
        level: pick(
            seed.of("level"),
            &[Level::Eventual, Level::Eventual, Level::Quorum, Level::Numbers { r: 1, w: 2 }],
        ),
        clients: 1,
        keys: u8::try_from(seed.of("keys").between(2, 24)).unwrap_or(2),
        answer_millis: seed.of("answer").between(1_000, 4_000),
        hint_seconds: pick(seed.of("hints"), &[24 * 3_600, 24 * 3_600, 15]),
        ..Plan::sized(seed, nodes)
    };
    let span_millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let at_millis = span_millis / 6;
    let lasts_millis = span_millis * 2 / 3;
    let first = seed.of("first").between(0, u64::from(nodes) - 1);
    let second = first + seed.of("second").between(1, u64::from(nodes) - 1);
    let ids = plan.node_ids();
    let node = |number: u64| ids[usize::try_from(number).unwrap_or_default() % ids.len()];
    let pair = [node(first), node(second)];
    let fault = |fault| PlannedFault { at_millis, lasts_millis, fault };
    match seed.of("kind").between(0, 3) {
        0 => plan.faults = pair.map(|node| fault(Fault::at(Kind::Crash, node))).to_vec(),
        1 => {
            let others = ids.iter().filter(|node| !pair.contains(node));
            let cuts =
                others.flat_map(|&other| pair.map(|one| Fault::between(Kind::Split, one, other)));
            plan.faults = cuts.map(fault).collect();
        }
        // Clock faults are excluded because they affect which write wins, which is separate from
        // durability. Destructive faults are excluded because they could destroy the only
        // acknowledged replica.
        _ => plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS]),
    }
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
    let state = Arc::new(State {
        keys: (0..plan.keys).filter_map(|n| plan.key(&format!("key/{n:02}"))).collect(),
        phase: SharedPhase::default(),
        replication_factor: usize::from(plan.copies),
        ledger: Mutex::default(),
        siblings: Mutex::default(),
        operations: Mutex::default(),
        violations: Mutex::default(),
    });
    let cluster = phases::create_cluster(&world, plan, writers(&state))?;
    if let Err(error) = run_phases(&cluster, &state, plan).await {
        state.record_violation(format!("I3: {error:#}"));
    }
    let findings = Findings {
        operations: state.operations.lock().clone(),
        violations: state.violations.lock().clone(),
        more_lines: Vec::new(),
    };
    Ok(phases::report(seed, &cluster, findings))
}

/// Returns a callback that spawns an object writer and a key-value writer on each node that starts.
fn writers(state: &Arc<State>) -> StartCallback {
    let state = Arc::clone(state);
    Box::new(move |node, sim| {
        if state.phase.stage() != Phase::After {
            let writer = Writer::new(&state, node, sim);
            sim.tasks.spawn("writer", Box::pin(writer.work())).detach();
            let writer = SiblingWriter::new(&state, node, sim);
            sim.tasks.spawn("sibling writer", Box::pin(writer.work())).detach();
        }
    })
}

async fn run_phases(cluster: &Arc<Cluster>, state: &Arc<State>, plan: &Plan) -> anyhow::Result<()> {
    phases::bootstrap(cluster, plan, BUCKET).await?;
    state.phase.enter(Phase::Faults);
    {
        let faults = std::pin::pin!(phases::inject_faults(cluster, plan));
        let hint_checks = std::pin::pin!(convergence::watch_hints(cluster, state, plan));
        let _ended = select(faults, hint_checks).await;
    }
    state.phase.enter(Phase::After);
    phases::heal_all(cluster);
    phases::finish_membership_changes(cluster, plan).await?;
    cluster.all_up(Duration::from_secs(30)).await?;
    // Requests that were in flight when the faults ended may still take effect.
    cluster.world().time().sleep(IN_FLIGHT_MAX).await;

    convergence::wait_for_convergence(cluster, state.replication_factor, CONVERGENCE_TIMEOUT)
        .await?;
    convergence::check_newest_writes(cluster, state).await?;
    siblings::check_no_sibling_lost(cluster, state).await?;
    // The converged state must also survive a restart.
    phases::restart_all(cluster);
    cluster.all_up(Duration::from_secs(30)).await?;
    convergence::wait_for_convergence(cluster, state.replication_factor, CONVERGENCE_TIMEOUT)
        .await?;
    convergence::check_newest_writes(cluster, state).await?;
    siblings::check_no_sibling_lost(cluster, state).await?;
    super::health::is_not_critical(cluster).await
}
