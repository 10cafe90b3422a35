//! The `quorate backup` commands, which configure bucket replication to a second cluster and reverse
//! it. They are clients of both clusters, and the clusters exchange all objects directly.
//!
//! # Invariants
//! 1. The source receives only keys that cannot erase the backup or read its inventory.
//! 2. Neither command changes the objects of a bucket that it has not created, so both record a bucket
//!    in the inventory before they create it.
//! 3. The backup holds all progress, so repeating an interrupted command completes it.

mod backlog;
mod cluster;
mod copy;
mod inventory;
mod profile;
mod restore;
mod setup;

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};

use quorate_macros::boxed;

use super::client::AdminClient;
use super::report::Report;
use super::{OutputFormat, export, terminal, value_parsers};
use cluster::{AccessKey, Addresses, Cluster};
use inventory::Inventory;

#[derive(Subcommand, Debug)]
pub(super) enum BackupCommand {
    /// Back up buckets, settings, identities and keys to a second cluster that an attacker here cannot
    /// erase
    Setup(setup::SetupArgs),
    /// Restore buckets or a whole cluster from a backup, as they were at some time (exit code 3 if
    /// the backup is incomplete)
    Restore(restore::RestoreArgs),
}

/// The options that select the two clusters.
#[derive(Args, Debug)]
struct PairArgs {
    /// File with the variables of the backup cluster, as 'quorate env' prints them there
    #[arg(long, value_name = "FILE")]
    backup: PathBuf,
    /// File whose first line is the passphrase of the settings and keys [default:
    /// QUORATE_EXPORT_PASSPHRASE]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// URL of this cluster's S3 API; for a restore, the backup's nodes must reach it too
    #[arg(long, env = "AWS_ENDPOINT_URL", value_parser = value_parsers::text, value_name = "URL")]
    #[arg(default_value = "http://127.0.0.1:9000")]
    endpoint: String,
    /// URL of this cluster's key-value API
    #[arg(long, env = "QUORATE_KV_URL", value_parser = value_parsers::text, value_name = "URL")]
    #[arg(default_value = "http://127.0.0.1:9004")]
    kv_endpoint: String,
    /// Region of this cluster
    #[arg(long, env = "AWS_DEFAULT_REGION", value_parser = value_parsers::text, default_value = "us-east-1")]
    region: String,
    /// Trust only the CA certificates in this PEM file for those URLs [default: the system's trust
    /// store]
    #[arg(long, value_name = "PEM")]
    ca_file: Option<PathBuf>,
}

impl PairArgs {
    fn passphrase(&self) -> anyhow::Result<String> {
        export::passphrase(self.passphrase_file.as_deref())?
            .context("the settings and keys in a backup need a passphrase; pass --passphrase-file")
    }
}

/// The cluster that the command runs against, and its backup.
struct Pair {
    local: Cluster,
    backup: Cluster,
    /// The key of the account that owns everything in the backup.
    owner: AccessKey,
    inventory: Inventory,
}

impl Pair {
    #[boxed]
    async fn connect(admin: AdminClient, args: &PairArgs) -> anyhow::Result<Self> {
        let profile = profile::read(&args.backup)
            .with_context(|| format!("cannot use '{}'", args.backup.display()))?;
        let addresses = Addresses {
            s3_url: args.endpoint.clone(),
            kv_url: args.kv_endpoint.clone(),
            region: args.region.clone(),
            ca_file: args.ca_file.clone(),
        };
        let local = Cluster::connect(admin, addresses).await?;
        let backup = Cluster::connect(profile.admin, profile.addresses).await;
        let backup = backup.context("cannot connect to the backup cluster")?;
        ensure!(
            local.id != backup.id,
            "'{}' selects this cluster itself; put the addresses of the backup cluster into it",
            args.backup.display()
        );
        let inventory = Inventory::new(&backup, &profile.owner)?;
        Ok(Self { local, backup, owner: profile.owner, inventory })
    }
}

fn show(progress: &str) {
    drop(writeln!(std::io::stderr(), "{}", terminal::escape_lines(progress)));
}

/// Runs a `quorate backup` command.
#[boxed]
pub(super) async fn run(
    admin: AdminClient,
    command: BackupCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    match command {
        BackupCommand::Setup(args) => {
            setup::run(&Pair::connect(admin, &args.pair).await?, &args, output).await
        }
        BackupCommand::Restore(args) => {
            restore::run(&Pair::connect(admin, &args.pair).await?, &args, output).await
        }
    }
}
