//! A model check of the Paxos path. It runs the production acceptor and proposer through every
//! interleaving of a few operations on one key. The model includes lost, delayed and duplicated
//! messages, coordinator crashes, power loss, disk loss, anti-entropy and purges.
//!
//! In every state, the history of client results must be linearizable, even if a new read from any
//! majority is appended to it. The tests then break each rule of `quorate_base::consensus::rules` in
//! turn. They also break each obligation of the code that drives the acceptor and proposer. The
//! search must find a violation in every case. `docs/internals/testing.md` describes the coverage.

mod history;
mod plan;
mod reconfiguration;
mod suite;
mod world;

use std::fmt::Debug;
use std::hash::Hash;
use std::time::{Duration, Instant};

use stateright::{Checker, Model};

use plan::{ALL_NODES, Mutation, Plan};
use world::SAFETY_PROPERTY;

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
const MODEL_ENV_VAR: &str = "QUORATE_MODEL";

/// Returns whether the environment selects this plan.
fn is_selected(plan: &str) -> bool {
    std::env::var(MODEL_ENV_VAR).map_or(true, |size| size == "large" || plan.contains(&size))
}

/// The result of one search.
struct SearchResult {
    states: usize,
    generated: usize,
    complete: bool,
    /// The steps that lead to the first violation.
    violation: Option<Vec<String>>,
    missing: Vec<&'static str>,
    duration: Duration,
}

fn search(plan: Plan, states_max: usize) -> SearchResult {
    let sometimes = plan.sometimes.iter().map(|(name, _)| *name).collect();
    explore(plan, sometimes, states_max, |world| format!("{:?}", world.violation))
}

/// Runs a breadth-first search for safety violations and for the states in `sometimes`, which must
/// be reachable.
fn explore<M>(
    model: M,
    sometimes: Vec<&'static str>,
    states_max: usize,
    violation: impl Fn(&M::State) -> String,
) -> SearchResult
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync + 'static,
    M::Action: Clone + Debug + PartialEq,
{
    #[expect(clippy::disallowed_methods, reason = "reports the duration of the search")]
    let started = Instant::now();
    let checker = model.checker().target_state_count(states_max).spawn_bfs().join();
    let mut discoveries = checker.discoveries();
    let violation = discoveries.remove(SAFETY_PROPERTY).map(|path| {
        let (violation, mut steps) = (violation(path.last_state()), Vec::new());
        steps.extend(path.into_actions().into_iter().map(|action| format!("{action:?}")));
        steps.push(violation);
        steps
    });
    let missing = sometimes.into_iter().filter(|name| !discoveries.contains_key(name)).collect();
    let (states, generated) = (checker.unique_state_count(), checker.state_count());
    SearchResult {
        states,
        generated,
        complete: generated < states_max,
        violation,
        missing,
        duration: started.elapsed(),
    }
}

impl SearchResult {
    /// Prints the statistics of a plan that must pass, and returns its failures.
    fn failures(self, name: &str, states_max: usize) -> Vec<String> {
        let seconds = self.duration.as_secs_f32();
        let seen = if self.complete { "complete" } else { "capped" };
        println!("| {name} | {} | {} | {seconds:.1} | {seen} |", self.states, self.generated);
        let mut failures = Vec::new();
        if let Some(steps) = self.violation {
            failures.push(format!("{name}:\n  {}", steps.join("\n  ")));
        }
        if self.complete && !self.missing.is_empty() {
            failures.push(format!(
                "{name}: expected states were not reached: {}",
                self.missing.join(", ")
            ));
        }
        if !self.complete && states_max == QUICK_STATES_MAX {
            failures.push(format!("{name}: the search reached the state limit"));
        }
        failures
    }
}

/// Checks plans that must pass, and prints their statistics.
fn assert_plans_pass(plans: Vec<Plan>, states_max: usize) {
    println!("| plan | states | transitions | seconds | |\n|---|---|---|---|---|");
    let mut failed = Vec::new();
    for plan in plans {
        let name = plan.name;
        failed.extend(search(plan, states_max).failures(name, states_max));
    }
    assert!(failed.is_empty(), "{}", failed.join("\n\n"));
}

#[test]
fn paxos_is_linearizable_in_every_interleaving() {
    match std::env::var(MODEL_ENV_VAR).as_deref() {
        Ok("large") => assert_plans_pass(large_plans(), LARGE_STATES_MAX),
        _ => {
            let plans = suite::plans().into_iter().filter(|plan| is_selected(plan.name));
            assert_plans_pass(plans.collect(), QUICK_STATES_MAX);
        }
    }
}

#[test]
fn every_planted_fault_is_detected() {
    println!("| fault | plan | steps to violation | states | seconds |\n|---|---|---|---|---|");
    let mut undetected = Vec::new();
    for (mutation, name) in suite::MUTATIONS.iter().filter(|(_, name)| is_selected(name)) {
        let plan = suite::plans().into_iter().find(|plan| plan.name == *name);
        let plan = plan.unwrap_or_else(|| panic!("unknown plan '{name}'"));
        let plan = Plan { mutation: Some(*mutation), sometimes: Vec::new(), ..plan };
        let result = search(plan, QUICK_STATES_MAX);
        let steps = result.violation.map_or(0, |steps| steps.len() - 1);
        let (states, seconds) = (result.states, result.duration.as_secs_f32());
        println!("| {mutation:?} | {name} | {steps} | {states} | {seconds:.1} |");
        if steps == 0 {
            undetected.push(*mutation);
        }
    }
    assert!(undetected.is_empty(), "undetected faults: {undetected:?}");
    let planted = |mutation: &Mutation| suite::MUTATIONS.iter().any(|(known, _)| known == mutation);
    assert!(Mutation::ALL.iter().all(planted), "a fault has no plan that detects it");
}

/// Returns the longer plans, and variants of all plans with unrestricted delivery, delayed
/// responses and duplicates.
fn large_plans() -> Vec<Plan> {
    let everywhere = |plan: Plan| {
        let ops = plan.ops.iter().map(|op| op.reaching(ALL_NODES)).collect();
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
