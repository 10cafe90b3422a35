//! The `quorate layout cancel` command, which shows the plan that restores the previous membership
//! and commits it if it is safe.

use std::io::{IsTerminal, Write};

use anyhow::bail;
use clap::Args;

use quorate_admin::admin_api::{CommitRequest, endpoints};
use quorate_macros::boxed;
use quorate_topology::PlanPreview;

use super::OutputFormat;
use super::client::AdminClient;
use super::layout::{render_plan, report_commit};
use super::node::{check_unchanged, confirm, dangerous_plan_error};
use super::report::Report;
use super::transfers::WaitArgs;

#[derive(Args, Debug)]
pub(super) struct CancelArgs {
    /// Show the cancellation plan without changing anything
    #[arg(long, conflicts_with_all = ["force", "wait"])]
    dry_run: bool,
    /// Skip the confirmation prompt of --force
    #[arg(long, short)]
    yes: bool,
    /// Cancel even if the plan reports a danger, such as data loss
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait_args: WaitArgs,
}

/// Runs `quorate layout cancel`. A safe cancellation never prompts, so scripts do not need `--yes`
/// for it.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    args: CancelArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let plan = preview(admin).await?;
    if args.dry_run {
        return Report::formatted(output, &plan, render_plan);
    }
    review(admin, &plan, &args).await?;
    let layout = admin.call(endpoints::CANCEL, [], &CommitRequest { force: args.force }).await?;
    report_commit(admin, layout, &args.wait_args, output).await
}

async fn preview(admin: &AdminClient) -> anyhow::Result<PlanPreview> {
    admin.call(endpoints::CANCEL_PLAN, [], &()).await
}

async fn review(admin: &AdminClient, plan: &PlanPreview, args: &CancelArgs) -> anyhow::Result<()> {
    drop(write!(std::io::stderr(), "{}", render_plan(plan)));
    let plan = &plan.report;
    if plan.dangers.is_empty() {
        return Ok(());
    }
    if !args.force {
        return Err(dangerous_plan_error(admin, plan).await.into());
    }
    if !args.yes && std::io::stdin().is_terminal() {
        if !confirm()? {
            bail!("aborted; nothing was changed");
        }
        check_unchanged(plan, &preview(admin).await?.report)?;
    }
    Ok(())
}
