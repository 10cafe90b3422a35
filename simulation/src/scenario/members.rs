//! Membership scenarios: members join and leave while clients read and write and faults are
//! injected.
//!
//! Each run takes its clients and invariant checks from another scenario, which the seed selects.
//! In addition, the last membership change must complete, and non-members must store no data (I3,
//! I6).

use std::time::Duration;

use super::{Plan, Report, RunOptions, Scenario};
use crate::coverage::POINTS;
use crate::entropy::Seed;
use crate::faults::{self, DESTRUCTIVE, DISKS, FaultMix, Kind, MACHINES, MEMBERS, NETWORK, pick};

/// The scenarios that can provide the workload.
const WORKLOADS: &[&str] =
    &["objects", "strong", "strong", "values", "graves", "set", "sloppy", "buckets"];

/// The workloads for `successors`, chosen because they detect a lost write fastest.
const SUCCESSOR_WORKLOADS: &[&str] = &["set", "set", "strong"];

/// The workloads for `moved-fragments`.
const ERASURE_WORKLOADS: &[&str] = &["coded"];

/// The membership changes allowed in runs with destructive faults. No member is removed, because a
/// fault may destroy one replica of a write, and the removed member could hold the only other
/// replica.
pub(super) const NON_REMOVING_CHANGES: &[Kind] = &[Kind::Join, Kind::Resize, Kind::Cancel];

/// The crash points within a membership change. Plans select them more often than other crash
/// points.
const REBALANCE_CRASH_POINTS: &[&str] = &[
    "catch-up recorded but not reported",
    "layout decided but not distributed",
    "previous replicas merged, catch-up not recorded",
    "rows handed off but not deleted",
];

/// Returns the indexes of `REBALANCE_CRASH_POINTS` in the list of all crash points.
fn rebalance_crash_point_indexes() -> Vec<i64> {
    let indexes = (0..).zip(POINTS).filter(|(_, point)| REBALANCE_CRASH_POINTS.contains(point));
    indexes.map(|(index, _)| index).collect()
}

pub(super) fn pick_workload(seed: Seed, names: &[&'static str]) -> Scenario {
    let name = pick(seed.of("within"), names);
    let found = super::ALL.iter().find(|scenario| scenario.name == name);
    *found.unwrap_or(&super::ALL[0])
}

/// Generates the plan for `seed`. A quarter of the plans contain only membership changes.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    generate_workload_plan(seed, span, WORKLOADS)
}

/// Generates a plan with erasure coding, so that membership changes move fragments.
#[must_use]
pub fn generate_erasure_plan(seed: Seed, span: Duration) -> Plan {
    let code = pick(seed.of("code of few"), &["2+1", "2+2"]).parse().ok();
    Plan { code, ..generate_workload_plan(seed, span, ERASURE_WORKLOADS) }
}

/// Generates a plan for the `packs` scenario with membership changes.
#[must_use]
pub fn generate_packs_plan(seed: Seed, span: Duration) -> Plan {
    generate_workload_plan(seed, span, &["packs"])
}

pub(super) fn generate_workload_plan(seed: Seed, span: Duration, names: &[&'static str]) -> Plan {
    let inner = pick_workload(seed, names);
    let base = (inner.draw)(seed, span);
    // At sloppy levels, the destroyed disk may hold the only acknowledged replica of a write.
    let is_destructive = inner.name != "sloppy" && seed.of("ruined").happens(200);
    let fails = seed.of("fails").happens(750);
    // Wiping a disk or restoring an old disk is safe only if other nodes have the current data.
    let min_nodes = if is_destructive || inner.name == "graves" { 3 } else { 1 };
    let mut plan = Plan {
        nodes: pick(seed.of("founders"), &[1, 3, 3, 3, 4, 5]).max(min_nodes),
        spares: pick(seed.of("spares"), &[1, 2, 3]),
        copies: pick(seed.of("copies"), &[3, 3, 3, 5]),
        partitions: 8,
        // Before the run ends, anti-entropy must fix everything that read repair misses.
        interval_seconds: base.interval_seconds.min(20),
        faults: Vec::new(),
        ..base
    };
    let (destructive, changes) =
        if is_destructive { (DESTRUCTIVE, NON_REMOVING_CHANGES) } else { (&[][..], MEMBERS) };
    if fails {
        plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, destructive]);
    }
    for (index, planned) in plan.faults.iter_mut().enumerate() {
        if planned.fault.kind == Kind::CrashPoint
            && seed.of("points").with(index as u64).happens(700)
        {
            planned.fault.amount =
                pick(seed.of("point").with(index as u64), &rebalance_crash_point_indexes());
        }
    }
    let (machines, changes) = (plan.machine_ids(), FaultMix::of(changes, span / 4));
    plan.faults.extend(faults::plan(seed.of("members"), &machines, span, &changes));
    plan.faults.sort_by_key(|planned| planned.at_millis);
    plan
}

/// Generates a plan in which one of three replicas misses writes while replicas are replaced one
/// after another. A joining replica then loses data if it fetches from too few of the previous
/// replicas.
#[must_use]
pub fn generate_successors_plan(seed: Seed, span: Duration) -> Plan {
    let base = (pick_workload(seed, SUCCESSOR_WORKLOADS).draw)(seed, span);
    let interval_seconds = base.interval_seconds.min(20);
    let sizes = Plan { partitions: 8, interval_seconds, ..base };
    let mut plan = Plan { nodes: 3, spares: 2, copies: 3, ..sizes };
    let machines = plan.machine_ids();
    let (often, seldom) = (Duration::from_millis(2_500), Duration::from_secs(4));
    let changes = FaultMix::of(&[Kind::Replace, Kind::Replace, Kind::Join, Kind::Leave], often);
    plan.faults = faults::plan(seed.of("members"), &machines, span, &changes);
    let lagging = FaultMix::of(&[Kind::Deaf, Kind::Deaf, Kind::Slow, Kind::OneWay], seldom);
    plan.faults.extend(faults::plan(seed.of("deaf"), &machines, span, &lagging));
    plan.faults.sort_by_key(|planned| planned.at_millis);
    plan
}

/// Runs a plan.
///
/// # Errors
/// Returns an error if the run cannot complete. Invariant violations are returned in the report.
pub fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    (pick_workload(seed, WORKLOADS).run)(seed, plan, options)
}

/// Runs a plan generated by [`generate_erasure_plan`].
///
/// # Errors
/// Returns the same errors as [`run`].
pub fn run_coded(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    (pick_workload(seed, ERASURE_WORKLOADS).run)(seed, plan, options)
}

/// Runs a plan generated by [`generate_successors_plan`].
///
/// # Errors
/// Returns the same errors as [`run`].
pub fn run_successors(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    (pick_workload(seed, SUCCESSOR_WORKLOADS).run)(seed, plan, options)
}
