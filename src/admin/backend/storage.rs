//! The cluster as servers and disks, with its usable space and its redundancy.
//!
//! A disk that is down cannot describe itself, so the other disks of its server gossip its path and
//! the state that their supervisor reports.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use prometheus::IntGaugeVec;
use serde::{Deserialize, Serialize};

use crate::admin_api::{
    Finding, MemberState, NodeStatus, ServerDiskState, StorageDisk, StorageReport, StorageServer,
    StorageSummary,
};
use quorate_base::env::metrics::gauge;
use quorate_base::env::metrics::gauges;
use quorate_base::env::{NextStep, PerNode, Step, Worker, blocking, log};
use quorate_base::ring::{FailuresSurvived, Layout};
use quorate_base::types::{ByteCount, SortSmall, SortedMap, SortedSet};
use quorate_cluster::membership::{DiskSize, Liveness, PeerState, facts};
use quorate_registry::settings::StorageClass;
use quorate_sync::backup::backup_status;
use quorate_topology::Topology;

use super::health::codes::HealthCode;
use super::health::node_checks::abbreviated_list;
use super::health::servers::set_next_steps;
use crate::backend::{DEFAULT_REPLICATION_FACTOR, LocalNode};

/// The gossip key for the [`OfflineDisk`]s of the node's server, as JSON.
const OFFLINE_DISKS: &str = "offline_disks";
const REASON_CHARACTERS_MAX: usize = 300;
const FIRST_EXPORT_DELAY: Duration = Duration::from_secs(2);
const EXPORT_INTERVAL: Duration = Duration::from_secs(30);
const ACCEPT_ADVICE: &str = "to accept the risk, set node.accept_no_redundancy = true";

static DISKS_SURVIVED: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    let help = "Number of further disks without which all stored data stays readable now.";
    gauge("quorate_disk_losses_survived", help)
});
static SERVERS_SURVIVED: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    let help = "Number of further servers without which all stored data stays readable now.";
    gauge("quorate_server_losses_survived", help)
});
static WEAKER_BUCKETS: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    let help = "Number of buckets on servers that survive fewer disks than the erasure code.";
    gauge("quorate_disk_underprotected_buckets", help)
});
static TOLERATED: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_layout_failures_tolerated",
        "Number of failures after which a default bucket still serves requests, counted from a \
         cluster whose members are all up. The domain label is disk, server or zone.",
        &["domain"],
    )
});
static USABLE: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_layout_usable_bytes",
        "Total size of the objects that fit into the cluster, in bytes. The class label is STANDARD.",
        &["class"],
    )
});
static NOTICES: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_disk_notices",
        "Number of notices about disks that provide no redundancy. The code label is NO_REDUNDANCY \
         or DISKS_SHARE_DEVICE.",
        &["code"],
    )
});

/// The operator's choice in `node.accept_no_redundancy`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RedundancyRisk {
    /// Disks that provide no redundancy cause notices.
    Reported,
    /// Such disks cause no notices.
    Accepted,
}

/// A disk that its supervisor does not report as running.
#[derive(Serialize, Deserialize)]
struct OfflineDisk {
    node: String,
    path: String,
    state: String,
    reason: String,
}

/// Returns N for the name `SERVER-dN`, which a supervisor gives to its nodes. Other nodes may name a
/// server too, but the commands for the disks of a server do not apply to them.
fn disk_number(name: &str, server: &str) -> Option<u32> {
    name.strip_prefix(server)?.strip_prefix("-d")?.parse().ok()
}

fn disk_of(node: &NodeStatus, peer: Option<&PeerState>) -> StorageDisk {
    let is_up = node.liveness == Liveness::Up;
    let state = match node.member {
        _ if !is_up => "down",
        MemberState::Waiting => "waiting",
        MemberState::Removed => "removed",
        _ if !node.disk.takes_writes() => node.disk.name(),
        _ if node.rebuilding.is_some() => "rebuilding",
        MemberState::Leaving => "leaving",
        MemberState::Member => node.disk.name(),
    };
    StorageDisk {
        path: peer.and_then(|peer| peer.facts.get(facts::DATA_DIR)).cloned(),
        node: node.name.clone(),
        is_up,
        is_member: node.member.is_member(),
        state: state.to_owned(),
        reason: None,
        next: None,
        total: peer.filter(|_| is_up).and_then(DiskSize::of).map(|size| ByteCount(size.bytes)),
        used: node.used.filter(|_| is_up),
        free: node.free.filter(|_| is_up),
    }
}

fn server_of(name: &str, mut disks: Vec<StorageDisk>, offline: Vec<OfflineDisk>) -> StorageServer {
    for OfflineDisk { node, path, state, reason } in offline {
        // For these states, the supervisor's reason only repeats the state and the remedy.
        let is_plain =
            [ServerDiskState::Empty, ServerDiskState::Missing].iter().any(|it| it.name() == state);
        let (path, reason) = (Some(path), Some(reason).filter(|it| !it.is_empty() && !is_plain));
        let is_unnamed =
            |disk: &StorageDisk| disk.path.is_none() && disk_number(&disk.node, name).is_none();
        let named = disks.iter().position(|disk| disk.node == node);
        let place =
            named.or_else(|| disks.iter().position(is_unnamed)).filter(|_| !node.is_empty());
        match disks.get_mut(place.unwrap_or(usize::MAX)) {
            Some(disk) if disk.is_up && state == ServerDiskState::Starting.name() => {}
            Some(disk) => (disk.path, disk.state, disk.reason) = (path, state, reason),
            None => disks.push(StorageDisk { path, node, state, reason, ..<_>::default() }),
        }
    }
    disks.sort_small_by_key(|disk| disk_number(&disk.node, name).unwrap_or(u32::MAX));
    let mut server = StorageServer { name: name.to_owned(), disks };
    if server.is_up() {
        set_next_steps(&mut server);
    }
    server
}

fn shared_device_notices(peers: &[PeerState]) -> Vec<Finding> {
    let mut drives: SortedMap<(&String, String), SortedSet<String>> = SortedMap::new();
    for peer in peers.iter().filter(|peer| peer.liveness == Liveness::Up) {
        let place = peer.facts.get(facts::SERVER).zip(peer.facts.get(facts::DATA_DIR));
        if let (Some((server, path)), Some(size)) = (place, DiskSize::of(peer)) {
            drives.entry((server, size.drive)).or_default().insert(path.clone());
        }
    }
    let shared = drives.into_iter().filter(|(_, paths)| paths.len() > 1);
    let notices = shared.map(|((server, drive), paths)| {
        let paths = abbreviated_list(&Vec::from_iter(paths));
        HealthCode::DisksShareDevice.finding(
            format!(
                "{paths} of server {server} share the device {drive}, so they fail together, \
                 although they count as separate disks"
            ),
            format!("give each directory its own disk, and check the mounts; {ACCEPT_ADVICE}"),
        )
    });
    notices.collect()
}

impl dyn LocalNode {
    /// Returns whether this node is the only member that stores data.
    pub fn is_sole_storage_node(&self) -> bool {
        self.membership.holder().current().is_some_and(|layout| {
            let member = layout.member(self.coordinator.context().node);
            layout.storage_nodes() == 1 && member.is_some_and(|member| member.capacity.owns())
        })
    }

    /// Returns the name and the offline disks of this node's server, if it has a supervisor.
    fn offline_disks(&self) -> Option<(String, Vec<OfflineDisk>)> {
        let report = self.server_report()?;
        let running = [ServerDiskState::Ready, ServerDiskState::Waiting, ServerDiskState::Unready];
        let offline = report.disks.into_iter().filter(|disk| !running.contains(&disk.state));
        let disks = offline.map(|disk| OfflineDisk {
            node: disk.node,
            path: disk.path,
            state: disk.state.name().to_owned(),
            reason: disk.reason.chars().take(REASON_CHARACTERS_MAX).collect(),
        });
        Some((report.name, disks.collect()))
    }

    /// Gossips as many of the server's offline disks as fit into one value.
    pub fn publish_offline_disks(&self) {
        let Some((_, mut disks)) = self.offline_disks() else { return };
        let encode = |disks: &[OfflineDisk]| serde_json::to_string(disks).unwrap_or_default();
        while encode(&disks).len() > facts::VALUE_BYTES_MAX {
            match disks.iter_mut().find(|disk| !disk.reason.is_empty()) {
                Some(disk) => disk.reason.clear(),
                None => drop(disks.pop()),
            }
        }
        self.membership.gossip().publish(OFFLINE_DISKS, encode(&disks));
    }

    /// Groups those of `nodes` that a supervisor runs by their servers.
    pub(super) fn storage_servers(
        &self,
        nodes: &[NodeStatus],
        peers: &[PeerState],
        layout: Option<&Layout>,
    ) -> Vec<StorageServer> {
        let mut disks: SortedMap<&str, Vec<StorageDisk>> = SortedMap::new();
        let mut offline: SortedMap<String, Vec<OfflineDisk>> =
            self.offline_disks().into_iter().collect();
        for peer in peers.iter().filter(|peer| peer.liveness == Liveness::Up) {
            if let Some((server, text)) =
                peer.facts.get(facts::SERVER).zip(peer.facts.get(OFFLINE_DISKS))
            {
                let parse = || serde_json::from_slice(text.as_bytes()).unwrap_or_default();
                offline.entry(server.clone()).or_insert_with(parse);
            }
        }
        for node in nodes {
            let peer = peers.iter().find(|peer| peer.node == node.node_id);
            let published = peer.and_then(|peer| peer.facts.get(facts::SERVER)).map(String::as_str);
            let server = published.or_else(|| layout?.member(node.node_id)?.server());
            // A node that was rebuilt or added while a disk was down never learned that disk's name.
            let is_supervised = |server: &&str| {
                disk_number(&node.name, server).is_some()
                    || (node.name == node.node_id.short() && offline.contains_key(*server))
            };
            let Some(server) = server.filter(is_supervised) else {
                continue;
            };
            disks.entry(server).or_default().push(disk_of(node, peer));
        }
        disks
            .into_iter()
            .map(|(name, disks)| server_of(name, disks, offline.remove(name).unwrap_or_default()))
            .collect()
    }

    fn storage_summary(&self, layout: &Layout) -> StorageSummary {
        let protection =
            self.catalog.protection(layout, StorageClass::Standard, DEFAULT_REPLICATION_FACTOR);
        let (usable, free) = self.topology.usable_and_free(layout, &protection);
        let requests = Topology::requests_survive(layout, &protection);
        let promise = self.server_protection(layout);
        let disks = promise.as_ref().map_or(requests.disks, |it| it.disks as usize);
        StorageSummary {
            now: Some(self.current_protection(layout, FailuresSurvived { disks, ..requests })),
            code: protection.code.map(|code| code.to_string()),
            replicas: protection.replicas as u32,
            usable,
            free: Some(free),
            requests: requests.into(),
            large_objects: protection.data.into(),
            small_objects: protection.replicated.into(),
            protection: promise,
        }
    }

    fn notices(&self, peers: &[PeerState], risk: RedundancyRisk) -> Vec<Finding> {
        if risk == RedundancyRisk::Accepted {
            return Vec::new();
        }
        let (mut notices, name) = (shared_device_notices(peers), &self.name);
        if self.is_sole_storage_node() && self.blobs.segments().facts().len() > 1 {
            notices.push(HealthCode::NoRedundancy.finding(
                format!(
                    "node {name} stores only one copy of each object, so the failure of any of its \
                     disks loses data"
                ),
                format!(
                    "add two nodes, or start 'quorate server' on four or more empty disks with this \
                     node in cluster.peers and run 'quorate node replace {name} SERVER'; {ACCEPT_ADVICE}"
                ),
            ));
        }
        notices
    }

    pub(super) fn storage_report(&self, risk: RedundancyRisk) -> StorageReport {
        let (peers, layout) = (self.peers(), self.membership.holder().current());
        let nodes = self.node_statuses(&peers, layout.as_deref());
        let servers = self.storage_servers(&nodes, &peers, layout.as_deref());
        StorageReport {
            server: self.server_report().map(|report| report.name),
            summary: layout.filter(|_| !servers.is_empty()).map(|it| self.storage_summary(&it)),
            servers,
            notices: self
                .notices(&peers, risk)
                .into_iter()
                .chain(self.literal_wildcard_notice())
                .chain(self.literal_encoding_notice())
                .chain(super::health::backup::notice(
                    &backup_status(&self.catalog),
                    self.clock.wall(),
                ))
                .collect(),
        }
    }

    /// Returns the worker that updates the metrics about redundancy.
    pub fn redundancy_exporter(self: &Arc<Self>, risk: RedundancyRisk) -> Worker {
        let step: Step<(Weak<Self>, RedundancyRisk)> = |(node, risk)| {
            async move {
                let (node, risk) = (node.upgrade()?, *risk);
                let tasks = Arc::clone(&node.tasks);
                // The computation visits every partition.
                let exported = blocking(&tasks, move || node.export_redundancy(risk)).await?;
                Some(match exported {
                    Some(()) => NextStep::after(EXPORT_INTERVAL).unless_idle(),
                    None => NextStep::after(FIRST_EXPORT_DELAY),
                })
            }
            .boxed()
        };
        let state = (Arc::downgrade(self), risk);
        Worker::new("redundancy", NextStep::after(FIRST_EXPORT_DELAY), state, step)
    }

    fn export_redundancy(&self, risk: RedundancyRisk) -> Option<()> {
        let (layout, peers) = (self.membership.holder().current()?, self.peers());
        let StorageSummary { usable, requests, protection, now, .. } =
            self.storage_summary(&layout);
        let survives = now.and_then(|it| it.survives);
        DISKS_SURVIVED.set(survives.map_or(0, |it| it.disks.into()));
        SERVERS_SURVIVED.set(survives.map_or(0, |it| it.servers.into()));
        WEAKER_BUCKETS.set(protection.map_or(0, |it| it.weaker_buckets.cast_signed()));
        set(&USABLE, &["STANDARD"], usable.0);
        set(&TOLERATED, &["disk"], requests.disks.into());
        set(&TOLERATED, &["server"], requests.servers.into());
        set(&TOLERATED, &["zone"], requests.zones.into());
        let notices = self.notices(&peers, risk);
        for code in [HealthCode::NoRedundancy, HealthCode::DisksShareDevice] {
            let count = notices.iter().filter(|it| it.code == code.name()).count();
            let is_new = count > 0 && NOTICES.with_label_values(&[code.name()]).get() == 0;
            if is_new && code == HealthCode::NoRedundancy {
                log::warn!("found no redundancy across this node's disks; see 'quorate status'");
            }
            set(&NOTICES, &[code.name()], count as u64);
        }
        Some(())
    }
}

fn set(gauges: &IntGaugeVec, labels: &[&str], value: u64) {
    gauges.with_label_values(labels).set(i64::try_from(value).unwrap_or(i64::MAX));
}

#[cfg(test)]
mod tests {
    use super::{OfflineDisk, StorageDisk, server_of};

    #[test]
    fn an_offline_disk_is_listed_once_even_if_its_member_has_no_known_name() {
        let disks = ["0a1b2c3d", "s1-d10", "s1-d2"]
            .map(|node| StorageDisk { node: node.to_owned(), ..<_>::default() });
        let offline = [("s1-d10", "/j"), ("", "/unused"), ("s1-d3", "/c")].map(|(node, path)| {
            let [node, path, state, reason] = [node, path, "missing", ""].map(str::to_owned);
            OfflineDisk { node, path, state, reason }
        });

        let server = server_of("s1", disks.into(), offline.into());

        let labels: Vec<&str> = server.disks.iter().map(StorageDisk::label).collect();
        assert_eq!(labels, ["s1-d2", "/j", "/c", "/unused"]);
    }

    #[test]
    fn the_state_and_not_the_wording_decides_whether_a_reason_is_shown() {
        let reason_of = |state: &str| {
            let [node, path, state, reason] = ["s1-d1", "/a", state, "mount it"].map(str::to_owned);
            let offline = vec![OfflineDisk { node, path, state, reason }];
            server_of("s1", Vec::new(), offline).disks.remove(0).reason
        };

        assert_eq!((reason_of("missing"), reason_of("empty")), (None, None));
        assert_eq!(reason_of("failed").as_deref(), Some("mount it"));
    }
}
