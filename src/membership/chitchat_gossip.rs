//! [`Gossip`] by `chitchat` (scuttlebutt and a phi-accrual failure detector) over the peers'
//! QUIC connections.
//!
//! # What can go wrong, and what answers it
//! - *chitchat ends.* It panics if the lives of nodes, of which every start is one, do not fit into one
//!   message: 895 do, and 769 over IPv6, whose addresses are longer. Ended lives are forgotten soon ([`GossipConfig::FORGOTTEN_AFTER`]), many of
//!   them are warned of, and a node whose gossip has ended stops ([`ChitchatGossip::ended`]): a
//!   node that no longer hears who lives must not go on as if it did.
//! - *Both sides of a long split forget each other.* Nodes that were once met and are not listed
//!   any more are called again and again.
//! - *A machine was cloned after the node's first start.* Both have one id, and count as one node:
//!   that is warned of. When the copy has ended, the node itself is the one that is up again, though the
//!   copy was started once more.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use bytes::Bytes;
use chitchat::transport::{Socket, Transport as GossipRoad};
use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, Deserializable,
    FailureDetectorConfig, NodeState, Serializable, spawn_chitchat,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};

use super::gossip::{Gossip, Liveness, PeerState};
use crate::env::{Clock, TaskHandle, Tasks, metrics};
use crate::net::{GossipPacket, QuicTransport, Transport};
use crate::types::{NodeId, with_causes};

static LIVES: std::sync::LazyLock<prometheus::IntGauge> = std::sync::LazyLock::new(|| {
    metrics::gauge(
        "quorate_gossip_lives",
        "Lives of nodes that gossip lists; it ends at 896, over IPv6 at 770.",
    )
});

/// A fact's value that is longer is refused: every round carries what changed, and gossip
/// messages are bounded at 64 KiB.
const FACT_BYTES_MAX: usize = 256;
/// What chitchat has for the lives of nodes in a message of 65,507 bytes, of which it needs 103 for others.
const LIVES_BYTES_MAX: usize = 65_404;
/// What one life takes there, but for the address: a node's id, its boot, and how new its facts are.
const LIFE_BYTES: usize = 69;
/// How often a node that is not listed any more is called.
const CALL_EVERY: Duration = Duration::from_secs(5);
/// Addresses that are remembered of nodes that are not listed any more.
const STRAYED_MAX: usize = 1_024;

/// How a node takes part in gossip.
#[derive(Clone, Debug)]
pub struct GossipConfig {
    /// Sent with each round. Older releases gossip only with nodes that send the same name.
    pub cluster_id: String,
    /// This node.
    pub node: NodeId,
    /// How often it has been started.
    pub boot: u32,
    /// Where peers reach it.
    pub advertise: SocketAddr,
    /// Where to find the first peers: `host:port`. Names are looked up again every minute.
    pub seeds: Vec<String>,
    /// The time between rounds. Default [`GossipConfig::INTERVAL`].
    pub interval: Duration,
}

impl GossipConfig {
    /// The time between rounds, unless a test wants another.
    pub const INTERVAL: Duration = Duration::from_millis(250);
    /// With a window of two and chitchat's prior of five intervals, the mean stays near the
    /// interval, so the detector is nearly a timeout of 7 intervals: a node killed is noticed
    /// after about 2 s at 250 ms, and a pause of 1 s is not. It grows on slow networks, where
    /// heartbeats come seldom.
    pub const PHI_THRESHOLD: f64 = 8.5;
    /// How many intervals between heartbeats the detector remembers.
    pub const WINDOW: usize = 2;
    /// Longer silences are no measurement of the network.
    pub const INTERVAL_MAX: Duration = Duration::from_secs(5);
    /// How long a life that ended stays listed; for half of it, it is told of. A node that
    /// crashes again and again leaves a life each time: it would have to start every 0.7 s to fill a message.
    pub const FORGOTTEN_AFTER: Duration = Duration::from_secs(20 * 60);
}

/// Why gossip cannot start.
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    /// The transport's gossip is taken already.
    #[error("gossip runs already on this transport")]
    Taken,
    /// chitchat failed.
    #[error("cannot start gossip: {reason}")]
    Start {
        /// What it said.
        reason: String,
    },
}

/// Gossip over QUIC. Dropping it ends this node's part.
pub struct ChitchatGossip {
    shared: Arc<Shared>,
    _tasks: [TaskHandle; 2],
    handle: Arc<ChitchatHandle>,
}

struct Shared {
    config: GossipConfig,
    transport: Arc<QuicTransport>,
    /// Facts that were published and not yet handed to chitchat, whose lock is async.
    unpublished: Mutex<BTreeMap<String, String>>,
    published: Notify,
    peers: Mutex<Vec<PeerState>>,
    changes: watch::Sender<u64>,
    /// Why gossip ended, once it has.
    ended: watch::Sender<Option<String>>,
}

impl ChitchatGossip {
    /// Starts to gossip over `transport`. Call within a tokio runtime: chitchat runs there.
    ///
    /// # Errors
    /// [`GossipError::Taken`] if the transport gossips already; [`GossipError::Start`] with
    /// chitchat's reason.
    pub async fn start(
        transport: Arc<QuicTransport>,
        config: GossipConfig,
        clock: Arc<dyn Clock>,
        tasks: Arc<dyn Tasks>,
    ) -> Result<Arc<Self>, GossipError> {
        let inbox = transport.take_gossip().ok_or(GossipError::Taken)?;
        let road = Road {
            transport: Arc::clone(&transport),
            inbox: Mutex::new(Some(inbox)),
            cluster_id: config.cluster_id.clone(),
        };
        let handle = spawn_chitchat(chitchat_config(&config), Vec::new(), &road)
            .await
            .map_err(|source| GossipError::Start { reason: source.to_string() })?;
        let own = PeerState {
            node: config.node,
            boot: config.boot,
            peer_address: config.advertise,
            liveness: Liveness::Up,
            facts: BTreeMap::new(),
        };
        let shared = Arc::new(Shared {
            config,
            transport,
            unpublished: Mutex::new(BTreeMap::new()),
            published: Notify::new(),
            peers: Mutex::new(vec![own]),
            changes: watch::channel(0).0,
            ended: watch::channel(None).0,
        });
        let handle = Arc::new(handle);
        let driver = drive(Arc::clone(&shared), Arc::clone(&handle), clock);
        let driver = tasks.spawn("gossip", Box::pin(driver));
        let end = tell_end(Arc::clone(&shared), handle.termination_watcher());
        let watcher = tasks.spawn("gossip's end", Box::pin(end));
        Ok(Arc::new(Self { shared, _tasks: [driver, watcher], handle }))
    }

    /// Starts a gossip round with the node at `address`, which need not be known yet.
    pub fn contact(&self, address: SocketAddr) {
        // This fails only if gossip has ended, and then the node stops.
        drop(self.handle.gossip(address));
    }

    /// Why gossip ended, once it has: from then on this node does not hear who lives, and must
    /// stop.
    pub fn ended(&self) -> watch::Receiver<Option<String>> {
        self.shared.ended.subscribe()
    }
}

impl Gossip for ChitchatGossip {
    fn publish(&self, fact: &str, value: String) {
        if value.len() > FACT_BYTES_MAX {
            tracing::warn!(fact, length = value.len(), "a fact is too long for gossip, not told");
            return;
        }
        self.shared.unpublished.lock().insert(fact.to_owned(), value);
        self.shared.published.notify_one();
    }

    fn peers(&self) -> Vec<PeerState> {
        self.shared.peers.lock().clone()
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.shared.changes.subscribe()
    }
}

impl Drop for ChitchatGossip {
    fn drop(&mut self) {
        self.handle.abort();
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

/// Hands facts to chitchat, keeps the list of peers and calls those that are not listed any more,
/// for as long as the node gossips.
async fn drive(shared: Arc<Shared>, handle: Arc<ChitchatHandle>, clock: Arc<dyn Clock>) {
    let chitchat = handle.chitchat();
    let mut strayed = Strayed::default();
    let mut twins = Twins::default();
    let mut next_call = clock.monotonic() + CALL_EVERY;
    let mut was_many = false;
    loop {
        let (peers, twin) = {
            let mut chitchat = chitchat.lock().await;
            for (fact, value) in std::mem::take(&mut *shared.unpublished.lock()) {
                chitchat.self_node_state().set(fact, value);
            }
            let lives = chitchat.node_states().len();
            warn_of_many(chitchat.node_states().keys(), &mut was_many);
            LIVES.set(i64::try_from(lives).unwrap_or(i64::MAX));
            (list(&chitchat, shared.config.node), twin(&chitchat))
        };
        if clock.monotonic() >= next_call {
            next_call = clock.monotonic() + CALL_EVERY;
            if let Some(address) = twins.found(twin) {
                tracing::warn!(
                    %address,
                    "another machine runs with a copy of this node's data folder, and the two count \
                     as one node: stop the copy, empty its data folder and start it again"
                );
            }
            if let Some(address) = strayed.next(&peers) {
                // It fails only if gossip has ended, and then the node stops.
                drop(handle.gossip(address));
            }
        }
        shared.replace(peers);
        let pause = clock.sleep(shared.config.interval / 2);
        let published = std::pin::pin!(shared.published.notified());
        futures_util::future::select(published, pause).await;
    }
}

/// How much of the room for lives these take.
fn room_taken<'a>(lives: impl Iterator<Item = &'a ChitchatId>) -> f64 {
    let size = |life: &ChitchatId| match life.gossip_advertise_addr {
        SocketAddr::V4(_) => LIFE_BYTES + 4,
        SocketAddr::V6(_) => LIFE_BYTES + 16,
    };
    lives.map(size).sum::<usize>() as f64 / LIVES_BYTES_MAX as f64
}

/// Warns once, until there are fewer again.
fn warn_of_many<'a>(lives: impl Iterator<Item = &'a ChitchatId>, was_many: &mut bool) {
    let taken = room_taken(lives);
    let many = taken > 2.0 / 3.0;
    if many && !*was_many {
        tracing::warn!(
            "the lives of nodes that gossip lists take {:.0} % of their room, and it ends at 100 %: a node \
             starts again and again, look for it with 'quorate status' and stop it",
            taken * 100.0
        );
    }
    *was_many = many;
}

/// Tells why gossip ended.
async fn tell_end(shared: Arc<Shared>, end: impl Future<Output = anyhow::Result<()>>) {
    let reason = match end.await {
        Ok(()) => "it was shut down".to_owned(),
        Err(error) => with_causes(error.as_ref()),
    };
    // So it does when the node stops in order, too.
    tracing::debug!(%reason, "gossip has ended");
    shared.ended.send_replace(Some(reason));
}

/// Where nodes were that are not listed any more: after a long split nobody else may know them.
#[derive(Default)]
struct Strayed {
    met: BTreeMap<NodeId, SocketAddr>,
    last: Option<NodeId>,
}

impl Strayed {
    /// Remembers who is listed, and names the next one to call of those who are not.
    fn next(&mut self, listed: &[PeerState]) -> Option<SocketAddr> {
        for peer in listed {
            if self.met.len() < STRAYED_MAX || self.met.contains_key(&peer.node) {
                self.met.insert(peer.node, peer.peer_address);
            }
        }
        let is_missing = |node: &NodeId| listed.iter().all(|peer| peer.node != *node);
        let missing = || self.met.iter().filter(|(node, _)| is_missing(node));
        let after = missing().find(|(node, _)| self.last.is_none_or(|last| **node > last));
        let (node, address) = after.or_else(|| missing().next())?;
        self.last = Some(*node);
        Some(*address)
    }
}

/// Other machines that run under this node's id.
#[derive(Default)]
struct Twins {
    looks: u32,
}

impl Twins {
    /// So many looks in a row must find one: a former life of this node, at another address, may
    /// still seem up at the first.
    const LOOKS: u32 = 2;

    /// Takes the twin that is up now, and names it if it is to be told of: once.
    fn found(&mut self, up: Option<SocketAddr>) -> Option<SocketAddr> {
        if self.looks == Self::LOOKS {
            return None;
        }
        self.looks = if up.is_some() { self.looks + 1 } else { 0 };
        up.filter(|_| self.looks == Self::LOOKS)
    }
}

/// Where a node is up that has this one's id and another address.
fn twin(chitchat: &Chitchat) -> Option<SocketAddr> {
    let own = chitchat.self_chitchat_id();
    chitchat
        .live_nodes()
        .filter(|id| id.node_id == own.node_id)
        .map(|id| id.gossip_advertise_addr)
        .find(|address| *address != own.gossip_advertise_addr)
}

impl Shared {
    fn replace(&self, peers: Vec<PeerState>) {
        if *self.peers.lock() == peers {
            return;
        }
        // The dead come first: where a new node took over an address, it is the one there.
        for liveness in [Liveness::Down, Liveness::Up] {
            for peer in peers.iter().filter(|peer| peer.liveness == liveness) {
                self.transport.learn(peer.node, peer.peer_address);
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
            tracing::info!(node = %peer.node, %address, liveness = ?peer.liveness, "peer seen");
        }
    }
}

/// All nodes that chitchat knows, in id order: of the lives of each those that are up come first, then the
/// greatest boot.
fn list(chitchat: &Chitchat, own: NodeId) -> Vec<PeerState> {
    let live: std::collections::BTreeSet<_> = chitchat.live_nodes().collect();
    let mut peers = BTreeMap::new();
    for (id, state) in chitchat.node_states() {
        let up = live.contains(id) || *id == *chitchat.self_chitchat_id();
        let Some(peer) = peer_state(id, state, if up { Liveness::Up } else { Liveness::Down })
        else {
            continue;
        };
        // Another node may know a former boot of this one better than this one itself.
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
        peer_address: id.gossip_advertise_addr,
        liveness,
        facts,
    })
}

/// chitchat's way to peers: the transport's gossip.
struct Road {
    transport: Arc<QuicTransport>,
    inbox: Mutex<Option<mpsc::Receiver<GossipPacket>>>,
    cluster_id: String,
}

#[async_trait]
impl GossipRoad for Road {
    async fn open(&self, _listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let inbox = self.inbox.lock().take().context("gossip is open already")?;
        let cluster_id = self.cluster_id.clone();
        Ok(Box::new(RoadEnd { transport: Arc::clone(&self.transport), inbox, cluster_id }))
    }
}

struct RoadEnd {
    transport: Arc<QuicTransport>,
    inbox: mpsc::Receiver<GossipPacket>,
    cluster_id: String,
}

#[async_trait]
impl Socket for RoadEnd {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        self.transport.send_gossip(to, Bytes::from(message.serialize_to_vec()));
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let packet = self.inbox.recv().await.context("the transport has stopped")?;
            let mut bytes = &packet.message[..];
            match ChitchatMessage::deserialize(&mut bytes) {
                // The name is derived from the cluster secret, so it differs between nodes during a rotation. The
                // TLS handshake has already proven that the sender shares a secret with this node.
                Ok(ChitchatMessage::Syn { digest, .. }) => {
                    let cluster_id = self.cluster_id.clone();
                    return Ok((packet.address, ChitchatMessage::Syn { cluster_id, digest }));
                }
                Ok(message) => return Ok((packet.address, message)),
                Err(error) => {
                    tracing::warn!(peer = %packet.peer, %error, "gossip that cannot be read");
                }
            }
        }
    }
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
    fn who_is_not_listed_any_more_is_called_in_turn_until_it_is_listed_again() {
        let mut strayed = Strayed::default();
        let all: Vec<PeerState> = (1..=4).map(peer).collect();

        assert_eq!(strayed.next(&all), None);
        let left = &all[..2];
        let called: Vec<_> = (0..3).filter_map(|_| strayed.next(left)).collect();
        let place = |id: u8| peer(id).peer_address;
        assert_eq!(called, [place(3), place(4), place(3)]);
        assert_eq!(strayed.next(&all[..3]), Some(place(4)));
        assert_eq!(strayed.next(&all), None);
    }

    #[test]
    fn lives_at_longer_addresses_fill_gossip_sooner() {
        let fits = |address: &str, count: u64| {
            let life =
                |boot| ChitchatId::new(peer(1).node.to_string(), boot, address.parse().unwrap());
            room_taken((0..count).map(life).collect::<Vec<_>>().iter()) <= 1.0
        };

        assert!(fits("10.0.0.1:9002", 895) && !fits("10.0.0.1:9002", 896));
        assert!(fits("[2001:db8::1]:9002", 769) && !fits("[2001:db8::1]:9002", 770));
    }

    #[test]
    fn a_twin_is_told_of_once_and_a_former_life_is_not() {
        let mut twins = Twins::default();
        let twin = Some(peer(1).peer_address);

        let told = [twin, None, twin, twin, twin, None, twin, twin].map(|up| twins.found(up));

        assert_eq!(told, [None, None, None, twin, None, None, None, None]);
    }
}
