//! The `quorate layout cancel` command, which shows the plan that restores the previous membership
//! and commits it if it is safe.

use std::io::{IsTerminal, Write};

use anyhow::bail;
use clap::Args;

use quorate_admin::admin_api::{AdminError, CommitRequest, ErrorKind, endpoints};
use quorate_cluster::membership::Liveness;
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
    match preview(admin).await {
        Ok(plan) if args.dry_run => return Report::formatted(output, &plan, render_plan),
        Ok(plan) => review(admin, &plan, &args).await?,
        Err(error) if is_unknown_route(&error) && !args.dry_run => {
            review_without_plan(admin, &args).await?;
        }
        Err(error) => return Err(error),
    }
    let layout = admin.call(endpoints::CANCEL, [], &CommitRequest { force: args.force }).await?;
    report_commit(admin, layout, &args.wait_args, output).await
}

async fn preview(admin: &AdminClient) -> anyhow::Result<PlanPreview> {
    admin.call(endpoints::CANCEL_PLAN, [], &()).await
}

fn is_unknown_route(error: &anyhow::Error) -> bool {
    error.downcast_ref::<AdminError>().is_some_and(|error| error.code == ErrorKind::NotFound)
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

/// Checks whether a cancellation is safe when the responding node runs an earlier release. Such a
/// node offers no cancellation plan and performs no safety check. When it cancels, it drops new
/// members that are down.
async fn review_without_plan(admin: &AdminClient, args: &CancelArgs) -> anyhow::Result<()> {
    let status = admin.get(endpoints::STATUS).await?;
    if args.force || status.nodes.iter().all(|node| node.liveness == Liveness::Up) {
        return Ok(());
    }
    let message = "nothing was changed: some members are down, and this node's release cannot check \
         whether cancelling would lose their data";
    let next = "start the members that are down, or select an upgraded node with --admin-url";
    Err(AdminError::new(ErrorKind::Dangerous, message).next(next).into())
}
