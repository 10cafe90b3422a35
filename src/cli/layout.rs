//! The `quorate layout` command, which shows the cluster's members and plans membership changes.

use std::io::Write;

use clap::{Args, Subcommand};

use quorate_admin::admin_api::{CommitRequest, endpoints};
use quorate_base::types::{ByteCount, Zone, counted, format_seconds};
use quorate_macros::boxed;
use quorate_topology::{
    DOUBLING_COMMAND, LayoutInfo, MemberPlan, PlanPreview, PlanReport, StageRequest, StagedChange,
    StagedInfo, is_placement,
};

use super::OutputFormat;
use super::cancel::{self, CancelArgs};
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::table::{Table, format_time};
use super::transfers::{WaitArgs, removed_line};

#[derive(Subcommand, Debug)]
pub(super) enum LayoutCommand {
    /// Show the members, the metadata voters and any staged changes
    Show,
    /// Stage a membership change; no data moves until you run `quorate layout commit`
    #[command(subcommand)]
    Stage(StageCommand),
    /// Preview the staged changes: each node's new share of partitions and the data to move
    Plan,
    /// Apply all staged changes and start the rebalance
    Commit(CommitArgs),
    /// Discard all staged changes
    Clear,
    /// Cancel the current rebalance and return to the previous membership
    Cancel(CancelArgs),
    /// List the most recently committed plans
    History,
}

#[derive(Subcommand, Debug)]
pub(super) enum StageCommand {
    /// Stage the addition of nodes that are running and waiting to join
    Add(NodeListArgs),
    /// Stage the removal of members
    Remove(NodeListArgs),
    /// Stage the replacement of a member with a new node
    Replace(ReplacementArgs),
    /// Stage a change to a member's capacity, zone or server
    Set {
        /// Name or ID of the member; the name of a server stands for each of its disks
        node: String,
        /// New capacity, such as 4TiB; data is distributed in proportion to capacity, and 0 makes
        /// the node a gateway that stores no data
        #[arg(long, required_unless_present_any = ["zone", "server"])]
        capacity: Option<ByteCount>,
        /// New zone; the replicas of a key are spread across as many zones as possible
        #[arg(long)]
        zone: Option<String>,
        /// Take the server from the member's node.server, which the other options do too
        #[arg(long)]
        server: bool,
    },
    /// Stage a doubling of the number of ring partitions, which cannot be undone once committed
    DoublePartitions,
}

#[derive(Args, Debug)]
pub(super) struct NodeListArgs {
    /// Names or IDs of the nodes; the name of a server stands for all its disks
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
}

#[derive(Args, Debug)]
pub(super) struct ReplacementArgs {
    /// Name or ID of the member or server to replace, which may be down
    #[arg(value_name = "MEMBER")]
    node: String,
    /// Name or ID of the new node or server
    #[arg(value_name = "NODE")]
    by: String,
}

#[derive(Args, Debug)]
pub(super) struct CommitArgs {
    /// Commit even if `quorate layout plan` reports a danger, such as data loss
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait_args: WaitArgs,
}

impl NodeListArgs {
    pub(super) fn into_additions(self) -> Vec<StagedChange> {
        self.nodes.into_iter().map(|node| StagedChange::Add { node }).collect()
    }

    pub(super) fn into_removals(self) -> Vec<StagedChange> {
        self.nodes.into_iter().map(|node| StagedChange::Remove { node }).collect()
    }
}

impl ReplacementArgs {
    pub(super) fn into_replacement(self) -> Vec<StagedChange> {
        vec![StagedChange::Replace { node: self.node, by: self.by }]
    }
}

impl StageCommand {
    /// Returns the membership changes, or `None` for a doubling.
    fn into_changes(self) -> Option<Vec<StagedChange>> {
        Some(match self {
            Self::DoublePartitions => return None,
            Self::Add(nodes) => nodes.into_additions(),
            Self::Remove(nodes) => nodes.into_removals(),
            Self::Replace(pair) => pair.into_replacement(),
            Self::Set { node, capacity, zone, server: _ } => {
                vec![StagedChange::Set { node, capacity, zone: zone.map(Zone::new) }]
            }
        })
    }
}

/// Runs `quorate layout`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: LayoutCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    match command {
        LayoutCommand::Show => {
            let layout = admin.get(endpoints::LAYOUT).await?;
            Report::formatted(output, &layout, render)
        }
        LayoutCommand::Stage(command) => {
            let layout: LayoutInfo = match command.into_changes() {
                Some(wishes) => admin.call(endpoints::STAGE, [], &StageRequest { wishes }).await?,
                None => admin.call(endpoints::STAGE_DOUBLING, [], &()).await?,
            };
            Report::formatted(output, &layout, |layout| {
                format!("{}Next: quorate layout plan\n", staged(&layout.staged))
            })
        }
        LayoutCommand::Plan => {
            let plan = admin.get(endpoints::PLAN).await?;
            Report::formatted(output, &plan, |plan| render_plan(plan) + next_command(&plan.report))
        }
        LayoutCommand::Commit(CommitArgs { force, wait_args }) => {
            if force {
                // A forced commit may lose data, so the plan is shown even if the operator did not
                // run `layout plan`.
                let plan = admin.get(endpoints::PLAN).await?;
                drop(write!(std::io::stderr(), "{}", render_plan(&plan)));
            }
            let request = CommitRequest { force };
            let layout = admin.call(endpoints::COMMIT, [], &request).await?;
            report_commit(admin, layout, &wait_args, output).await
        }
        LayoutCommand::Clear => {
            let layout = admin.call(endpoints::CLEAR, [], &()).await?;
            Report::formatted(output, &layout, |layout| staged(&layout.staged))
        }
        LayoutCommand::Cancel(args) => cancel::run(admin, args, output).await,
        LayoutCommand::History => {
            let layout = admin.get(endpoints::LAYOUT).await?;
            Report::formatted(output, &layout.history, |_| history(&layout))
        }
    }
}

/// Builds the output for a committed plan that produced `layout`. With `--wait`, first waits for
/// the rebalance to finish.
pub(super) async fn report_commit(
    admin: &AdminClient,
    layout: LayoutInfo,
    wait_args: &WaitArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    if !wait_args.wait {
        return Report::formatted(output, &layout, |_| {
            "The plan is committed. The cluster keeps serving clients while it rebalances.\n\
             Next: quorate transfers --watch\n"
                .to_owned()
        });
    }
    wait_args.wait_for_rebalance(admin).await?;
    let now = admin.get(endpoints::LAYOUT).await?;
    let status = admin.get(endpoints::STATUS).await?;
    let (text, exit) =
        describe_outcome(&layout, &now, status.data_at_risk().map(|it| it.summary.as_str()));
    Ok(Report::formatted(output, &now, |_| text)?.exit(exit))
}

/// Describes the outcome of a plan by comparing the layout at commit time (`at_commit`) with the
/// current layout.
fn describe_outcome(
    at_commit: &LayoutInfo,
    now: &LayoutInfo,
    risk: Option<&str>,
) -> (String, Exit) {
    // A placement starts only while no other plan runs, so the operator's plan has finished.
    let is_placing = now.history.last().is_some_and(|it| is_placement(&it.what));
    if now.is_moving && !is_placing {
        let text = format!(
            "The rebalance is still running. Partitions remaining: {}\n\
             Next: quorate transfers\n",
            now.partitions_left
        );
        return (text, Exit::Warn);
    }
    let mut exit = Exit::Ok;
    let names: Vec<&str> = now.members.iter().map(|member| member.name.as_str()).collect();
    let mut text = format!(
        "The rebalance is complete. Members of layout version {}: {}\n",
        now.version,
        names.join(", ")
    );
    for leaving_member in at_commit.members.iter().filter(|member| member.leaves) {
        let is_member = now.members.iter().any(|member| member.node_id == leaving_member.node_id);
        text.push_str(&match is_member {
            false => {
                exit = if risk.is_some() { Exit::Warn } else { exit };
                removed_line(&leaving_member.name, risk)
            }
            true => {
                exit = Exit::Warn;
                format!(
                    "{} is still a member because the plan was changed during the rebalance\n",
                    leaving_member.name
                )
            }
        });
    }
    (text, exit)
}

/// Renders the members and the staged changes.
fn render(layout: &LayoutInfo) -> String {
    let state = match layout.is_moving {
        true => {
            let left = counted(layout.partitions_left.into(), "partition");
            let plan = layout.history.last().map(|it| format!("{}: ", it.what.join(", ")));
            format!("{}{left} left to move (see quorate transfers)", plan.unwrap_or_default())
        }
        false => "no rebalance in progress".to_owned(),
    };
    let mut text = format!(
        "Layout version {} · {} partitions · {state}\n\n",
        layout.version, layout.partitions
    );
    let mut table = Table::new(&["Name", "Zone", ">Capacity", ">Partitions", "Voter", "", "ID"]);
    for member in &layout.members {
        table.row([
            member.name.clone(),
            member.zone.to_string(),
            member.capacity.to_string(),
            member.partitions.to_string(),
            if member.decides { "yes" } else { "-" }.to_owned(),
            if member.leaves { "leaving" } else { "" }.to_owned(),
            member.node_id.short(),
        ]);
    }
    text.push_str(&table.render());
    if !layout.staged.is_empty() {
        text.push_str(&format!("\n{}Next: quorate layout plan\n", staged(&layout.staged)));
    }
    text
}

fn staged(staged: &[StagedInfo]) -> String {
    match staged.is_empty() {
        true => "No changes are staged.\n".to_owned(),
        false => format!("Staged changes (not committed):\n{}", render_changes(staged)),
    }
}

fn render_changes(staged: &[StagedInfo]) -> String {
    staged.iter().map(|staged| format!("  {}\n", staged.what)).collect()
}

/// Returns the warning that advises doubling the ring. Nodes send their warnings only
/// as text, so the warning is recognized by the command with which it ends.
fn doubling_advice(warnings: &[String]) -> Option<&String> {
    warnings.iter().find(|warning| warning.ends_with(DOUBLING_COMMAND))
}

/// Renders a plan: the effect on each node, the data to move, and any warnings and dangers.
pub(super) fn render_plan(PlanPreview { report: plan, outlook }: &PlanPreview) -> String {
    if plan.staged.is_empty() {
        let advice = doubling_advice(&plan.warnings).map(|advice| format!("Warning: {advice}\n"));
        return staged(&plan.staged) + &advice.unwrap_or_default();
    }
    let mut text = format!("Plan:\n{}", render_changes(&plan.staged));
    let columns = ["Name", "Zone", ">Capacity", ">Partitions", ">After", "", "ID"];
    let mut table = Table::new(&columns);
    for node in &plan.members {
        table.row(row(node));
    }
    text.push_str(&format!("\n{}\n", table.render()));
    text.extend(outlook.as_ref().map(super::plan_outlook::render));
    let bytes = plan.bytes.map(|bytes| format!(", about {bytes}")).unwrap_or_default();
    text.push_str(&match plan.moved {
        0 => "No data will move\n".to_owned(),
        moved => format!(
            "{} will move{bytes} (theoretical minimum: {})\n",
            counted(moved.into(), "partition replica"),
            plan.minimum
        ),
    });
    if let Some(seconds) = plan.least_seconds.filter(|seconds| *seconds > 0) {
        text.push_str(&format!(
            "This will take at least {} while the cluster serves clients (see repair.fetch_rate)\n",
            format_seconds(seconds)
        ));
    }
    let warnings = plan.warnings.iter().map(|warning| format!("Warning: {warning}\n"));
    text.extend(warnings);
    text.extend(plan.dangers.iter().map(|danger| format!("DANGER: {danger}\n")));
    text
}

fn row(node: &MemberPlan) -> [String; 7] {
    let format_count = |partitions: u32, is_member| match is_member {
        true => partitions.to_string(),
        false => "-".to_owned(),
    };
    let change = match (node.joins, node.leaves) {
        (true, _) => "joining",
        (_, true) => "leaving",
        _ => "",
    };
    [
        node.name.clone(),
        node.zone.to_string(),
        node.capacity.to_string(),
        format_count(node.before, !node.joins),
        format_count(node.after, !node.leaves),
        change.to_owned(),
        node.node_id.short(),
    ]
}

fn next_command(plan: &PlanReport) -> &'static str {
    match (plan.staged.is_empty(), plan.dangers.is_empty()) {
        (true, _) => "Next: quorate layout stage add NODE\n",
        (_, true) => "Next: quorate layout commit\n",
        (_, false) => {
            "Next: discard the changes with 'quorate layout clear', or accept the dangers with \
             'quorate layout commit --force'\n"
        }
    }
}

/// Renders the most recently committed plans, newest first.
fn history(layout: &LayoutInfo) -> String {
    if layout.history.is_empty() {
        return "The membership has not changed since the cluster was initialized.\n".to_owned();
    }
    let mut table = Table::new(&["Committed", ">Layout", "Changes"]);
    for commit in layout.history.iter().rev() {
        let version = format!("v{}", commit.version);
        table.row([format_time(commit.at_unix_ms), version, commit.what.join(", ")]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::{describe_outcome, history, next_command, render, render_plan};
    use crate::report::Exit;
    use quorate_base::types::{ByteCount, NodeId, Zone};
    use quorate_topology::{
        CommitInfo, LayoutInfo, MemberInfo, MemberPlan, PlanPreview, PlanReport, StagedInfo,
    };

    fn member(number: u8) -> MemberInfo {
        MemberInfo {
            name: format!("n{number}"),
            node_id: NodeId::from_bytes([number; 16]),
            zone: Zone::new("a"),
            capacity: ByteCount::gib(10),
            partitions: 256,
            decides: number < 3,
            leaves: false,
        }
    }

    fn layout(members: Vec<MemberInfo>) -> LayoutInfo {
        LayoutInfo {
            version: 4,
            partitions: 256,
            members,
            is_moving: false,
            partitions_left: 0,
            staged: Vec::new(),
            history: Vec::new(),
        }
    }

    #[test]
    fn doubling_advice_is_recognized_by_its_command() {
        let warnings =
            ["n2 is down", "to double them, run: quorate layout stage double-partitions"]
                .map(String::from);

        assert_eq!(super::doubling_advice(&warnings), Some(&warnings[1]));
        assert_eq!(super::doubling_advice(&warnings[..1]), None);
    }

    #[test]
    fn node_is_safe_to_power_off_only_after_removal_completes() {
        let at_commit = layout(vec![member(1), MemberInfo { leaves: true, ..member(2) }]);
        let gone = layout(vec![member(1)]);
        let moving = LayoutInfo { is_moving: true, ..gone.clone() };

        let (text, exit) = describe_outcome(&at_commit, &gone, Some("3 objects are lost"));
        assert!(
            text.contains("keep its disks: 3 objects") && !text.contains("power off"),
            "{text}"
        );
        assert_eq!(exit, Exit::Warn);
        let (text, exit) = describe_outcome(&at_commit, &gone, None);
        assert!(text.ends_with("n2 is no longer a member: safe to power off\n"), "{text}");
        assert_eq!(exit, Exit::Ok);
        for now in [&moving, &at_commit] {
            let (text, exit) = describe_outcome(&at_commit, now, None);
            assert!(!text.contains("power off"), "{text}");
            assert_eq!(exit, Exit::Warn);
        }
    }

    #[test]
    fn plan_shows_partition_counts_warnings_and_dangers() {
        let node = |number: u8, joins, leaves| MemberPlan {
            name: format!("n{number}"),
            node_id: NodeId::from_bytes([number; 16]),
            zone: Zone::new("a"),
            capacity: ByteCount::gib(10),
            before: 256,
            after: 192,
            joins,
            leaves,
        };
        let plan = PlanReport {
            staged: vec![StagedInfo { what: "add n4 (zone a, 10 GiB)".to_owned() }],
            members: vec![node(1, false, false), node(2, false, true), node(4, true, false)],
            moved: 192,
            minimum: 190,
            bytes: Some(ByteCount::gib(3)),
            least_seconds: Some(12),
            warnings: vec!["n3 is down".to_owned()],
            dangers: vec!["two zones are left".to_owned()],
        };

        let output = render_plan(&PlanPreview { report: plan.clone(), outlook: None });

        let cells = |name: &str| {
            let line = output.lines().find(|line| line.starts_with(name)).unwrap_or_default();
            line.split_whitespace().skip(4).take(3).collect::<Vec<_>>().join(" ")
        };
        assert!(cells("n1").starts_with("256 192"), "{output}");
        assert_eq!((cells("n2"), cells("n4")), ("256 - leaving".into(), "- 192 joining".into()));
        assert!(
            output.contains(
                "192 partition replicas will move, about 3 GiB (theoretical minimum: 190)"
            ),
            "{output}"
        );
        assert!(
            output.contains(&format!("This will take at least {}", super::format_seconds(12))),
            "{output}"
        );
        assert!(output.contains("Warning: n3 is down\nDANGER: two zones"), "{output}");
        assert!(next_command(&plan).contains("--force"));
        let report = PlanReport { staged: Vec::new(), ..plan };
        let empty = PlanPreview { report, outlook: None };
        assert_eq!(render_plan(&empty), "No changes are staged.\n");
    }

    #[test]
    fn layout_shows_staged_changes_and_history() {
        let staged = vec![StagedInfo { what: "remove n2".to_owned() }];
        let commit = |version, what: &str| CommitInfo {
            version,
            at_unix_ms: 1_795_255_500_000,
            what: vec![what.to_owned()],
        };
        let commits = vec![commit(2, "add n3"), commit(9, "cancel")];
        let layout = LayoutInfo { staged, history: commits, ..layout(vec![member(1)]) };

        assert!(
            render(&layout).contains("(not committed):\n  remove n2\nNext: quorate layout plan")
        );
        let plans = history(&layout);
        let last = plans.lines().nth(1).unwrap_or_default();
        assert!(
            last.starts_with("2026-11-21 10:05:00Z") && last.ends_with("v9  cancel"),
            "{plans}"
        );
    }
}
