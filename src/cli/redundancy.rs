//! The part of `quorate bucket info` that shows the failures that a bucket survives.

use quorate_admin::admin_api::{
    BucketRedundancy, BucketSurvival, PartSurvival, Survival, Tolerance,
};
use quorate_base::types::counted;

use super::storage::failures;
use super::table::Table;

fn describe(tolerance: Option<Tolerance>) -> String {
    let Some(Tolerance { nodes, zones }) = tolerance else { return "exceeded".to_owned() };
    format!("{} or {}", counted(nodes.into(), "node"), counted(zones.into(), "zone"))
}

fn row(name: &str, survives: Survival) -> [String; 4] {
    let Survival { available, durable, recent_writes } = survives;
    [name.to_owned(), describe(available), describe(durable), describe(recent_writes)]
}

fn server_row(part: &PartSurvival) -> [String; 4] {
    let [available, durable, recent_writes] = [part.available, part.durable, part.recent_writes]
        .map(|it| it.map_or_else(|| "exceeded".to_owned(), failures));
    [part.name.clone(), available, durable, recent_writes]
}

/// Returns the noun for the holder of one replica.
pub(super) fn replica_unit(servers: &BucketSurvival) -> &'static str {
    if servers.parts.is_empty() { "node" } else { "disk" }
}

/// Renders the redundancy of a bucket whose replication factor is `n`.
pub(super) fn render(redundancy: &BucketRedundancy, servers: &BucketSurvival) -> String {
    let BucketRedundancy {
        ranges, metadata_replicas: now, metadata_replicas_wanted: wanted, ..
    } = redundancy;
    let state = match &redundancy.narrow_because {
        Some(reason) => format!(" instead of {wanted}, because {reason}"),
        None if now < wanted => format!(", widening to {wanted}"),
        None => String::new(),
    };
    let down = match redundancy.nodes_down {
        0 => String::new(),
        down => format!(", in addition to {} down", counted(down.into(), replica_unit(servers))),
    };
    let mut table =
        Table::new(&["Data", "Stays available", "Loses nothing", "Loses no recent write"]);
    if servers.parts.is_empty() {
        table.row(row("whole bucket", redundancy.survives));
        redundancy.parts.iter().for_each(|part| table.row(row(&part.name, part.survives)));
    }
    servers.parts.iter().for_each(|part| table.row(server_row(part)));
    format!(
        "\nRanges: {ranges} · metadata replicas: {now}{state}\n\
         Failures that the bucket survives now{down}:\n{}Limited by: {}\n\
         Small bodies that are not packed yet are replicated bodies in every storage class.\n",
        table.render(),
        redundancy.limited_by.join(", ")
    )
}
