//! A model check of reconfiguration under client load. It runs the production rules of
//! `quorate::seats`, with the production acceptor and proposer, on one key through several
//! consecutive changes. That module's comment lists what the model does not cover.
//!
//! In every state, the results returned to clients must be linearizable together with a new read
//! from any majority of any epoch, and the replicas must be able to make progress. The tests then
//! break each rule in turn, and require the search to find a violation.

mod plan;
mod suite;
mod world;

use crate::{Found, LARGE_STATES_MAX, QUICK_STATES_MAX, SIZE, explore, is_asked};
use plan::{Fault, Plan};
use world::{ARRIVED, World};

fn search(plan: Plan, states_max: usize) -> Found {
    let breach = |world: &World| world.breach.map_or_else(String::new, |it| format!("{it:?}"));
    explore(plan, vec![ARRIVED], states_max, breach)
}

#[test]
fn seats_change_and_nothing_is_lost() {
    println!("| plan | states | transitions | seconds | |\n|---|---|---|---|---|");
    let mut failed = Vec::new();
    let (plans, states_max) = match std::env::var(SIZE).as_deref() {
        Ok("large") => (suite::larger_plans(), LARGE_STATES_MAX),
        _ => (suite::plans(), QUICK_STATES_MAX),
    };
    for plan in plans.into_iter().filter(|plan| is_asked(plan.name)) {
        let name = plan.name;
        failed.extend(search(plan, states_max).objections(name, states_max));
    }
    assert!(failed.is_empty(), "{}", failed.join("\n\n"));
}

#[test]
fn every_fault_of_seats_is_found() {
    println!(
        "| fault | plan | steps to violation | states | seconds | violation \
         |\n|---|---|---|---|---|---|"
    );
    let mut unnoticed = Vec::new();
    for (fault, name) in suite::FAULTS.iter().filter(|(_, name)| is_asked(name)) {
        let plan = suite::plans().into_iter().find(|plan| plan.name == *name);
        let plan = plan.unwrap_or_else(|| panic!("unknown plan '{name}'"));
        let found = search(Plan { fault: Some(*fault), ..plan }, QUICK_STATES_MAX);
        let (states, seconds) = (found.states, found.took.as_secs_f32());
        let Some((breach, steps)) = found.breach.as_ref().and_then(|steps| steps.split_last())
        else {
            unnoticed.push(*fault);
            continue;
        };
        let count = steps.len();
        println!("| {fault:?} | {name} | {count} | {states} | {seconds:.1} | {breach} |");
    }
    assert!(unnoticed.is_empty(), "undetected faults: {unnoticed:?}");
    let planted = |fault: &Fault| suite::FAULTS.iter().any(|(known, _)| known == fault);
    assert!(Fault::ALL.iter().all(planted), "a fault has no plan that detects it");
}
