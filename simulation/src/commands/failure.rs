//! Handling of failed seeds: shrinks the plan, writes a replay file, and replays such files.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use quorate_simulation::entropy::Seed;
use quorate_simulation::mutations;
use quorate_simulation::recording::Recording;
use quorate_simulation::scenario::{RunOptions, Scenario};
use quorate_simulation::shrink::shrink;
use quorate_simulation::trace::TextLog;

/// The maximum number of runs spent on shrinking a plan.
const SHRINK_RUNS_MAX: usize = 80;

#[derive(Args)]
pub(super) struct Arguments {
    /// The replay file that a failed run wrote.
    file: PathBuf,
    /// Print every event.
    #[arg(long)]
    verbose: bool,
}

/// Shrinks the plan of a failed seed, writes it to a replay file, and prints the commands that
/// reproduce the failure.
pub(super) fn report_failure(
    scenario: Scenario,
    seed: Seed,
    mutation: Option<&'static str>,
    options: RunOptions,
) -> anyhow::Result<()> {
    let seconds = options.span.as_secs();
    let (name, number) = (scenario.name, seed.0);
    println!(
        "to reproduce: quorate-simulation --scenario {name} --seed {number} --seconds {seconds}"
    );
    println!("shrinking the failing plan in at most {SHRINK_RUNS_MAX} runs");
    let plan = (scenario.draw)(seed, options.span);
    let quiet = RunOptions { text: TextLog::Off, ..options };
    let small = shrink(&plan, SHRINK_RUNS_MAX, |plan| {
        let result = mutations::run_plan(mutation, scenario, (seed, plan), quiet);
        result.map_or(true, |report| !report.violations.is_empty())
    });
    println!("faults remaining after shrinking: {} of {}", small.faults.len(), plan.faults.len());
    for planned in &small.faults {
        let end = planned.at_millis + planned.lasts_millis;
        let fault = planned.fault;
        println!(
            "  {:>6}..{end:<6} ms  {} {} {} {}",
            planned.at_millis,
            fault.kind.name(),
            fault.node.short(),
            if fault.other == fault.node { String::new() } else { fault.other.short().to_string() },
            if fault.amount == 0 { String::new() } else { fault.amount.to_string() },
        );
    }
    let file = format!("simulation-{name}-{number}.json");
    let recording = Recording::of(scenario, seed, options.span, mutation, small);
    fs::write(&file, serde_json::to_vec_pretty(&recording)?)?;
    println!("to replay: quorate-simulation replay {file} --verbose");
    Ok(())
}

/// Replays a file and returns whether the run had no violations.
pub(super) fn replay(arguments: &Arguments) -> anyhow::Result<bool> {
    let text = if arguments.verbose { TextLog::On } else { TextLog::Off };
    let report = read(&arguments.file)?.run(text)?;
    super::seeds::print(&report);
    Ok(report.violations.is_empty())
}

fn read(file: &Path) -> anyhow::Result<Recording> {
    let text = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    serde_json::from_slice(&text)
        .with_context(|| format!("{} is not a valid replay file", file.display()))
}
