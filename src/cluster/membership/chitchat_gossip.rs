//! The production [`Gossip`] implementation. It runs `chitchat` (Scuttlebutt with a phi accrual
//! failure detector) over the QUIC connections between peers.
//!
//! # Failure handling
//! - *A node is in a restart loop.* `gossip_admission.rs` limits its incarnations, and dead ones
//!   expire quickly ([`GossipConfig::FORGOTTEN_AFTER`]).
//! - *chitchat terminates.* The node stops ([`ChitchatGossip::ended`]), because it can no longer
//!   detect failures.
//! - *Both sides of a long network partition forget each other.* A node remembers the peers that it
//!   has seen, and periodically contacts those that gossip no longer lists.
//! - *A machine was cloned after the node's first start.* The clone sees its original as a duplicate
//!   and stops. The original is then reported as up again, despite its lower boot counter.
//! - *A running node gets a new address.* Its chitchat ID cannot change, so it publishes the address
//!   as a fact. Earlier releases ignore that fact, and use the connections that the node opens.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, NodeState,
    spawn_chitchat,
};
use futures_util::future::select;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use quorate_macros::boxed;

use super::gossip::{Gossip, Liveness, PeerState};
use super::gossip_admission::{INCARNATION_BYTES_MAX, digest_bytes};
use super::gossip_socket::{GossipSocket, GossipTransport, MovedAddresses};
use super::local_gossip::GossipHub;
use quorate_base::env::{Clock, NodeSlot, PerNode, TaskHandle, Tasks, log, metrics};
use quorate_base::types::{NodeId, with_causes};
use quorate_network::net::{LocalNetwork, QuicTransport, Transport};

static INCARNATIONS: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_gossip_lives",
        "Number of node incarnations tracked by gossip. Each start of a node adds one.",
    )
});

/// The fact with the address of a node that has moved since it joined gossip.
const MOVED_TO: &str = "moved_to";
/// The interval between attempts to contact a node that gossip no longer lists.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of addresses retained for contacting nodes that gossip no longer lists.
const KNOWN_PEERS_MAX: usize = 1_024;

/// The gossip configuration of a node.
#[derive(Clone, Debug)]
pub struct GossipConfig {
    /// The cluster name sent with each round. Older releases gossip only with nodes that send the
    /// same name.
    pub cluster_id: String,
    /// This node's ID.
    pub node: NodeId,
    /// This node's boot counter.
    pub boot: u32,
    /// The address at which peers reach this node.
    pub advertise: SocketAddr,
    /// Seed nodes, as `host:port`. Host names are resolved again every minute.
    pub seeds: Vec<String>,
    /// The time between gossip rounds. The default is [`GossipConfig::INTERVAL`].
    pub interval: Duration,
}

impl GossipConfig {
    /// The default time between gossip rounds. A server with many disks uses a longer one.
    pub const INTERVAL: Duration = Duration::from_millis(250);
    /// The phi value above which a node is considered down. The detector estimates the mean time
    /// between heartbeats from two samples and chitchat's prior of five intervals. That mean stays
    /// close to the gossip interval, so the detector acts like a timeout of about 7 intervals. With
    /// an interval of 250 ms, it detects a killed node after about two seconds and tolerates a
    /// pause of one second. The timeout grows on slow networks, where heartbeats arrive less often.
    pub const PHI_THRESHOLD: f64 = 8.5;
    /// The number of heartbeat intervals in the failure detector's sampling window.
    pub const WINDOW: usize = 2;
    /// The longest heartbeat interval that the failure detector uses as a sample.
    pub const INTERVAL_MAX: Duration = Duration::from_secs(5);
    /// The time for which a dead incarnation stays listed. The incarnation is gossiped during the
    /// first half of that time.
    pub const FORGOTTEN_AFTER: Duration = Duration::from_secs(20 * 60);
}

/// An error from starting gossip.
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    /// The transport's gossip channel is already in use.
    #[error("gossip is already running on this transport")]
    Taken,
    /// chitchat failed to start.
    #[error("cannot start gossip: {reason}")]
    Start {
        /// The error reported by chitchat.
        reason: String,
    },
}

/// Gossip over QUIC. Dropping this value stops gossip on this node.
pub struct ChitchatGossip {
    shared: Arc<Shared>,
    /// The task that owns chitchat and the transport, or `None` once this node has withdrawn.
    task: Mutex<Option<TaskHandle>>,
}

struct Shared {
    node: NodeId,
    interval: Duration,
    /// Published facts that have not been passed to chitchat yet. They wait here because chitchat's
    /// lock is async.
    unpublished: Mutex<BTreeMap<String, String>>,
    published: Notify,
    peers: Mutex<Vec<PeerState>>,
    duplicate: Mutex<Option<SocketAddr>>,
    moved: MovedAddresses,
    running: OnceLock<Weak<Running>>,
    changes: watch::Sender<u64>,
    /// The reason why gossip terminated, or `None` while it runs.
    ended: watch::Sender<Option<String>>,
}

/// chitchat's own task, which is cancelled when this value is dropped.
struct Running(ChitchatHandle);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl ChitchatGossip {
    /// Starts gossip over `transport`. Must be called within a Tokio runtime, on which chitchat
    /// then runs.
    ///
    /// # Errors
    /// Returns [`GossipError::Taken`] if gossip is already running on the transport, or
    /// [`GossipError::Start`] if chitchat fails to start.
    #[boxed]
    pub async fn start(
        transport: Arc<QuicTransport>,
        config: GossipConfig,
        clock: Arc<dyn Clock>,
        tasks: Arc<dyn Tasks>,
    ) -> Result<Arc<Self>, GossipError> {
        let shared = Shared::new(&config);
        let socket = shared.socket(&transport, &config, LocalNetwork::default())?;
        let running = shared.launch(socket, &config).await?;
        let task =
            tasks.spawn("gossip", Box::pin(run(Arc::clone(&shared), running, transport, clock)));
        Ok(Arc::new(Self { shared, task: Mutex::new(Some(task)) }))
    }

    /// Prepares gossip for a node of the server `hub`. It neither sends nor sets a timer until the
    /// hub knows of another server, or until a message arrives.
    ///
    /// # Errors
    /// Returns [`GossipError::Taken`] if gossip is already running on the transport.
    #[doc(hidden)]
    pub fn start_dormant(
        hub: &GossipHub,
        transport: Arc<QuicTransport>,
        mut config: GossipConfig,
        clock: Arc<dyn Clock>,
        tasks: &dyn Tasks,
    ) -> Result<Arc<Self>, GossipError> {
        let shared = Shared::new(&config);
        let mut socket = shared.socket(&transport, &config, hub.network().clone())?;
        let (hub, own) = (hub.clone(), Arc::clone(&shared));
        let wake = async move {
            // The sender's next round repeats the message that ends the wait.
            select(pin!(hub.await_other_server()), pin!(socket.inbox.recv())).await;
            hub.note_other_server();
            config.advertise = hub.address_of(config.node).unwrap_or(config.advertise);
            let siblings = hub.network().addresses();
            config.seeds.extend(siblings.iter().map(ToString::to_string));
            match own.launch(socket, &config).await {
                Ok(running) => {
                    // A round contacts only one seed, and other servers must soon see all nodes.
                    let others = siblings.into_iter().filter(|it| *it != config.advertise);
                    others.for_each(|sibling| drop(running.0.gossip(sibling)));
                    run(own, running, transport, clock).await;
                }
                Err(error) => drop(own.ended.send_replace(Some(error.to_string()))),
            }
        };
        let task = tasks.spawn("gossip", Box::pin(wake));
        Ok(Arc::new(Self { shared, task: Mutex::new(Some(task)) }))
    }

    /// Starts a gossip round with the node at `address`, which need not be known yet.
    pub fn contact(&self, address: SocketAddr) {
        if let Some(running) = self.shared.running.get().and_then(Weak::upgrade) {
            // This fails only if gossip has terminated, in which case the node stops.
            drop(running.0.gossip(address));
        }
    }

    /// Tells the peers that this node is now reached at `address`.
    #[doc(hidden)]
    pub fn advertise(&self, address: SocketAddr) {
        self.publish(MOVED_TO, address.to_string());
    }

    /// Returns a receiver for the reason why gossip terminated. Once it is set, the node can no
    /// longer detect failures and must stop.
    pub fn ended(&self) -> watch::Receiver<Option<String>> {
        self.shared.ended.subscribe()
    }
}

impl Gossip for ChitchatGossip {
    fn publish(&self, fact: &str, value: String) {
        if value.len() > super::facts::VALUE_BYTES_MAX {
            log::warn!(
                fact,
                length = value.len(),
                "dropped a gossip fact that exceeds the size limit"
            );
            return;
        }
        self.shared.unpublished.lock().insert(fact.to_owned(), value);
        self.shared.published.notify_one();
    }

    fn peers(&self) -> Vec<PeerState> {
        self.shared.peers.lock().clone()
    }

    fn round_interval(&self) -> Duration {
        self.shared.interval
    }

    fn withdraw(&self) {
        let task = self.task.lock().take();
        drop(task);
    }

    fn duplicate(&self) -> Option<SocketAddr> {
        *self.shared.duplicate.lock()
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.shared.changes.subscribe()
    }
}

fn chitchat_config(config: &GossipConfig) -> ChitchatConfig {
    ChitchatConfig {
        chitchat_id: ChitchatId::new(
            config.node.to_string(),
            u64::from(config.boot),
            config.advertise,
        ),
        cluster_id: config.cluster_id.clone(),
        gossip_interval: config.interval,
        listen_addr: config.advertise,
        seed_nodes: config.seeds.clone(),
        failure_detector_config: FailureDetectorConfig::new(
            GossipConfig::PHI_THRESHOLD,
            GossipConfig::WINDOW,
            GossipConfig::INTERVAL_MAX,
            config.interval,
            GossipConfig::FORGOTTEN_AFTER,
        ),
        marked_for_deletion_grace_period: GossipConfig::FORGOTTEN_AFTER,
        catchup_callback: None,
        extra_liveness_predicate: None,
    }
}

/// Maintains chitchat until it terminates, and then publishes the reason.
async fn run(
    shared: Arc<Shared>,
    running: Arc<Running>,
    transport: Arc<QuicTransport>,
    clock: Arc<dyn Clock>,
) {
    let report = async {
        let reason = match running.0.termination_watcher().await {
            Ok(()) => "gossip was shut down".to_owned(),
            Err(error) => with_causes(error.as_ref()),
        };
        // Log at debug level, because gossip also terminates during a normal shutdown.
        log::debug!(%reason, "gossip terminated");
        shared.ended.send_replace(Some(reason));
    };
    select(pin!(report), pin!(drive(&shared, &running.0, &transport, &*clock))).await;
}

/// Runs the gossip maintenance loop, which passes facts to chitchat, refreshes the peer list, and
/// contacts nodes that are no longer listed.
async fn drive(
    shared: &Shared,
    handle: &ChitchatHandle,
    transport: &QuicTransport,
    clock: &dyn Clock,
) {
    let chitchat = handle.chitchat();
    let mut unlisted = UnlistedPeers::default();
    let mut duplicates = DuplicateNodeIds::default();
    let mut next_reconnect = clock.monotonic() + RECONNECT_INTERVAL;
    let mut was_near_capacity = false;
    let mut listed = ListedVersions::default();
    loop {
        let (peers, duplicate_address) = {
            let mut chitchat = chitchat.lock().await;
            for (fact, value) in std::mem::take(&mut *shared.unpublished.lock()) {
                chitchat.self_node_state().set(fact, value);
            }
            let incarnations = chitchat.node_states().len();
            warn_near_capacity(chitchat.node_states().keys(), &mut was_near_capacity);
            INCARNATIONS.set(i64::try_from(incarnations).unwrap_or(i64::MAX));
            let peers = listed.update(&chitchat).then(|| list_peers(&chitchat, shared.node));
            if peers.is_some() {
                *shared.moved.lock() = moved_addresses(&chitchat);
            }
            (peers, duplicate_address(&chitchat))
        };
        *shared.duplicate.lock() = duplicate_address;
        if let Some(peers) = peers {
            shared.replace(peers, transport);
        }
        if clock.monotonic() >= next_reconnect {
            next_reconnect = clock.monotonic() + RECONNECT_INTERVAL;
            if let Some(address) = duplicates.observe(duplicate_address) {
                log::warn!(
                    %address,
                    "detected another machine running with a copy of this node's data directory, \
                     so both count as one node; stop the copy, wipe its data directory and \
                     restart it"
                );
            }
            if let Some(address) = unlisted.next(&shared.peers.lock()) {
                // This fails only if gossip has terminated, in which case the node stops.
                drop(handle.gossip(address));
            }
        }
        let pause = clock.sleep(shared.interval / 2);
        select(pin!(shared.published.notified()), pause).await;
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
struct DuplicateNodeIds {
    consecutive_checks: u32,
}

impl DuplicateNodeIds {
    /// The number of consecutive checks that must find a duplicate. An earlier incarnation of this
    /// node at another address may still appear up during the first check.
    const CHECKS_REQUIRED: u32 = 2;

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

/// Returns the address of a live node that has this node's ID but a different address.
fn duplicate_address(chitchat: &Chitchat) -> Option<SocketAddr> {
    let own = chitchat.self_chitchat_id();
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

impl Shared {
    fn new(config: &GossipConfig) -> Arc<Self> {
        let own = PeerState {
            node: config.node,
            boot: config.boot,
            peer_address: config.advertise,
            liveness: Liveness::Up,
            facts: BTreeMap::new(),
        };
        Arc::new(Self {
            node: config.node,
            interval: config.interval,
            unpublished: Mutex::default(),
            published: Notify::new(),
            peers: Mutex::new(vec![own]),
            duplicate: Mutex::default(),
            moved: MovedAddresses::default(),
            running: OnceLock::new(),
            changes: watch::channel(0).0,
            ended: watch::channel(None).0,
        })
    }

    fn socket(
        &self,
        transport: &Arc<QuicTransport>,
        config: &GossipConfig,
        siblings: LocalNetwork,
    ) -> Result<GossipSocket, GossipError> {
        Ok(GossipSocket {
            node: self.node,
            cluster_id: config.cluster_id.clone(),
            state: Arc::default(),
            transport: Arc::clone(transport),
            inbox: transport.take_gossip().ok_or(GossipError::Taken)?,
            siblings,
            moved: Arc::clone(&self.moved),
            slot: NodeSlot::current(),
        })
    }

    async fn launch(
        &self,
        socket: GossipSocket,
        config: &GossipConfig,
    ) -> Result<Arc<Running>, GossipError> {
        let state = Arc::clone(&socket.state);
        let transport = GossipTransport(Mutex::new(Some(socket)));
        let handle = spawn_chitchat(chitchat_config(config), Vec::new(), &transport)
            .await
            .map_err(|source| GossipError::Start { reason: source.to_string() })?;
        state.get_or_init(|| handle.chitchat());
        let running = Arc::new(Running(handle));
        self.running.get_or_init(|| Arc::downgrade(&running));
        Ok(running)
    }

    fn replace(&self, peers: Vec<PeerState>, transport: &QuicTransport) {
        if *self.peers.lock() == peers {
            return;
        }
        // Register the down nodes first, so that a live node wins if it has reused an address.
        for liveness in [Liveness::Down, Liveness::Up] {
            for peer in peers.iter().filter(|peer| peer.liveness == liveness) {
                transport.learn(peer.node, peer.peer_address);
            }
        }
        let before = std::mem::replace(&mut *self.peers.lock(), peers.clone());
        log_changes(&before, &peers);
        self.changes.send_modify(|count| *count += 1);
    }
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
fn list_peers(chitchat: &Chitchat, own: NodeId) -> Vec<PeerState> {
    let live: std::collections::BTreeSet<_> = chitchat.live_nodes().collect();
    let mut peers = BTreeMap::new();
    for (id, state) in chitchat.node_states() {
        let up = live.contains(id) || *id == *chitchat.self_chitchat_id();
        let Some(peer) = peer_state(id, state, if up { Liveness::Up } else { Liveness::Down })
        else {
            continue;
        };
        // Peers may still gossip about other incarnations of this node. Use only the current one.
        if peer.node == own && *id != *chitchat.self_chitchat_id() {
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
            facts: BTreeMap::new(),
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
