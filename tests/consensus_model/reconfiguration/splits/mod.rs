//! A model check of local splits. Two keys share a partition, which is then divided between them.
//! One replica may move before or after the split, while a client writes the upper key, late writes
//! arrive, and a repair round purges tombstones. Gateways use any decided layout, and nodes adopt
//! layouts late or skip them.
//!
//! The layouts are real. `SplitBuilder` and `ReplicaAssignments` compute them, the `Layout` lookups
//! find the partition of a key and the parent of a partition, and the production rules decide when
//! a replica counts, drops its rows or purges. Values have no ballots, because a split changes
//! neither the acceptors of a key nor their state.
//!
//! In every state, no quorum of any layout may lose an acknowledged value or return a replaced one.
//! Every replica must count unless it is joining or rebuilding, and only replicas and listed former
//! replicas may hold rows. The model omits crashes, and a second move or purge.

#![expect(clippy::unwrap_used, reason = "an invalid plan may panic")]

mod plan;
mod suite;
mod world;

use crate::{QUICK_STATES_MAX, SearchResult, explore, is_selected};
use plan::{Fault, Plan};
use world::{COMPLETED_PROPERTY, SplitModel};

fn search(plan: Plan) -> SearchResult {
    let model = SplitModel::new(plan);
    explore(model.clone(), vec![COMPLETED_PROPERTY], QUICK_STATES_MAX, |state| {
        model.violation(state).map_or_else(String::new, |violation| format!("{violation:?}"))
    })
}

#[test]
fn splits_neither_lose_nor_resurrect_rows() {
    println!("| plan | states | transitions | seconds | |\n|---|---|---|---|---|");
    let mut failed = Vec::new();
    for plan in suite::PLANS.iter().filter(|plan| is_selected(plan.name)) {
        failed.extend(search(*plan).failures(plan.name, QUICK_STATES_MAX));
    }
    assert!(failed.is_empty(), "{}", failed.join("\n\n"));
}

#[test]
fn every_split_fault_is_detected() {
    println!("| fault | plan | states | seconds | steps and violation |\n|---|---|---|---|---|");
    let mut undetected = Vec::new();
    for (fault, plan, expected) in suite::FAULTS.iter().filter(|it| is_selected(it.1.name)) {
        assert!(suite::PLANS.contains(plan), "'{}' does not run without a fault", plan.name);
        let result = search(Plan { fault: Some(*fault), ..*plan });
        let (states, seconds) = (result.states, result.duration.as_secs_f32());
        let steps = result.violation.unwrap_or_default();
        println!("| {fault:?} | {} | {states} | {seconds:.1} | {} |", plan.name, steps.join("; "));
        if steps.last() != Some(&format!("{expected:?}")) {
            undetected.push(*fault);
        }
    }
    assert!(undetected.is_empty(), "faults without the expected violation: {undetected:?}");
    let planted = |fault: &Fault| suite::FAULTS.iter().any(|(known, ..)| known == fault);
    assert!(Fault::ALL.iter().all(planted), "a fault has no plan that detects it");
}
