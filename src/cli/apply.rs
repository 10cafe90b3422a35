//! The `quorate apply` command, which applies, previews or exports a setup file.

use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::Args;

use quorate_admin::admin_api::{
    SetupAction, SetupChange, SetupQuery, SetupReport, SetupRequest, endpoints,
};
use quorate_macros::boxed;
use quorate_setup::SetupFile;

use super::OutputFormat;
use super::client::AdminClient;
use super::node::confirm;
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
    /// Like --dry-run, but exit with code 3 if the cluster differs from the file in any way
    #[arg(long)]
    check: bool,
    /// Also delete what earlier versions of the file declared and this one does not; a bucket must be empty
    #[arg(long)]
    prune: bool,
    /// Prune without asking for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Restore secrets that were revoked, store unlikely values, prune a similar file's items, and accept an empty file
    #[arg(long)]
    force: bool,
    /// Print the file for the existing cluster, without secrets
    #[arg(long, conflicts_with_all = ["file", "dry_run", "check", "prune", "force"])]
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
    let ApplyArgs { dry_run, check, prune, force, yes, .. } = args;
    let mut request =
        SetupRequest { dry_run: dry_run || check, prune, force, ..read(path)?.request };
    let admin = admin.with_timeout(TIMEOUT);
    if prune && !request.dry_run && !yes {
        request.confirmed = Some(review(&admin, &request).await.with_context(|| failure(path))?);
    }
    let report = admin.call(endpoints::APPLY_SETUP, [], &request).await;
    let report = report.with_context(|| failure(path))?;
    let differs = report.changes.iter().any(|it| check || it.needs_attention);
    let exit = if differs { Exit::Warn } else { Exit::Ok };
    Ok(Report::formatted(output, &report, |report| render(report, &request))?.exit(exit))
}

/// Shows the plan if it prunes anything, and returns the items that the operator has agreed to prune.
async fn review(admin: &AdminClient, request: &SetupRequest) -> anyhow::Result<Vec<String>> {
    let preview = SetupRequest { dry_run: true, ..request.clone() };
    let plan = admin.call(endpoints::APPLY_SETUP, [], &preview).await?;
    let pruned = plan.changes.iter().filter(|it| it.action == SetupAction::Delete);
    let pruned: Vec<String> = pruned.map(|it| it.item.clone()).collect();
    if !pruned.is_empty() {
        drop(write!(std::io::stderr(), "{}", list(&plan)));
        ensure!(
            std::io::stdin().is_terminal(),
            "pruning needs confirmation; nothing was changed\n\
             Next: check the lines that start with -, and repeat the command with --yes"
        );
        ensure!(confirm()?, "aborted; nothing was changed");
    }
    Ok(pruned)
}

fn describe(SetupChange { item, action, line, before, after, reason, .. }: &SetupChange) -> String {
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "(default)".to_owned());
    let assigned =
        |value: &Option<String>| value.as_ref().map(|it| format!(" = {it}")).unwrap_or_default();
    let note = reason.as_ref().map(|it| format!(" ({it})")).unwrap_or_default();
    match action {
        SetupAction::Create => format!("+ {item}{}", assigned(after)),
        SetupAction::Update => format!("~ {item}: {} -> {}{note}", value(before), value(after)),
        SetupAction::Delete => format!("- {item}{}{note}", assigned(before)),
        SetupAction::Undeclared => format!("? {item}{} is not declared{note}", assigned(before)),
        SetupAction::Keep => {
            let line = line.map(|line| format!(" (line {line})")).unwrap_or_default();
            format!("! {item}{line} is skipped: {}", reason.as_deref().unwrap_or_default())
        }
    }
}

fn list(report: &SetupReport) -> String {
    report.changes.iter().map(|it| format!("{}\n", escape(&describe(it)))).collect()
}

fn render(report: &SetupReport, request: &SetupRequest) -> String {
    let count = |action| report.changes.iter().filter(|it| it.action == action).count();
    let (mut text, undeclared) = (list(report), count(SetupAction::Undeclared));
    text += match (report.changes.len() - undeclared - count(SetupAction::Keep), request.dry_run) {
        _ if report.changes.is_empty() => "The cluster matches the file.\n",
        (0, _) => "Nothing was changed.\n",
        (_, true) => "Nothing was changed, because this is a dry run.\n",
        (_, false) => "The changes were applied.\n",
    };
    if undeclared > 0 {
        text += "Next: declare each item with ?, if necessary as false or [], or remove it; --prune \
                 removes those that a file has declared\n";
    }
    text
}
