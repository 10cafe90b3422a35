//! Command-line interface. It starts the server and provides the operator commands, which are
//! clients of the admin API.
//!
//! # Invariants
//! 1. The exit code is 0 for success, 1 for failure, 2 for a usage error, 3 for a warning and 4 for
//!    a critical state.
//! 2. A command writes its result to stdout completely or not at all. Errors, progress and logs go
//!    to stderr.
//! 3. `-o json` prints exactly one JSON value, with stable field names. `trace` and `salvage list`
//!    stream their output instead, with one value on each line.
//! 4. An error message names the operation, the object and the command to run next.

mod apply;
mod backup;
mod bench;
mod bucket;
mod bucket_import;
mod bug_report;
mod cancel;
mod check;
mod client;
mod cluster;
mod compression;
mod config;
mod disk;
mod encryption;
mod endpoints;
mod environment;
mod export;
mod findings;
mod health;
mod help;
mod hints;
mod iam_import;
mod identity;
mod key;
mod kv;
mod layout;
mod links;
mod local_node;
mod log_queue;
mod loss;
mod maintenance;
mod manual;
mod migrate;
mod minio;
mod node;
mod object;
mod object_list;
mod placement;
mod placement_output;
mod plan_outlook;
mod progress;
mod rate_limits;
mod redundancy;
mod reencoding;
mod repair;
mod replication;
mod report;
mod restore;
mod ring;
mod root_check;
mod salvage;
mod secret;
mod server;
mod server_disk;
mod settings;
mod signing;
mod site;
mod status;
mod stop_check;
mod storage;
mod table;
mod target;
mod terminal;
mod trace;
mod transfers;
mod upgrade;
mod value_parsers;
mod workers;

#[cfg(test)]
mod tests;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, FromArgMatches, Parser, Subcommand, ValueEnum};

pub use backup::run_backup_command;
pub use environment::Environment;

use quorate_admin::admin_api::AdminError;
use quorate_base::types::with_causes;
use quorate_network::client::Trust;
use quorate_node::config::Secret;

use client::AdminClient;
use local_node::{ConfigArgs, local_config, local_url};
use report::{Exit, Report};

/// A leaderless, Dynamo-style key-value and blob store with an S3-compatible API.
#[derive(Parser, Debug)]
#[command(name = "quorate", version, arg_required_else_help = true)]
struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

/// Options that apply to every command.
#[derive(Args, Debug)]
struct GlobalArgs {
    /// URL of the admin API of any node [default: the local node, as configured by the QUORATE_*
    /// variables or the configuration file]
    #[arg(
        long,
        global = true,
        env = "QUORATE_ADMIN_URL",
        value_parser = value_parsers::text,
        value_name = "URL"
    )]
    admin_url: Option<String>,
    /// Bearer token for the admin API [default without --admin-url: the local node's token, if you
    /// can read its data directory]
    #[arg(
        long,
        global = true,
        env = "QUORATE_ADMIN_TOKEN",
        hide_env_values = true,
        value_parser = value_parsers::text,
        allow_hyphen_values = true
    )]
    token: Option<String>,
    /// Trust only the certificates in this PEM file for an HTTPS admin URL [default: the system's
    /// trust store]
    #[arg(long, global = true, env = "QUORATE_ADMIN_CA_FILE", value_parser = value_parsers::path, value_name = "PEM")]
    admin_ca_file: Option<PathBuf>,
    /// Accept any certificate for an HTTPS admin URL without verifying it
    #[arg(long, global = true)]
    admin_insecure: bool,
    /// Output format
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value = "table")]
    output: OutputFormat,
}

impl GlobalArgs {
    /// Returns the policy for verifying the certificate of the admin API.
    fn trust(&self) -> Trust {
        match &self.admin_ca_file {
            _ if self.admin_insecure => Trust::Anyone,
            Some(file) if !file.as_os_str().is_empty() => Trust::File(file.clone()),
            _ => Trust::System,
        }
    }

    /// Returns a client for the node at `--admin-url`, or for the local node if that flag is
    /// absent. The local node's token is never sent to a URL that the user supplied.
    fn admin(&self) -> anyhow::Result<AdminClient> {
        let token = self.token.clone().map(Secret::new);
        if let Some(url) = &self.admin_url {
            return Ok(AdminClient::with_trust(url, token, &self.trust())?.printing(self.output));
        }
        let config = local_config();
        let client =
            AdminClient::new(&local_url(config.admin.listen), token.or(config.admin.token))?;
        Ok(client.printing(self.output))
    }
}

/// Output format of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    /// Human-readable text and tables
    Table,
    /// JSON with stable field names, for scripts
    Json,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run a storage node, or a server with several disks
    Server(server::ServerArgs),
    /// Check whether a node is ready to serve requests (exit code 1 if it is not)
    Health(health::HealthArgs),
    /// Print shell exports with the local node's endpoints and credentials
    ///
    /// To load them into the current shell, run: eval "$(quorate env)"
    Env(ConfigArgs),
    /// Create and update the buckets, users, keys and targets that a setup file declares
    ///
    /// Nothing is deleted without --prune. The exit code is 3 if a revoked secret was skipped.
    Apply(apply::ApplyArgs),
    /// Initialize a new cluster, or export or import its buckets, settings, identities and keys
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Show cluster health and the state of each node (exit code 3 for a warning, 4 if critical)
    Status,
    /// Follow the requests of all nodes, with the causes of denials and delays
    Trace(trace::TraceArgs),
    /// Show the buckets, keys, principals or clients that cause the most load
    Top(trace::TopArgs),
    /// Show how partitions are distributed across nodes
    Ring,
    /// List, add, remove, replace or rebuild nodes, or put them into maintenance
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Show disk usage, or list, retire or replace the disks of one node (select it with --admin-url)
    #[command(subcommand)]
    Disk(disk::DiskCommand),
    /// Show the cluster layout, or stage and commit several membership changes together
    #[command(subcommand)]
    Layout(layout::LayoutCommand),
    /// Show each node's progress in the current rebalance
    Transfers(transfers::TransfersArgs),
    /// Hold an upgrade so that it can be rolled back, show its state, or finalize it
    #[command(subcommand)]
    Upgrade(upgrade::UpgradeCommand),
    /// Show pending hinted handoffs (writes held for replicas that were down)
    Hints,
    /// List a node's background workers and their last results
    Workers,
    /// Show which nodes store a key and which version each replica has
    Locate(ring::LocateArgs),
    /// Create, list, show, configure, restore or delete buckets
    #[command(subcommand)]
    Bucket(bucket::BucketCommand),
    /// Show, verify or resync the replication of buckets to other S3 endpoints
    #[command(subcommand)]
    Replication(replication::ReplicationCommand),
    /// Set up and test a backup at any S3 provider, or restore from it
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Move all buckets and identities here from MinIO, another S3 server or salvaged data
    #[command(subcommand)]
    Migrate(migrate::MigrateCommand),
    /// Manage the webhooks, brokers and S3 endpoints that receive events and replicas
    #[command(subcommand)]
    Target(target::TargetCommand),
    /// Inspect objects, or list degraded and lost objects
    #[command(subcommand)]
    Object(object::ObjectCommand),
    /// List or acknowledge data loss
    #[command(subcommand)]
    Loss(loss::LossCommand),
    /// List or export the data on the disks of stopped nodes, without changing them
    #[command(subcommand)]
    Salvage(salvage::SalvageCommand),
    /// Manage S3 credentials (access keys) and their bucket permissions
    #[command(subcommand)]
    Key(key::KeyCommand),
    #[command(flatten)]
    Identity(identity::IdentityCommand),
    /// Import the users, groups, policies and service accounts of a MinIO IAM export
    ImportIam(iam_import::ImportArgs),
    /// Configure encryption at rest and manage encryption keys
    #[command(subcommand)]
    Encryption(encryption::EncryptionCommand),
    /// Manage sites, which are clusters that share buckets, identities and settings
    #[command(subcommand)]
    Site(site::SiteCommand),
    /// Rotate the cluster secret
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Control anti-entropy repair, which compares replicas and fixes differences
    #[command(subcommand)]
    Repair(repair::RepairCommand),
    /// Read, write, delete or list keys through the key-value API
    #[command(subcommand)]
    Kv(kv::KvCommand),
    /// Write an archive for a bug report, with the status, settings and metrics of all nodes
    ///
    /// The archive contains no secrets. The exit code is 3 if a part of it is missing.
    Report(bug_report::ReportArgs),
    /// Validate a configuration file, or show or reload the settings of all nodes
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Benchmark the throughput and latency of any S3 endpoint or of the key-value API
    Bench(bench::BenchArgs),
    /// Test the consistency guarantees of any S3 endpoint (exit code 1 if a test fails)
    #[command(subcommand)]
    Check(check::CheckCommand),
    /// Print a shell completion script
    Completions(manual::CompletionsArgs),
    /// Write the man pages to a directory
    #[command(hide = true)]
    Manual(manual::ManualArgs),
}

/// Parses the process arguments, runs the command and returns its exit code.
#[must_use]
pub fn run() -> ExitCode {
    let matches = help::command().get_matches_from(minio::normalize_args(std::env::args_os()));
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match execute(cli).and_then(Report::print) {
        Ok(exit) => exit.into(),
        // A closed pipe (for example, `| head`) is not a failure.
        Err(error) if terminal::is_closed_pipe(&error) => Exit::Ok.into(),
        Err(error) => {
            let message = with_causes(error.as_ref()) + &value_parsers::comment_note();
            let message = terminal::escape_lines(&message);
            drop(writeln!(std::io::stderr(), "error: {message}"));
            if let Some(next) = next_step(&error) {
                drop(writeln!(std::io::stderr(), "Next: {}", terminal::escape(next)));
            }
            Exit::Failed.into()
        }
    }
}

/// Returns the remedy that the server suggested with an error, if any.
fn next_step(error: &anyhow::Error) -> Option<&str> {
    let next = &error.downcast_ref::<AdminError>()?.next;
    (!next.is_empty()).then_some(next.as_str())
}

fn execute(cli: Cli) -> anyhow::Result<Report> {
    if let Command::Server(args) = cli.command {
        return server::run(args);
    }
    if let Command::Salvage(command) = &cli.command {
        return salvage::run(command, cli.global.output);
    }
    // Client commands use one thread. That is cheaper, and a benchmark must leave the other cores
    // to the server that it measures.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the async runtime")?.block_on(dispatch(cli))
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
    let withdraws_access = match &command {
        Command::Key(command) => command.withdraws_access(),
        Command::Identity(command) => command.withdraws_access(),
        _ => false,
    };
    let report = match command {
        Command::Server(_) | Command::Salvage(_) => {
            anyhow::bail!("cannot run this command on the single-threaded client runtime")
        }
        Command::Health(args) => health::run(args, global.admin_url.clone(), &global.trust()).await,
        Command::Env(args) => local_node::print_exports(&args).await,
        Command::Cluster(command) => {
            let admin = admin()?.with_timeout(cluster::request_timeout(&command));
            cluster::run(&admin, command, output).await
        }
        Command::Apply(args) => apply::run(admin()?, args, output).await,
        Command::Status => status::run(&admin()?, output).await,
        Command::Trace(args) => trace::run(&admin()?, args, output).await,
        Command::Top(args) => trace::top(&admin()?, args, output).await,
        Command::Ring => ring::run(&admin()?, output).await,
        Command::Node(command) => node::run(&admin()?, command, output).await,
        Command::Disk(command) => disk::run(&admin()?, command, output).await,
        Command::Layout(command) => layout::run(&admin()?, command, output).await,
        Command::Transfers(args) => transfers::run(&admin()?, args, output).await,
        Command::Upgrade(command) => upgrade::run(&admin()?, command, output).await,
        Command::Hints => hints::run(&admin()?, output).await,
        Command::Workers => workers::run(&admin()?, output).await,
        Command::Locate(args) => ring::locate(&admin()?, args, output).await,
        Command::Bucket(command) => bucket::run(&admin()?, command, output).await,
        Command::Replication(command) => replication::run(&admin()?, command, output).await,
        Command::Backup(command) => backup::run(admin()?, command, output).await,
        Command::Migrate(command) => migrate::run(&global, command).await,
        Command::Target(command) => target::run(&admin()?, command, output).await,
        Command::Object(command) => object::run(&admin()?, command, output).await,
        Command::Loss(command) => loss::run(&admin()?, command, output).await,
        Command::Key(command) => key::run(&admin()?, command, output).await,
        Command::Identity(command) => identity::run(&admin()?, command, output).await,
        Command::ImportIam(args) => iam_import::run(&admin()?, args, output).await,
        Command::Encryption(command) => encryption::run(admin()?, command, output).await,
        Command::Site(command) => site::run(admin()?, command, output).await,
        Command::Secret(command) => secret::run(&admin()?, command, output).await,
        Command::Repair(command) => repair::run(&admin()?, command, output).await,
        Command::Kv(command) => kv::run(command, output).await,
        Command::Config(command) => config::run(&global, command).await,
        Command::Report(args) => bug_report::run(&admin()?, args, output).await,
        Command::Bench(args) => bench::run(args, output).await,
        Command::Check(command) => check::run(command, output).await,
        Command::Completions(args) => Ok(manual::completions(&args)),
        Command::Manual(args) => manual::write(&args),
    }?;
    if lists_secrets {
        secret::warn_about_undecryptable(&admin()?).await;
    }
    if withdraws_access && site::warn_about_unreachable(&admin()?).await {
        return Ok(report.exit(Exit::Warn));
    }
    Ok(report)
}

#[cfg(test)]
#[path = "../../tests/reference/cli.rs"]
mod reference;
