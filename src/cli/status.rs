//! The `quorate status` command, which shows cluster health, the nodes and the suggested next step.

use quorate_admin::admin_api::{
    ClusterStatus, DiskState, HealthLevel, MemberState, NodeStatus, RebuildProgress, StorageReport,
    endpoints,
};
use quorate_base::types::format_seconds;
use quorate_cluster::membership::Liveness;
use quorate_macros::boxed;
use quorate_topology::HealingMember;

use super::OutputFormat;
use super::client::AdminClient;
use super::maintenance::state_suffix;
use super::report::{Exit, Report};
use super::storage::{WithStorage, all_disks, render_notices, render_servers, render_summary};
use super::table::{Table, or_dash, percent};
use super::transfers::progress_line;

/// Runs `quorate status`.
#[boxed]
pub(super) async fn run(admin: &AdminClient, output: OutputFormat) -> anyhow::Result<Report> {
    let status = admin.get(endpoints::STATUS).await?;
    let exit = match status.health.level {
        HealthLevel::Ok => Exit::Ok,
        HealthLevel::Warn => Exit::Warn,
        HealthLevel::Critical => Exit::Critical,
    };
    // The request fails before the cluster is initialized.
    let healing = match output {
        OutputFormat::Table => admin.get(endpoints::LIST_NODES).await.ok(),
        _ => None,
    };
    let healing = healing.map(|report| report.members).unwrap_or_default();
    let status = WithStorage::fetch(admin, status).await?;
    Ok(Report::formatted(output, &status, |it| render(&it.response, &it.storage, &healing))?
        .exit(exit))
}

pub(super) fn render(
    status: &ClusterStatus,
    storage: &StorageReport,
    healing: &[HealingMember],
) -> String {
    let mut text = format!("{}  {}\n", status.health.level.name(), status.health.summary);
    text.push_str(&super::findings::render(&status.health.findings));
    text.push_str(&cluster_line(status));
    text.push_str(&render_summary(storage));
    if let Some(plan) = &status.plan {
        let (changes, progress) = (plan.what.join(", "), progress_line(plan));
        text.push_str(&format!(
            "Layout change: {changes}\n{progress} · details: quorate transfers\n"
        ));
    }
    text.push_str(&render_servers(storage, &status.nodes, healing));
    let disks = all_disks(storage);
    let is_ordinary = |node: &&NodeStatus| disks.iter().all(|(_, disk)| disk.node != node.name);
    let ordinary: Vec<&NodeStatus> = status.nodes.iter().filter(is_ordinary).collect();
    if !ordinary.is_empty() {
        text.push('\n');
        text.push_str(&nodes(&ordinary, healing));
    }
    text.push_str(&render_notices(storage));
    let is_new = |next: &&String| status.health.findings.iter().all(|it| it.next != **next);
    if let Some(next) = status.next.as_ref().filter(is_new) {
        text.push_str(&format!("\nNext: {next}\n"));
    }
    text
}

fn cluster_line(status: &ClusterStatus) -> String {
    match status.cluster_id {
        Some(id) => format!(
            "Cluster {} · layout version {} · {} partitions · default consistency level {}\n",
            id.short(),
            status.layout_version,
            status.partitions,
            status.default_level
        ),
        None => "This node is not part of a cluster yet\n".to_owned(),
    }
}

fn nodes(nodes: &[&NodeStatus], healing: &[HealingMember]) -> String {
    let mut table = Table::new(&[
        "State",
        "Name",
        "Zone",
        "Address",
        ">Capacity",
        ">Used",
        ">Free",
        ">Share",
        ">Layout",
        "Version",
        ">Uptime",
        ">Clock offset",
        "ID",
    ]);
    for node in nodes {
        let mut cells = row(node);
        if let Some(member) = healing.iter().find(|member| member.node_id == node.node_id) {
            cells[0] = state(node, Some(member)) + &state_suffix(member);
        }
        table.row(cells);
    }
    table.render()
}

fn state(node: &NodeStatus, healing: Option<&HealingMember>) -> String {
    // A member that is out is not a gateway, although it has no capacity for now.
    let is_out = healing.is_some_and(|member| member.out_since_unix_ms.is_some());
    let is_gateway = node.capacity.0 == 0 && !is_out;
    match (node.liveness, node.disk, node.rebuilding, is_gateway) {
        (Liveness::Up, ..) if node.member == MemberState::Waiting => "waiting to join".to_owned(),
        (Liveness::Up, ..) if node.member == MemberState::Removed => "removed".to_owned(),
        (Liveness::Down, ..) => "DOWN".to_owned(),
        (Liveness::Up, DiskState::Stopped, ..) => "DISK STOPPED".to_owned(),
        (Liveness::Up, DiskState::Full, ..) => "DISK FULL".to_owned(),
        (Liveness::Up, _, Some(RebuildProgress { done, total }), _) => {
            format!("rebuilding {done}/{total}")
        }
        (Liveness::Up, _, None, _) if node.member == MemberState::Leaving => {
            "up, leaving".to_owned()
        }
        (Liveness::Up, _, None, true) => "up (gateway)".to_owned(),
        (Liveness::Up, _, None, false) => "up".to_owned(),
    }
}

pub(super) fn row(node: &NodeStatus) -> [String; 13] {
    [
        state(node, None),
        node.name.clone(),
        node.zone.to_string(),
        node.address.clone(),
        node.capacity.to_string(),
        or_dash(node.used),
        or_dash(node.free),
        or_dash(node.owns.map(percent)),
        format!("v{}", node.layout_version),
        node.software_version.clone(),
        or_dash(node.uptime_seconds.map(format_seconds)),
        or_dash(node.clock_offset_ms.map(|offset| format!("{offset:+} ms"))),
        node.node_id.short(),
    ]
}
