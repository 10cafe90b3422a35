//! The `quorate disk` command, which manages the disks of the node that receives the request.

use std::time::Duration;

use clap::Subcommand;

use quorate_admin::admin_api::{DiskChange, DiskInfo, DisksReport, endpoints};
use quorate_base::env::{Clock, OsClock};
use quorate_node::config::parse_duration;
use quorate_store::DiskCondition;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::table::{Table, or_dash};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Subcommand, Debug)]
pub(super) enum DiskCommand {
    /// List the node's disks with their state and any recommended action
    List,
    /// Move a disk's data to the node's other disks, or write off a lost disk
    Retire {
        /// Directory or ID of the disk
        disk: String,
        /// Wait until no disk on the node is still retiring
        #[arg(long)]
        wait: bool,
        /// Maximum time to wait, such as 2h; exit code 3 on timeout [default: no limit]
        #[arg(long, requires = "wait", value_parser = parse_duration)]
        timeout: Option<Duration>,
        /// Cancel the retirement, so that the disk accepts new data again
        #[arg(long, conflicts_with = "wait")]
        cancel: bool,
    },
    /// Start using an empty disk mounted in place of a failed, missing or retired one
    Replace {
        /// Directory of the new disk, as listed in node.disks
        folder: String,
        /// Wait until all data of the old disk has been restored
        #[arg(long)]
        wait: bool,
        /// Maximum time to wait, such as 2h; exit code 3 on timeout [default: no limit]
        #[arg(long, requires = "wait", value_parser = parse_duration)]
        timeout: Option<Duration>,
    },
}

/// Runs `quorate disk`.
pub(super) async fn run(
    admin: &AdminClient,
    command: DiskCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let (change, wait, timeout) = match command {
        DiskCommand::List => {
            return Report::formatted(output, &admin.get(endpoints::DISKS).await?, render);
        }
        DiskCommand::Retire { disk, cancel: true, .. } => (DiskChange::Keep(disk), false, None),
        DiskCommand::Retire { disk, wait, timeout, .. } => {
            (DiskChange::Retire(disk), wait, timeout)
        }
        DiskCommand::Replace { folder, wait, timeout } => {
            (DiskChange::Replace(folder), wait, timeout)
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
    let mut table =
        Table::new(&["Directory", "State", ">Used", ">Free", ">Size", ">Extents left", "ID"]);
    for disk in &report.disks {
        table.row([
            disk.folder.clone(),
            disk.state.name().to_owned(),
            or_dash(disk.held),
            or_dash(disk.free),
            or_dash(disk.total),
            or_dash(disk.extents_left),
            or_dash(disk.id),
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
    format!(
        "Disks of {node}. The node's capacity of {capacity} is {kind}{excess_note}.\n{}{notes}",
        table.render()
    )
}

/// Describes a disk's problem and its remedy. Returns an empty string if no action is needed.
fn describe_problem(disk: &DiskInfo) -> String {
    let problem = disk.reason.as_deref().unwrap_or(disk.state.name());
    let format_note = |next| format!("\n{}: {problem}\nNext: {next}\n", disk.folder);
    disk.next.as_ref().map(format_note).unwrap_or_default()
}
