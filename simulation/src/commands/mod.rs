//! The command-line interface of the simulator.

mod failure;
mod mutations;
mod seeds;
mod sweep;

use std::io::IsTerminal;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Parser, Subcommand};
use quorate_simulation::clock::WorldTime;
use quorate_simulation::scenario::{self, Scenario};
use quorate_simulation::tasks::running_node;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// Run deterministic simulations of a cluster. The same seed always produces the same run.
#[derive(Parser)]
#[command(name = "quorate-simulation", version, args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    seeds: seeds::Arguments,
    /// Write node logs that match this filter to standard error, for example quorate=debug.
    #[arg(long, global = true)]
    log: Option<EnvFilter>,
}

#[derive(Subcommand)]
enum Command {
    /// Replay the file that a failed seed wrote.
    Replay(failure::Arguments),
    /// Plant each bug and check that it is detected.
    Mutations(mutations::Arguments),
}

/// A log prefix with the simulated time in seconds and the running node, in the same format as
/// trace lines.
struct SimulatedTimePrefix;

impl FormatTime for SimulatedTimePrefix {
    fn format_time(&self, line: &mut Writer<'_>) -> std::fmt::Result {
        let when = WorldTime::of_this_thread().map(|time| time.elapsed()).unwrap_or_default();
        let node = running_node().map(|node| node.short()).unwrap_or_default();
        write!(line, "{:12.6} {node:8}", when.as_secs_f64())
    }
}

/// Runs the selected command.
pub(crate) fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    if let Some(filter) = arguments.log {
        let format =
            tracing_subscriber::fmt().with_timer(SimulatedTimePrefix).with_writer(std::io::stderr);
        format.with_ansi(std::io::stderr().is_terminal()).with_env_filter(filter).init();
    }
    let passed = match arguments.command {
        None => seeds::run(&arguments.seeds)?,
        Some(Command::Replay(arguments)) => failure::replay(&arguments)?,
        Some(Command::Mutations(arguments)) => mutations::run(&arguments)?,
    };
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the named scenario, or all scenarios if `name` is `None`.
fn scenarios(name: Option<&str>) -> anyhow::Result<Vec<Scenario>> {
    let Some(name) = name else { return Ok(scenario::ALL.to_vec()) };
    let found = scenario::find(name);
    Ok(vec![
        found.with_context(|| {
            format!("unknown scenario '{name}'; use --list to list the scenarios")
        })?,
    ])
}
