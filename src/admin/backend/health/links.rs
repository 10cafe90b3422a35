//! Health findings about the links between nodes that are up.
//!
//! One faulty network card affects hundreds of links, so links that share a machine form one finding.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::admin_api::{Finding, LinkState, StorageDisk, StorageServer};
use crate::backend::published::{SLOW_ROUND_TRIP, published_faults};
use crate::backend::status::name_of;
use quorate_base::types::{NodeId, SortedMap, counted};
use quorate_cluster::membership::{Liveness, PeerState, facts};

use super::codes::HealthCode;
use super::node_checks::abbreviated_list;

/// The maximum number of findings for each kind of fault.
const FINDINGS_MAX: usize = 4;

/// Links, each as its source and its destination.
type Links = BTreeSet<[NodeId; 2]>;

pub(super) fn findings(peers: &[PeerState], servers: &[StorageServer]) -> Vec<Finding> {
    let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
    let up: SortedMap<NodeId, &PeerState> = up.map(|peer| (peer.node, peer)).collect();
    let server_of = |node: NodeId| up.get(&node).and_then(|peer| peer.facts.get(facts::SERVER));
    let representatives: SortedMap<&String, NodeId> =
        up.keys().filter_map(|node| Some((server_of(*node)?, *node))).collect();
    let machine_of = |node: NodeId| {
        server_of(node).and_then(|it| representatives.get(it).copied()).unwrap_or(node)
    };
    let mut findings = Vec::new();
    for (state, mut links) in faulty_links(&up).into_iter().rev() {
        for number in 1..=FINDINGS_MAX {
            let Some(group) = take_largest_group(&mut links, &machine_of) else { break };
            let [from, to] = [0, 1].map(|end| {
                let nodes = group.iter().filter_map(|link| up.get(&link[end]));
                let names: BTreeSet<String> = nodes.map(|peer| name_of(peer)).collect();
                abbreviated_list(&name_ends(names, servers))
            });
            let (code, mut summary, next) = describe(state, &from, &to);
            if matches!(state, LinkState::Broken | LinkState::Slow) {
                // Both ends report these faults.
                links.retain(|[from, to]| !group.contains(&[*to, *from]));
            }
            if number == FINDINGS_MAX && !links.is_empty() {
                summary += &format!(" (and {})", counted(links.len() as u64, "other link"));
            }
            findings.push(code.finding(summary, format!("{next}; see 'quorate node links'")));
        }
    }
    findings
}

/// Replaces the names of supervised nodes with their disks, or with their server if all its running
/// disks are affected.
fn name_ends(mut nodes: BTreeSet<String>, servers: &[StorageServer]) -> Vec<String> {
    let mut names = Vec::new();
    for StorageServer { name, disks } in servers.iter().filter(|server| server.is_up()) {
        let (affected, others): (Vec<&StorageDisk>, Vec<&StorageDisk>) =
            disks.iter().filter(|disk| disk.is_up).partition(|disk| nodes.remove(&disk.node));
        if others.is_empty() {
            names.push(format!("server {name}"));
        } else {
            names.extend(affected.iter().map(|it| format!("disk {} of server {name}", it.label())));
        }
    }
    names.extend(nodes);
    names
}

fn faulty_links(up: &SortedMap<NodeId, &PeerState>) -> SortedMap<LinkState, Links> {
    let mut states = BTreeMap::new();
    for (from, peer) in up {
        let faults = published_faults(peer).filter(|(to, _)| up.contains_key(to));
        states.extend(faults.map(|(to, state)| ([*from, to], state)));
    }
    let mut links: SortedMap<LinkState, Links> = SortedMap::new();
    for (&[from, to], &state) in &states {
        let state = match (state, states.get(&[to, from])) {
            // The other node knows which direction fails.
            (LinkState::Broken, Some(LinkState::OneWay)) => continue,
            // Packets arrive in both directions, so the handshake fails for another reason.
            (LinkState::OneWay, Some(LinkState::OneWay)) => LinkState::Broken,
            _ => state,
        };
        links.entry(state).or_default().insert([from, to]);
    }
    links
}

/// Removes and returns the largest set of links from one machine or to one machine.
fn take_largest_group(links: &mut Links, machine_of: &dyn Fn(NodeId) -> NodeId) -> Option<Links> {
    let mut counts: SortedMap<(usize, NodeId), usize> = SortedMap::new();
    for end in links.iter().flat_map(|link| link.map(machine_of).into_iter().enumerate()) {
        *counts.entry(end).or_default() += 1;
    }
    let ((end, node), _) = counts.into_iter().min_by_key(|(_, count)| Reverse(*count))?;
    Some(links.extract_if(.., |link| machine_of(link[end]) == node).collect())
}

fn describe(state: LinkState, from: &str, to: &str) -> (HealthCode, String, &'static str) {
    let check_udp = "check the routes, and the firewall rules for UDP on the peer port";
    match state {
        LinkState::TcpBlocked => (
            HealthCode::LinkTcpBlocked,
            format!("TCP connections from {from} to the peer port of {to} fail"),
            "allow TCP on the peer port and keep other listeners off it, or set peer.tcp = false",
        ),
        LinkState::Slow => (
            HealthCode::LinkSlow,
            format!("round trips between {from} and {to} take at least {SLOW_ROUND_TRIP:?}"),
            "check the speed and the load of the interfaces, and the CPU load of the nodes",
        ),
        LinkState::Lossy => (
            HealthCode::LinkLossy,
            format!("packets from {from} to {to} are frequently lost"),
            "check the interfaces, cables and switches for errors and overload",
        ),
        LinkState::OneWay => (
            HealthCode::LinkBroken,
            format!("packets from {from} do not reach {to}, although the other direction works"),
            check_udp,
        ),
        _ => (
            HealthCode::LinkBroken,
            format!("{from} cannot connect to {to}, although both ends are up"),
            check_udp,
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::{Links, NodeId, name_ends, take_largest_group};
    use crate::backend::health::servers::tests::server;

    #[test]
    fn a_server_is_named_only_if_all_its_running_disks_are_affected() {
        let named = |nodes: [&str; 2]| {
            name_ends(nodes.map(str::to_owned).into(), &[server(&["ok", "ok", "down"])])
        };

        assert_eq!(named(["n1", "n2"]), ["server s1"]);
        assert_eq!(named(["n2", "other"]), ["disk /d2 of server s1", "other"]);
    }

    #[test]
    fn the_links_of_one_server_form_one_group() {
        let node = |number: u8| NodeId::from_bytes([number; 16]);
        let mut links = Links::from([[11, 21], [12, 22], [31, 41]].map(|link| link.map(node)));

        let group = take_largest_group(&mut links, &|id| node(id.as_bytes()[0] / 10)).unwrap();

        assert_eq!((group.len(), links.len()), (2, 1));
    }
}
