//! `quorate disk`: the disks of the node that is asked.

use std::time::Duration;

use clap::Subcommand;

use crate::admin::{DiskChange, DiskInfo, DisksReport};
use crate::env::{Clock, OsClock};
use crate::node::config::parse_duration;
use crate::store::DiskCondition;

use super::Output;
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::table::{Table, or_dash};

const PATH: &str = "/v1/disks";
const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Subcommand, Debug)]
pub(super) enum DiskCommand {
    /// Show the node's disks, and what to do about them
    List,
    /// Move a disk's bytes to the node's other disks, or give up one that is lost
    Retire {
        /// Its folder or its id
        disk: String,
        /// Return once no disk retires any more
        #[arg(long)]
        wait: bool,
        /// How long to wait at most, for instance 2h (exit code 3: that was too short)
        #[arg(long, requires = "wait", value_parser = parse_duration)]
        timeout: Option<Duration>,
        /// Let it take bytes again instead
        #[arg(long, conflicts_with = "wait")]
        cancel: bool,
    },
    /// Use the empty disk that is mounted in the place of one that failed, is missing or was retired
    Replace {
        /// A folder of node.disks
        folder: String,
        /// Return once all that the old disk had is there again
        #[arg(long)]
        wait: bool,
        /// How long to wait at most, for instance 2h (exit code 3: that was too short)
        #[arg(long, requires = "wait", value_parser = parse_duration)]
        timeout: Option<Duration>,
    },
}

/// Runs `quorate disk`.
pub(super) async fn run(
    admin: &AdminClient,
    command: DiskCommand,
    output: Output,
) -> anyhow::Result<Report> {
    let (change, wait, timeout) = match command {
        DiskCommand::List => return Report::of(output, &admin.get(PATH).await?, render),
        DiskCommand::Retire { disk, cancel: true, .. } => (DiskChange::Keep(disk), false, None),
        DiskCommand::Retire { disk, wait, timeout, .. } => {
            (DiskChange::Retire(disk), wait, timeout)
        }
        DiskCommand::Replace { folder, wait, timeout } => {
            (DiskChange::Replace(folder), wait, timeout)
        }
    };
    let mut report: DisksReport = admin.post(PATH, &change).await?;
    let clock = OsClock::new();
    let deadline = timeout.map(|timeout| clock.monotonic() + timeout);
    while wait && report.disks.iter().any(|disk| disk.state == DiskCondition::Retiring) {
        if deadline.is_some_and(|deadline| clock.monotonic() >= deadline) {
            return Ok(Report::of(output, &report, render)?.exit(Exit::Warn));
        }
        clock.sleep(LOOK_EVERY).await;
        report = admin.get(PATH).await?;
    }
    Report::of(output, &report, render)
}

fn render(report: &DisksReport) -> String {
    let mut table =
        Table::new(&["Folder", "State", ">Held", ">Free", ">Size", ">Extents left", "Id"]);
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
    let kind = if report.capacity_is_limit { "a limit" } else { "no limit" };
    let more = match capacity > total {
        true => format!(", and more than the {total} of its disks"),
        false => String::new(),
    };
    let notes: String = report.disks.iter().map(note).collect();
    format!(
        "Disks of {node}. Its capacity of {capacity} is {kind}{more}.\n{}{notes}",
        table.render()
    )
}

/// What is wrong with a disk, and what to do.
fn note(disk: &DiskInfo) -> String {
    let what = disk.reason.as_deref().unwrap_or(disk.state.name());
    let note = |next| format!("\n{}: {what}\nNext: {next}\n", disk.folder);
    disk.next.as_ref().map(note).unwrap_or_default()
}
