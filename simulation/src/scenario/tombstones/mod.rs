//! The `graves` scenario: deleted data must not reappear after its tombstones are purged, even when
//! a stale replica returns.
//!
//! Each key has one writer that issues PUTs and DELETEs sequentially through random gateways, so
//! the expected state is known exactly. Tombstones are purged quickly. Meanwhile, replicas stay
//! down for longer than tombstones are retained, hints accumulate, and requests stall on paused
//! machines. Finally, an old disk is restored on one node.
//!
//! # Invariants
//! - No deleted value reappears and no acknowledged write is lost (I2, I4, I9).
//! - All replicas converge and no hints remain (I3).
//! - Every tombstone is eventually purged.
//! - A partition is never verified as fully in sync while one of its replicas is down.

mod verification;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use quorate_base::types::NodeId;
use quorate_cluster::tables::{Level, TableId};
use quorate_store::Family;

use super::phases::{self, Findings, Phase, SharedPhase};
use super::sloppy::convergence;
use super::{Plan, Report, RunOptions};
use crate::cluster::Cluster;
use crate::coverage::Counts;
use crate::entropy::Seed;
use crate::faults::{Fault, Kind, MACHINES, NETWORK, PlannedFault, pick};
use crate::world::simulate;

use writer::{ExpectedKey, KeyWriter};

/// The bucket that the scenario uses.
const BUCKET: &str = "graves";

/// The metadata header that identifies the write that created an object.
const WRITE_HEADER: &str = "x-amz-meta-write";

/// The time after healing within which replicas must converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(240);

/// The state shared by all writers.
struct State {
    phase: SharedPhase,
    operations: Mutex<Counts>,
    violations: Mutex<Vec<String>>,
}

impl State {
    fn count(&self, outcome: &'static str) {
        *self.operations.lock().entry(outcome).or_default() += 1;
    }

    fn record_violation(&self, violation: String) {
        self.violations.lock().push(violation);
    }
}

/// Generates the plan for `seed`.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    let nodes = pick(seed.of("nodes"), &[3, 3, 4, 5]);
    let plan = Plan {
        partitions: 8,
        copies: 3,
        level: pick(seed.of("level"), &[Level::Strict, Level::Eventual, Level::Quorum]),
        keys: u8::try_from(seed.of("keys").between(6, 24)).unwrap_or(6),
        answer_millis: seed.of("answer").between(700, 2_000),
        interval_seconds: pick(seed.of("interval"), &[3, 5, 10]),
        lag_seconds: pick(seed.of("lag"), &[3, 5, 10, 20]),
        ..Plan::sized(seed, nodes)
    };
    let mut plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES]);
    // One node stays down for much longer than tombstones are retained.
    let span = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let node = pick(seed.of("away"), &plan.node_ids());
    let fault = Fault::at(Kind::Crash, node);
    let at_millis = seed.of("leaves").between(span / 10, span / 3);
    plan.faults.push(PlannedFault { at_millis, lasts_millis: span / 2, fault });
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
    let cluster = phases::create_cluster(&world, plan, Box::new(|_, _| {}))?;
    let state = State {
        phase: SharedPhase::default(),
        operations: Mutex::default(),
        violations: Mutex::default(),
    };
    if let Err(error) = run_phases(&cluster, &state, seed, plan).await {
        state.record_violation(format!("I3: {error:#}"));
    }
    let findings = Findings {
        operations: state.operations.into_inner(),
        violations: state.violations.into_inner(),
        more_lines: Vec::new(),
    };
    Ok(phases::report(seed, &cluster, findings))
}

async fn run_phases(
    cluster: &Arc<Cluster>,
    state: &State,
    seed: Seed,
    plan: &Plan,
) -> anyhow::Result<()> {
    phases::bootstrap(cluster, plan, BUCKET).await?;
    let mut writers: Vec<KeyWriter<'_>> = plan
        .key_names()
        .into_iter()
        .map(|key| KeyWriter::new(cluster, state, seed, plan, key))
        .collect();
    state.phase.enter(Phase::Faults);
    let old = {
        let work = join_all(writers.iter_mut().map(KeyWriter::work));
        let (_, old) = join(work, async {
            let old = snapshot(cluster, seed, plan);
            let faults = phases::inject_faults(cluster, plan);
            let (_, old) = join(faults, old).await;
            state.phase.enter(Phase::After);
            phases::heal_all(cluster);
            old
        })
        .await;
        old
    };
    let expected_keys: Vec<ExpectedKey> =
        writers.into_iter().map(KeyWriter::into_expected).collect();
    phases::finish_membership_changes(cluster, plan).await?;
    cluster.all_up(Duration::from_secs(30)).await?;

    check_expected_state(cluster, state, plan, &expected_keys).await?;
    verification::check_down_replica_is_not_verified(cluster, state, seed, plan).await?;
    wait_for_purge(cluster, plan).await?;
    check_expected_state(cluster, state, plan, &expected_keys).await?;
    // The purge watermarks must also survive a restart.
    if seed.of("restart").happens(500) {
        phases::restart_all(cluster);
        cluster.all_up(Duration::from_secs(30)).await?;
    }
    let (node, rows) = old;
    if !cluster.members().contains(&node) {
        return Ok(());
    }
    cluster.put_back(node, rows);
    cluster.start(node);
    cluster.all_up(Duration::from_secs(30)).await?;
    rebuild_if_stuck(cluster, node).await?;
    check_expected_state(cluster, state, plan, &expected_keys).await?;
    wait_for_purge(cluster, plan).await
}

/// Rebuilds a restored node that can never catch up. A real node exits when it detects its rollback,
/// whereas this one keeps running. It then registers no hinted extent, which blocks reassignments.
async fn rebuild_if_stuck(cluster: &Arc<Cluster>, id: NodeId) -> anyhow::Result<()> {
    // The old rows first get their chance to spread.
    cluster.world().time().sleep(Duration::from_secs(10)).await;
    let node = cluster.node(id).context("the restored node is down")?;
    let has_stopped = node.membership.verdict().borrow().is_some();
    if has_stopped && node.blobs.registrar().register_pending().await.is_err() {
        drop(node);
        cluster.wipe(id)?;
        cluster.start(id);
        cluster.all_up(Duration::from_secs(30)).await?;
    }
    Ok(())
}

/// A node and an earlier snapshot of its rows.
type RowSnapshot = (NodeId, BTreeMap<(Family, Bytes), Bytes>);

/// Takes a snapshot of a random node's rows at a random time during the fault phase.
async fn snapshot(cluster: &Arc<Cluster>, seed: Seed, plan: &Plan) -> RowSnapshot {
    let last = plan.faults.iter().map(|planned| planned.at_millis).max().unwrap_or(1);
    let moment = seed.of("snapshot").between(0, last);
    cluster.world().time().sleep(Duration::from_millis(moment)).await;
    let node = pick(seed.of("old disk"), &plan.node_ids());
    (node, cluster.rows(node))
}

/// Checks that replicas converge and that every gateway returns the expected state of each key.
async fn check_expected_state(
    cluster: &Arc<Cluster>,
    state: &State,
    plan: &Plan,
    expected_keys: &[ExpectedKey],
) -> anyhow::Result<()> {
    convergence::wait_for_convergence(cluster, usize::from(plan.copies), CONVERGENCE_TIMEOUT)
        .await?;
    for node in cluster.all_up(Duration::from_secs(5)).await? {
        let bucket = node.registry().bucket(BUCKET).context("the bucket does not exist")?;
        for expected in expected_keys {
            let key = &expected.key;
            let seen = expected.api.read(&node, &bucket, key).await;
            let seen =
                seen.map_err(|error| anyhow!("cannot read '{key}' after healing: {error}"))?;
            if let Some(violation) = expected.violation(&seen) {
                state.record_violation(violation);
            }
        }
    }
    Ok(())
}

/// Waits until every tombstone has been purged.
async fn wait_for_purge(cluster: &Arc<Cluster>, plan: &Plan) -> anyhow::Result<()> {
    let time = cluster.world().time();
    let timeout = Duration::from_secs(plan.lag_seconds + 20 * plan.interval_seconds + 60);
    let until = time.elapsed() + timeout;
    loop {
        let left = cluster.remaining().into_iter().map(|node| count_tombstones(cluster, node));
        let left: usize = left.sum();
        if left == 0 {
            return Ok(());
        }
        if time.elapsed() >= until {
            bail!("tombstones remaining {timeout:?} after healing: {left}");
        }
        time.sleep(Duration::from_secs(2)).await;
    }
}

fn count_tombstones(cluster: &Arc<Cluster>, node: NodeId) -> usize {
    let rows = cluster.rows(node);
    let tables = [TableId::Objects.family(), TableId::Kv.family()];
    let is_tombstone = |value: &Bytes| value.first().is_some_and(|flags| flags & 1 != 0);
    rows.iter()
        .filter(|((family, _), value)| tables.contains(family) && is_tombstone(value))
        .count()
}
