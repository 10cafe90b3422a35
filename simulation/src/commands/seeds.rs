//! The default command, which runs scenarios over a range of seeds.

use std::time::Duration;

use anyhow::bail;
use clap::Args;
use quorate_simulation::entropy::Seed;
use quorate_simulation::scenario::sites::{FIXED_SEEDS, topics_of};
use quorate_simulation::scenario::{self, Report, RunOptions, Scenario};
use quorate_simulation::trace::TextLog;
use quorate_simulation::{bugs, mutations};

use super::failure;
use super::sweep::{self, Totals};

/// The number of consecutive unsuitable seeds after which `--having` gives up.
const SEARCH_SEEDS: u64 = 20_000;

#[derive(Args)]
pub(super) struct Arguments {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// First seed to run.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run only this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Run the fixed seeds of the scenario 'sites', which cover all of its features and faults.
    #[arg(long, conflicts_with_all = ["seeds", "first", "seed", "scenario", "seconds"])]
    fixed: bool,
    /// Run only seeds of the scenario 'sites' that have all of these features, incidents and
    /// procedures, such as SiteDiskLoss,Backup,quota.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["fixed", "seed", "scenario"])]
    having: Vec<String>,
    /// Start no more seeds after this many seconds, which the scenarios share equally.
    #[arg(long)]
    within: Option<u64>,
    /// Print every event.
    #[arg(long)]
    verbose: bool,
    /// Run each seed twice, and fail if the two traces differ.
    #[arg(long)]
    twice: bool,
    /// Scenario to run (see --list); the default is all scenarios.
    #[arg(long)]
    scenario: Option<String>,
    /// Duration of the fault and workload phase, in simulated seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Number of seeds to run in parallel; 0 uses one job per CPU core.
    #[arg(long, default_value_t = 0)]
    jobs: usize,
    /// Plant this bug (see `mutations --list`).
    #[arg(long)]
    mutation: Option<String>,
    /// Do not shrink the plan of a failed seed.
    #[arg(long)]
    no_shrink: bool,
    /// List the scenarios, then exit.
    #[arg(long)]
    list: bool,
}

/// Runs the command and returns whether all seeds passed.
pub(super) fn run(arguments: &Arguments) -> anyhow::Result<bool> {
    if arguments.list {
        for scenario in scenario::ALL {
            println!("{:<12} {}", scenario.name, scenario.about);
        }
        return Ok(true);
    }
    let mutation = arguments.mutation.as_deref().map(bugs::known_name).transpose()?;
    let mut totals = Totals::default();
    let is_selective = arguments.fixed || !arguments.having.is_empty();
    let name = if is_selective { Some("sites") } else { arguments.scenario.as_deref() };
    let scenarios = super::scenarios(name)?;
    let shares = u32::try_from(scenarios.len())?;
    let within = arguments.within.map_or(Duration::MAX, |it| Duration::from_secs(it) / shares);
    for scenario in scenarios {
        totals.add(run_seeds(scenario, mutation, arguments, within)?);
    }
    totals.print();
    Ok(totals.failed.is_empty())
}

/// Runs one scenario over all seeds.
fn run_seeds(
    scenario: Scenario,
    mutation: Option<&'static str>,
    arguments: &Arguments,
    within: Duration,
) -> anyhow::Result<Totals> {
    println!("scenario {}: {}", scenario.name, scenario.about);
    let (first, count) =
        arguments.seed.map_or((arguments.first, arguments.seeds), |seed| (seed, 1));
    let text = if arguments.verbose { TextLog::On } else { TextLog::Off };
    let options = RunOptions { span: Duration::from_secs(arguments.seconds), text };
    let listed = listed_seeds(arguments)?;
    let run_one = |number: u64| {
        let seed = Seed(if listed.is_empty() { number } else { listed[usize::try_from(number)?] });
        let plan = (scenario.draw)(seed, options.span);
        let report = mutations::run_plan(mutation, scenario, (seed, &plan), options)?;
        if arguments.twice {
            check_determinism(mutation, scenario, options, &report)?;
        }
        Ok(report)
    };
    let seeds =
        if listed.is_empty() { first..first.saturating_add(count) } else { 0..listed.len() as u64 };
    let totals = sweep::run(scenario.name, seeds, (arguments.jobs, within), &run_one, &mut print)?;
    if let (Some(&(_, seed)), false) = (totals.failed.first(), arguments.no_shrink) {
        failure::report_failure(scenario, Seed(seed), mutation, options)?;
    }
    Ok(totals)
}

/// Returns the seeds that `--fixed` or `--having` selects, or none without those flags.
fn listed_seeds(arguments: &Arguments) -> anyhow::Result<Vec<u64>> {
    if arguments.fixed {
        return Ok(FIXED_SEEDS.to_vec());
    }
    let (wanted, mut seeds, mut seed) = (&arguments.having, Vec::new(), arguments.first);
    while !wanted.is_empty() && (seeds.len() as u64) < arguments.seeds {
        let topics = topics_of(Seed(seed), Duration::from_secs(arguments.seconds))?;
        if wanted.iter().all(|name| topics.contains(name)) {
            seeds.push(seed);
        } else if seed - seeds.last().copied().unwrap_or(arguments.first) > SEARCH_SEEDS {
            bail!("no seed has all of {wanted:?}; seed {seed}, for example, has {topics:?}");
        }
        seed += 1;
    }
    Ok(seeds)
}

fn check_determinism(
    mutation: Option<&'static str>,
    scenario: Scenario,
    options: RunOptions,
    first: &Report,
) -> anyhow::Result<()> {
    let quiet = RunOptions { text: TextLog::Off, ..options };
    let plan = (scenario.draw)(first.seed, quiet.span);
    let second = mutations::run_plan(mutation, scenario, (first.seed, &plan), quiet)?;
    if second.trace != first.trace {
        let checkpoints = first.trace.checkpoints.iter().zip(&second.trace.checkpoints);
        let matching = checkpoints.take_while(|(one, other)| one == other).count();
        bail!(
            "seed {} is not deterministic: the runs diverge after event {matching}000",
            first.seed.0
        );
    }
    Ok(())
}

/// Prints the report of one run.
pub(super) fn print(report: &Report) {
    for line in &report.lines {
        println!("{line}");
    }
    println!(
        "seed {:>4}  {:016x}  {:>7} events  {:>6.1} s  [{}]  faults [{}]",
        report.seed.0,
        report.trace.hash,
        report.trace.events,
        report.trace.simulated.as_secs_f64(),
        sweep::format_counts(&report.operations),
        sweep::format_counts(&report.faults()),
    );
    for violation in &report.violations {
        println!("  VIOLATION {violation}");
    }
}
