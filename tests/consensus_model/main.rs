//! A model check of the Paxos path. It runs the production acceptor and proposer through every
//! interleaving of a few operations on one key. The model includes lost, delayed and duplicated
//! messages, coordinator crashes, power loss, disk loss, anti-entropy and purges.
//!
//! In every state, the results returned to clients must be linearizable together with a new read
//! from any majority. The tests then break each rule of `quorate::consensus::rules` and each duty
//! of its drivers in turn, and require the search to find a violation. `docs/internals/paxos.md`
//! describes the coverage.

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

/// jemalloc speeds up the search, which clones states constantly.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The state limit of a quick run. Reaching it fails the test.
const QUICK_STATES_MAX: usize = 3_000_000;
/// The state limit per plan of a large run. Reaching it only ends the search.
const LARGE_STATES_MAX: usize = 40_000_000;

/// The environment variable that selects the plans. The value "large" adds unrestricted delivery,
/// delayed responses and longer plans, and takes hours. Any other value selects the plans whose
/// name contains it.
const SIZE: &str = "QUORATE_MODEL";

/// Returns whether the environment selects this plan.
fn is_asked(plan: &str) -> bool {
    std::env::var(SIZE).map_or(true, |size| size == "large" || plan.contains(&size))
}

/// The result of one search.
struct Found {
    states: usize,
    generated: usize,
    complete: bool,
    /// The steps that lead to the first violation.
    breach: Option<Vec<String>>,
    missing: Vec<&'static str>,
    took: Duration,
}

fn search(plan: Plan, states_max: usize) -> Found {
    let sometimes = plan.sometimes.iter().map(|(name, _)| *name).collect();
    explore(plan, sometimes, states_max, |world| format!("{:?}", world.breach))
}

/// Runs a breadth-first search for safety violations and for the states in `sometimes`, which must
/// be reachable.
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
    #[expect(clippy::disallowed_methods, reason = "reports the duration of the search")]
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
    /// Prints the statistics of a plan that must pass, and returns its failures.
    fn objections(self, name: &str, states_max: usize) -> Vec<String> {
        let seconds = self.took.as_secs_f32();
        let seen = if self.complete { "complete" } else { "capped" };
        println!("| {name} | {} | {} | {seconds:.1} | {seen} |", self.states, self.generated);
        let mut objections = Vec::new();
        if let Some(steps) = self.breach {
            objections.push(format!("{name}:\n  {}", steps.join("\n  ")));
        }
        if self.complete && !self.missing.is_empty() {
            objections.push(format!(
                "{name}: expected states were not reached: {}",
                self.missing.join(", ")
            ));
        }
        if !self.complete && states_max == QUICK_STATES_MAX {
            objections.push(format!("{name}: the search reached the state limit"));
        }
        objections
    }
}

/// Checks plans that must pass, and prints their statistics.
fn hold(plans: Vec<Plan>, states_max: usize) {
    println!("| plan | states | transitions | seconds | |\n|---|---|---|---|---|");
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
    println!("| fault | plan | steps to violation | states | seconds |\n|---|---|---|---|---|");
    let mut unnoticed = Vec::new();
    for (mutation, name) in suite::MUTATIONS.iter().filter(|(_, name)| is_asked(name)) {
        let plan = suite::plans().into_iter().find(|plan| plan.name == *name);
        let plan = plan.unwrap_or_else(|| panic!("unknown plan '{name}'"));
        let plan = Plan { mutation: Some(*mutation), sometimes: Vec::new(), ..plan };
        let found = search(plan, QUICK_STATES_MAX);
        let steps = found.breach.map_or(0, |steps| steps.len() - 1);
        let (states, seconds) = (found.states, found.took.as_secs_f32());
        println!("| {mutation:?} | {name} | {steps} | {states} | {seconds:.1} |");
        if steps == 0 {
            unnoticed.push(*mutation);
        }
    }
    assert!(unnoticed.is_empty(), "undetected faults: {unnoticed:?}");
    let planted = |mutation: &Mutation| suite::MUTATIONS.iter().any(|(known, _)| known == mutation);
    assert!(Mutation::ALL.iter().all(planted), "a fault has no plan that detects it");
}

/// Returns the longer plans, and variants of all plans with unrestricted delivery, delayed
/// responses and duplicates.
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
