//! The `quorate disk` command, which manages the disks of the node that receives the request and
//! shows the usage of the cluster.

use std::time::Duration;

use clap::Subcommand;
use quorate_base::types::{Medium, parse_duration};
use quorate_macros::boxed;

use quorate_admin::admin_api::{
    DiskChange, DiskInfo, DisksReport, MediumUsage, UsageReport, endpoints,
};
use quorate_base::env::{Clock, OsClock};
use quorate_store::DiskCondition;
use quorate_topology::DangerPolicy;

use super::OutputFormat;
use super::client::AdminClient;
use super::node::ConfirmationArgs;
use super::report::{Exit, Report};
use super::server_disk::Server;
use super::storage::{WithStorage, render_disks, render_notices, render_summary};
use super::table::{Table, or_dash};
use super::transfers::WaitArgs;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Subcommand, Debug)]
pub(super) enum DiskCommand {
    /// List the node's disks with their state and any recommended action
    List,
    /// Show the logical and raw bytes of the whole cluster, by medium and storage class
    Usage,
    /// Add an empty disk of any size to a running server that has several disks
    Add {
        /// Directory of the new disk
        directory: String,
        #[command(flatten)]
        confirmation: ConfirmationArgs,
    },
    /// Move a disk's data to the other disks, or write off a lost disk
    Retire {
        /// Directory or ID of the disk
        disk: String,
        #[command(flatten)]
        confirmation: ConfirmationArgs,
        /// Cancel the retirement, so that the disk accepts new data again
        #[arg(long, conflicts_with = "wait")]
        cancel: bool,
    },
    /// Start using empty disks mounted in place of failed, missing or retired ones
    Replace {
        /// Directory of the new disk, which is the path of the old disk; a server accepts several, and
        /// ranges such as `/mnt/d{1...4}`
        #[arg(value_name = "FOLDER", required = true)]
        folders: Vec<String>,
        /// Wait until all data of the old disk has been restored
        #[arg(long)]
        wait: bool,
        /// Maximum time to wait, such as 2h; exit code 3 on timeout [default: no limit]
        #[arg(long, requires = "wait", value_parser = parse_duration)]
        timeout: Option<Duration>,
        /// Proceed even if the other disks of the cluster may lack some of the old disk's data
        #[arg(long)]
        force: bool,
    },
}

/// Runs `quorate disk`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: DiskCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let (change, WaitArgs { wait, timeout }) = match command {
        DiskCommand::Usage => {
            let usage = WithStorage::fetch(admin, admin.get(endpoints::USAGE).await?).await?;
            return Report::formatted(output, &usage, |it| {
                render_summary(&it.storage) + &render_usage(&it.response)
            });
        }
        DiskCommand::List => {
            let list = WithStorage::fetch(admin, admin.get(endpoints::DISKS).await?).await?;
            return Report::formatted(output, &list, |it| match it.storage.server {
                Some(_) => render_disks(&it.storage),
                None => render(&it.response) + &render_notices(&it.storage),
            });
        }
        DiskCommand::Add { directory, confirmation } => match Server::find(admin, output).await? {
            Some(server) => return server.add(&directory, &confirmation).await,
            None => anyhow::bail!(
                "cannot add a disk online, because this node was started with one directory\n\
                 Next: add the directory to node.disks and restart the node; for redundancy \
                 across the disks, see --adopt in 'quorate server --help'"
            ),
        },
        DiskCommand::Retire { disk, cancel, confirmation } => {
            match Server::find(admin, output).await? {
                Some(_) if cancel => anyhow::bail!(
                    "a server retires a disk with a plan, which you can cancel only as a whole\n\
                 Next: quorate layout cancel"
                ),
                Some(server) => return server.retire(&disk, &confirmation).await,
                None if cancel => (DiskChange::Keep(disk), confirmation.wait_args),
                None => (DiskChange::Retire(disk), confirmation.wait_args),
            }
        }
        DiskCommand::Replace { folders, wait, timeout, force } => {
            let policy = if force { DangerPolicy::Accepted } else { DangerPolicy::Refused };
            let wait = WaitArgs { wait, timeout };
            match (Server::find(admin, output).await?, &folders[..]) {
                (Some(server), _) => return server.replace(&folders, policy, &wait).await,
                (None, [folder]) => (DiskChange::Replace(folder.clone()), wait),
                (None, _) => anyhow::bail!(
                    "cannot replace several disks at once, because this node is not a server\n\
                     Next: run the command for each directory"
                ),
            }
        }
    };
    let mut report = admin.call(endpoints::CHANGE_DISK, [], &change).await?;
    let clock = OsClock::new();
    let deadline = timeout.map(|timeout| clock.monotonic() + timeout);
    while wait && report.disks.iter().any(|disk| disk.state == DiskCondition::Retiring) {
        if deadline.is_some_and(|deadline| clock.monotonic() >= deadline) {
            return Ok(Report::formatted(output, &report, render)?.exit(Exit::Warn));
        }
        clock.sleep(POLL_INTERVAL).await;
        report = admin.get(endpoints::DISKS).await?;
    }
    Report::formatted(output, &report, render)
}

fn render(report: &DisksReport) -> String {
    let mut table = Table::new(&[
        "Directory",
        "State",
        ">Used",
        ">Free",
        ">Size",
        ">Extents left",
        "ID",
        "Medium",
        ">Read time",
    ]);
    for disk in &report.disks {
        let DiskInfo { medium, slow, read_millis, .. } = disk;
        let is_former = disk.state == DiskCondition::Retiring
            && report.disks.iter().any(|it| it.folder == disk.folder && it.id != disk.id);
        table.row([
            format!("{}{}", disk.folder, if is_former { " (former disk)" } else { "" }),
            format!("{}{}", disk.state.name(), if *slow { " (slow)" } else { "" }),
            or_dash(disk.held),
            or_dash(disk.free),
            or_dash(disk.total),
            or_dash(disk.extents_left),
            or_dash(disk.id),
            medium.to_string(),
            or_dash(read_millis.map(|millis| format!("{millis} ms"))),
        ]);
    }
    let DisksReport { node, capacity, total, .. } = report;
    let kind =
        if report.capacity_is_limit { "enforced as a limit" } else { "not enforced as a limit" };
    let excess_note = match capacity > total {
        true => format!(", and it exceeds the total disk size of {total}"),
        false => String::new(),
    };
    let notes: String = report.disks.iter().map(describe_problem).collect();
    let media = match report.disks.iter().any(|disk| disk.medium == Medium::Fast) {
        true => format!("\n{}", render_media(&report.media)),
        false => String::new(),
    };
    format!(
        "Disks of {node}. The node's capacity of {capacity} is {kind}{excess_note}.\n{}{media}{notes}",
        table.render()
    )
}

/// Describes a disk's problem and its remedy. Returns an empty string if no action is needed.
fn describe_problem(disk: &DiskInfo) -> String {
    let problem = disk.reason.as_deref().unwrap_or(disk.state.name());
    let format_note = |next| format!("\n{}: {problem}\nNext: {next}\n", disk.folder);
    disk.next.as_ref().map(format_note).unwrap_or_default()
}

fn render_media(media: &[MediumUsage]) -> String {
    let mut table =
        Table::new(&["Medium", ">Disks", ">Used", ">Raw", ">Free", ">Size", ">Misplaced"]);
    for usage in media {
        table.row([
            usage.medium.to_string(),
            usage.disks.to_string(),
            usage.held.to_string(),
            usage.raw.to_string(),
            usage.free.to_string(),
            usage.total.to_string(),
            format!("{}{}", usage.misplaced, if usage.is_counting { " (counting)" } else { "" }),
        ]);
    }
    table.render()
}

fn render_usage(report: &UsageReport) -> String {
    let UsageReport { logical, raw, metadata, unreported, .. } = report;
    let mut text = format!("Logical: {logical}\nRaw: {raw}, including {metadata} of metadata\n");
    if !report.is_counted {
        text += "The logical bytes are a lower bound, because some buckets are not counted yet.\n";
    }
    if !unreported.is_empty() {
        text += &format!("The raw bytes omit these nodes: {}\n", unreported.join(", "));
    }
    if report.is_counted && unreported.is_empty() && logical.0 > 0 {
        text += &format!("Raw bytes per logical byte: {:.2}\n", raw.0 as f64 / logical.0 as f64);
    }
    let mut classes = Table::new(&["Class", "Medium", ">Logical"]);
    for usage in &report.classes {
        classes.row([usage.class.to_string(), usage.medium.to_string(), usage.logical.to_string()]);
    }
    format!("{text}\n{}\n{}", render_media(&report.media), classes.render())
}
