//! The production [`Gossip`] of a separate node. It runs `chitchat` (Scuttlebutt with a phi accrual
//! failure detector) over the QUIC connections between peers. `server_gossip/` does that for a server.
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
//!   as a fact.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chitchat::{ChitchatHandle, ChitchatId};
use futures_util::future::select;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use quorate_macros::boxed;

use super::gossip::{Gossip, Liveness, PeerState};
use super::gossip_engine::{Running, fits_in_gossip};
use super::gossip_socket::{GossipSocket, MovedAddresses, SharedState};
use super::gossip_view::{DuplicateNodeIds, GossipView, PeerList, duplicate_address};
use quorate_base::env::{Clock, NodeSlot, TaskHandle, Tasks};
use quorate_base::types::NodeId;
use quorate_network::net::{QuicTransport, Transport};

/// The gossip configuration of a node.
#[derive(Clone, Debug)]
pub struct GossipConfig {
    /// The cluster name sent with each round.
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
    interval: Duration,
    /// Published facts that have not been passed to chitchat yet. They wait here because chitchat's
    /// lock is async.
    unpublished: Mutex<BTreeMap<String, String>>,
    published: Notify,
    peers: PeerList,
    duplicate: Mutex<Option<SocketAddr>>,
    moved: MovedAddresses,
    running: Weak<Running>,
    /// The reason why gossip terminated, or `None` while it runs.
    ended: watch::Sender<Option<String>>,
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
        let (state, moved) = (SharedState::default(), MovedAddresses::default());
        let socket = GossipSocket {
            cluster_id: config.cluster_id.clone(),
            state: Arc::clone(&state),
            transport: Arc::clone(&transport),
            inbox: transport.take_gossip().ok_or(GossipError::Taken)?,
            moved: Arc::clone(&moved),
            slot: NodeSlot::current(),
        };
        let GossipConfig { node, boot, advertise: peer_address, interval, .. } = config;
        let id = ChitchatId::new(node.to_string(), u64::from(boot), peer_address);
        let running = Running::launch(id, &config, Box::new(socket), &state).await?;
        let own =
            PeerState { node, boot, peer_address, liveness: Liveness::Up, facts: <_>::default() };
        let shared = Arc::new(Shared {
            interval,
            unpublished: Mutex::default(),
            published: Notify::new(),
            peers: PeerList::new(vec![own]),
            duplicate: Mutex::default(),
            moved,
            running: Arc::downgrade(&running),
            ended: watch::channel(None).0,
        });
        let own = Arc::clone(&shared);
        let run = async move {
            let drive = pin!(drive(&own, &running.0, &transport, &*clock));
            select(pin!(running.report_end(&own.ended)), drive).await;
        };
        Ok(Arc::new(Self { shared, task: Mutex::new(Some(tasks.spawn("gossip", Box::pin(run)))) }))
    }

    /// Starts a gossip round with the node at `address`, which need not be known yet.
    pub fn contact(&self, address: SocketAddr) {
        if let Some(running) = self.shared.running.upgrade() {
            // This fails only if gossip has terminated, in which case the node stops.
            drop(running.0.gossip(address));
        }
    }

    /// Returns a receiver for the reason why gossip terminated. Once it is set, the node can no
    /// longer detect failures and must stop.
    pub fn ended(&self) -> watch::Receiver<Option<String>> {
        self.shared.ended.subscribe()
    }
}

impl Gossip for ChitchatGossip {
    fn publish(&self, fact: &str, value: String) {
        if fits_in_gossip(fact, &value) {
            self.shared.unpublished.lock().insert(fact.to_owned(), value);
            self.shared.published.notify_one();
        }
    }

    fn peers(&self) -> Vec<PeerState> {
        self.shared.peers.get()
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
        self.shared.peers.changes()
    }
}

/// Passes facts to chitchat, refreshes the peer list, and contacts nodes that are no longer listed.
async fn drive(
    shared: &Shared,
    handle: &ChitchatHandle,
    transport: &QuicTransport,
    clock: &dyn Clock,
) {
    let (chitchat, mut duplicates) = (handle.chitchat(), DuplicateNodeIds::default());
    let mut view = GossipView::new(clock.monotonic());
    loop {
        let (peers, duplicate) = {
            let mut chitchat = chitchat.lock().await;
            for (fact, value) in std::mem::take(&mut *shared.unpublished.lock()) {
                chitchat.self_node_state().set(fact, value);
            }
            let peers = view.changed_peers(&chitchat, &shared.moved);
            (peers, duplicate_address(&chitchat, chitchat.self_chitchat_id()))
        };
        *shared.duplicate.lock() = duplicate;
        if let Some(peers) = peers {
            shared.peers.replace(peers, |peer| transport.learn(peer.node, peer.peer_address));
        }
        if view.is_check_due(clock.monotonic()) {
            duplicates.warn_of(duplicate);
            view.contact_unlisted(&shared.peers.get(), handle);
        }
        let pause = clock.sleep(shared.interval / 2);
        select(pin!(shared.published.notified()), pause).await;
    }
}
