//! The `quorate secret` command, which rotates the cluster secret.

use std::io::Write;

use clap::Subcommand;

use quorate_admin::admin_api::{
    CREDENTIALS_SEALED, RotationStage, SecretChange, SecretReport, endpoints,
};
use quorate_base::types::SortedSet;
use quorate_macros::boxed;
use quorate_registry::{EncryptedRowSet, SecretState};

use super::OutputFormat;
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::table::Table;

#[derive(Subcommand, Clone, Copy, Debug)]
pub(super) enum SecretCommand {
    /// Show rotation progress on each node (exit code 3 if the previous secret cannot be dropped
    /// yet)
    Status,
    /// Re-encrypt all credentials and encryption keys with the new secret, once every member has it;
    /// a generated secret that a configured one replaces is erased from the data disks
    Rewrap,
    /// Replace the automatically generated secret of a single node; the old secret is kept as the
    /// previous secret
    Generate,
    /// Remove the previous secret from the node's data directory; fails if anything still depends
    /// on it
    Drop,
}

/// Runs `quorate secret`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: SecretCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let report: SecretReport = match command {
        SecretCommand::Status => admin.get(endpoints::SECRET).await?,
        SecretCommand::Rewrap => rewrap(admin).await?,
        SecretCommand::Generate => {
            admin.call(endpoints::CHANGE_SECRET, [], &SecretChange::Generate).await?
        }
        SecretCommand::Drop => {
            admin.call(endpoints::CHANGE_SECRET, [], &SecretChange::DropPrevious).await?
        }
    };
    let exit = match (command, report.stage) {
        (SecretCommand::Generate, _)
        | (_, RotationStage::Idle | RotationStage::SafeToDrop)
        | (SecretCommand::Rewrap, RotationStage::PreviousRootExists) => Exit::Ok,
        _ => Exit::Warn,
    };
    Ok(Report::formatted(output, &report, render)?.exit(exit))
}

/// Requests rewrap batches until nothing remains or a batch makes no progress.
async fn rewrap(admin: &AdminClient) -> anyhow::Result<SecretReport> {
    let mut rewrapped = 0;
    loop {
        let report = admin.call(endpoints::CHANGE_SECRET, [], &SecretChange::Rewrap).await?;
        rewrapped += report.rewrapped;
        if report.rewrapped == 0 || report.stage != RotationStage::NeedsRewrap {
            return Ok(SecretReport { rewrapped, ..report });
        }
    }
}

/// Warns on stderr if a listing omits credentials or keys that the node cannot decrypt.
pub(super) async fn warn_about_undecryptable(admin: &AdminClient) {
    // The listing itself succeeded, so a failure here is not reported.
    let Ok(status) = admin.get(endpoints::STATUS).await else { return };
    for finding in status.health.findings.iter().filter(|it| it.code == CREDENTIALS_SEALED) {
        drop(writeln!(
            std::io::stderr(),
            "warning: the list may be incomplete: {}",
            finding.summary
        ));
    }
}

fn render(report: &SecretReport) -> String {
    let mut text = match report.rewrapped {
        0 => String::new(),
        count => format!("Credentials and encryption keys rewrapped: {count}\n\n"),
    };
    let mut table = Table::new(&[
        "Node",
        "Secret",
        "Previous",
        "Encrypts with",
        ">Using previous",
        ">Unreadable",
    ]);
    for node in &report.nodes {
        let cells = node.state.as_ref().map_or_else(|| ["?"; 5].map(str::to_owned), cells);
        table.row([node.name.clone()].into_iter().chain(cells));
    }
    text.push_str(&table.render());
    text.push('\n');
    for node in &report.nodes {
        text.extend(
            node.error.iter().map(|error| format!("{} did not report: {error}\n", node.name)),
        );
    }
    text.push_str(&list("Encrypted with the previous secret", report, |state| {
        &state.under_previous
    }));
    text.push_str(&list("Encrypted with an unknown secret", report, |state| &state.unreadable));
    text.extend(
        report
            .previous_root
            .iter()
            .map(|id| format!("Derived from the previous secret: root credential {id}\n")),
    );
    text.push_str(&format!("{}\n", report.summary));
    if !report.next.is_empty() {
        text.push_str(&format!("Next: {}\n", report.next));
    }
    text
}

fn cells(state: &SecretState) -> [String; 5] {
    [
        state.current.clone(),
        state.previous.clone().unwrap_or_else(|| "-".to_owned()),
        if state.seals_under_previous { "previous" } else { "current" }.to_owned(),
        state.under_previous.count.to_string(),
        state.unreadable.count.to_string(),
    ]
}

/// Returns one line with the IDs that any node reports in `rows`, or an empty string if there are
/// none.
fn list(title: &str, report: &SecretReport, rows: fn(&SecretState) -> &EncryptedRowSet) -> String {
    let sets = || report.nodes.iter().filter_map(|node| node.state.as_ref()).map(rows);
    let ids: SortedSet<&str> = sets().flat_map(|rows| &rows.ids).map(String::as_str).collect();
    let more = if sets().any(|rows| rows.count > rows.ids.len() as u64) { " and more" } else { "" };
    match ids.is_empty() {
        true => String::new(),
        false => format!("{title}: {}{more}\n", ids.into_iter().collect::<Vec<_>>().join(", ")),
    }
}
