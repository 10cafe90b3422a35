//! The list of peers that a chitchat instance yields, and the periodic checks of that list.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use chitchat::{Chitchat, ChitchatHandle, ChitchatId, NodeState};
use parking_lot::Mutex;
use tokio::sync::watch;

use quorate_base::env::{Monotonic, PerNode, log, metrics};
use quorate_base::types::NodeId;

use super::gossip::{Liveness, PeerState};
use super::gossip_admission::{INCARNATION_BYTES_MAX, digest_bytes};
use super::gossip_socket::MovedAddresses;

static INCARNATIONS: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_gossip_lives",
        "Number of node incarnations tracked by gossip. Each start of a node adds one.",
    )
});

/// The fact with the address of a node that has moved since it joined gossip.
pub(super) const MOVED_TO: &str = "moved_to";
/// The interval between attempts to contact a node that gossip no longer lists.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of addresses retained for contacting nodes that gossip no longer lists.
const KNOWN_PEERS_MAX: usize = 1_024;

/// The current peers, and the signal that they have changed.
pub(super) struct PeerList {
    peers: Mutex<Vec<PeerState>>,
    changes: watch::Sender<u64>,
}

impl PeerList {
    pub(super) fn new(peers: Vec<PeerState>) -> Self {
        Self { peers: Mutex::new(peers), changes: watch::channel(0).0 }
    }

    pub(super) fn get(&self) -> Vec<PeerState> {
        self.peers.lock().clone()
    }

    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Replaces the list if it differs. `learn` receives each peer before any reader does.
    pub(super) fn replace(&self, peers: Vec<PeerState>, learn: impl FnMut(&PeerState)) {
        if *self.peers.lock() == peers {
            return;
        }
        down_first(&peers).for_each(learn);
        let before = std::mem::replace(&mut *self.peers.lock(), peers.clone());
        log_changes(&before, &peers);
        self.changes.send_modify(|count| *count += 1);
    }
}

/// Returns `peers` in the order in which to record their addresses, so that a live node wins if it has
/// reused an address.
pub(super) fn down_first(peers: &[PeerState]) -> impl Iterator<Item = &PeerState> {
    let with = |liveness| peers.iter().filter(move |peer| peer.liveness == liveness);
    with(Liveness::Down).chain(with(Liveness::Up))
}

/// The state of the task that follows a chitchat instance.
pub(super) struct GossipView {
    listed: ListedVersions,
    unlisted: UnlistedPeers,
    was_near_capacity: bool,
    next_check: Monotonic,
}

impl GossipView {
    pub(super) fn new(now: Monotonic) -> Self {
        let (listed, unlisted) = Default::default();
        Self { listed, unlisted, was_near_capacity: false, next_check: now + RECONNECT_INTERVAL }
    }

    /// Returns the peers and updates `moved`, if they may have changed since the last call.
    pub(super) fn changed_peers(
        &mut self,
        chitchat: &Chitchat,
        moved: &MovedAddresses,
    ) -> Option<Vec<PeerState>> {
        warn_near_capacity(chitchat.node_states().keys(), &mut self.was_near_capacity);
        INCARNATIONS.set(i64::try_from(chitchat.node_states().len()).unwrap_or(i64::MAX));
        self.listed.update(chitchat).then(|| {
            *moved.lock() = moved_addresses(chitchat);
            list_peers(chitchat)
        })
    }

    /// Returns true once in each [`RECONNECT_INTERVAL`].
    pub(super) fn is_check_due(&mut self, now: Monotonic) -> bool {
        let is_due = now >= self.next_check;
        if is_due {
            self.next_check = now + RECONNECT_INTERVAL;
        }
        is_due
    }

    /// Starts a round with the next known node that is missing from `peers`.
    pub(super) fn contact_unlisted(&mut self, peers: &[PeerState], handle: &ChitchatHandle) {
        if let Some(address) = self.unlisted.next(peers) {
            // This fails only if gossip has terminated, in which case the node stops.
            drop(handle.gossip(address));
        }
    }
}

/// The state from which the peer list was last built. Building the list copies all facts of all
/// nodes, whereas most rounds change only heartbeats.
#[derive(Default)]
struct ListedVersions {
    facts: Vec<(ChitchatId, (u64, u64))>,
    live: Vec<ChitchatId>,
}

impl ListedVersions {
    /// Records the current state, and returns whether it may differ from the last one.
    fn update(&mut self, chitchat: &Chitchat) -> bool {
        let facts = || chitchat.node_states().iter().map(|(id, it)| (id, it.monotonic_property()));
        if facts().eq(self.facts.iter().map(|(id, versions)| (id, *versions)))
            && chitchat.live_nodes().eq(&self.live)
        {
            return false;
        }
        self.facts = facts().map(|(id, versions)| (id.clone(), versions)).collect();
        self.live = chitchat.live_nodes().cloned().collect();
        true
    }
}

/// Returns the fraction of a gossip message's capacity that these incarnations use.
fn capacity_used<'a>(incarnations: impl Iterator<Item = &'a ChitchatId>) -> f64 {
    incarnations.map(digest_bytes).sum::<usize>() as f64 / INCARNATION_BYTES_MAX as f64
}

/// Logs a warning each time the incarnations approach the reserved part of the capacity.
fn warn_near_capacity<'a>(
    incarnations: impl Iterator<Item = &'a ChitchatId>,
    was_near_capacity: &mut bool,
) {
    let used = capacity_used(incarnations);
    let is_near_capacity = used > 0.65;
    if is_near_capacity && !*was_near_capacity {
        log::warn!(
            "node incarnations reached {:.0} % of the gossip message capacity, so a node that \
             keeps restarting will appear down; find it with 'quorate status' and read its log",
            used * 100.0
        );
    }
    *was_near_capacity = is_near_capacity;
}

/// The last addresses of all peers seen so far. After a long network partition, no other node may
/// know them.
#[derive(Default)]
struct UnlistedPeers {
    addresses: BTreeMap<NodeId, SocketAddr>,
    last: Option<NodeId>,
}

impl UnlistedPeers {
    /// Records the listed peers, and returns the address of the next unlisted peer in round-robin
    /// order.
    fn next(&mut self, listed: &[PeerState]) -> Option<SocketAddr> {
        for peer in listed {
            if self.addresses.len() < KNOWN_PEERS_MAX || self.addresses.contains_key(&peer.node) {
                self.addresses.insert(peer.node, peer.peer_address);
            }
        }
        let is_missing = |node: &NodeId| listed.iter().all(|peer| peer.node != *node);
        let missing = || self.addresses.iter().filter(|(node, _)| is_missing(node));
        let after = missing().find(|(node, _)| self.last.is_none_or(|last| **node > last));
        let (node, address) = after.or_else(|| missing().next())?;
        self.last = Some(*node);
        Some(*address)
    }
}

/// A detector for other machines that run with this node's ID.
#[derive(Default)]
pub(super) struct DuplicateNodeIds {
    consecutive_checks: u32,
}

impl DuplicateNodeIds {
    /// The number of consecutive checks that must find a duplicate. An earlier incarnation of this
    /// node at another address may still appear up during the first check.
    const CHECKS_REQUIRED: u32 = 2;

    /// Records the result of one check, and logs a confirmed duplicate.
    pub(super) fn warn_of(&mut self, up: Option<SocketAddr>) {
        if let Some(address) = self.observe(up) {
            log::warn!(
                %address,
                "detected another machine running with a copy of this node's data directory, so \
                 both count as one node; stop the copy, wipe its data directory and restart it"
            );
        }
    }

    /// Records the result of one check. Returns the duplicate's address at most once, when it is
    /// confirmed.
    fn observe(&mut self, up: Option<SocketAddr>) -> Option<SocketAddr> {
        if self.consecutive_checks == Self::CHECKS_REQUIRED {
            return None;
        }
        self.consecutive_checks = if up.is_some() { self.consecutive_checks + 1 } else { 0 };
        up.filter(|_| self.consecutive_checks == Self::CHECKS_REQUIRED)
    }
}

/// Returns the address of a live node that has the node ID of `own` but a different address.
pub(super) fn duplicate_address(chitchat: &Chitchat, own: &ChitchatId) -> Option<SocketAddr> {
    chitchat
        .live_nodes()
        .filter(|id| id.node_id == own.node_id)
        .map(|id| id.gossip_advertise_addr)
        .find(|address| *address != own.gossip_advertise_addr)
}

fn moved_to(state: &NodeState) -> Option<SocketAddr> {
    state.get(MOVED_TO)?.parse().ok()
}

fn moved_addresses(chitchat: &Chitchat) -> BTreeMap<SocketAddr, SocketAddr> {
    let moved =
        |id: &ChitchatId| Some((id.gossip_advertise_addr, moved_to(chitchat.node_state(id)?)?));
    chitchat.live_nodes().filter_map(moved).collect()
}

fn log_changes(before: &[PeerState], after: &[PeerState]) {
    let known: BTreeMap<_, _> = before.iter().map(|peer| (peer.node, peer)).collect();
    for peer in after {
        let liveness = known.get(&peer.node).map(|peer| peer.liveness);
        if liveness != Some(peer.liveness) {
            let address = peer.peer_address;
            log::info!(node = %peer.node, %address, liveness = ?peer.liveness, "peer liveness changed");
        }
    }
}

/// Returns all nodes known to chitchat, sorted by ID. If a node has several incarnations, a live
/// one is preferred, and then the one with the highest boot counter.
fn list_peers(chitchat: &Chitchat) -> Vec<PeerState> {
    let own = chitchat.self_chitchat_id();
    let live: std::collections::BTreeSet<_> = chitchat.live_nodes().collect();
    let mut peers = BTreeMap::new();
    for (id, state) in chitchat.node_states() {
        let up = live.contains(id) || id == own;
        let Some(peer) = peer_state(id, state, if up { Liveness::Up } else { Liveness::Down })
        else {
            continue;
        };
        // Peers may still gossip about other incarnations of this node. Use only the current one.
        if id.node_id == own.node_id && id != own {
            continue;
        }
        let rank = |peer: &PeerState| (peer.liveness == Liveness::Up, peer.boot);
        match peers.get(&peer.node) {
            Some(known) if rank(known) > rank(&peer) => {}
            _ => drop(peers.insert(peer.node, peer)),
        }
    }
    peers.into_values().collect()
}

fn peer_state(id: &ChitchatId, state: &NodeState, liveness: Liveness) -> Option<PeerState> {
    let facts =
        state.key_values().map(|(fact, value)| (fact.to_owned(), value.to_owned())).collect();
    Some(PeerState {
        node: id.node_id.parse().ok()?,
        boot: u32::try_from(id.generation_id).ok()?,
        peer_address: moved_to(state).unwrap_or(id.gossip_advertise_addr),
        liveness,
        facts,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(id: u8) -> PeerState {
        PeerState {
            node: NodeId::from_bytes([id; 16]),
            boot: 1,
            peer_address: SocketAddr::from(([10, 0, 0, id], 1)),
            liveness: Liveness::Down,
            facts: <_>::default(),
        }
    }

    #[test]
    fn unlisted_peers_are_contacted_round_robin_until_listed() {
        let mut unlisted = UnlistedPeers::default();
        let all: Vec<PeerState> = (1..=4).map(peer).collect();

        assert_eq!(unlisted.next(&all), None);
        let left = &all[..2];
        let contacted: Vec<_> = (0..3).filter_map(|_| unlisted.next(left)).collect();
        let address_of = |id: u8| peer(id).peer_address;
        assert_eq!(contacted, [address_of(3), address_of(4), address_of(3)]);
        assert_eq!(unlisted.next(&all[..3]), Some(address_of(4)));
        assert_eq!(unlisted.next(&all), None);
    }

    #[test]
    fn ipv6_incarnations_fill_a_message_sooner() {
        let fits = |address: &str, count: u64| {
            let incarnation =
                |boot| ChitchatId::new(peer(1).node.to_string(), boot, address.parse().unwrap());
            capacity_used((0..count).map(incarnation).collect::<Vec<_>>().iter()) <= 1.0
        };

        assert!(fits("10.0.0.1:9002", 895) && !fits("10.0.0.1:9002", 896));
        assert!(fits("[2001:db8::1]:9002", 769) && !fits("[2001:db8::1]:9002", 770));
    }

    #[test]
    fn duplicate_id_is_reported_once_after_two_consecutive_checks() {
        let mut duplicates = DuplicateNodeIds::default();
        let duplicate_address = Some(peer(1).peer_address);

        let reported = [
            duplicate_address,
            None,
            duplicate_address,
            duplicate_address,
            duplicate_address,
            None,
            duplicate_address,
            duplicate_address,
        ]
        .map(|up| duplicates.observe(up));

        assert_eq!(reported, [None, None, None, duplicate_address, None, None, None, None]);
    }
}
