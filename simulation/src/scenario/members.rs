//! Membership scenarios: members join and leave while clients read and write and faults are
//! injected.
//!
//! The seed selects another scenario, which provides the clients and the invariant checks. In
//! addition, the last membership change must complete, and non-members must store no data (I3, I6).

use std::time::Duration;

use super::{Plan, Report, RunOptions, Scenario};
use crate::coverage::POINTS;
use crate::entropy::Seed;
use crate::faults::{self, DISKS, Kind, MACHINES, MEMBERS, Mix, NETWORK, RUIN, pick};

/// The scenarios that can provide the workload.
const WITHIN: &[&str] =
    &["objects", "strong", "strong", "values", "graves", "set", "sloppy", "buckets"];

/// The workloads for `successors`, chosen because they detect a lost write fastest.
const WITHIN_SUCCESSORS: &[&str] = &["set", "set", "strong"];

/// The workloads for `moved-fragments`.
const WITHIN_CODED: &[&str] = &["coded"];

/// The membership changes allowed in runs with destructive faults. No member is removed, because it
/// could hold the only other replica of a write.
const GROWTH: &[Kind] = &[Kind::Join, Kind::Resize, Kind::Cancel];

/// The crash points within a membership change, which are selected more often than other crash
/// points.
const STEPS: &[&str] = &[
    "catch-up recorded but not reported",
    "layout decided but not distributed",
    "previous replicas merged, catch-up not recorded",
    "rows handed off but not deleted",
];

/// Returns the indexes of `STEPS` in the list of all crash points.
fn points_of_changes() -> Vec<i64> {
    let places = (0..).zip(POINTS).filter(|(_, point)| STEPS.contains(point));
    places.map(|(place, _)| place).collect()
}

fn within(seed: Seed, names: &[&'static str]) -> Scenario {
    let name = pick(seed.of("within"), names);
    let found = super::ALL.iter().find(|scenario| scenario.name == name);
    *found.unwrap_or(&super::ALL[0])
}

/// Generates the plan for `seed`. A quarter of the plans contain only membership changes.
#[must_use]
pub fn draw(seed: Seed, span: Duration) -> Plan {
    draw_within(seed, span, WITHIN)
}

/// Generates a plan with erasure coding, so that membership changes move fragments.
#[must_use]
pub fn draw_coded(seed: Seed, span: Duration) -> Plan {
    let code = pick(seed.of("code of few"), &["2+1", "2+2"]).parse().ok();
    Plan { code, ..draw_within(seed, span, WITHIN_CODED) }
}

fn draw_within(seed: Seed, span: Duration, names: &[&'static str]) -> Plan {
    let inner = within(seed, names);
    let drawn = (inner.draw)(seed, span);
    // At sloppy levels, the destroyed disk may hold the only acknowledged replica of a write.
    let is_ruined = inner.name != "sloppy" && seed.of("ruined").happens(200);
    let fails = seed.of("fails").happens(750);
    // Wiping a disk or restoring an old disk is safe only if other nodes have the current data.
    let least = if is_ruined || inner.name == "graves" { 3 } else { 1 };
    let mut plan = Plan {
        nodes: pick(seed.of("founders"), &[1, 3, 3, 3, 4, 5]).max(least),
        spares: pick(seed.of("spares"), &[1, 2, 3]),
        copies: pick(seed.of("copies"), &[3, 3, 3, 5]),
        partitions: 8,
        // Anti-entropy must fix everything that read repair misses before the run ends.
        interval_seconds: drawn.interval_seconds.min(20),
        faults: Vec::new(),
        ..drawn
    };
    let (ruin, changes) = if is_ruined { (RUIN, GROWTH) } else { (&[][..], MEMBERS) };
    if fails {
        plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS, ruin]);
    }
    for (place, planned) in plan.faults.iter_mut().enumerate() {
        if planned.fault.kind == Kind::CrashPoint
            && seed.of("points").with(place as u64).happens(700)
        {
            planned.fault.amount = pick(seed.of("point").with(place as u64), &points_of_changes());
        }
    }
    let (machines, changes) = (plan.machine_ids(), Mix::of(changes, span / 4));
    plan.faults.extend(faults::plan(seed.of("members"), &machines, span, &changes));
    plan.faults.sort_by_key(|planned| planned.at_millis);
    plan
}

/// Generates a plan in which one of three replicas misses writes while replicas are replaced one
/// after another. A joining replica that fetches from too few predecessors then loses data.
#[must_use]
pub fn draw_successors(seed: Seed, span: Duration) -> Plan {
    let drawn = (within(seed, WITHIN_SUCCESSORS).draw)(seed, span);
    let interval_seconds = drawn.interval_seconds.min(20);
    let sizes = Plan { partitions: 8, interval_seconds, ..drawn };
    let mut plan = Plan { nodes: 3, spares: 2, copies: 3, ..sizes };
    let machines = plan.machine_ids();
    let (often, seldom) = (Duration::from_millis(2_500), Duration::from_secs(4));
    let changes = Mix::of(&[Kind::Replace, Kind::Replace, Kind::Join, Kind::Leave], often);
    plan.faults = faults::plan(seed.of("members"), &machines, span, &changes);
    let deaf = Mix::of(&[Kind::Deaf, Kind::Deaf, Kind::Slow, Kind::OneWay], seldom);
    plan.faults.extend(faults::plan(seed.of("deaf"), &machines, span, &deaf));
    plan.faults.sort_by_key(|planned| planned.at_millis);
    plan
}

/// Runs a plan.
///
/// # Errors
/// Returns an error if the run cannot complete. Invariant violations are returned in the report.
pub fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    (within(seed, WITHIN).run)(seed, plan, options)
}

/// Runs a plan generated by [`draw_coded`].
///
/// # Errors
/// Returns the same errors as [`run`].
pub fn run_coded(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    (within(seed, WITHIN_CODED).run)(seed, plan, options)
}

/// Runs a plan generated by [`draw_successors`].
///
/// # Errors
/// Returns the same errors as [`run`].
pub fn run_successors(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    (within(seed, WITHIN_SUCCESSORS).run)(seed, plan, options)
}
