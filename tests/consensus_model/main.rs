//! The strong mode's rounds, model-checked: the product's acceptors and proposers, driven in
//! every order of a few operations on one key, with messages lost, late and twice, coordinators
//! that die, nodes that lose power or their disk, anti-entropy, and purges.
//!
//! In every state what clients were told, and what a new reader would find through any majority,
//! must be linearizable. Then the rules of `quorate::consensus::rules`, and the duties of the
//! drivers around them, are broken in turn: the search must find a history that shows it. What is
//! covered and what not is written in `docs/strong-rounds.md`.

mod history;
mod plan;
mod seats;
mod suite;
mod world;

use std::fmt::Debug;
use std::hash::Hash;
use std::time::{Duration, Instant};

use stateright::{Checker, Model};

use plan::{EVERYWHERE, Mutation, Plan};
use world::NOTHING_BROKEN;

/// A search copies its states all the time.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A quick run that explores more states than this has got out of hand.
const QUICK_STATES_MAX: usize = 3_000_000;
/// Where a larger run of one plan stops if it has not seen everything.
const LARGE_STATES_MAX: usize = 40_000_000;

/// Set to "large" for every message everywhere, late answers and longer plans: hours. Set to a part of a
/// plan's name for the plans of that name alone.
const SIZE: &str = "QUORATE_MODEL";

/// Whether a plan of that name is to be run.
fn is_asked(plan: &str) -> bool {
    std::env::var(SIZE).map_or(true, |size| size == "large" || plan.contains(&size))
}

/// What a search found.
struct Found {
    states: usize,
    generated: usize,
    complete: bool,
    /// The steps to the first breach.
    breach: Option<Vec<String>>,
    missing: Vec<&'static str>,
    took: Duration,
}

fn search(plan: Plan, states_max: usize) -> Found {
    let sometimes = plan.sometimes.iter().map(|(name, _)| *name).collect();
    explore(plan, sometimes, states_max, |world| format!("{:?}", world.breach))
}

/// Searches a model, breadth first, for what must never be seen, and for what must be seen sometimes.
fn explore<M>(
    model: M,
    sometimes: Vec<&'static str>,
    states_max: usize,
    breach: fn(&M::State) -> String,
) -> Found
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync + 'static,
    M::Action: Clone + Debug + PartialEq,
{
    #[expect(clippy::disallowed_methods, reason = "tells a person how long the search took")]
    let started = Instant::now();
    let checker = model.checker().target_state_count(states_max).spawn_bfs().join();
    let mut discoveries = checker.discoveries();
    let breach = discoveries.remove(NOTHING_BROKEN).map(|path| {
        let (breach, mut steps) = (breach(path.last_state()), Vec::new());
        steps.extend(path.into_actions().into_iter().map(|action| format!("{action:?}")));
        steps.push(breach);
        steps
    });
    let missing = sometimes.into_iter().filter(|name| !discoveries.contains_key(name)).collect();
    let (states, generated) = (checker.unique_state_count(), checker.state_count());
    Found {
        states,
        generated,
        complete: generated < states_max,
        breach,
        missing,
        took: started.elapsed(),
    }
}

impl Found {
    /// Prints what was seen of a plan that must hold; what speaks against it.
    fn objections(self, name: &str, states_max: usize) -> Vec<String> {
        let seconds = self.took.as_secs_f32();
        let seen = if self.complete { "complete" } else { "capped" };
        println!("| {name} | {} | {} | {seconds:.1} | {seen} |", self.states, self.generated);
        let mut objections = Vec::new();
        if let Some(steps) = self.breach {
            objections.push(format!("{name}:\n  {}", steps.join("\n  ")));
        }
        if self.complete && !self.missing.is_empty() {
            objections.push(format!("{name}: never seen: {}", self.missing.join(", ")));
        }
        if !self.complete && states_max == QUICK_STATES_MAX {
            objections.push(format!("{name}: not all states were seen"));
        }
        objections
    }
}

/// Runs plans that must hold, and prints what was seen.
fn hold(plans: Vec<Plan>, states_max: usize) {
    println!("| plan | states | steps taken | seconds | |\n|---|---|---|---|---|");
    let mut failed = Vec::new();
    for plan in plans {
        let name = plan.name;
        failed.extend(search(plan, states_max).objections(name, states_max));
    }
    assert!(failed.is_empty(), "{}", failed.join("\n\n"));
}

#[test]
fn rounds_hold_in_every_order() {
    match std::env::var(SIZE).as_deref() {
        Ok("large") => hold(larger_worlds(), LARGE_STATES_MAX),
        _ => {
            let plans = suite::plans().into_iter().filter(|plan| is_asked(plan.name));
            hold(plans.collect(), QUICK_STATES_MAX);
        }
    }
}

#[test]
fn every_planted_fault_is_found() {
    println!("| fault | plan | steps to it | states | seconds |\n|---|---|---|---|---|");
    let mut unnoticed = Vec::new();
    for (mutation, name) in suite::MUTATIONS.iter().filter(|(_, name)| is_asked(name)) {
        let plan = suite::plans().into_iter().find(|plan| plan.name == *name);
        let plan = plan.unwrap_or_else(|| panic!("there is no plan '{name}'"));
        let plan = Plan { mutation: Some(*mutation), sometimes: Vec::new(), ..plan };
        let found = search(plan, QUICK_STATES_MAX);
        let steps = found.breach.map_or(0, |steps| steps.len() - 1);
        let (states, seconds) = (found.states, found.took.as_secs_f32());
        println!("| {mutation:?} | {name} | {steps} | {states} | {seconds:.1} |");
        if steps == 0 {
            unnoticed.push(*mutation);
        }
    }
    assert!(unnoticed.is_empty(), "not noticed: {unnoticed:?}");
    let planted = |mutation: &Mutation| suite::MUTATIONS.iter().any(|(known, _)| known == mutation);
    assert!(Mutation::ALL.iter().all(planted), "a fault that no plan looks for");
}

/// The same with every message everywhere, late answers, and longer plans.
fn larger_worlds() -> Vec<Plan> {
    let everywhere = |plan: Plan| {
        let ops = plan.ops.iter().map(|op| op.reaching(EVERYWHERE)).collect();
        Plan { ops, lossy: true, ..plan }
    };
    let late = |plan: Plan| Plan { delayed: true, ..plan };
    let twice = |plan: Plan| Plan { duplicates: true, ..plan };
    let mut plans = suite::larger_plans();
    plans.extend(suite::plans().into_iter().map(everywhere));
    plans.extend(suite::plans().into_iter().map(late));
    plans.extend(suite::plans().into_iter().map(twice));
    plans
}
