//! Members come and go while clients read and write, and while everything fails that may.
//!
//! The seed chooses one of the other scenarios, whose clients, checks and promises these are. In the end the last
//! change of members must be carried out, and whoever is no member must hold nothing (I3, I6).

use std::time::Duration;

use super::{Plan, Report, RunOptions, Scenario};
use crate::coverage::POINTS;
use crate::entropy::Seed;
use crate::faults::{self, DISKS, Kind, MACHINES, MEMBERS, Mix, NETWORK, RUIN, pick};

/// What clients do meanwhile.
const WITHIN: &[&str] =
    &["objects", "strong", "strong", "values", "graves", "set", "sloppy", "buckets"];

/// The same where one owner after the other is replaced: what shows a lost write soonest.
const WITHIN_SUCCESSORS: &[&str] = &["set", "set", "strong"];

/// The same where bodies have an erasure code.
const WITHIN_CODED: &[&str] = &["coded"];

/// What operators do where a machine is emptied: nobody is removed, for that may be the other one that had a write.
const GROWTH: &[Kind] = &[Kind::Join, Kind::Resize, Kind::Cancel];

/// Steps of a change at which machines are to die more often than elsewhere.
const STEPS: &[&str] = &[
    "copy counts, nobody told",
    "layout decided, nobody told",
    "owners merged, copy does not count yet",
    "rows handed on, not let go",
];

/// Their numbers among all crash points.
fn points_of_changes() -> Vec<i64> {
    let places = (0..).zip(POINTS).filter(|(_, point)| STEPS.contains(point));
    places.map(|(place, _)| place).collect()
}

fn within(seed: Seed, names: &[&'static str]) -> Scenario {
    let name = pick(seed.of("within"), names);
    let found = super::ALL.iter().find(|scenario| scenario.name == name);
    *found.unwrap_or(&super::ALL[0])
}

/// The plan that follows from `seed`: nothing fails in a quarter of the runs.
#[must_use]
pub fn draw(seed: Seed, span: Duration) -> Plan {
    draw_within(seed, span, WITHIN)
}

/// The same with fragments, which move with their owners.
#[must_use]
pub fn draw_coded(seed: Seed, span: Duration) -> Plan {
    let code = pick(seed.of("code of few"), &["2+1", "2+2"]).parse().ok();
    Plan { code, ..draw_within(seed, span, WITHIN_CODED) }
}

fn draw_within(seed: Seed, span: Duration, names: &[&'static str]) -> Plan {
    let inner = within(seed, names);
    let drawn = (inner.draw)(seed, span);
    // At sloppy levels the disk that is ruined may be the only one that acknowledged a write.
    let is_ruined = inner.name != "sloppy" && seed.of("ruined").happens(200);
    let fails = seed.of("fails").happens(750);
    // A disk that is emptied, or an old one that is put back, harms nothing only where others remember better.
    let least = if is_ruined || inner.name == "graves" { 3 } else { 1 };
    let mut plan = Plan {
        nodes: pick(seed.of("founders"), &[1, 3, 3, 3, 4, 5]).max(least),
        spares: pick(seed.of("spares"), &[1, 2, 3]),
        copies: pick(seed.of("copies"), &[3, 3, 3, 5]),
        partitions: 8,
        // What is not brought by reads has to be found before the end.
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

/// One of three owners misses what the others take, and one after the other is replaced: whoever takes a seat and does
/// not ask enough of those before it has lost something then.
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
/// If the run cannot be made. Violations are in the report.
pub fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    (within(seed, WITHIN).run)(seed, plan, options)
}

/// Runs a plan of [`draw_coded`].
///
/// # Errors
/// As [`run`].
pub fn run_coded(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    (within(seed, WITHIN_CODED).run)(seed, plan, options)
}

/// Runs a plan of [`draw_successors`].
///
/// # Errors
/// As [`run`].
pub fn run_successors(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    (within(seed, WITHIN_SUCCESSORS).run)(seed, plan, options)
}
