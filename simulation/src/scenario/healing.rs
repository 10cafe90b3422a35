//! The self-healing scenario: members stay down until they are marked out, and return, while
//! clients read and write and other faults are injected.
//!
//! Each run takes its clients and invariant checks from another scenario, like the runs of
//! [`members`]. In addition, every member must be taken back in once all faults have ended.

use std::time::Duration;

use super::{Plan, Report, RunOptions, members};
use crate::entropy::Seed;
use crate::faults::{self, DISKS, Fault, FaultMix, Kind, MACHINES, NETWORK, PlannedFault, pick};

/// The scenarios that can provide the workload.
const WORKLOADS: &[&str] =
    &["objects", "coded", "coded", "strong", "values", "graves", "graves", "set", "sloppy"];

/// The changes that operators make concurrently. None removes a member, because a member that is
/// out may hold the only replica of a write at a sloppy consistency level.
const OPERATOR_CHANGES: &[Kind] = &[Kind::Join, Kind::Resize, Kind::Cancel];

/// Generates the plan for `seed`. Two long outages follow each other, and may overlap.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    let base = (members::pick_workload(seed, WORKLOADS).draw)(seed, span);
    let mut plan = Plan {
        nodes: pick(seed.of("founders"), &[4, 5, 5, 6]),
        spares: 1,
        copies: 3,
        partitions: 8,
        code: base.code.and(pick(seed.of("code of few"), &["2+1", "2+2"]).parse().ok()),
        interval_seconds: base.interval_seconds.min(20),
        healing_seconds: pick(seed.of("healing"), &[1, 2, 4]),
        faults: Vec::new(),
        ..base
    };
    if seed.of("fails").happens(600) {
        plan = plan.with_swarm(seed, span, &[NETWORK, MACHINES, DISKS]);
    }
    if seed.of("operator").happens(300) {
        let changes = FaultMix::of(OPERATOR_CHANGES, span / 2);
        plan.faults.extend(faults::plan(seed.of("members"), &plan.machine_ids(), span, &changes));
    }
    let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    for (number, earliest) in [(0, 0), (1, millis / 2)] {
        let outage = seed.of("outage").with(number);
        let at_millis = earliest + outage.of("start").between(0, millis / 10);
        let lasts_millis = outage.of("lasts").between(millis / 3, millis * 2 / 3);
        let kind = pick(outage.of("kind"), &[Kind::Crash, Kind::Crash, Kind::Isolate, Kind::Pause]);
        let fault = Fault::at(kind, pick(outage.of("node"), &plan.node_ids()));
        let lasts_millis = lasts_millis.min(millis - at_millis);
        plan.faults.push(PlannedFault { at_millis, lasts_millis, fault });
    }
    plan.faults.sort_by_key(|planned| planned.at_millis);
    plan
}

/// Runs a plan.
///
/// # Errors
/// Returns an error if the run cannot complete. Invariant violations are returned in the report.
pub fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    (members::pick_workload(seed, WORKLOADS).run)(seed, plan, options)
}
