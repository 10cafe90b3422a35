//! The `quorate cluster` command, which initializes a new cluster, confirms its time, and exports
//! or imports its registry.

use std::convert::Infallible;
use std::io::Write;
use std::time::Duration;

use clap::Subcommand;

use quorate_admin::admin_api::{
    ClusterStatus, ConfirmTimeRequest, InitReport, InitRequest, TimeReport, endpoints,
};
use quorate_base::env::{Clock, OsClock};
use quorate_cluster::membership::Liveness;
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::export;
use super::report::Report;

/// Interval between status polls while the cluster is being initialized.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Response timeout of an export or import. An import commits each entry separately.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1800);

#[derive(Subcommand, Debug)]
pub(super) enum ClusterCommand {
    /// Create the first layout of a new cluster
    ///
    /// Run this command once, against any one node. Running it again is harmless.
    Init {
        /// Number of initial nodes to wait for, including this one; you can add more later
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        expect: u32,
        /// Maximum time to wait for the expected nodes, such as 90s
        #[arg(long, value_name = "DURATION", default_value_t = 60)]
        #[arg(value_parser = crate::value_parsers::seconds::<u32>)]
        wait: u32,
    },
    /// Trust a node's clock after a jump or a long downtime, and resume automatic deletions
    ///
    /// Run this command against the node for which 'quorate status' reports TIME_UNCONFIRMED. It
    /// fails if that node's clock differs from this machine's clock by more than a minute.
    ConfirmTime {
        /// Accept that everything that has expired by the node's clock is deleted
        #[arg(long)]
        force: bool,
    },
    /// Save the buckets, settings, identities, targets and encryption keys to one encrypted file
    ///
    /// The file contains no objects. All nodes keep running.
    Export(export::ExportArgs),
    /// Restore the buckets, settings, identities, targets and encryption keys of an export
    ///
    /// The command deletes nothing, and running it again is harmless. It changes nothing if entries
    /// of this cluster differ from the export, unless you choose --overwrite or --keep-existing.
    Import(export::ImportArgs),
}

/// Runs `quorate cluster`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: ClusterCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let (expect, wait) = match command {
        ClusterCommand::Init { expect, wait } => (expect, wait),
        ClusterCommand::ConfirmTime { force } => {
            let request = ConfirmTimeRequest { now_unix_ms: OsClock::new().wall().0, force };
            let report = admin.call(endpoints::CONFIRM_TIME, [], &request).await?;
            return Report::formatted(output, &report, render_time_report);
        }
        ClusterCommand::Export(args) => return export::export(admin, args, output).await,
        ClusterCommand::Import(args) => return export::import(admin, args, output).await,
    };
    let request = InitRequest { expect, wait_seconds: wait };
    let report: InitReport = tokio::select! {
        report = admin.call(endpoints::INIT, [], &request) => report?,
        never = report_missing_nodes(admin, expect) => match never {},
    };
    Report::formatted(output, &report, render_init_report)
}

/// Polls the cluster and reports on stderr which nodes are up and how many are missing, whenever
/// that changes.
async fn report_missing_nodes(admin: &AdminClient, expected: u32) -> Infallible {
    let clock = OsClock::new();
    let mut last_line = None;
    loop {
        clock.sleep(POLL_INTERVAL).await;
        let Ok(status) = admin.get(endpoints::STATUS).await else { continue };
        let line = waiting_line(&status, expected);
        if line != last_line {
            last_line = line;
            drop(writeln!(
                std::io::stderr(),
                "{}",
                last_line.as_deref().unwrap_or("all expected nodes are up")
            ));
        }
    }
}

/// Returns a line that lists the nodes that are up and counts the missing ones, or `None` if no
/// node is missing.
fn waiting_line(status: &ClusterStatus, expected: u32) -> Option<String> {
    let up = status.nodes.iter().filter(|node| node.liveness == Liveness::Up);
    let up: Vec<String> = up.map(|node| format!("{} at {}", node.name, node.address)).collect();
    let missing = usize::try_from(expected).ok()?.checked_sub(up.len()).filter(|n| *n > 0)?;
    let nodes = if missing == 1 { "node" } else { "nodes" };
    Some(format!(
        "waiting for {missing} more {nodes}: {} of {expected} up ({})",
        up.len(),
        up.join(", ")
    ))
}

pub(super) fn request_timeout(command: &ClusterCommand) -> Duration {
    let ClusterCommand::Init { wait, .. } = command else { return TRANSFER_TIMEOUT };
    // The nodes need extra time to sync the layout to disk after they have discovered each other.
    Duration::from_secs(u64::from(*wait) + 30)
}

fn render_time_report(TimeReport { node, .. }: &TimeReport) -> String {
    format!("The time of node {node} is confirmed, and automatic deletions run.\n")
}

fn render_init_report(report: &InitReport) -> String {
    let stored = match report.missed.is_empty() {
        true => "is stored durably on every node".to_owned(),
        false => {
            format!("is active, but these nodes did not confirm it: {}", report.missed.join(", "))
        }
    };
    format!(
        "Cluster {} has {} node{}: {}. Layout version {} {stored}.\n\
         Next: quorate key create NAME\n",
        report.cluster_id,
        report.nodes.len(),
        if report.nodes.len() == 1 { "" } else { "s" },
        report.nodes.join(", "),
        report.layout_version
    )
}

#[cfg(test)]
mod tests {
    use super::render_init_report;
    use quorate_admin::admin_api::InitReport;
    use quorate_base::types::ClusterId;

    #[test]
    fn init_output_names_nodes_that_did_not_confirm_the_layout() {
        let report = |missed: &[&str]| InitReport {
            cluster_id: ClusterId::from_bytes([1; 16]),
            layout_version: 1,
            nodes: vec!["n1".to_owned(), "n2".to_owned()],
            missed: missed.iter().map(|missed| (*missed).to_owned()).collect(),
        };

        assert!(render_init_report(&report(&[])).contains("on every node"));
        assert!(
            render_init_report(&report(&["n2 (no answer)"]))
                .contains("did not confirm it: n2 (no answer)")
        );
    }
}
