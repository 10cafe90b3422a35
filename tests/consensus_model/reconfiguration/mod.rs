//! A model check of reconfiguration under client load. It runs the production rules of
//! `quorate_base::reconfiguration`, with the production acceptor and proposer, on one key through
//! several consecutive changes. The comment of `quorate_base::reconfiguration` lists what the model does
//! not cover.
//!
//! In every state, the history of client results must be linearizable, even if a new read from any
//! majority of any epoch is appended to it. The replicas must also be able to make progress. The
//! tests then break each rule in turn, and require the search to find a violation.

mod plan;
mod splits;
mod suite;
mod world;

use crate::{
    LARGE_STATES_MAX, MODEL_ENV_VAR, QUICK_STATES_MAX, SearchResult, explore, is_selected,
};
use plan::{Fault, Plan};
use world::{COMPLETED_PROPERTY, ModelState};

fn search(plan: Plan, states_max: usize) -> SearchResult {
    let violation =
        |world: &ModelState| world.violation.map_or_else(String::new, |it| format!("{it:?}"));
    explore(plan, vec![COMPLETED_PROPERTY], states_max, violation)
}

#[test]
fn reconfiguration_loses_no_data() {
    println!("| plan | states | transitions | seconds | |\n|---|---|---|---|---|");
    let mut failed = Vec::new();
    let (plans, states_max) = match std::env::var(MODEL_ENV_VAR).as_deref() {
        Ok("large") => (suite::larger_plans(), LARGE_STATES_MAX),
        _ => (suite::plans(), QUICK_STATES_MAX),
    };
    for plan in plans.into_iter().filter(|plan| is_selected(plan.name)) {
        let name = plan.name;
        failed.extend(search(plan, states_max).failures(name, states_max));
    }
    assert!(failed.is_empty(), "{}", failed.join("\n\n"));
}

#[test]
fn every_reconfiguration_fault_is_detected() {
    println!(
        "| fault | plan | steps to violation | states | seconds | violation \
         |\n|---|---|---|---|---|---|"
    );
    let mut undetected = Vec::new();
    for (fault, name) in suite::FAULTS.iter().filter(|(_, name)| is_selected(name)) {
        let plan = suite::plans().into_iter().find(|plan| plan.name == *name);
        let plan = plan.unwrap_or_else(|| panic!("unknown plan '{name}'"));
        let result = search(Plan { fault: Some(*fault), ..plan }, QUICK_STATES_MAX);
        let (states, seconds) = (result.states, result.duration.as_secs_f32());
        let Some((violation, steps)) =
            result.violation.as_ref().and_then(|steps| steps.split_last())
        else {
            undetected.push(*fault);
            continue;
        };
        let count = steps.len();
        println!("| {fault:?} | {name} | {count} | {states} | {seconds:.1} | {violation} |");
    }
    assert!(undetected.is_empty(), "undetected faults: {undetected:?}");
    let planted = |fault: &Fault| suite::FAULTS.iter().any(|(known, _)| known == fault);
    assert!(Fault::ALL.iter().all(planted), "a fault has no plan that detects it");
}
