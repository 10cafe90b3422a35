//! The `quorate upgrade` command, which keeps a rollback possible until an upgrade is finalized.

use clap::Subcommand;

use quorate_admin::admin_api::{FinalizeRequest, UpgradeReport, endpoints};
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::Report;
use super::table::{Table, or_dash};

#[derive(Subcommand, Clone, Copy, Debug)]
pub(super) enum UpgradeCommand {
    /// Keep the current formats after an upgrade, so that the nodes can be rolled back
    ///
    /// Run this before the upgrade, or start the upgraded nodes with QUORATE_UPGRADE_HOLD=true.
    Hold,
    /// Show the release of each member, and whether a rollback is possible
    Status,
    /// End the hold and start the new formats; afterwards, the nodes cannot be rolled back
    Finalize {
        /// Confirm that all other sites are upgraded, because their hold ends too
        #[arg(long)]
        all_sites: bool,
    },
}

/// Runs `quorate upgrade`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: UpgradeCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let report = match command {
        UpgradeCommand::Hold => admin.get(endpoints::HOLD_UPGRADE).await?,
        UpgradeCommand::Status => admin.get(endpoints::UPGRADE_STATUS).await?,
        UpgradeCommand::Finalize { all_sites } => {
            admin.call(endpoints::FINALIZE_UPGRADE, [], &FinalizeRequest { all_sites }).await?
        }
    };
    Report::formatted(output, &report, render)
}

fn render(report: &UpgradeReport) -> String {
    let mut table = Table::new(&["Node", "Version", ">Supported revision", ">Allowed revision"]);
    for member in &report.members {
        table.row([
            member.name.clone(),
            member.version.clone().unwrap_or_else(|| "DOWN".to_owned()),
            or_dash(member.supported_revision),
            member.allowed_revision.to_string(),
        ]);
    }
    let UpgradeReport { revision, summary, next, .. } = report;
    format!("{}\nFormats in use: revision {revision}\n{summary}\nNext: {next}\n", table.render())
}
