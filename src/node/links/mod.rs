//! The monitor of the network links from this node to its peers.
//!
//! Gossip relays heartbeats, so two nodes that cannot reach each other still see each other as up.
//! The monitor compares that view with the transport's connections and packet counters. It sends no
//! request over a working link, and publishes only faults through gossip. The links between the nodes
//! of one server cannot fail, so the monitor rests while no other peer is up.

pub(crate) mod history;
mod matrix;
pub(crate) mod service;

use std::cmp::Reverse;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use prometheus::IntGaugeVec;

use quorate_admin::admin_api::LinkState;
use quorate_admin::backend::published::LINK_FAULTS;
use quorate_base::env::metrics::gauges;
use quorate_base::env::{NextStep, PerNode, Step, Worker, log};
use quorate_base::types::{NodeId, SortSmall, SortedMap};
use quorate_cluster::membership::{Liveness, PeerState};

use crate::start::Node;
use crate::storage::disks::set;
use history::LinkHistory;

const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// The number of pairs that fit into a gossip value.
const PUBLISHED_FAULTS_MAX: usize = 40;

/// The gossip key that is present if the node is configured to accept bulk TCP connections.
const BULK_TCP: &str = "bulk_tcp";
/// The minimum number of rounds between two probes of a working TCP port.
const TCP_PROBE_ROUNDS: u64 = 5;
/// The maximum number of working TCP ports that one round probes, and likewise of failing ports.
const TCP_PROBES_MAX: usize = 8;

static LINKS: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_peer_links",
        "Number of links from this node to the peers that are up. The state label is ok, \
         tcp_blocked, slow, lossy, broken or one_way.",
        &["state"],
    )
});

/// The state of one node's links.
#[derive(Default)]
pub(crate) struct LinkMonitor {
    histories: Mutex<SortedMap<NodeId, LinkHistory>>,
    published: Mutex<String>,
    last_pings: service::PingCache,
}

impl Node {
    pub(crate) fn link_watcher(self: &Arc<Self>) -> Worker {
        if self.coordinator.transport().uses_bulk_port() {
            self.membership.gossip().publish(BULK_TCP, "yes".to_owned());
        }
        let step: Step<(Weak<Self>, u64)> = |(node, round)| {
            async move {
                let node = node.upgrade()?;
                *round += 1;
                let peers = node.live_peers();
                join(node.observe_links(&peers), node.probe_bulk_ports(&peers, *round)).await;
                node.publish_links();
                let next = NextStep::after(ROUND_INTERVAL);
                let has_links = peers.iter().any(|peer| node.is_remote(peer.node));
                Some(if has_links { next } else { next.unless_idle() })
            }
            .boxed()
        };
        Worker::new("links", NextStep::after(ROUND_INTERVAL), (Arc::downgrade(self), 0), step)
    }

    /// Returns whether `node` is reached over the network.
    pub(crate) fn is_remote(&self, node: NodeId) -> bool {
        node != self.coordinator.context().node && !self.coordinator.transport().is_local(node)
    }

    /// Returns the other nodes that are up, sorted by ID.
    fn live_peers(&self) -> Vec<PeerState> {
        let (mut peers, me) = (self.peers(), self.coordinator.context().node);
        peers.retain(|peer| peer.node != me && peer.liveness == Liveness::Up);
        peers
    }

    async fn observe_links(&self, peers: &[PeerState]) {
        let transport = self.coordinator.transport();
        let is_up = |node: &NodeId| peers.binary_search_by_key(node, |it| it.node).is_ok();
        self.links.histories.lock().retain(|node, _| is_up(node));
        let observe = |peer: NodeId| async move {
            // Keep-alive packets close a connection that no longer works in both directions.
            let is_connected =
                transport.round_trip(peer).is_some() || Box::pin(self.reaches(peer)).await;
            let (stats, mut histories) = (transport.link_stats(peer), self.links.histories.lock());
            match is_connected {
                true => histories.entry(peer).or_default().observe_connected(stats),
                false => histories.entry(peer).or_default().observe_disconnected(stats),
            }
        };
        join_all(peers.iter().map(|peer| observe(peer.node))).await;
    }

    async fn probe_bulk_ports(&self, peers: &[PeerState], round: u64) {
        let probe = |peer: NodeId| async move {
            let is_blocked = self.coordinator.transport().is_bulk_port_blocked(peer).await;
            if let Some(link) = self.links.histories.lock().get_mut(&peer) {
                link.tcp_probed_in = round;
                link.tcp_failures =
                    if is_blocked { link.tcp_failures.saturating_add(1) } else { 0 };
            }
        };
        join_all(self.due_bulk_ports(peers, round).into_iter().map(probe)).await;
    }

    /// Returns the peers whose TCP port has waited longest for a probe.
    fn due_bulk_ports(&self, peers: &[PeerState], round: u64) -> Vec<NodeId> {
        let (mut working, mut failing) = (Vec::new(), Vec::new());
        let (mut histories, me) = (self.links.histories.lock(), self.coordinator.context().node);
        for peer in peers {
            let link = histories.entry(peer.node).or_default();
            // Each node begins after its own ID, so that the nodes do not probe one peer together.
            let order = (link.tcp_probed_in, peer.node < me, peer.node);
            if !peer.facts.contains_key(BULK_TCP) || !self.is_remote(peer.node) {
                link.tcp_failures = 0;
            } else if link.tcp_failures > 0 {
                failing.push(order);
            } else if round >= link.tcp_probed_in + TCP_PROBE_ROUNDS {
                working.push(order);
            }
        }
        let first = |mut due: Vec<(u64, bool, NodeId)>| {
            due.sort_small();
            due.into_iter().take(TCP_PROBES_MAX).map(|(_, _, peer)| peer)
        };
        first(working).chain(first(failing)).collect()
    }

    fn publish_links(&self) {
        let mut links: Vec<(NodeId, LinkState)> =
            self.links.histories.lock().iter().map(|(peer, it)| (*peer, it.state())).collect();
        for state in LinkState::ALL {
            set(&LINKS, &[state.name()], links.iter().filter(|it| it.1 == state).count() as u64);
        }
        links.retain(|(_, state)| *state != LinkState::Ok);
        links.sort_small_by_key(|(_, state)| Reverse(*state));
        links.truncate(PUBLISHED_FAULTS_MAX);
        let pairs = links.iter().map(|(peer, state)| format!("{peer}:{}", state.name()));
        let faults = pairs.collect::<Vec<_>>().join(",");
        if std::mem::replace(&mut *self.links.published.lock(), faults.clone()) != faults {
            log::info!(faults, "the set of faulty links to peers changed");
            self.membership.gossip().publish(LINK_FAULTS, faults);
        }
    }
}
