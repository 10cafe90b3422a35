//! The `quorate apply` command, which applies, previews or exports a setup file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;

use quorate_admin::admin_api::{
    SetupAction, SetupChange, SetupQuery, SetupReport, SetupRequest, endpoints,
};
use quorate_macros::boxed;
use quorate_setup::SetupFile;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::terminal::{escape, escape_json};

/// The time for which a node may apply a file. Each bucket needs several rounds of Paxos.
const TIMEOUT: Duration = Duration::from_secs(900);

#[derive(Args, Debug)]
pub(super) struct ApplyArgs {
    /// Setup file in TOML, or - for standard input
    #[arg(required_unless_present = "export")]
    file: Option<PathBuf>,
    /// Check the file and show the differences without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Also remove what an earlier file declared and this file does not; a bucket must be empty
    #[arg(long)]
    prune: bool,
    /// Restore secrets that were revoked, and allow --prune with a file that declares nothing
    #[arg(long)]
    force: bool,
    /// Print the file for the existing cluster, without secrets
    #[arg(long, conflicts_with_all = ["file", "dry_run", "prune", "force"])]
    export: bool,
    /// Account to export: its number, or the name or access key ID of its credential [default: the
    /// root account]
    #[arg(long, conflicts_with = "file")]
    account: Option<String>,
}

fn failure(path: &Path) -> String {
    format!("cannot apply the setup file '{}'", path.display())
}

/// Reads and checks a setup file.
pub(super) fn read(path: &Path) -> anyhow::Result<SetupFile> {
    SetupFile::read(path).with_context(|| failure(path))
}

/// Runs `quorate apply`.
#[boxed]
pub(super) async fn run(
    admin: AdminClient,
    args: ApplyArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let Some(path) = args.file.as_deref() else {
        let export = admin
            .call_verbatim(endpoints::EXPORT_SETUP, [], &SetupQuery { account: args.account })
            .await?;
        // TOML has the escapes of JSON.
        return Report::formatted(output, &export, |export| escape_json(&export.text));
    };
    let path = if path == Path::new("-") { Path::new("/dev/stdin") } else { path };
    let ApplyArgs { dry_run, prune, force, .. } = args;
    let request = SetupRequest { dry_run, prune, force, ..read(path)?.request };
    let report = admin.with_timeout(TIMEOUT).call(endpoints::APPLY_SETUP, [], &request).await;
    let report = report.with_context(|| failure(path))?;
    let exit = if count(&report, SetupAction::Keep) > 0 { Exit::Warn } else { Exit::Ok };
    Ok(Report::formatted(output, &report, |report| render(report, &request))?.exit(exit))
}

fn count(report: &SetupReport, action: SetupAction) -> usize {
    report.changes.iter().filter(|it| it.action == action).count()
}

fn describe(SetupChange { item, action, line, before, after, reason }: &SetupChange) -> String {
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "(default)".to_owned());
    let assigned =
        |value: &Option<String>| value.as_ref().map(|it| format!(" = {it}")).unwrap_or_default();
    match action {
        SetupAction::Create => format!("+ {item}{}", assigned(after)),
        SetupAction::Update => format!("~ {item}: {} -> {}", value(before), value(after)),
        SetupAction::Delete => format!("- {item}{}", assigned(before)),
        SetupAction::Undeclared => format!("? {item}{} is no longer declared", assigned(before)),
        SetupAction::Keep => {
            let line = line.map(|line| format!(" (line {line})")).unwrap_or_default();
            format!("! {item}{line} is skipped: {}", reason.as_deref().unwrap_or_default())
        }
    }
}

fn render(report: &SetupReport, request: &SetupRequest) -> String {
    let mut text: String =
        report.changes.iter().map(|it| format!("{}\n", escape(&describe(it)))).collect();
    let [undeclared, kept] =
        [SetupAction::Undeclared, SetupAction::Keep].map(|it| count(report, it));
    text += match (report.changes.len() - undeclared - kept, request.dry_run) {
        (0, _) if kept == 0 => "The cluster matches the file.\n",
        (0, _) => "Nothing was changed.\n",
        (_, true) => "Nothing was changed, because this is a dry run.\n",
        (_, false) => "The changes were applied.\n",
    };
    if undeclared > 0 {
        text += "Next: to remove what is no longer declared, add --prune\n";
    }
    text
}
