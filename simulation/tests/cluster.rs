//! Runs the `objects` scenario over a fixed range of seeds and checks its invariants.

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
fn acknowledged_writes_survive_network_machine_and_clock_faults() {
    let describe_failure = |report: &Report| {
        format!(
            "to reproduce: quorate-simulation --scenario objects --seed {} --seconds {SECONDS}\n{}",
            report.seed.0,
            report.violations.join("\n")
        )
    };
    let failed = REPORTS.iter().filter(|report| !report.violations.is_empty());
    let failed: Vec<String> = failed.map(describe_failure).collect();

    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

/// Guards against seeds that pass only because they exercise nothing.
#[test]
fn seeds_cover_every_operation_outcome_and_fault() {
    for outcome in [
        "read done",
        "read failed",
        "upload done",
        "upload not begun",
        "write done",
        "write not done",
        "write unknown",
    ] {
        let count: u64 = REPORTS.iter().filter_map(|report| report.operations.get(outcome)).sum();
        assert!(count > 0, "no operation had the outcome '{outcome}'");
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
