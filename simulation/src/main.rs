//! The simulator binary: runs scenarios over many seeds, traces a single seed, and checks that
//! planted bugs are detected.

mod commands;

use std::process::ExitCode;

use clap::Parser;

fn main() -> anyhow::Result<ExitCode> {
    commands::run(commands::Arguments::parse())
}
