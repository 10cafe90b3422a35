//! The servers, disks, usable space and redundancy in `quorate status` and `quorate disk`.

use serde::Serialize;

use quorate_admin::admin_api::{CurrentProtection, ServerProtection};
use quorate_admin::admin_api::{
    NodeStatus, StorageDisk, StorageReport, StorageServer, ToleratedFailures, endpoints,
};
use quorate_base::types::{ByteCount, counted, format_seconds};
use quorate_topology::HealingMember;

use super::client::AdminClient;
use super::maintenance::state_suffix;
use super::table::{Table, or_dash};
use super::terminal::escape;

/// The number of disks above which `quorate status` lists only those that need attention.
const DISKS_LISTED_MAX: usize = 16;

/// A response together with the storage report.
#[derive(Serialize)]
pub(super) struct WithStorage<T> {
    #[serde(flatten)]
    pub(super) response: T,
    pub(super) storage: StorageReport,
}

impl<T> WithStorage<T> {
    /// Adds the storage report to `response`.
    pub(super) async fn fetch(admin: &AdminClient, response: T) -> anyhow::Result<Self> {
        Ok(Self { response, storage: admin.get(endpoints::STORAGE).await? })
    }
}

pub(super) fn failures(ToleratedFailures { disks, servers, zones }: ToleratedFailures) -> String {
    let kinds = [(disks, "disk"), (servers, "server"), (zones, "zone")].into_iter();
    let parts: Vec<String> = kinds
        .filter(|(count, _)| *count > 0)
        .map(|(count, noun)| counted(count.into(), noun))
        .collect();
    if parts.is_empty() { "no disk".to_owned() } else { parts.join(" or ") }
}

/// Formats the protection that all stored data has now.
pub(super) fn render_current(now: &CurrentProtection) -> String {
    let mut text = match now.survives {
        None => "Now: some data may be unreadable".to_owned(),
        Some(it) if it.disks == 0 => "Now: some data survives no further failure".to_owned(),
        Some(it) => format!("Now: all data survives the further loss of {}", failures(it)),
    };
    if !now.weakest.is_empty() {
        text += &format!("\nWeakest: {}", escape(&now.weakest.join("; ")));
        if now.unverified_disks > 0 {
            text +=
                &format!(" ({} not verified yet)", counted(now.unverified_disks.into(), "disk"));
        }
    }
    text + "\n"
}

/// Formats the promise of servers, followed by its exceptions.
fn render_protection(protection: &ServerProtection, writes: ToleratedFailures) -> String {
    let count = |count: u64, noun| (count > 0).then(|| counted(count, noun));
    let uncounted = || Some("older objects, which are being counted".to_owned());
    let weaker = [
        protection.weaker_objects.map_or_else(uncounted, |objects| count(objects, "object")),
        count(protection.weaker_buckets, "bucket"),
        protection.is_registry_weaker.then(|| "bucket settings and credentials".to_owned()),
    ];
    let classes = protection.weaker_classes.iter().map(|class| format!("the class {class}"));
    let weaker: Vec<String> = weaker.into_iter().flatten().chain(classes).collect();
    let mut text = format!(
        "When healthy: every acknowledged write stays readable after the loss of {}, and writes \
         continue without {}\n",
        failures(ToleratedFailures { disks: protection.disks, ..writes }),
        failures(writes)
    );
    if !weaker.is_empty() {
        text += &format!("Less protected: {}\n", weaker.join("; "));
    }
    text
}

/// Formats the usable space and the failures survived, if the cluster has servers.
pub(super) fn render_summary(report: &StorageReport) -> String {
    let Some(summary) = &report.summary else {
        return String::new();
    };
    let scheme = match &summary.code {
        Some(code) => format!("erasure code {code}"),
        None => counted(summary.replicas.into(), "replica"),
    };
    let free = summary.free.map(|free| format!(", of which {free} is free")).unwrap_or_default();
    let now = summary.now.as_ref().map(render_current).unwrap_or_default();
    if let Some(protection) = &summary.protection {
        return format!(
            "Usable space: {} with {scheme}{free}\n{}{now}",
            summary.usable,
            render_protection(protection, summary.requests)
        );
    }
    let small = match summary.small_objects == summary.large_objects {
        true => String::new(),
        false => format!(" (unpacked small objects: {})", failures(summary.small_objects)),
    };
    format!(
        "Usable space: {} with {scheme}{free}\nWhen healthy: requests survive the failure of {}, and so \
         does every write that a majority acknowledged\nOnce completely written, the data of large objects survives \
         the loss of {}{small}\n{now}",
        summary.usable,
        failures(summary.requests),
        failures(summary.large_objects)
    )
}

pub(super) fn render_notices(report: &StorageReport) -> String {
    let mut text = String::new();
    for notice in &report.notices {
        text +=
            &format!("\nNotice {}: {}\n  Remedy: {}\n", notice.code, notice.summary, notice.next);
    }
    text
}

fn server_row(server: &StorageServer, nodes: &[NodeStatus]) -> Option<[String; 9]> {
    let disks = || server.disks.iter().filter(|disk| !disk.node.is_empty());
    let first = disks().find(|disk| disk.is_up).or(disks().next())?;
    let node = nodes.iter().find(|node| node.name == first.node)?;
    let sum = |amount: fn(&StorageDisk) -> Option<ByteCount>| {
        or_dash(
            disks().filter_map(amount).map(|it| it.0).reduce(u64::saturating_add).map(ByteCount),
        )
    };
    // The node of a disk that has returned is younger than its server.
    let own_nodes =
        nodes.iter().filter(|it| disks().any(|disk| disk.node == it.name && disk.is_up));
    let uptime = own_nodes.filter_map(|it| it.uptime_seconds).max().or(node.uptime_seconds);
    let is_all = |state: &str| disks().all(|disk| disk.state == state);
    let state = match server.is_up() {
        false => "DOWN",
        true if is_all("waiting") => "waiting to join",
        true if is_all("removed") => "removed",
        true if is_all("leaving") => "up, leaving",
        true => "up",
    };
    Some([
        state.to_owned(),
        server.name.clone(),
        node.zone.to_string(),
        node.address.rsplit_once(':').map_or("?", |(host, _)| host).to_owned(),
        format!("{}/{}", disks().filter(|disk| disk.is_working()).count(), disks().count()),
        sum(|disk| disk.used),
        node.software_version.clone(),
        or_dash(uptime.map(format_seconds)),
        or_dash(node.clock_offset_ms.map(|offset| format!("{offset:+} ms"))),
    ])
}

fn disk_table(disks: &[(&StorageServer, &StorageDisk)], healing: &[HealingMember]) -> String {
    let mut table = Table::new(&["Server", "Disk", "State", ">Used", ">Free", ">Size", "Node"]);
    for (server, disk) in disks {
        let member = healing.iter().find(|member| member.name == disk.node);
        table.row([
            server.name.clone(),
            or_dash(disk.path.as_ref()),
            format!("{}{}", disk.state, member.map(state_suffix).unwrap_or_default()),
            or_dash(disk.used),
            or_dash(disk.free),
            or_dash(disk.total),
            disk.node.clone(),
        ]);
    }
    table.render()
}

pub(super) fn all_disks(report: &StorageReport) -> Vec<(&StorageServer, &StorageDisk)> {
    report.servers.iter().flat_map(|it| it.disks.iter().map(move |disk| (it, disk))).collect()
}

/// Formats the tables of servers and disks for `quorate status`.
pub(super) fn render_servers(
    report: &StorageReport,
    nodes: &[NodeStatus],
    healing: &[HealingMember],
) -> String {
    if report.servers.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&[
        "State",
        "Server",
        "Zone",
        "Address",
        ">Disks up",
        ">Used",
        "Version",
        ">Uptime",
        ">Clock offset",
    ]);
    report.servers.iter().filter_map(|it| server_row(it, nodes)).for_each(|row| table.row(row));
    let (mut text, mut disks) = (format!("\n{}", table.render()), all_disks(report));
    if disks.len() > DISKS_LISTED_MAX {
        disks.retain(|(server, disk)| server.is_up() && disk.state != "ok");
        text += "All disks: quorate disk list\n";
    }
    if !disks.is_empty() {
        text += &format!("\n{}", disk_table(&disks, healing));
    }
    text
}

/// Formats `quorate disk list` for a server.
pub(super) fn render_disks(report: &StorageReport) -> String {
    let disks = all_disks(report);
    let mut text = format!("{}\n{}", disk_table(&disks, &[]), render_summary(report));
    for (_, disk) in disks {
        if let Some(next) = disk.next.as_ref().filter(|next| !text.contains(&format!("{next}\n"))) {
            let problem = disk.reason.as_ref().unwrap_or(&disk.state);
            text += &format!("\n{}: {problem}\nNext: {next}\n", disk.label());
        }
    }
    text + &render_notices(report)
}
