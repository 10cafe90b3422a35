//! Runs the `objects` scenario over a fixed range of seeds and checks its invariants.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use quorate_simulation::entropy::Seed;
use quorate_simulation::scenario::{Report, RunOptions, find};
use quorate_simulation::trace::TextLog;

const SEEDS: u64 = 24;
const SECONDS: u64 = 40;
/// The thread stack size, which is enough for the deeply nested futures of a seven-node cluster.
const STACK_BYTES: usize = 16 << 20;

/// The report of each seed, computed once on all cores and shared by all tests in this file.
static REPORTS: LazyLock<Vec<Report>> = LazyLock::new(|| {
    let next = AtomicU64::new(1);
    let run_some = || {
        let options = RunOptions { span: Duration::from_secs(SECONDS), text: TextLog::Off };
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let run = |seed| find("objects").unwrap().run_seed(Seed(seed), options).unwrap();
        seeds.take_while(|seed| *seed <= SEEDS).map(run).collect::<Vec<_>>()
    };
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    thread::scope(|scope| {
        let start =
            |_| thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, run_some);
        let threads: Vec<_> = (0..cores).map(start).collect();
        threads.into_iter().flat_map(|thread| thread.unwrap().join().unwrap()).collect()
    })
});

#[test]
fn nothing_acknowledged_is_lost_while_links_machines_and_clocks_fail() {
    let again = |report: &Report| {
        format!(
            "to reproduce: quorate-simulation --scenario objects --seed {} --seconds {SECONDS}\n{}",
            report.seed.0,
            report.violations.join("\n")
        )
    };
    let broke = REPORTS.iter().filter(|report| !report.violations.is_empty());
    let broke: Vec<String> = broke.map(again).collect();

    assert!(broke.is_empty(), "{}", broke.join("\n"));
}

/// Guards against seeds that pass only because they exercise nothing.
#[test]
fn the_seeds_reach_every_kind_of_operation_outcome_and_fault() {
    for word in [
        "read done",
        "read failed",
        "upload done",
        "upload not begun",
        "write done",
        "write not done",
        "write unknown",
    ] {
        let count: u64 = REPORTS.iter().filter_map(|report| report.operations.get(word)).sum();
        assert!(count > 0, "no operation had the outcome '{word}'");
    }
    for fault in [
        "clock drift",
        "clock jump",
        "crash",
        "isolation",
        "lossy link",
        "one-way cut",
        "power cut",
        "reset",
        "slow link",
        "split",
    ] {
        assert!(
            REPORTS.iter().any(|report| report.faults().contains_key(fault)),
            "no seed injected the fault '{fault}'"
        );
    }
}
