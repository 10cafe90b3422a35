//! The backend of `quorate status` and `quorate ring`: the cluster as this node sees it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::published::published_disk_state;
use crate::admin_api::{
    ClusterStatus, DiskState, Finding, Health, HealthLevel, MemberState, NodeStatus, RingNode,
    RingReport, StorageServer,
};
use crate::backend::{DEFAULT_REPLICATION_FACTOR, LocalNode};
use quorate_base::ring::{Capacity, Layout, Member};
use quorate_base::types::{ByteCount, NodeId, SortSmall, SortedMap, SortedSet, Zone};
use quorate_cluster::membership::{Liveness, PeerState, facts};
use quorate_cluster::tables::{Level, ReplicaSet};
use quorate_store::StoreError;
use quorate_topology::is_removed;

use super::health::advice::{FailureState, protect_last_replicas, stalled_plan};
use super::health::availability::QuorumAvailability;
use super::health::codes::HealthCode;
use super::health::diagnosis::{Diagnosis, general};
use super::health::repair::RepairHealth;
use super::health::{healing, node_checks, servers};
use super::init::{any_peer_has_layout, no_layout_finding, removed_finding};

fn fact<'a>(peer: &'a PeerState, name: &str) -> Option<&'a str> {
    peer.facts.get(name).map(String::as_str)
}

fn number(peer: &PeerState, name: &str) -> Option<u64> {
    fact(peer, name)?.parse().ok()
}

fn capacity_bytes(capacity: Capacity) -> ByteCount {
    ByteCount(u64::from(capacity.0) << 30)
}

/// Returns each node's fraction of all partition replicas, at the default replication factor.
fn replica_shares(layout: &Layout) -> SortedMap<NodeId, f64> {
    let mut counts: SortedMap<NodeId, u32> = SortedMap::new();
    for partition in layout.ring_partitions() {
        for &replica in ReplicaSet::of(layout, partition).owners(DEFAULT_REPLICATION_FACTOR) {
            *counts.entry(replica).or_default() += 1;
        }
    }
    let total: u32 = counts.values().sum();
    counts.into_iter().map(|(node, n)| (node, f64::from(n) / f64::from(total.max(1)))).collect()
}

/// Counts the partitions whose replicas span the highest possible number of zones.
fn count_zone_spread_partitions(layout: &Layout) -> usize {
    let zones = |replicas: &[NodeId]| {
        let zones: SortedSet<&Zone> = replicas
            .iter()
            .filter_map(|&replica| layout.member(replica).map(|member| &member.zone))
            .collect();
        zones.len()
    };
    let storage_nodes: Vec<NodeId> = layout
        .members()
        .iter()
        .filter(|member| member.capacity.owns())
        .map(|member| member.node)
        .collect();
    let wanted = zones(&storage_nodes).min(DEFAULT_REPLICATION_FACTOR);
    layout
        .ring_partitions()
        .filter(|&partition| {
            zones(ReplicaSet::of(layout, partition).owners(DEFAULT_REPLICATION_FACTOR)) >= wanted
        })
        .count()
}

/// Returns whether the status should list `peer`. A non-member that is down is hidden, because it
/// is usually the former identity of a node that lost its data directory. Gossip retains such an
/// identity for 20 minutes.
fn should_list(peer: &PeerState, members: &[Member]) -> bool {
    peer.liveness == Liveness::Up || members.iter().any(|member| member.node == peer.node)
}

/// Marks every peer that is still starting as down, except for `local_node`. A node joins gossip
/// before it has recovered its disk, and publishes its zone only when it starts serving.
fn mark_starting_as_down(mut peers: Vec<PeerState>, local_node: NodeId) -> Vec<PeerState> {
    for peer in &mut peers {
        if peer.node != local_node && !peer.facts.contains_key(facts::ZONE) {
            peer.liveness = Liveness::Down;
        }
    }
    peers
}

impl dyn LocalNode {
    /// Returns the error that stopped this node from accepting writes until its next restart, if
    /// there is one.
    pub fn stopped_disk(&self) -> Option<StoreError> {
        let rows = self.coordinator.replica().rows().stopped();
        rows.or_else(|| self.blobs.segments().stopped())
    }

    /// Returns all nodes that gossip lists. Nodes that are still starting are marked as down.
    pub fn peers(&self) -> Vec<PeerState> {
        mark_starting_as_down(self.membership.gossip().peers(), self.coordinator.context().node)
    }

    /// Returns the name of a peer. A starting node has not published its name yet, so its name is
    /// taken from the stored list of known nodes (the address book).
    fn name_of(&self, peer: &PeerState) -> String {
        let known = || self.membership.state().book.get(peer.node).map(|known| known.name);
        let published = fact(peer, facts::NAME).map(str::to_owned);
        published.or_else(known).unwrap_or_else(|| peer.node.short())
    }

    /// Builds the cluster status as this node sees it, without the object counts.
    pub(super) fn cluster_status(
        &self,
        default_level: Level,
        repair_health: Option<&RepairHealth>,
    ) -> ClusterStatus {
        let peers = self.peers();
        let layout = self.membership.holder().current();
        let nodes = self.node_statuses(&peers, layout.as_deref());
        let servers = self.storage_servers(&nodes, &peers, layout.as_deref());
        let mut findings = self.node_findings(&peers, &nodes, &servers);
        protect_last_replicas(&mut findings, &|name| {
            let mut named = nodes.iter().filter(|node| node.name == name);
            layout.as_ref().is_some_and(|layout| layout.storage_nodes() == 1)
                || named.any(|node| self.holds_last_replica(layout.as_deref(), node.node_id))
        });
        let availability = layout.as_deref().map(|layout| self.quorum_availability(layout, &peers));
        let name = |id: NodeId| {
            let node = nodes.iter().find(|node| node.node_id == id);
            node.map_or_else(|| id.short(), |node| node.name.clone())
        };
        let without_quorum =
            availability.as_ref().map(|availability| availability.named(&name)).unwrap_or_default();
        match &availability {
            None => findings
                .insert(0, no_layout_finding(machine_name(&servers, &self.name), &peers).into()),
            Some(availability) => findings.extend(general(availability.findings(&without_quorum))),
        }
        let local_node = self.coordinator.context().node;
        findings.extend(general(
            layout.as_deref().and_then(|layout| removed_finding(layout, local_node)),
        ));
        let members = layout.as_deref().map(|layout| self.topology.healing_report(layout).members);
        let members = members.unwrap_or_default();
        findings.extend(members.iter().filter_map(healing::finding));
        servers::translate(&mut findings, &servers);
        let failure_state = FailureState::of(&nodes, layout.as_deref())
            .with_healing(&members)
            .with_servers(&servers);
        findings.extend(general(
            failure_state.findings(&|node| self.holds_last_replica(layout.as_deref(), node)),
        ));
        findings.extend(general(layout.iter().flat_map(|layout| self.range_findings(layout))));
        let plan = layout.as_deref().and_then(|layout| self.topology.progress(layout));
        findings.extend(general(self.import_findings()));
        findings.extend(general(plan.as_ref().and_then(stalled_plan)));
        findings.extend(general(repair_health.iter().flat_map(|it| it.findings())));
        failure_state.adapt_next_steps(&mut findings);
        let quorums = layout.as_deref().zip(availability.as_ref());
        let health = health(liveness_counts(&nodes, &servers), quorums, findings, repair_health);
        let next = health.findings.first().map(|finding| finding.next.clone());
        ClusterStatus {
            health,
            cluster_id: layout.as_ref().map(|layout| layout.cluster()),
            layout_version: layout.as_ref().map_or(0, |layout| layout.version().0),
            partitions: layout.as_ref().map_or(0, |layout| layout.ring_size().get()),
            default_level,
            redundancy: repair_health.map(|repair_health| repair_health.redundancy.clone()),
            objects: None,
            without_quorum,
            plan,
            answered_by: local_node,
            next: next.or_else(|| add_nodes_advice(&nodes, &servers)),
            nodes,
        }
    }

    /// Returns whether removing `node` without its data could lose acknowledged writes.
    fn holds_last_replica(&self, layout: Option<&Layout>, node: NodeId) -> bool {
        layout.is_some_and(|it| !self.topology.losses(it, &BTreeSet::from([node])).is_empty())
    }

    /// Returns the step that restores a majority of the metadata voters, or `None` if a majority is
    /// available.
    pub(super) fn step_to_restore_majority(&self) -> Option<String> {
        let layout = self.membership.holder().current();
        let peers = self.peers();
        let nodes = self.node_statuses(&peers, layout.as_deref());
        let servers = self.storage_servers(&nodes, &peers, layout.as_deref());
        FailureState::of(&nodes, layout.as_deref()).with_servers(&servers).restore_majority()
    }

    pub(super) fn node_statuses(
        &self,
        peers: &[PeerState],
        layout: Option<&Layout>,
    ) -> Vec<NodeStatus> {
        let members = layout.map(Layout::members).unwrap_or_default();
        let mut nodes: Vec<NodeStatus> = peers
            .iter()
            .filter(|peer| should_list(peer, members))
            .map(|peer| NodeStatus {
                member: member_state(peer, layout, peers),
                ..self.node_status(peer, members.iter().find(|member| member.node == peer.node))
            })
            .collect();
        let is_listed = |member: &&Member| peers.iter().any(|peer| peer.node == member.node);
        let unlisted = members.iter().filter(|member| !is_listed(member));
        nodes.extend(unlisted.map(|member| NodeStatus {
            member:
                layout.map_or(MemberState::Member, |layout| state_of_member(layout, member.node)),
            ..self.unlisted_status(member)
        }));
        if let Some(shares) = layout.map(replica_shares) {
            for node in &mut nodes {
                node.owns = Some(shares.get(&node.node_id).copied().unwrap_or(0.0));
            }
        }
        nodes.sort_small_by(|a, b| (&a.zone, &a.name).cmp(&(&b.zone, &b.name)));
        nodes
    }

    /// Returns the status of a node that gossip lists. For a member, the zone and capacity in the
    /// layout override the values that the node publishes.
    fn node_status(&self, peer: &PeerState, member: Option<&Member>) -> NodeStatus {
        let (now, monotonic_now) = (self.clock.wall().0, self.clock.monotonic());
        let published_zone = || Zone::new(fact(peer, facts::ZONE).unwrap_or("?"));
        let published_capacity = || {
            let gib = number(peer, facts::CAPACITY).and_then(|gib| u32::try_from(gib).ok());
            Capacity(gib.unwrap_or(0))
        };
        let capacity = member.map_or_else(published_capacity, |member| member.capacity);
        let is_own = peer.node == self.coordinator.context().node;
        NodeStatus {
            name: self.name_of(peer),
            node_id: peer.node,
            zone: member.map_or_else(published_zone, |member| member.zone.clone()),
            address: peer.peer_address.to_string(),
            capacity: capacity_bytes(capacity),
            used: number(peer, "used").map(ByteCount),
            free: number(peer, "free").map(ByteCount),
            liveness: peer.liveness,
            owns: None,
            layout_version: number(peer, facts::LAYOUT).unwrap_or(0),
            software_version: fact(peer, facts::VERSION).unwrap_or("?").to_owned(),
            uptime_seconds: number(peer, "started")
                .filter(|_| peer.liveness == Liveness::Up)
                .map(|started| now.saturating_sub(started) / 1_000),
            clock_offset_ms: match is_own {
                true => Some(0),
                false => self.membership.state().clocks.ahead(peer.node, monotonic_now),
            },
            rebuilding: node_checks::rebuild_progress(peer),
            votes: fact(peer, facts::VOTES) != Some("no"),
            disk: match is_own && self.stopped_disk().is_some() {
                true => DiskState::Stopped,
                false => published_disk_state(peer),
            },
            member: MemberState::Member,
        }
    }

    /// Returns the status of a member that has been down for so long that gossip no longer lists
    /// it.
    fn unlisted_status(&self, member: &Member) -> NodeStatus {
        let known = self.membership.state().book.get(member.node);
        let address = known.as_ref().map(|known| known.address.to_string());
        NodeStatus {
            name: known.map_or_else(|| member.node.short(), |known| known.name),
            node_id: member.node,
            zone: member.zone.clone(),
            address: address.unwrap_or_else(|| "?".to_owned()),
            capacity: capacity_bytes(member.capacity),
            used: None,
            free: None,
            liveness: Liveness::Down,
            owns: None,
            layout_version: 0,
            software_version: "?".to_owned(),
            uptime_seconds: None,
            clock_offset_ms: None,
            rebuilding: None,
            votes: true,
            disk: DiskState::Ok,
            member: MemberState::Member,
        }
    }

    /// Returns the names of all nodes that this node has ever seen, including nodes that gossip no
    /// longer lists.
    pub fn names(&self) -> BTreeMap<NodeId, String> {
        self.coordinator.peers().names()
    }

    /// Reports how `layout` distributes the partitions across the nodes.
    pub(super) fn ring_report(&self, layout: &Layout) -> RingReport {
        let report = layout.report();
        let replica_report = layout.copies_report(DEFAULT_REPLICATION_FACTOR);
        let names = self.names();
        let shares = replica_shares(layout);
        let clamp = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let total: f64 = report.nodes.iter().map(|node| node.fair).sum();
        let mut nodes: Vec<RingNode> = report
            .nodes
            .iter()
            .map(|node| RingNode {
                name: quorate_base::types::name_of(&names, node.node),
                node_id: node.node,
                zone: node.zone.clone(),
                capacity: capacity_bytes(node.capacity),
                partitions: clamp(node.partitions),
                owns: shares.get(&node.node).copied().unwrap_or(0.0),
                fair: if total > 0.0 { node.fair / total } else { 0.0 },
                scatter_width: clamp(node.scatter_width),
            })
            .collect();
        nodes.sort_small_by(|a, b| (&a.zone, &a.name).cmp(&(&b.zone, &b.name)));
        RingReport {
            layout_version: layout.version().0,
            partitions: layout.ring_size().get(),
            n: u8::try_from(DEFAULT_REPLICATION_FACTOR.min(layout.storage_nodes()))
                .unwrap_or(u8::MAX),
            balance: replica_report.balance,
            zone_spread: clamp(count_zone_spread_partitions(layout)),
            nodes,
        }
    }
}

pub(crate) fn name_of(peer: &PeerState) -> String {
    fact(peer, facts::NAME).map_or_else(|| peer.node.short(), str::to_owned)
}

fn state_of_member(layout: &Layout, node: NodeId) -> MemberState {
    let target = layout.rebalance().goal.as_deref();
    match target.is_some_and(|target| target.member(node).is_none()) {
        true => MemberState::Leaving,
        false => MemberState::Member,
    }
}

/// Returns the membership state of `peer`. If this node has no layout, the state is inferred from
/// the layout versions that its peers publish.
fn member_state(peer: &PeerState, layout: Option<&Layout>, peers: &[PeerState]) -> MemberState {
    let has_no_layout = || fact(peer, facts::LAYOUT).is_none_or(|version| version == "0");
    match layout {
        Some(layout) if layout.member(peer.node).is_some() => state_of_member(layout, peer.node),
        Some(layout) if is_removed(layout, peer) => MemberState::Removed,
        None if !any_peer_has_layout(peers) || !has_no_layout() => MemberState::Member,
        _ => MemberState::Waiting,
    }
}

/// Returns the name of the server that supervises the node `name`, or else `name`.
fn machine_name<'a>(servers: &'a [StorageServer], name: &'a str) -> &'a str {
    servers::disk_named(servers, name).map_or(name, |(server, _)| server.name.as_str())
}

/// Returns the first parts of the health line, which count the servers, disks and other nodes.
fn liveness_counts(nodes: &[NodeStatus], servers: &[StorageServer]) -> Vec<String> {
    let is_counted = |node: &&NodeStatus| {
        node.member.is_member() && servers::disk_named(servers, &node.name).is_none()
    };
    let members: Vec<&NodeStatus> = nodes.iter().filter(is_counted).collect();
    let up = members.iter().filter(|node| node.liveness == Liveness::Up).count();
    let mut parts = Vec::from_iter(servers::headline(servers));
    if parts.is_empty() || !members.is_empty() {
        parts.push(format!("{up}/{} nodes up", members.len()));
    }
    parts
}

/// Returns the command that adds the waiting nodes, or `None` if no node is waiting.
fn add_nodes_advice(nodes: &[NodeStatus], servers: &[StorageServer]) -> Option<String> {
    let waiting = nodes.iter().filter(|node| node.member == MemberState::Waiting);
    let mut names: Vec<&str> = waiting.map(|node| machine_name(servers, &node.name)).collect();
    names.dedup();
    (!names.is_empty()).then(|| format!("quorate node add {}", names.join(" ")))
}

fn health(
    mut parts: Vec<String>,
    layout: Option<(&Layout, &QuorumAvailability)>,
    findings: Vec<Diagnosis>,
    repair_health: Option<&RepairHealth>,
) -> Health {
    match layout {
        None => parts.push("no layout yet".to_owned()),
        Some((layout, availability)) => {
            let partitions = layout.partition_count();
            let served = partitions.saturating_sub(availability.without_paxos_majority.count());
            parts.push(format!("{served}/{partitions} partitions readable and writable (quorum)"));
            let readable = partitions.saturating_sub(availability.unreadable.count());
            if layout.is_sole_server() && readable > served {
                parts.push(format!("{readable} readable"));
            }
            if layout.range_count() > 0 {
                let failing = match availability.without_paxos_majority.range_count() {
                    0 => String::new(),
                    count => format!(" ({count} without a quorum)"),
                };
                parts.push(format!("{} of them are index ranges{failing}", layout.range_count()));
            }
            parts.push(format!("layout version {}", layout.version().0));
        }
    }
    if let Some(repair_health) = repair_health {
        parts.push(repair_health.summary());
    }
    let mut findings: Vec<Finding> = findings.into_iter().map(|it| it.finding).collect();
    findings.sort_small_by_key(urgency);
    let level = findings.iter().map(|finding| finding.level).max().unwrap_or(HealthLevel::Ok);
    Health { level, summary: parts.join(" · "), findings }
}

/// Returns a sort key that puts the most severe findings first. `DISK_NEARFULL` comes last within
/// its level, because it is not urgent.
pub(super) fn urgency(finding: &Finding) -> (Reverse<HealthLevel>, bool) {
    (Reverse(finding.level), finding.code == HealthCode::DiskNearlyFull.name())
}

#[cfg(test)]
mod tests {

    use super::{HealthCode, mark_starting_as_down, should_list, urgency};
    use quorate_base::ring::{Capacity, Member};
    use quorate_base::types::{NodeId, Zone};
    use quorate_cluster::membership::{Liveness, PeerState, facts};

    fn peer(number: u8, liveness: Liveness) -> PeerState {
        PeerState {
            node: NodeId::from_bytes([number; 16]),
            boot: 1,
            peer_address: "127.0.0.1:9002".parse().unwrap(),
            liveness,
            facts: <_>::default(),
        }
    }

    #[test]
    fn starting_node_is_reported_as_down() {
        let (local_node, starting) = (peer(1, Liveness::Up), peer(2, Liveness::Up));
        let mut serving = peer(3, Liveness::Up);
        serving.facts.insert(facts::ZONE.to_owned(), "a".to_owned());
        let mut gone = serving.clone();
        gone.liveness = Liveness::Down;

        let seen = mark_starting_as_down(
            vec![local_node.clone(), starting, serving, gone],
            local_node.node,
        );

        let liveness: Vec<Liveness> = seen.iter().map(|peer| peer.liveness).collect();
        assert_eq!(liveness, [Liveness::Up, Liveness::Down, Liveness::Up, Liveness::Down]);
    }

    #[test]
    fn former_identity_is_not_listed() {
        let member = Member {
            node: NodeId::from_bytes([1; 16]),
            zone: Zone::new("a"),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let members = [member];

        assert!(should_list(&peer(1, Liveness::Down), &members));
        assert!(should_list(&peer(2, Liveness::Up), &members));
        assert!(!should_list(&peer(2, Liveness::Down), &members));
        assert!(!should_list(&peer(1, Liveness::Down), &[]), "before the first layout");
    }

    #[test]
    fn nearly_full_disk_sorts_after_current_failures() {
        let mut findings =
            [HealthCode::DiskNearlyFull, HealthCode::NodeDown, HealthCode::PartitionReadOnly]
                .map(|code| code.finding("", ""));

        findings.sort_by_key(urgency);

        let codes: Vec<&str> = findings.iter().map(|finding| &*finding.code).collect();
        assert_eq!(codes, ["PARTITION_READ_ONLY", "NODE_DOWN", "DISK_NEARFULL"]);
    }
}
