//! The command line: the server, and the operator's tools, which are clients of the admin API.
//!
//! # Invariants
//! 1. Exit codes: 0 fine, 1 failed, 2 wrong usage, 3 warning, 4 critical.
//! 2. Answers go to stdout, whole or not at all; errors, progress and logs go to stderr.
//! 3. `-o json` prints one JSON value with stable names and nothing else.
//! 4. An error says what happened, to what, and what to type next.

mod bench;
mod bucket;
mod caller;
mod cancel;
mod check;
mod client;
mod cluster;
mod config;
mod disk;
mod encryption;
mod endpoints;
mod given;
mod health;
mod hints;
mod key;
mod kv;
mod layout;
mod loss;
mod manual;
mod minio;
mod node;
mod object;
mod object_list;
mod place;
mod reencoding;
mod repair;
mod report;
mod ring;
mod secret;
mod server;
mod status;
mod table;
mod transfers;
mod workers;

#[cfg(test)]
mod tests;

use std::io::Write;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::admin::AdminError;
use crate::node::config::Secret;
use crate::types::with_causes;

use client::AdminClient;
use place::{Place, local_url};
use report::{Exit, Report};

/// A leaderless, Dynamo-style key-value and blob store with an Amazon S3 front.
#[derive(Parser, Debug)]
#[command(name = "quorate", version, arg_required_else_help = true)]
struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

/// What every command understands.
#[derive(Args, Debug)]
struct Global {
    /// Any node's admin API [default: of the node that the same variables start here]
    #[arg(
        long,
        global = true,
        env = "QUORATE_ADMIN_URL",
        value_parser = given::text,
        value_name = "URL"
    )]
    admin_url: Option<String>,
    /// The admin API's bearer token [default: of that node, if you may read its data folder]
    #[arg(
        long,
        global = true,
        env = "QUORATE_ADMIN_TOKEN",
        hide_env_values = true,
        value_parser = given::text,
        allow_hyphen_values = true
    )]
    token: Option<String>,
    /// How answers are printed
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value = "table")]
    output: Output,
}

impl Global {
    /// A client of the node that is named, or else of the one that variables start here. The token of
    /// that one goes to no other.
    fn admin(&self) -> anyhow::Result<AdminClient> {
        let token = self.token.clone().map(Secret::new);
        if let Some(url) = &self.admin_url {
            return AdminClient::new(url, token);
        }
        let config = Place::of_variables();
        AdminClient::new(&local_url(config.admin.listen), token.or(config.admin.token))
    }
}

/// How answers are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// For people
    Table,
    /// For programs
    Json,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run a node
    Server(server::ServerArgs),
    /// Say whether a node is ready (exit code 1: not)
    Health(health::HealthArgs),
    /// Print what this terminal needs to use the node of this machine: eval "$(quorate env)"
    Env(Place),
    /// Form a cluster
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Show the cluster's health and nodes (exit code 3: warning, 4: critical)
    Status,
    /// Show who owns how much of the ring
    Ring,
    /// Add, remove, replace and rebuild nodes while the cluster serves
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// List, retire and replace the disks of the node that is asked
    #[command(subcommand)]
    Disk(disk::DiskCommand),
    /// Show the members, and plan several changes of them at once
    #[command(subcommand)]
    Layout(layout::LayoutCommand),
    /// Show how far each node is with the plan that is being carried out
    Transfers(transfers::TransfersArgs),
    /// Show what is kept for owners that were away
    Hints,
    /// Show what a node does beside requests, and what came of it
    Workers,
    /// Show where a key lies and what each replica has of it
    Locate(ring::LocateArgs),
    /// Create, list, show, change and delete buckets
    #[command(subcommand)]
    Bucket(bucket::BucketCommand),
    /// Look into objects
    #[command(subcommand)]
    Object(object::ObjectCommand),
    /// List and acknowledge lost data
    #[command(subcommand)]
    Loss(loss::LossCommand),
    /// Create, list, show and delete S3 credentials
    #[command(subcommand)]
    Key(key::KeyCommand),
    /// Encrypt what is stored, and keep the keys for it
    #[command(subcommand)]
    Encryption(encryption::EncryptionCommand),
    /// Rotate the cluster secret
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Prove that all copies agree, and repair what does not
    #[command(subcommand)]
    Repair(repair::RepairCommand),
    /// Read, write, delete and list keys of the key-value API
    #[command(subcommand)]
    Kv(kv::KvCommand),
    /// Look at configuration files
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Load an S3 endpoint and measure it
    Bench(bench::BenchArgs),
    /// Find out what S3 endpoints can be relied on for (exit code 1: not for that)
    #[command(subcommand)]
    Check(check::CheckCommand),
    /// Print what lets a shell complete these commands
    Completions(manual::CompletionsArgs),
    /// Write the manual's pages into a folder
    #[command(hide = true)]
    Manual(manual::ManualArgs),
}

/// Runs the command that the process was started with.
#[must_use]
pub fn run() -> ExitCode {
    let cli = Cli::parse_from(minio::normalized(std::env::args_os()));
    match execute(cli) {
        Ok(report) => {
            // A reader that went away (`| head`) is no failure.
            drop(std::io::stdout().write_all(report.text.as_bytes()));
            report.exit.into()
        }
        Err(error) => {
            drop(writeln!(std::io::stderr(), "error: {}", with_causes(error.as_ref())));
            if let Some(next) = next_step(&error) {
                drop(writeln!(std::io::stderr(), "Next: {next}"));
            }
            Exit::Failed.into()
        }
    }
}

/// What the server advises, if it does.
fn next_step(error: &anyhow::Error) -> Option<&str> {
    let next = &error.downcast_ref::<AdminError>()?.next;
    (!next.is_empty()).then_some(next.as_str())
}

fn execute(cli: Cli) -> anyhow::Result<Report> {
    if let Command::Server(args) = cli.command {
        return server::run(args);
    }
    // A client is leaner on one thread, and a benchmark must leave the cores to what it measures.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("the runtime cannot start")?.block_on(Box::pin(dispatch(cli)))
}

async fn dispatch(cli: Cli) -> anyhow::Result<Report> {
    let Cli { global, command } = cli;
    let output = global.output;
    let admin = || global.admin();
    let lists_secrets = matches!(
        command,
        Command::Key(key::KeyCommand::List)
            | Command::Encryption(encryption::EncryptionCommand::List { .. })
    );
    let report = match command {
        Command::Server(_) => anyhow::bail!("a node cannot run on the runtime of a client"),
        Command::Health(args) => health::run(args, global.admin_url.clone()).await,
        Command::Env(place) => place.settle()?.shell_lines().map(Report::text),
        Command::Cluster(command) => {
            let admin = admin()?.patient(cluster::patience(&command));
            cluster::run(&admin, command, output).await
        }
        Command::Status => status::run(&admin()?, output).await,
        Command::Ring => ring::run(&admin()?, output).await,
        Command::Node(command) => node::run(&admin()?, command, output).await,
        Command::Disk(command) => disk::run(&admin()?, command, output).await,
        Command::Layout(command) => layout::run(&admin()?, command, output).await,
        Command::Transfers(args) => transfers::run(&admin()?, args, output).await,
        Command::Hints => hints::run(&admin()?, output).await,
        Command::Workers => workers::run(&admin()?, output).await,
        Command::Locate(args) => ring::locate(&admin()?, args, output).await,
        Command::Bucket(command) => bucket::run(&admin()?, command, output).await,
        Command::Object(command) => object::run(&admin()?, command, output).await,
        Command::Loss(command) => loss::run(&admin()?, command, output).await,
        Command::Key(command) => key::run(&admin()?, command, output).await,
        Command::Encryption(command) => encryption::run(admin()?, command, output).await,
        Command::Secret(command) => secret::run(&admin()?, command, output).await,
        Command::Repair(command) => repair::run(&admin()?, command, output).await,
        Command::Kv(command) => Box::pin(kv::run(command, output)).await,
        Command::Config(command) => config::run(command).await,
        Command::Bench(args) => Box::pin(bench::run(args, output)).await,
        Command::Check(command) => Box::pin(check::run(command, output)).await,
        Command::Completions(args) => Ok(manual::completions(&args)),
        Command::Manual(args) => manual::write(&args),
    }?;
    if lists_secrets {
        secret::warn_of_sealed(&admin()?).await;
    }
    Ok(report)
}
