//! The `quorate node list` and `quorate node maintenance` commands, which show and suspend
//! self-healing.

use std::time::Duration;

use clap::Args;

use quorate_admin::admin_api::{MaintenanceRequest, endpoints};
use quorate_base::types::{format_seconds, parse_duration};
use quorate_cluster::membership::Liveness;
use quorate_macros::boxed;
use quorate_topology::{HealingMember, HealingReport};

use super::OutputFormat;
use super::client::AdminClient;
use super::node::parse_member_name;
use super::report::Report;
use super::table::{Table, or_dash};

#[derive(Args, Debug)]
pub(super) struct MaintenanceArgs {
    /// Name or ID of the member or server
    #[arg(value_parser = parse_member_name, required_unless_present = "zone")]
    node: Option<String>,
    /// Apply the change to all members of this zone
    #[arg(long, conflicts_with = "node")]
    zone: Option<String>,
    /// Length of the maintenance period from now, such as 2h (at most 30d)
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    #[arg(required_unless_present = "end")]
    period: Option<Duration>,
    /// End the maintenance period now
    #[arg(long, conflicts_with = "period")]
    end: bool,
}

/// Runs `quorate node list`.
pub(super) async fn list(admin: &AdminClient, output: OutputFormat) -> anyhow::Result<Report> {
    let report = admin.get(endpoints::LIST_NODES).await?;
    Report::formatted(output, &report, render)
}

/// Runs `quorate node maintenance`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    MaintenanceArgs { node, zone, period, end }: MaintenanceArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let period = period.filter(|_| !end).unwrap_or_default();
    let seconds = period.as_secs().saturating_add(u64::from(period.subsec_nanos() > 0));
    let (endpoint, kind, flag) = match zone {
        Some(_) => (endpoints::SET_ZONE_MAINTENANCE, "Zone ", "--zone "),
        None => (endpoints::SET_MAINTENANCE, "", ""),
    };
    let name = zone.or(node).unwrap_or_default();
    let report = admin.call(endpoint, [&name], &MaintenanceRequest { seconds }).await?;
    let text = match seconds {
        0 => format!("{kind}{name} is not in maintenance. Self-healing applies to it.\n"),
        _ => format!(
            "{kind}{name} is in maintenance for {}. Until then it is neither marked out nor taken back \
             in.\nTo end the period early, run: quorate node maintenance {flag}{name} --end\n",
            format_seconds(seconds)
        ),
    };
    Report::formatted(output, &report, |_| text)
}

/// Returns the suffix of a member's state in tables, such as `, out`.
pub(super) fn state_suffix(member: &HealingMember) -> String {
    let out = member.out_since_unix_ms.map_or("", |_| ", out");
    let maintenance = member.maintenance_seconds.map_or("", |_| ", maintenance");
    format!("{out}{maintenance}")
}

fn render(report: &HealingReport) -> String {
    let mut table =
        Table::new(&["State", "Name", "Zone", ">Capacity", ">Down for", ">Maintenance", "ID"]);
    let mut notes = String::new();
    for member in &report.members {
        let liveness = if member.liveness == Liveness::Up { "up" } else { "DOWN" };
        table.row([
            format!("{liveness}{}", state_suffix(member)),
            member.name.clone(),
            member.zone.to_string(),
            member.capacity.to_string(),
            or_dash(member.down_seconds.map(format_seconds)),
            or_dash(member.maintenance_seconds.map(format_seconds)),
            member.node_id.short(),
        ]);
        if let Some(explanation) = &member.explanation {
            notes.push_str(&format!("{}: {explanation}\n", member.name));
        }
    }
    let delay = |seconds| match seconds {
        0 => "never".to_owned(),
        _ => format!("after {}", format_seconds(seconds)),
    };
    format!(
        "{}\n{notes}Self-healing: marks a member out {} · takes it back in {}\n",
        table.render(),
        delay(report.out_after_seconds),
        delay(report.in_after_seconds)
    )
}
