//! `quorate layout`: the members, and plans to change them.

use std::io::Write;

use clap::{Args, Subcommand};

use crate::admin::{ClusterStatus, CommitRequest};
use crate::topology::{LayoutInfo, MemberPlan, PlanReport, StageRequest, StagedInfo, Wish};
use crate::types::{ByteCount, Zone};

use super::Output;
use super::cancel::{self, CancelArgs};
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::table::{Table, age, moment};
use super::transfers::{Waiting, removed_line};

#[derive(Subcommand, Debug)]
pub(super) enum LayoutCommand {
    /// Show the members, who of them decides, and what is staged
    Show,
    /// Stage a change; nothing moves before `quorate layout commit`
    #[command(subcommand)]
    Stage(StageCommand),
    /// Show who will hold how much once all that is staged is carried out, and what moves
    Plan,
    /// Carry out all that is staged
    Commit(CommitArgs),
    /// Forget what is staged
    Clear,
    /// Go back to the members that there were before the plan that is being carried out
    Cancel(CancelArgs),
    /// Show the plans that were committed last
    History,
}

#[derive(Subcommand, Debug)]
pub(super) enum StageCommand {
    /// Let nodes join that wait to be added
    Add(Nodes),
    /// Let members leave
    Remove(Nodes),
    /// Let a node take the place of a member
    Replace(Pair),
    /// Change the capacity or the zone of a member
    Set {
        /// Its name or id
        node: String,
        /// What it is to hold, in proportion to the others; 0 makes it a gateway
        #[arg(long, required_unless_present = "zone")]
        capacity: Option<ByteCount>,
        /// Its zone: copies of a key lie in as many zones as there can be
        #[arg(long)]
        zone: Option<String>,
    },
}

#[derive(Args, Debug)]
pub(super) struct Nodes {
    /// Their names or ids
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
}

#[derive(Args, Debug)]
pub(super) struct Pair {
    /// The name or id of the member that leaves; it may be down
    #[arg(value_name = "MEMBER")]
    node: String,
    /// The name or id of the node that takes its place
    #[arg(value_name = "NODE")]
    by: String,
}

#[derive(Args, Debug)]
pub(super) struct CommitArgs {
    /// Also if it endangers something, as `quorate layout plan` shows
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    waiting: Waiting,
}

impl Nodes {
    pub(super) fn added(self) -> Vec<Wish> {
        self.nodes.into_iter().map(|node| Wish::Add { node }).collect()
    }

    pub(super) fn removed(self) -> Vec<Wish> {
        self.nodes.into_iter().map(|node| Wish::Remove { node }).collect()
    }
}

impl Pair {
    pub(super) fn replaced(self) -> Vec<Wish> {
        vec![Wish::Replace { node: self.node, by: self.by }]
    }
}

impl StageCommand {
    fn wishes(self) -> Vec<Wish> {
        match self {
            Self::Add(nodes) => nodes.added(),
            Self::Remove(nodes) => nodes.removed(),
            Self::Replace(pair) => pair.replaced(),
            Self::Set { node, capacity, zone } => {
                vec![Wish::Set { node, capacity, zone: zone.map(Zone::new) }]
            }
        }
    }
}

/// Runs `quorate layout`.
pub(super) async fn run(
    admin: &AdminClient,
    command: LayoutCommand,
    output: Output,
) -> anyhow::Result<Report> {
    let nothing = serde_json::json!({});
    match command {
        LayoutCommand::Show => {
            let layout: LayoutInfo = admin.get("/v1/layout").await?;
            Report::of(output, &layout, render)
        }
        LayoutCommand::Stage(command) => {
            let request = StageRequest { wishes: command.wishes() };
            let layout: LayoutInfo = admin.post("/v1/layout/stage", &request).await?;
            Report::of(output, &layout, |layout| {
                format!("{}Next: quorate layout plan\n", staged(&layout.staged))
            })
        }
        LayoutCommand::Plan => {
            let plan: PlanReport = admin.get("/v1/layout/plan").await?;
            Report::of(output, &plan, |plan| render_plan(plan) + next_of(plan))
        }
        LayoutCommand::Commit(CommitArgs { force, waiting }) => {
            if force {
                // A forced commit may lose data, so the operator sees the plan even without `layout plan`.
                let plan: PlanReport = admin.get("/v1/layout/plan").await?;
                drop(write!(std::io::stderr(), "{}", render_plan(&plan)));
            }
            let request = CommitRequest { force };
            let layout = admin.post("/v1/layout/commit", &request).await?;
            committed(admin, layout, &waiting, output).await
        }
        LayoutCommand::Clear => {
            let layout: LayoutInfo = admin.post("/v1/layout/clear", &nothing).await?;
            Report::of(output, &layout, |layout| staged(&layout.staged))
        }
        LayoutCommand::Cancel(args) => cancel::run(admin, args, output).await,
        LayoutCommand::History => {
            let layout: LayoutInfo = admin.get("/v1/layout").await?;
            Report::of(output, &layout.history, |_| history(&layout))
        }
    }
}

/// What is said once a plan was committed that made `layout`: at once, or when everything has moved.
pub(super) async fn committed(
    admin: &AdminClient,
    layout: LayoutInfo,
    waiting: &Waiting,
    output: Output,
) -> anyhow::Result<Report> {
    if !waiting.wait {
        return Report::of(output, &layout, |_| {
            "The plan is being carried out, and clients are served meanwhile.\n\
             Next: quorate transfers --watch\n"
                .to_owned()
        });
    }
    waiting.until_over(admin).await?;
    let now: LayoutInfo = admin.get("/v1/layout").await?;
    let status: ClusterStatus = admin.get("/v1/status").await?;
    let (text, exit) = ended(&layout, &now, status.data_at_risk().map(|it| it.summary.as_str()));
    Ok(Report::of(output, &now, |_| text)?.exit(exit))
}

/// What became of the plan that made the layout `then`.
fn ended(then: &LayoutInfo, now: &LayoutInfo, risk: Option<&str>) -> (String, Exit) {
    if now.is_moving {
        let text = format!(
            "Partitions are still on their way: {} of {}\nNext: quorate transfers\n",
            now.partitions_left, now.partitions
        );
        return (text, Exit::Warn);
    }
    let mut exit = Exit::Ok;
    let names: Vec<&str> = now.members.iter().map(|member| member.name.as_str()).collect();
    let mut text =
        format!("Everything has moved. Members of layout v{}: {}\n", now.version, names.join(", "));
    for leaver in then.members.iter().filter(|member| member.leaves) {
        let is_member = now.members.iter().any(|member| member.node_id == leaver.node_id);
        text.push_str(&match is_member {
            false => {
                exit = if risk.is_some() { Exit::Warn } else { exit };
                removed_line(&leaver.name, risk)
            }
            true => {
                exit = Exit::Warn;
                format!("{} is a member still: the plan was changed meanwhile\n", leaver.name)
            }
        });
    }
    (text, exit)
}

/// The members, and what is planned.
fn render(layout: &LayoutInfo) -> String {
    let state = match layout.is_moving {
        true => {
            format!("{} partitions are on their way: quorate transfers", layout.partitions_left)
        }
        false => "nothing moves".to_owned(),
    };
    let mut text =
        format!("Layout v{} · {} partitions · {state}\n\n", layout.version, layout.partitions);
    let mut table = Table::new(&["Name", "Zone", ">Capacity", ">Partitions", "Decides", "", "Id"]);
    for member in &layout.members {
        table.row([
            member.name.clone(),
            member.zone.to_string(),
            member.capacity.to_string(),
            member.partitions.to_string(),
            if member.decides { "yes" } else { "-" }.to_owned(),
            if member.leaves { "leaves" } else { "" }.to_owned(),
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
        true => "Nothing is staged.\n".to_owned(),
        false => format!("Staged, and not committed:\n{}", lines(staged)),
    }
}

fn lines(staged: &[StagedInfo]) -> String {
    staged.iter().map(|staged| format!("  {}\n", staged.what)).collect()
}

/// What would become of each node, what would move, and what speaks against it.
pub(super) fn render_plan(plan: &PlanReport) -> String {
    if plan.staged.is_empty() {
        return staged(&plan.staged);
    }
    let mut text = format!("Plan:\n{}", lines(&plan.staged));
    let columns = ["Name", "Zone", ">Capacity", ">Partitions", ">Then", "", "Id"];
    let mut table = Table::new(&columns);
    for node in &plan.members {
        table.row(row(node));
    }
    text.push_str(&format!("\n{}\n", table.render()));
    let bytes = plan.bytes.map(|bytes| format!(", about {bytes}")).unwrap_or_default();
    text.push_str(&match plan.moved {
        0 => "Nothing moves\n".to_owned(),
        moved => format!(
            "{moved} copies of partitions move{bytes}; {} are the fewest possible\n",
            plan.minimum
        ),
    });
    if let Some(seconds) = plan.least_seconds.filter(|seconds| *seconds > 0) {
        text.push_str(&format!(
            "That takes {} or more while the cluster has clients; see repair.fetch_rate\n",
            age(seconds)
        ));
    }
    let warnings = plan.warnings.iter().map(|warning| format!("Warning: {warning}\n"));
    text.extend(warnings);
    text.extend(plan.dangers.iter().map(|danger| format!("DANGER: {danger}\n")));
    text
}

fn row(node: &MemberPlan) -> [String; 7] {
    let held = |partitions: u32, is_member| match is_member {
        true => partitions.to_string(),
        false => "-".to_owned(),
    };
    let change = match (node.joins, node.leaves) {
        (true, _) => "joins",
        (_, true) => "leaves",
        _ => "",
    };
    [
        node.name.clone(),
        node.zone.to_string(),
        node.capacity.to_string(),
        held(node.before, !node.joins),
        held(node.after, !node.leaves),
        change.to_owned(),
        node.node_id.short(),
    ]
}

fn next_of(plan: &PlanReport) -> &'static str {
    match (plan.staged.is_empty(), plan.dangers.is_empty()) {
        (true, _) => "Next: quorate layout stage add NODE\n",
        (_, true) => "Next: quorate layout commit\n",
        (_, false) => {
            "Next: quorate layout clear; or, if it is meant: quorate layout commit --force\n"
        }
    }
}

/// The last plans, the latest first.
fn history(layout: &LayoutInfo) -> String {
    if layout.history.is_empty() {
        return "The members are those of the first layout.\n".to_owned();
    }
    let mut table = Table::new(&["Committed", ">Layout", "What"]);
    for commit in layout.history.iter().rev() {
        let version = format!("v{}", commit.version);
        table.row([moment(commit.at_unix_ms), version, commit.what.join(", ")]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::{ended, history, next_of, render, render_plan};
    use crate::cli::report::Exit;
    use crate::topology::{CommitInfo, LayoutInfo, MemberInfo, MemberPlan, PlanReport, StagedInfo};
    use crate::types::{ByteCount, NodeId, Zone};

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
    fn a_node_is_safe_to_power_off_once_it_is_no_member_and_nothing_moves() {
        let then = layout(vec![member(1), MemberInfo { leaves: true, ..member(2) }]);
        let gone = layout(vec![member(1)]);
        let moving = LayoutInfo { is_moving: true, ..gone.clone() };

        let (text, exit) = ended(&then, &gone, Some("3 objects are lost"));
        assert!(
            text.contains("keep its disks: 3 objects") && !text.contains("power off"),
            "{text}"
        );
        assert_eq!(exit, Exit::Warn);
        let (text, exit) = ended(&then, &gone, None);
        assert!(text.ends_with("n2 is no member any more: safe to power off\n"), "{text}");
        assert_eq!(exit, Exit::Ok);
        for now in [&moving, &then] {
            let (text, exit) = ended(&then, now, None);
            assert!(!text.contains("power off"), "{text}");
            assert_eq!(exit, Exit::Warn);
        }
    }

    #[test]
    fn a_plan_shows_who_gets_how_much_and_what_speaks_against_it() {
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

        let screen = render_plan(&plan);

        let cells = |name: &str| {
            let line = screen.lines().find(|line| line.starts_with(name)).unwrap_or_default();
            line.split_whitespace().skip(4).take(3).collect::<Vec<_>>().join(" ")
        };
        assert!(cells("n1").starts_with("256 192"), "{screen}");
        assert_eq!((cells("n2"), cells("n4")), ("256 - leaves".into(), "- 192 joins".into()));
        assert!(screen.contains("192 copies of partitions move, about 3 GiB; 190 are"), "{screen}");
        assert!(screen.contains(&format!("That takes {} or more", super::age(12))), "{screen}");
        assert!(screen.contains("Warning: n3 is down\nDANGER: two zones"), "{screen}");
        assert!(next_of(&plan).contains("--force"));
        let empty = PlanReport { staged: Vec::new(), ..plan };
        assert_eq!(render_plan(&empty), "Nothing is staged.\n");
    }

    #[test]
    fn the_layout_shows_what_is_staged_and_what_was_committed() {
        let staged = vec![StagedInfo { what: "remove n2".to_owned() }];
        let commit = |version, what: &str| CommitInfo {
            version,
            at_unix_ms: 1_795_255_500_000,
            what: vec![what.to_owned()],
        };
        let history_of = vec![commit(2, "add n3"), commit(9, "cancel")];
        let layout = LayoutInfo { staged, history: history_of, ..layout(vec![member(1)]) };

        assert!(render(&layout).contains("not committed:\n  remove n2\nNext: quorate layout plan"));
        let plans = history(&layout);
        let last = plans.lines().nth(1).unwrap_or_default();
        assert!(
            last.starts_with("2026-11-21 10:05:00Z") && last.ends_with("v9  cancel"),
            "{plans}"
        );
    }
}
