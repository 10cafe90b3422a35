//! The `quorate ring` and `quorate locate` commands, which show how partitions and keys are placed
//! on nodes.

use clap::Args;

use quorate_admin::admin_api::{
    LocateQuery, Location, ReplicaContent, RingReport, Role, endpoints,
};
use quorate_cluster::membership::Liveness;
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::Report;
use super::table::{Table, or_dash, percent};

#[derive(Args, Debug)]
pub(super) struct LocateArgs {
    /// Bucket name
    bucket: String,
    /// Key to locate
    key: String,
}

/// Runs `quorate ring`.
#[boxed]
pub(super) async fn run(admin: &AdminClient, output: OutputFormat) -> anyhow::Result<Report> {
    let ring = admin.get(endpoints::RING).await?;
    Report::formatted(output, &ring, render_ring)
}

/// Runs `quorate locate`.
#[boxed]
pub(super) async fn locate(
    admin: &AdminClient,
    args: LocateArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let location = admin
        .call(endpoints::LOCATE, [], &LocateQuery { bucket: args.bucket, key: args.key })
        .await?;
    Report::formatted(output, &location, render_location)
}

/// Renders the ring as a table with a bar for each node's share.
pub(super) fn render_ring(ring: &RingReport) -> String {
    let mut text = format!(
        "Layout version {} · {} partitions · {} · balance {:.3} (1 is perfect) · {}/{} \
         partitions with maximum zone spread\n\
         \n",
        ring.layout_version,
        ring.partitions,
        super::table::replica_count(ring.n),
        ring.balance,
        ring.zone_spread,
        ring.partitions
    );
    let mut table = Table::new(&[
        "Name",
        "Zone",
        ">Capacity",
        ">Partitions",
        ">Share",
        ">Ideal",
        ">Peers",
        "",
        "ID",
    ]);
    for node in &ring.nodes {
        table.row([
            node.name.clone(),
            node.zone.to_string(),
            node.capacity.to_string(),
            node.partitions.to_string(),
            percent(node.owns),
            percent(node.fair),
            node.scatter_width.to_string(),
            bar(node.owns),
            node.node_id.short(),
        ]);
    }
    text.push_str(&table.render());
    text
}

fn bar(share: f64) -> String {
    const WIDTH: usize = 24;
    let filled = (share.clamp(0.0, 1.0) * WIDTH as f64).round() as usize;
    format!("{}{}", "█".repeat(filled), "·".repeat(WIDTH - filled))
}

/// Renders a key's replicas in preference list order.
pub(super) fn render_location(location: &Location) -> String {
    let mut text = format!(
        "{}/{}\nToken {} · partition {} · layout version {}\n\n",
        location.bucket, location.key, location.token, location.partition, location.layout_version
    );
    let mut table = Table::new(&["Role", "Name", "Zone", "State", "Content", "Timestamp", "ID"]);
    for replica in &location.replicas {
        table.row([
            match replica.role {
                Role::Owner => "replica",
                Role::Fallback => "fallback",
            }
            .to_owned(),
            replica.name.clone(),
            replica.zone.to_string(),
            match replica.liveness {
                Liveness::Up => "up",
                Liveness::Down => "DOWN",
            }
            .to_owned(),
            content_label(replica.holding).to_owned(),
            or_dash(replica.stamp.clone()),
            replica.node_id.short(),
        ]);
    }
    text.push_str(&table.render());
    if let Some(line) = describe_agreement(location) {
        text.push_str(&format!("\n{line}\n"));
    }
    text
}

fn content_label(content: ReplicaContent) -> &'static str {
    match content {
        ReplicaContent::Object => "object",
        ReplicaContent::Deleted => "tombstone",
        ReplicaContent::Nothing => "none",
        ReplicaContent::Unknown => "unknown",
    }
}

/// Returns a line that states whether the responding replicas have the same version, or `None` if
/// no replica responded.
fn describe_agreement(location: &Location) -> Option<String> {
    let versions: Vec<_> = location
        .replicas
        .iter()
        .filter(|replica| replica.role == Role::Owner && replica.holding != ReplicaContent::Unknown)
        .map(|replica| (replica.holding, &replica.stamp))
        .collect();
    let first = versions.first()?;
    Some(match versions.iter().all(|version| version == first) {
        true => format!("All responding replicas agree ({} responded).", versions.len()),
        false => {
            "The replicas differ. A read that reaches a stale replica will repair it.".to_owned()
        }
    })
}
