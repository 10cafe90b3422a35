//! The command line.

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

/// Deterministic simulation of a cluster: the same seed is the same run, everywhere.
#[derive(Parser)]
#[command(name = "quorate-simulation", version, args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    seeds: seeds::Arguments,
    /// What the nodes log goes to standard error, as far as this filter lets it, such as
    /// quorate=debug.
    #[arg(long, global = true)]
    log: Option<EnvFilter>,
}

#[derive(Subcommand)]
enum Command {
    /// Run what a failed seed left in a file.
    Replay(failure::Arguments),
    /// Plant each bug and see that it is found.
    Mutations(mutations::Arguments),
}

/// Begins a line of the log as a line of the trace begins: with simulated seconds, and the node.
struct WhenAndWhere;

impl FormatTime for WhenAndWhere {
    fn format_time(&self, line: &mut Writer<'_>) -> std::fmt::Result {
        let when = WorldTime::of_this_thread().map(|time| time.elapsed()).unwrap_or_default();
        let node = running_node().map(|node| node.short()).unwrap_or_default();
        write!(line, "{:12.6} {node:8}", when.as_secs_f64())
    }
}

/// Does what it was told.
pub(crate) fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    if let Some(filter) = arguments.log {
        let format =
            tracing_subscriber::fmt().with_timer(WhenAndWhere).with_writer(std::io::stderr);
        format.with_ansi(std::io::stderr().is_terminal()).with_env_filter(filter).init();
    }
    let good = match arguments.command {
        None => seeds::run(&arguments.seeds)?,
        Some(Command::Replay(arguments)) => failure::replay(&arguments)?,
        Some(Command::Mutations(arguments)) => mutations::run(&arguments)?,
    };
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The scenario of that name, or all of them.
fn scenarios(name: Option<&str>) -> anyhow::Result<Vec<Scenario>> {
    let Some(name) = name else { return Ok(scenario::ALL.to_vec()) };
    let found = scenario::find(name);
    Ok(vec![found.with_context(|| format!("no scenario '{name}'; try --list"))?])
}
