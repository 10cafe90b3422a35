//! The `quorate node` command, which plans, confirms and commits one membership change in a single
//! step.

use std::io::{IsTerminal, Write};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};

use quorate_admin::admin_api::{AdminError, CommitRequest, ErrorKind, RebuildApproval, endpoints};
use quorate_cluster::membership::Liveness;
use quorate_macros::boxed;
use quorate_topology::{LayoutInfo, PlanPreview, PlanReport, StageRequest, StagedChange};

use super::OutputFormat;
use super::client::AdminClient;
use super::layout::{NodeListArgs, ReplacementArgs, render_plan, report_commit};
use super::links::{self, LinksArgs};
use super::maintenance::{self, MaintenanceArgs};
use super::report::Report;
use super::stop_check::{self, StopCheckArgs};
use super::transfers::WaitArgs;

#[derive(Subcommand, Debug)]
pub(super) enum NodeCommand {
    /// List the members, and show why a member that is down has not been marked out
    List,
    /// Show the round-trip times and the faults of the links between nodes
    ///
    /// Each row shows the links from one node. The JSON output always contains the whole matrix.
    Links(LinksArgs),
    /// Add nodes or servers that are running and waiting to join
    ///
    /// Adding several nodes with one command moves less data than adding them one at a time.
    Add {
        #[command(flatten)]
        nodes: NodeListArgs,
        #[command(flatten)]
        confirmation: ConfirmationArgs,
    },
    /// Remove members or servers after they have handed off their data
    ///
    /// You can power off a node once its removal has finished.
    Remove {
        #[command(flatten)]
        nodes: NodeListArgs,
        #[command(flatten)]
        confirmation: ConfirmationArgs,
    },
    /// Replace a member with a new node
    Replace {
        #[command(flatten)]
        pair: ReplacementArgs,
        #[command(flatten)]
        confirmation: ConfirmationArgs,
    },
    /// Approve the rebuild of a member that lost its disk
    ///
    /// When the member next starts with an empty data directory, the other members restore its
    /// data.
    Rebuild {
        /// Name or ID of the member or server, which must be down
        #[arg(value_parser = parse_member_name)]
        node: String,
        /// Accepted for consistency with the other subcommands; this command never prompts
        #[arg(long, short, hide = true)]
        yes: bool,
    },
    /// Prevent a member from being marked out while you work on it
    ///
    /// The cluster re-replicates the data of a member that is down for longer than
    /// repair.out_after. During a maintenance period, it waits for the member instead.
    Maintenance(MaintenanceArgs),
    /// Check whether all data stays readable and writable if members stop now
    ///
    /// Exits with 0 if the members may stop, and with 3 if they must not. Other members that are in
    /// maintenance count as down.
    OkToStop(StopCheckArgs),
}

/// Accepts only characters that are valid in node names, because the name becomes part of a URL.
pub(super) fn parse_member_name(name: &str) -> Result<String, &'static str> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    match !name.is_empty() && name.chars().all(is_valid) {
        true => Ok(name.to_owned()),
        false => Err("a node name may contain only letters, digits, '-', '_' and '.'"),
    }
}

fn render_approval(approval: &RebuildApproval) -> String {
    let RebuildApproval { name, held_by, valid_seconds, .. } = approval;
    format!(
        "Approved: if {name} starts with an empty data directory within {minutes} minutes, the \
         other members restore its data.\n\
         Data that only {name} held cannot be restored. If its disk is merely not mounted, mount \
         it first.\n\
         Next: start {name} (in Kubernetes: kubectl delete pod {name}) while {held_by} is \
         running, then watch 'quorate status'\n",
        minutes = valid_seconds / 60
    )
}

/// Flags that confirm a membership change in advance.
#[derive(Args, Debug)]
pub(super) struct ConfirmationArgs {
    /// Skip the confirmation prompt (required if stdin is not a terminal)
    #[arg(long, short)]
    yes: bool,
    /// Proceed even if the plan reports a danger, such as data loss
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    pub(super) wait_args: WaitArgs,
}

/// Runs `quorate node`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: NodeCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let (changes, confirmation) = match command {
        NodeCommand::Add { nodes, confirmation } => (nodes.into_additions(), confirmation),
        NodeCommand::Remove { nodes, confirmation } => (nodes.into_removals(), confirmation),
        NodeCommand::Replace { pair, confirmation } => (pair.into_replacement(), confirmation),
        NodeCommand::OkToStop(args) => return stop_check::run(admin, args, output).await,
        NodeCommand::Links(args) => return links::run(admin, args, output).await,
        NodeCommand::List => return maintenance::list(admin, output).await,
        NodeCommand::Maintenance(args) => return maintenance::run(admin, args, output).await,
        NodeCommand::Rebuild { node, yes: _ } => {
            let approval = admin.call(endpoints::APPROVE_REBUILD, [&node], &()).await?;
            return Report::formatted(output, &approval, render_approval);
        }
    };
    change_members(admin, changes, &confirmation, output).await
}

/// Commits the changes as [`commit_changes`] does, and reports the outcome.
pub(super) async fn change_members(
    admin: &AdminClient,
    changes: Vec<StagedChange>,
    confirmation: &ConfirmationArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let layout = commit_changes(admin, changes, confirmation).await?;
    report_commit(admin, layout, &confirmation.wait_args, output).await
}

/// Shows the plan for the changes, and commits it once it is confirmed.
pub(super) async fn commit_changes(
    admin: &AdminClient,
    changes: Vec<StagedChange>,
    confirmation: &ConfirmationArgs,
) -> anyhow::Result<LayoutInfo> {
    let request = StageRequest { wishes: changes };
    let preview = preview_plan(admin, &request).await?;
    drop(write!(std::io::stderr(), "{}", render_plan(&preview)));
    let plan = preview.report;
    if !confirmation.force && !plan.dangers.is_empty() {
        return Err(dangerous_plan_error(admin, &plan).await.into());
    }
    if !confirmation.yes && !std::io::stdin().is_terminal() {
        bail!(
            "this command moves data and needs confirmation, but stdin is not a terminal\n\
             Next: repeat the command with --yes"
        );
    }
    if !confirmation.yes {
        if !confirm()? {
            bail!("aborted; nothing was changed");
        }
        check_unchanged(&plan, &preview_plan(admin, &request).await?.report)?;
    }
    let staged = admin.call(endpoints::STAGE, [], &request).await?;
    if staged.staged != plan.staged {
        bail!("another client staged other changes at the same time\nNext: quorate layout plan");
    }
    let request = CommitRequest { force: confirmation.force };
    admin.call(endpoints::COMMIT, [], &request).await
}

/// Returns how many of the `staged` changes `change` accounts for. A server has one for each disk.
fn change_count(change: &StagedChange, staged: &[&str]) -> usize {
    let count = |verb: &str, name: &str| {
        let is_node = staged.iter().any(|it| it.split(' ').nth(1) == Some(name));
        let prefix = format!("{verb} {name}-d");
        let numbers = staged.iter().filter_map(|it| it.strip_prefix(&prefix)?.split(' ').next());
        numbers.filter(|it| !is_node && it.parse::<u32>().is_ok()).count().max(1)
    };
    match change {
        StagedChange::Add { node } => count("add", node),
        StagedChange::Remove { node } => count("remove", node),
        StagedChange::Replace { node, by } => count("remove", node) + count("add", by),
        StagedChange::Set { node, .. } => count("set", node),
    }
}

/// Returns the plan for the requested changes. Fails if other changes are already staged.
async fn preview_plan(admin: &AdminClient, request: &StageRequest) -> anyhow::Result<PlanPreview> {
    let layout = admin.get(endpoints::LAYOUT).await?;
    let plan = admin.call(endpoints::PLAN_WITH, [], request).await?;
    // An interrupted run of this command may have staged the same changes, but no others.
    let staged: Vec<&str> = layout.staged.iter().map(|it| it.what.as_str()).collect();
    let is_repeated = layout.staged == plan.report.staged
        && staged.len() <= request.wishes.iter().map(|it| change_count(it, &staged)).sum::<usize>();
    if !staged.is_empty() && !is_repeated {
        bail!(
            "other changes are already staged: {}\n\
             Next: discard them with 'quorate layout clear' and repeat this command, or add this \
             change with 'quorate layout stage' and review the result with 'quorate layout plan'",
            staged.join("; ")
        );
    }
    Ok(plan)
}

/// Builds the error for a plan whose dangers were not accepted. If leaving nodes are down, the
/// error suggests starting them.
pub(super) async fn dangerous_plan_error(admin: &AdminClient, plan: &PlanReport) -> AdminError {
    let status = admin.get(endpoints::STATUS).await.ok();
    let is_leaving = |id| plan.members.iter().any(|member| member.leaves && member.node_id == id);
    let nodes = status.iter().flat_map(|status| &status.nodes);
    let down = nodes.filter(|node| node.liveness == Liveness::Down && is_leaving(node.node_id));
    let down: Vec<&str> = down.map(|node| node.name.as_str()).collect();
    let next = match down.is_empty() {
        true => "to accept the dangers, repeat the command with --force".to_owned(),
        false => format!(
            "start {} and repeat this command, so that the data is handed off; to accept the dangers \
             instead, repeat it with --force",
            down.join(", ")
        ),
    };
    AdminError::new(ErrorKind::Dangerous, "nothing was changed because the plan is dangerous")
        .next(next)
}

/// Rejects a plan that gained new dangers while the prompt was open, for example because a node
/// went down.
pub(super) fn check_unchanged(shown: &PlanReport, current: &PlanReport) -> anyhow::Result<()> {
    if current.dangers.iter().any(|danger| !shown.dangers.contains(danger)) {
        bail!(
            "nothing was changed: the plan has new dangers since it was shown\nNext: repeat this command"
        );
    }
    Ok(())
}

pub(super) fn confirm() -> anyhow::Result<bool> {
    drop(write!(std::io::stderr(), "Apply this plan? [y/N] "));
    let mut input = String::new();
    std::io::stdin().read_line(&mut input).context("cannot read the confirmation from stdin")?;
    Ok(matches!(input.trim().to_lowercase().as_str(), "y" | "yes"))
}

#[cfg(test)]
mod tests {
    use super::{StagedChange, change_count};

    #[test]
    fn server_accounts_only_for_the_changes_of_its_own_disks() {
        let staged = [
            "add s2-d1 (zone a)",
            "add s2-d10 (zone a)",
            "add s2-db-d1",
            "remove s2-d3",
            "remove n1",
        ];
        let replace = StagedChange::Replace { node: "n1".to_owned(), by: "s2".to_owned() };

        assert_eq!(change_count(&StagedChange::Add { node: "s2".to_owned() }, &staged), 2);
        assert_eq!(change_count(&replace, &staged), 3);
    }
}
