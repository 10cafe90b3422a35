//! Determinism tests: the same seed must produce the same run, both within a process and across
//! processes.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use quorate_simulation::entropy::Seed;
use quorate_simulation::scenario::{self, RunOptions};
use quorate_simulation::trace::{TextLog, TraceSummary};

const SECONDS: u64 = 20;

/// Runs a seed and returns its trace. Violations are ignored because other tests check them.
fn trace(scenario: &str, seed: u64) -> TraceSummary {
    let options = RunOptions { span: Duration::from_secs(SECONDS), text: TextLog::Off };
    scenario::find(scenario).unwrap().run_seed(Seed(seed), options).unwrap().trace
}

/// Returns the trace of the first run of a seed, which all tests in this file share.
fn first_trace(scenario: &str, seed: u64) -> TraceSummary {
    type Traces = BTreeMap<(String, u64), Arc<OnceLock<TraceSummary>>>;
    static TRACES: Mutex<Traces> = Mutex::new(BTreeMap::new());
    let slot = Arc::clone(TRACES.lock().unwrap().entry((scenario.to_owned(), seed)).or_default());
    slot.get_or_init(|| trace(scenario, seed)).clone()
}

fn assert_deterministic_in_process(scenario: &str, seeds: u64) {
    for seed in 1..=seeds {
        let first = first_trace(scenario, seed);
        let second = trace(scenario, seed);

        assert_eq!(first, second, "{scenario}, seed {seed}");
        assert!(first.events > 1_000, "seed {seed} produced too few events: {}", first.events);
    }
}

fn assert_deterministic_across_processes(scenario: &str, seeds: u64) {
    let own: Vec<String> =
        (1..=seeds).map(|seed| format!("{:016x}", first_trace(scenario, seed).hash)).collect();

    let output = Command::new(env!("CARGO_BIN_EXE_quorate-simulation"))
        .args(["--scenario", scenario, "--seeds", &seeds.to_string()])
        .args(["--seconds", &SECONDS.to_string(), "--jobs", "1", "--no-shrink"])
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let other: Vec<&str> = text
        .lines()
        .filter(|line| line.starts_with("seed"))
        .filter_map(|line| line.split_whitespace().nth(2))
        .collect();

    assert_eq!(own, other);
}

fn assert_seeds_differ(scenario: &str, seeds: u64) {
    let mut hashes: Vec<u64> = (1..=seeds).map(|seed| first_trace(scenario, seed).hash).collect();
    let runs = hashes.len();

    hashes.sort_unstable();
    hashes.dedup();

    assert_eq!(hashes.len(), runs);
}

#[test]
fn network_runs_are_deterministic_within_a_process() {
    assert_deterministic_in_process("register", 20);
}

#[test]
fn cluster_runs_are_deterministic_within_a_process() {
    assert_deterministic_in_process("objects", 5);
    assert_deterministic_in_process("strong", 3);
}

#[test]
fn network_runs_are_deterministic_across_processes() {
    assert_deterministic_across_processes("register", 20);
}

#[test]
fn cluster_runs_are_deterministic_across_processes() {
    assert_deterministic_across_processes("objects", 5);
}

#[test]
fn different_seeds_produce_different_traces() {
    assert_seeds_differ("register", 20);
    assert_seeds_differ("objects", 5);
}
