//! The `mutations` subcommand, which plants each bug and checks that it is detected.
#![expect(clippy::disallowed_methods, reason = "progress output reports real elapsed time")]

use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use quorate_simulation::bugs::{self, Bug};
use quorate_simulation::mutations::{self, Detector, SeedRange, TestName, Trial, Verdict};

use super::sweep::STACK_BYTES;

#[derive(Args)]
pub(super) struct Arguments {
    /// Check only the bug with this name.
    #[arg(long)]
    only: Option<String>,
    /// Number of bugs to check in parallel; 0 uses one job per CPU core.
    #[arg(long, default_value_t = 0)]
    jobs: usize,
    /// Start no more checks after this many seconds. The fastest checks run first.
    #[arg(long)]
    within: Option<u64>,
    /// Check these bugs first, and regardless of --within.
    #[arg(long, num_args = 0.., value_name = "BUG")]
    always: Vec<String>,
    /// Skip the bugs that are detected by tests, which need cargo.
    #[arg(long)]
    no_tests: bool,
    /// Search this many seeds for one that detects each bug, instead of running the predefined
    /// checks.
    #[arg(long)]
    search: Option<u64>,
    /// First seed to try with --search.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Duration of the fault phase with --search, in simulated seconds.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Scenario to use with --search; the default is all scenarios.
    #[arg(long)]
    scenario: Option<String>,
    /// List each bug with its check and the expected violation, then exit.
    #[arg(long)]
    list: bool,
}

/// The result of checking one bug.
enum Detection {
    /// The bug was detected.
    Detected,
    /// The check did not detect the bug, or it also fails without the bug.
    Missed,
    /// The time limit expired before the check started.
    NotRun,
}

/// Runs the subcommand and returns whether every bug was detected.
pub(super) fn run(arguments: &Arguments) -> anyhow::Result<bool> {
    if arguments.list {
        print!("{}", mutations::list());
        return Ok(true);
    }
    let mut selected = bugs::ALL.to_vec();
    let is_known = |name: &str| selected.iter().any(|bug| bug.name == name);
    if let Some(name) = arguments.always.iter().find(|name| !is_known(name)) {
        bail!("no planted bug is named {name:?}; run 'mutations --list' to list them");
    }
    selected.retain(|bug| arguments.only.as_ref().is_none_or(|only| only == bug.name));
    if selected.is_empty() {
        bail!("no planted bug has this name; run 'mutations --list' to list them");
    }
    let Some(seeds) = arguments.search else { return verify_all(selected, arguments) };
    let mut all = true;
    for bug in selected {
        all &= search(bug.name, seeds, arguments)?;
    }
    Ok(all)
}

/// Runs the checks of `entries` in parallel: those of `--always`, and then the fastest.
fn verify_all(mut entries: Vec<Bug>, arguments: &Arguments) -> anyhow::Result<bool> {
    entries.retain(|entry| !(arguments.no_tests && matches!(entry.detector, Detector::Test(_))));
    let is_optional = |entry: &Bug| !arguments.always.iter().any(|name| name == entry.name);
    entries.sort_by_key(|entry| (is_optional(entry), entry.seconds));
    let started = Instant::now();
    let until = arguments.within.map(|seconds| started + Duration::from_secs(seconds));
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let jobs = if arguments.jobs == 0 { cores } else { arguments.jobs };
    let (next, results) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = || {
        while let Some(entry) = entries.get(next.fetch_add(1, Ordering::Relaxed)) {
            let found = match until {
                Some(until) if is_optional(entry) && Instant::now() >= until => {
                    Ok(Detection::NotRun)
                }
                _ => verify(entry),
            };
            let mut results = results.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            results.push((entry.name, found));
        }
    };
    thread::scope(|scope| -> anyhow::Result<()> {
        for _ in 0..jobs {
            thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work)?;
        }
        Ok(())
    })?;
    let (mut found, mut missed, mut not_run) = (0, Vec::new(), Vec::new());
    for (name, result) in results.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner) {
        match result.with_context(|| format!("cannot check planted bug {name}"))? {
            Detection::Detected => found += 1,
            Detection::Missed => missed.push(name),
            Detection::NotRun => not_run.push(name),
        }
    }
    let elapsed = started.elapsed().as_secs();
    println!("\n{found} of {} planted bugs detected in {elapsed} s", bugs::ALL.len());
    if !not_run.is_empty() {
        println!("skipped because of the time limit: {}", not_run.join(", "));
    }
    if !missed.is_empty() {
        println!("NOT DETECTED {}", missed.join(", "));
    }
    Ok(missed.is_empty() && found > 0)
}

fn verify(entry: &Bug) -> anyhow::Result<Detection> {
    match entry.detector {
        Detector::Seeds(range) => verify_seeds(entry.name, range),
        Detector::Test(test) => verify_test(entry.name, test),
    }
}

/// Runs seeds until one detects the bug.
fn verify_seeds(name: &'static str, range: SeedRange) -> anyhow::Result<Detection> {
    let SeedRange { scenario, first, last, seconds } = range;
    let started = Instant::now();
    for seed in first..=last {
        let verdict = mutations::evaluate(name, Trial { scenario, seed, seconds })?;
        let elapsed = started.elapsed().as_secs_f64();
        let label = format!("{scenario:<8} {seed:>3}  {elapsed:>6.1} s ");
        match verdict {
            Verdict::Caught(violation) => {
                println!("{name:<22} {label} {violation}");
                return Ok(Detection::Detected);
            }
            Verdict::Survived => {}
            Verdict::Unclean(violation) => {
                println!("{name:<22} {label} ALSO FAILS WITHOUT THE BUG  {violation}");
                return Ok(Detection::Missed);
            }
        }
    }
    println!("{name:<22} {scenario:<8} SURVIVED seeds {first} to {last}");
    Ok(Detection::Missed)
}

/// Checks that a test fails with the bug and passes without it.
fn verify_test(bug: &str, test: TestName) -> anyhow::Result<Detection> {
    let started = Instant::now();
    let failed = run_test(test, Some(bug))?.contains(&format!("test {} ... FAILED", test.path()));
    let passes = run_test(test, None)?.contains(&format!("test {} ... ok", test.path()));
    let elapsed = started.elapsed().as_secs_f64();
    let verdict = match (failed, passes) {
        (true, true) => "fails with the bug and passes without it",
        (false, _) => "DOES NOT FAIL with the bug",
        (true, false) => "DOES NOT PASS without the bug",
    };
    println!("{bug:<22} {:<13} {elapsed:>6.1} s  {}: {verdict}", test.target, test.name);
    Ok(if failed && passes { Detection::Detected } else { Detection::Missed })
}

/// Returns the Cargo command for the tests with planted bugs.
fn cargo_test() -> Command {
    // The Makefile may append options to `CARGO`, and this command must use the same options.
    // Different options would trigger a full rebuild.
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let mut cargo = cargo.split_whitespace();
    let mut command = Command::new(cargo.next().unwrap_or("cargo"));
    command.args(cargo);
    command.args(["test", "--release", "--locked", "--workspace"]);
    command.args(["--features", "quorate-simulation/mutations"]);
    command
}

/// Builds the simulation tests and returns their executable. Starting Cargo takes longer than most
/// of these tests, so Cargo is asked only once.
fn simulation_tests() -> anyhow::Result<&'static str> {
    static EXECUTABLE: OnceLock<String> = OnceLock::new();
    if let Some(executable) = EXECUTABLE.get() {
        return Ok(executable.as_str());
    }
    let options = ["--test", "simulation", "--no-run", "--message-format=json-render-diagnostics"];
    let output = cargo_test().args(options).output().context("cannot run cargo")?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let executable = stdout
        .lines()
        .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
        .filter(|message| message["target"]["name"] == "simulation")
        .find_map(|message| message["executable"].as_str().map(str::to_owned));
    let Some(executable) = executable else {
        bail!("cannot build the simulation tests: {}", String::from_utf8_lossy(&output.stderr));
    };
    Ok(EXECUTABLE.get_or_init(|| executable).as_str())
}

/// Runs one test and returns its standard output.
fn run_test(test: TestName, bug: Option<&str>) -> anyhow::Result<String> {
    let mut command = match test.target {
        mutations::LIBRARY => {
            let mut command = cargo_test();
            command.args(["--lib", "--"]);
            command
        }
        _ => Command::new(simulation_tests()?),
    };
    command.args(["--exact", &test.path()]);
    command.env_remove("QUORATE_PLANT");
    if let Some(bug) = bug {
        command.env("QUORATE_PLANT", bug);
    }
    let output = command.output().with_context(|| format!("cannot start test {}", test.name))?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if !stdout.contains(&format!("test {} ... ", test.path())) {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("test {} in target {} did not run: {stderr}", test.name, test.target);
    }
    Ok(stdout)
}

/// Searches for the first seed that detects a bug.
fn search(name: &'static str, seeds: u64, arguments: &Arguments) -> anyhow::Result<bool> {
    let seconds = arguments.seconds;
    for scenario in super::scenarios(arguments.scenario.as_deref())? {
        if scenario.name == "register" {
            // This scenario runs no production code.
            continue;
        }
        let started = Instant::now();
        let label = scenario.name;
        for seed in arguments.first..arguments.first + seeds {
            let verdict = mutations::evaluate(name, Trial { scenario: label, seed, seconds })?;
            let elapsed = started.elapsed().as_secs_f64();
            match verdict {
                Verdict::Caught(violation) => {
                    println!("{name:<22} {label:<8} seed {seed:>4} {elapsed:>6.1} s  {violation}");
                    return Ok(true);
                }
                Verdict::Unclean(violation) => {
                    println!(
                        "{name:<22} {label:<8} seed {seed:>4} ALSO FAILS WITHOUT THE BUG  {violation}"
                    );
                }
                Verdict::Survived => {}
            }
        }
        let elapsed = started.elapsed().as_secs_f64();
        println!("{name:<22} {label:<8} not detected; seeds tried: {seeds} {elapsed:>6.1} s");
    }
    Ok(false)
}
