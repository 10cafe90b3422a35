//! `quorate node`: one change of the members, from the plan to its end, in one line.

use std::io::{IsTerminal, Write};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};

use crate::admin::{AdminError, ClusterStatus, CommitRequest, ErrorKind, RebuildApproval};
use crate::membership::Liveness;
use crate::topology::{LayoutInfo, PlanReport, StageRequest};

use super::Output;
use super::client::AdminClient;
use super::layout::{Nodes, Pair, committed, render_plan};
use super::report::Report;
use super::transfers::Waiting;

#[derive(Subcommand, Debug)]
pub(super) enum NodeCommand {
    /// Let nodes join that wait to be added; several at once move less than one after the other
    Add {
        #[command(flatten)]
        nodes: Nodes,
        #[command(flatten)]
        consent: Consent,
    },
    /// Let members leave: they hand on what they have, and can then be switched off
    Remove {
        #[command(flatten)]
        nodes: Nodes,
        #[command(flatten)]
        consent: Consent,
    },
    /// Let a node take the place of a member
    Replace {
        #[command(flatten)]
        pair: Pair,
        #[command(flatten)]
        consent: Consent,
    },
    /// Rebuild a member that lost its disk: at its next start with an empty data directory, the other members
    /// restore its data
    Rebuild {
        /// The name or id of the member, which must be down
        #[arg(value_parser = member_name)]
        node: String,
        /// Accepted for symmetry with the other subcommands; this one never asks
        #[arg(long, short, hide = true)]
        yes: bool,
    },
}

/// Accepts only the characters of node names, because the name becomes part of a URL.
fn member_name(given: &str) -> Result<String, &'static str> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    match !given.is_empty() && given.chars().all(is_legal) {
        true => Ok(given.to_owned()),
        false => Err("a node name consists of letters, digits, '-', '_' and '.'"),
    }
}

fn render_approval(approval: &RebuildApproval) -> String {
    let RebuildApproval { name, held_by, valid_seconds, .. } = approval;
    format!(
        "Approved: if {name} starts with an empty data directory within {minutes} minutes, the other \
         members restore its data.\n\
         Data that only {name} held cannot be restored. If its disk is merely not mounted, mount it \
         first.\n\
         Next: start {name} (in Kubernetes: kubectl delete pod {name}) while {held_by} is running, \
         then watch 'quorate status'\n",
        minutes = valid_seconds / 60
    )
}

/// What is agreed to beforehand.
#[derive(Args, Debug)]
pub(super) struct Consent {
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
    /// Also if it endangers something, as the plan shows
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    waiting: Waiting,
}

/// Runs `quorate node`.
pub(super) async fn run(
    admin: &AdminClient,
    command: NodeCommand,
    output: Output,
) -> anyhow::Result<Report> {
    let (wishes, consent) = match command {
        NodeCommand::Add { nodes, consent } => (nodes.added(), consent),
        NodeCommand::Remove { nodes, consent } => (nodes.removed(), consent),
        NodeCommand::Replace { pair, consent } => (pair.replaced(), consent),
        NodeCommand::Rebuild { node, yes: _ } => {
            let approval = admin.post(&format!("/v1/nodes/{node}/rebuild"), &()).await?;
            return Report::of(output, &approval, render_approval);
        }
    };
    if !consent.yes && !std::io::stdin().is_terminal() {
        bail!("this moves data, and there is no terminal to ask on\nNext: the same with --yes");
    }
    let request = StageRequest { wishes };
    let plan = planned(admin, &request).await?;
    drop(write!(std::io::stderr(), "{}", render_plan(&plan)));
    if !consent.force && !plan.dangers.is_empty() {
        return Err(refusal(admin, &plan).await.into());
    }
    if !consent.yes {
        if !is_agreed()? {
            bail!("nothing was changed");
        }
        check_unchanged(&plan, &planned(admin, &request).await?)?;
    }
    let staged: LayoutInfo = admin.post("/v1/layout/stage", &request).await?;
    if staged.staged != plan.staged {
        bail!("somebody staged other changes meanwhile\nNext: quorate layout plan");
    }
    let request = CommitRequest { force: consent.force };
    let layout = admin.post("/v1/layout/commit", &request).await?;
    committed(admin, layout, &consent.waiting, output).await
}

/// What these wishes would do, and they alone.
async fn planned(admin: &AdminClient, request: &StageRequest) -> anyhow::Result<PlanReport> {
    let layout: LayoutInfo = admin.get("/v1/layout").await?;
    let plan: PlanReport = admin.post("/v1/layout/plan", request).await?;
    // The same may have been staged by a command that was broken off.
    if !layout.staged.is_empty() && layout.staged != plan.staged {
        bail!(
            "other changes are staged, which would be carried out too\n\
             Next: quorate layout show; then stage this beside them (quorate layout stage), or forget them \
             (quorate layout clear)"
        );
    }
    Ok(plan)
}

/// The error for a plan whose dangers were not accepted. It suggests starting the leaving nodes that are down.
pub(super) async fn refusal(admin: &AdminClient, plan: &PlanReport) -> AdminError {
    let status: Option<ClusterStatus> = admin.get("/v1/status").await.ok();
    let is_leaving = |id| plan.members.iter().any(|member| member.leaves && member.node_id == id);
    let nodes = status.iter().flat_map(|status| &status.nodes);
    let down = nodes.filter(|node| node.liveness == Liveness::Down && is_leaving(node.node_id));
    let down: Vec<&str> = down.map(|node| node.name.as_str()).collect();
    let next = match down.is_empty() {
        true => "the same with --force, if it is meant".to_owned(),
        false => format!(
            "start {} and repeat this command, so that the data is handed off; to accept the dangers \
             instead, repeat it with --force",
            down.join(", ")
        ),
    };
    AdminError::new(ErrorKind::Dangerous, "nothing was changed, for this is dangerous").next(next)
}

/// Rejects a plan whose dangers changed while the operator was being asked, for example because a node went down.
pub(super) fn check_unchanged(shown: &PlanReport, current: &PlanReport) -> anyhow::Result<()> {
    if current.dangers.iter().any(|danger| !shown.dangers.contains(danger)) {
        bail!(
            "nothing was changed: the plan has new dangers since it was shown\nNext: repeat this command"
        );
    }
    Ok(())
}

pub(super) fn is_agreed() -> anyhow::Result<bool> {
    drop(write!(std::io::stderr(), "Carry this out? [y/N] "));
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("the answer cannot be read")?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}
