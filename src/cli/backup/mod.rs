//! The `quorate backup` commands. They are clients of a cluster and of its backup, which exchange all
//! objects directly. The cluster restores from an archive by itself. The command drives the restore of an
//! exact copy and of an archive of version 0.4.0, which hold the times before the archive was filled.
//!
//! # Invariants
//! 1. At Quorate and MinIO, the cluster receives only keys that cannot erase the backup.
//! 2. A command changes only buckets with reserved names, the bucket that the operator names, and buckets
//!    that it recorded in the inventory before it created them.
//! 3. Repeating an interrupted command completes it.

mod archive;
mod archive_restore;
mod archive_test;
mod backlog;
mod browse;
mod cluster;
mod contents;
mod copy_restore;
mod expiry;
mod inventory;
mod obstacles;
mod profile;
mod restore;
mod restore_summary;
mod retention;
mod setup;
mod status;
mod store;
mod test;
mod transfer;

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::{Args, Parser, Subcommand};

use quorate_admin::admin_api::{RestoreReport, RestoreRequest, endpoints};
use quorate_macros::boxed;
use quorate_node::config::Secret;
use quorate_registry::{ExportFile, OnConflict};

use super::client::AdminClient;
use super::report::{Exit, Report};
use super::{Environment, OutputFormat, export, terminal, value_parsers};
use cluster::{Addresses, Cluster};
use inventory::Inventory;
use store::Store;

#[derive(Subcommand, Debug)]
pub(super) enum BackupCommand {
    /// Back up buckets, settings, identities and keys to an S3 provider or another cluster
    Setup(setup::SetupArgs),
    /// Show the backup of each bucket, the last test and the restores (exit code 3 for a problem)
    Status,
    /// Read the backup as a restore would, compare it with this cluster, and record the result
    Test(test::TestArgs),
    /// Restore buckets or a whole cluster from a backup, as they were at some time (exit code 3 if
    /// the result may differ)
    Restore(restore::RestoreArgs),
    /// End the restore of a bucket from an archive; the bucket keeps what it has
    Cancel {
        /// Name of the restored bucket
        bucket: String,
    },
    /// List the buckets of an archive, or the versions and entries of one, without a cluster
    List(browse::ListArgs),
    /// Download one object or entry from an archive, without a cluster
    Get(browse::GetArgs),
    /// Save the pending changes, and stop the backup, which keeps its data
    Stop(status::StopArgs),
}

/// The options that open a backup.
#[derive(Args, Debug)]
struct AccessArgs {
    /// File with the variables of the backup: the AWS variables and BACKUP_BUCKET, the output of 'quorate env'
    /// at another cluster, or the AWS variables of MinIO's root user
    #[arg(long, value_name = "FILE")]
    backup: PathBuf,
    /// File whose first line is the passphrase of the backup [default: QUORATE_EXPORT_PASSPHRASE]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Series of commits to read if several clusters write the archive [default: that of this cluster, or the
    /// newest]
    #[arg(long, value_name = "ID")]
    lineage: Option<String>,
}

impl AccessArgs {
    fn passphrase(&self) -> anyhow::Result<String> {
        export::passphrase(self.passphrase_file.as_deref())?
            .context("a backup needs a passphrase; pass --passphrase-file")
    }

    fn profile(&self, environment: &Environment) -> anyhow::Result<profile::Profile> {
        profile::read(&self.backup, environment)
            .with_context(|| format!("cannot use '{}'", self.backup.display()))
    }
}

/// The options that select the cluster and its backup.
#[derive(Args, Debug)]
struct PairArgs {
    #[command(flatten)]
    access: AccessArgs,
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
    #[arg(long, env = "AWS_CA_BUNDLE", value_name = "PEM")]
    ca_file: Option<PathBuf>,
}

/// The cluster that the command runs against, and its backup.
struct Pair {
    local: Cluster,
    backup: Store,
    inventory: Inventory,
    /// The value of `--lineage`.
    lineage: Option<String>,
}

impl Pair {
    #[boxed]
    async fn connect(admin: AdminClient, args: &PairArgs) -> anyhow::Result<Self> {
        let profile = args.access.profile(&admin.environment)?;
        let addresses = Addresses {
            s3_url: args.endpoint.clone(),
            kv_url: args.kv_endpoint.clone(),
            region: args.region.clone(),
            ca_file: args.ca_file.clone(),
            environment: admin.environment.clone(),
        };
        let local = Cluster::connect(admin, addresses).await?;
        let backup = Store::connect(profile).await.context("cannot connect to the backup")?;
        ensure!(
            backup.cluster.as_ref().is_none_or(|it| it.id != local.id)
                && backup.addresses.s3_url != local.addresses.s3_url,
            "'{}' selects this cluster itself; put the addresses of the backup into it",
            args.access.backup.display()
        );
        let inventory = Inventory::new(&backup)?;
        Ok(Self { local, backup, inventory, lineage: args.access.lineage.clone() })
    }

    /// Returns the current second, in Unix time.
    fn now(&self) -> u64 {
        self.local.addresses.environment.second()
    }

    /// Returns the effect that an import of `file` would have, and the request for that import.
    #[boxed]
    async fn preview(
        &self,
        (file, later): (ExportFile, Option<ExportFile>),
        passphrase: String,
    ) -> anyhow::Result<(RestoreReport, RestoreRequest)> {
        let (passphrase, on_conflict) = (Some(passphrase), OnConflict::Keep);
        let request = RestoreRequest { file, later, passphrase, on_conflict, dry_run: true };
        let report = self.local.admin.call(endpoints::IMPORT_CLUSTER, [], &request).await?;
        Ok((report, RestoreRequest { dry_run: false, ..request }))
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
        BackupCommand::Status => status::run(&admin, output).await,
        BackupCommand::Test(args) => {
            test::run(&Pair::connect(admin, &args.pair).await?, &args, output).await
        }
        BackupCommand::Restore(args) => {
            restore::run(&Pair::connect(admin, &args.pair).await?, &args, output).await
        }
        BackupCommand::Cancel { bucket } => status::cancel(&admin, &bucket, output).await,
        BackupCommand::List(args) => browse::list(&admin.environment, &args, output).await,
        BackupCommand::Get(args) => browse::get(&admin.environment, &args).await,
        BackupCommand::Stop(args) => status::stop(&admin, &args, output).await,
    }
}

/// The arguments of [`run_backup_command`].
#[derive(Parser)]
struct CommandLine {
    admin_url: String,
    admin_token: String,
    #[command(subcommand)]
    command: BackupCommand,
}

/// Runs a `quorate backup` command for the simulation, and returns its output. The arguments start with
/// the URL and the token of the admin API.
///
/// # Errors
/// Returns an error unless the exit code is 0.
#[boxed]
pub async fn run_backup_command(
    arguments: &[&str],
    environment: Environment,
) -> anyhow::Result<String> {
    let line = CommandLine::try_parse_from(["backup"].iter().chain(arguments))?;
    let mut admin = AdminClient::new(&line.admin_url, Some(Secret::new(line.admin_token)))?;
    admin.environment = environment;
    let report = run(admin, line.command, OutputFormat::Table).await?;
    ensure!(report.exit == Exit::Ok, "the result is {:?}: {}", report.exit, report.text);
    Ok(report.text)
}
