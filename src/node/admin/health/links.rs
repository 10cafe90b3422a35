//! Health findings about the links between nodes that are up.
//!
//! One faulty network card affects hundreds of links, so links that share a node form one finding.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::admin::status::name_of;
use crate::links::history::SLOW_ROUND_TRIP;
use crate::links::published_faults;
use quorate_admin::admin_api::{Finding, LinkState};
use quorate_base::types::{NodeId, counted};
use quorate_cluster::membership::{Liveness, PeerState};

use super::codes::HealthCode;
use super::node_checks::abbreviated_list;

/// The maximum number of findings for each kind of fault.
const FINDINGS_MAX: usize = 4;

/// Links, each as its source and its destination.
type Links = BTreeSet<[NodeId; 2]>;

pub(super) fn findings(peers: &[PeerState]) -> Vec<Finding> {
    let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
    let up: BTreeMap<NodeId, &PeerState> = up.map(|peer| (peer.node, peer)).collect();
    let mut findings = Vec::new();
    for (state, mut links) in faulty_links(&up).into_iter().rev() {
        for number in 1..=FINDINGS_MAX {
            let Some(group) = take_largest_group(&mut links) else { break };
            let [from, to] = [0, 1].map(|end| {
                let nodes = group.iter().filter_map(|link| up.get(&link[end]));
                let names: BTreeSet<String> = nodes.map(|peer| name_of(peer)).collect();
                abbreviated_list(&Vec::from_iter(names))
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

fn faulty_links(up: &BTreeMap<NodeId, &PeerState>) -> BTreeMap<LinkState, Links> {
    let mut states = BTreeMap::new();
    for (from, peer) in up {
        let faults = published_faults(peer).filter(|(to, _)| up.contains_key(to));
        states.extend(faults.map(|(to, state)| ([*from, to], state)));
    }
    let mut links: BTreeMap<LinkState, Links> = BTreeMap::new();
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

/// Removes and returns the largest set of links with a common source or a common destination.
fn take_largest_group(links: &mut Links) -> Option<Links> {
    let mut counts: BTreeMap<(usize, NodeId), usize> = BTreeMap::new();
    for end in links.iter().flat_map(|link| link.iter().copied().enumerate()) {
        *counts.entry(end).or_default() += 1;
    }
    let ((end, node), _) = counts.into_iter().min_by_key(|(_, count)| Reverse(*count))?;
    Some(links.extract_if(.., |link| link[end] == node).collect())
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
            format!("{from} cannot connect to {to}, although these nodes are up"),
            check_udp,
        ),
    }
}
