//! The `quorate import-iam` command, which imports the result of `mc admin cluster iam export`.
//!
//! # Invariants
//! 1. The import is one atomic change, and it can be repeated.
//! 2. Nothing is left out silently. An entity that cannot be imported stops the import, unless the
//!    operator chose to skip such entities.
//! 3. A skipped policy or group may contain a Deny, so the users and keys that depend on it are
//!    skipped too.

#[cfg(test)]
mod tests;

#[cfg(test)]
#[path = "../../../tests/fuzz/iam_import.rs"]
mod fuzz;

use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use serde::Serialize;

use quorate_admin::admin_api::{AccountInfo, IamPlan as Plan, RejectedEntity, endpoints};
use quorate_macros::boxed;
use quorate_minio::iam_export::Export;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::{Exit, Report};

use super::terminal::escape;

#[derive(Args, Debug)]
pub(super) struct ImportArgs {
    /// Zip file from 'mc admin cluster iam export', or the directory into which it was unpacked
    export: PathBuf,
    /// Account to import into: its number, or the name or access key ID of its credential [default:
    /// the root credential's account]
    #[arg(long)]
    account: Option<String>,
    /// Name of MinIO's root user, whose service accounts become root keys [default: the access key
    /// ID of the account's credential]
    #[arg(long, value_name = "NAME")]
    minio_root: Option<String>,
    /// Leave out the entities that cannot be imported, and everything that depends on them
    #[arg(long)]
    skip_unsupported: bool,
    /// Check the export without changing anything
    #[arg(long)]
    dry_run: bool,
}

/// The output of the command.
#[derive(Serialize)]
struct Outcome {
    /// The number of the account.
    account: String,
    /// Whether the entities were stored.
    imported: bool,
    policies: usize,
    groups: usize,
    users: usize,
    access_keys: usize,
    /// The entities that cannot be imported.
    skipped: Vec<RejectedEntity>,
}

/// Runs `quorate import-iam`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    args: ImportArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let export = Export::read(&args.export)
        .with_context(|| format!("cannot read the IAM export '{}'", args.export.display()))?;
    let account = select(admin.get(endpoints::LIST_ACCOUNTS).await?, args.account.as_deref())?;
    let mut plan = Plan::new(&export, args.minio_root.as_deref().unwrap_or(&account.access_key_id));
    plan.request.account.clone_from(&account.number);
    let is_blocked = |plan: &Plan| !args.skip_unsupported && !plan.skipped.is_empty();
    loop {
        plan.request.dry_run = args.dry_run || is_blocked(&plan);
        let report = admin.call(endpoints::IMPORT_IAM, [], &plan.request).await?;
        if report.rejected.is_empty() {
            break;
        }
        let skipped_before = plan.skipped.len();
        plan.skip(report.rejected);
        ensure!(plan.skipped.len() > skipped_before, "the node rejected an unknown entity");
    }
    let exit = if is_blocked(&plan) { Exit::Failed } else { Exit::Ok };
    let Plan { request, skipped, .. } = plan;
    let outcome = Outcome {
        account: account.number,
        imported: !request.dry_run,
        policies: request.policies.len(),
        groups: request.groups.len(),
        users: request.users.len(),
        access_keys: request.access_keys.len(),
        skipped,
    };
    Ok(Report::formatted(output, &outcome, |outcome| render(outcome, exit))?.exit(exit))
}

/// Returns the account that `selector` names, or the root credential's account.
fn select(mut accounts: Vec<AccountInfo>, selector: Option<&str>) -> anyhow::Result<AccountInfo> {
    accounts.retain(|it| match selector {
        Some(text) => {
            [&it.number, &it.owner_id, &it.name, &it.access_key_id].into_iter().any(|it| it == text)
        }
        None => it.is_default,
    });
    match (accounts.pop(), selector) {
        (Some(account), _) if accounts.is_empty() => Ok(account),
        (Some(_), _) => bail!("several accounts match; select one by its access key ID"),
        (None, Some(text)) => bail!("account '{text}' does not exist\nNext: quorate key list"),
        (None, None) => bail!("the cluster has no root account; select an account with --account"),
    }
}

fn render(outcome: &Outcome, exit: Exit) -> String {
    let Outcome { account, imported, policies, groups, users, access_keys, skipped } = outcome;
    let mut text = String::new();
    for RejectedEntity { kind, name, reason } in skipped {
        let line = format!("Cannot import the {} '{name}': {reason}", kind.noun());
        text += &escape(&line);
        text.push('\n');
    }
    let counts = format!(
        "account {account} (users: {users}, groups: {groups}, policies: {policies}, service \
         accounts: {access_keys})"
    );
    let summary = match (exit, *imported) {
        (Exit::Ok, true) => {
            format!("Imported into {counts}.\nNext: quorate user list --account {account}\n")
        }
        (Exit::Ok, false) => {
            format!("The export can be imported into {counts}. Nothing was changed.\n")
        }
        _ => "Nothing was imported.\nNext: correct these entities in MinIO and export again, or \
              add --skip-unsupported\n"
            .to_owned(),
    };
    text + &summary
}
