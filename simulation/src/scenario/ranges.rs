//! The `ranges` scenario: shards are split, the ring doubles and metadata is widened, while clients
//! read and write and faults are injected.
//!
//! Each run takes its clients and invariant checks from another scenario, like the runs of
//! [`members`]. Some runs also change the members, or mark a member out. In addition, all ranges
//! must be placed once the faults have ended.

use std::time::Duration;

use super::{Plan, Report, RunOptions, members};
use crate::coverage::POINTS;
use crate::entropy::Seed;
use crate::faults::{
    self, DESTRUCTIVE, DISKS, Fault, FaultMix, Kind, MACHINES, MEMBERS, NETWORK, PlannedFault, pick,
};

/// The scenarios that can provide the workload.
const WORKLOADS: &[&str] =
    &["objects", "strong", "strong", "values", "graves", "graves", "set", "sloppy"];

/// The crash points within a split, and within the moves that follow it.
const SPLIT_CRASH_POINTS: &[&str] = &[
    "layout decided but not distributed",
    "leaves recomputed after a split, still marked as stale",
    "rows handed off but not deleted",
    "split state inherited, layout not active",
];

/// The factor for the split size of the `set` workload, which has far more keys than the others.
const SET_SIZE_FACTOR: i64 = 12;

/// Generates the plan for `seed`.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    generate_workload_plan(seed, span, WORKLOADS)
}

/// Generates a plan whose workload is one of the scenarios in `names`.
pub(super) fn generate_workload_plan(seed: Seed, span: Duration, names: &[&'static str]) -> Plan {
    let inner = members::pick_workload(seed, names);
    let base = (inner.draw)(seed, span);
    let heals = seed.of("heals").happens(250);
    let mut plan = Plan {
        nodes: pick(seed.of("founders"), &[4, 5, 5, 6]),
        spares: 1,
        copies: 3,
        partitions: 4,
        keys: base.keys.max(4),
        key_shards: pick(seed.of("shards"), &[1, 1, 2]),
        interval_seconds: base.interval_seconds.min(20),
        healing_seconds: if heals { pick(seed.of("healing"), &[1, 2, 4]) } else { 0 },
        faults: Vec::new(),
        ..base
    };
    // A member that is out, or the only replica of a sloppy write, must not lose its data.
    let is_destructive = !heals && inner.name != "sloppy" && seed.of("ruined").happens(200);
    if seed.of("fails").happens(850) {
        let destructive = if is_destructive { DESTRUCTIVE } else { &[] };
        plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, destructive]);
        plan.faults.extend(split_crashes(seed, &plan, span));
    }
    if seed.of("operator").happens(400) {
        let kinds = if heals || is_destructive { members::NON_REMOVING_CHANGES } else { MEMBERS };
        let changes = FaultMix::of(kinds, span / 2);
        plan.faults.extend(faults::plan(seed.of("members"), &plan.machine_ids(), span, &changes));
    }
    let size_factor = if inner.name == "set" { SET_SIZE_FACTOR } else { 1 };
    plan.faults.extend(splits(seed, &plan, span, size_factor));
    plan.faults.extend(single_events(seed, &plan, span));
    plan.faults.sort_by_key(|planned| planned.at_millis);
    plan
}

/// Returns the periods in which the nodes use a small split size.
fn splits(seed: Seed, plan: &Plan, span: Duration, size_factor: i64) -> Vec<PlannedFault> {
    let mix = FaultMix::of(&[Kind::SplitRanges], span / 5);
    let mut splits = faults::plan(seed.of("splits"), &plan.node_ids(), span, &mix);
    for planned in &mut splits {
        planned.fault.amount *= size_factor;
    }
    splits
}

/// Returns crashes at [`SPLIT_CRASH_POINTS`].
fn split_crashes(seed: Seed, plan: &Plan, span: Duration) -> Vec<PlannedFault> {
    let points = (0..).zip(POINTS).filter(|(_, point)| SPLIT_CRASH_POINTS.contains(point));
    let points: Vec<i64> = points.map(|(index, _)| index).collect();
    let mix = FaultMix::of(&[Kind::CrashPoint], span / 4);
    let mut crashes = faults::plan(seed.of("split crashes"), &plan.node_ids(), span, &mix);
    for (number, planned) in (0..).zip(&mut crashes) {
        planned.fault.amount = pick(seed.of("point").with(number), &points);
    }
    crashes
}

/// Returns up to two doublings, at most one widening, and a long outage if self-healing is enabled.
fn single_events(seed: Seed, plan: &Plan, span: Duration) -> Vec<PlannedFault> {
    let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let outage_permille = if plan.healing_seconds > 0 { 1_000 } else { 0 };
    let events = [
        (Kind::DoubleRing, 600, millis / 3),
        (Kind::DoubleRing, 400, millis),
        (Kind::Widen, 400, millis * 2 / 3),
        (Kind::Crash, outage_permille, millis / 2),
    ];
    let planned = (0..).zip(events).filter_map(|(number, (kind, permille, latest))| {
        let event = seed.of("event").with(number);
        let node = pick(event.of("node"), &plan.node_ids());
        // Two parity fragments require five metadata replicas.
        let amount = if kind == Kind::Widen { 2 } else { 0 };
        let fault = Fault { amount, ..Fault::at(kind, node) };
        let at_millis = event.of("start").between(0, latest);
        let lasts_millis = if kind == Kind::Crash { millis / 2 } else { 1 };
        event.happens(permille).then_some(PlannedFault { at_millis, lasts_millis, fault })
    });
    planned.collect()
}

/// Runs a plan.
///
/// # Errors
/// Returns an error if the run cannot complete. Invariant violations are returned in the report.
pub fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    (members::pick_workload(seed, WORKLOADS).run)(seed, plan, options)
}
