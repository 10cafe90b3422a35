//! The gossip of a server with other parties. One chitchat instance speaks for all nodes of the
//! server, so that the number of messages does not grow with the number of disks.
//!
//! # Invariants
//! 1. The messages are those of separate nodes. Each node has its own ID, facts and heartbeat, so a
//!    party of any release sees the nodes and not the server.
//! 2. The heartbeat of a node grows only until the node withdraws.
//! 3. The server neither sends nor sets a timer until it knows of another party.

mod contacts;
mod hosted;
mod socket;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use chitchat::{Chitchat, ChitchatHandle, ChitchatId};
use futures_util::future::select;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use quorate_base::env::{Clock, TaskHandle, Tasks};
use quorate_network::net::{ServerEndpoint, Transport};

use super::chitchat_gossip::GossipConfig;
use super::facts;
use super::gossip::PeerState;
use super::gossip_engine::Running;
use super::gossip_socket::{MovedAddresses, SharedState};
use super::gossip_view::{DuplicateNodeIds, GossipView, PeerList, down_first, duplicate_address};
use super::local_gossip::GossipHub;
use contacts::{Contacts, endpoint_fact, remote_node};
use hosted::{Hosted, Start};
use socket::ServerSocket;

pub use hosted::HostedGossip;

/// The gossip of one server. Dropping this value stops it.
pub struct ServerGossip {
    shared: Arc<Shared>,
    /// The value of [`facts::ENDPOINT`].
    fact: String,
    _task: TaskHandle,
}

struct Shared {
    hub: GossipHub,
    endpoint: Arc<ServerEndpoint>,
    interval: Duration,
    hosted: Mutex<BTreeMap<Start, Hosted>>,
    published: Notify,
    peers: PeerList,
    contacts: Mutex<Contacts>,
    moved: MovedAddresses,
    running: OnceLock<Weak<Running>>,
    /// The reason why gossip terminated, or `None` while it runs.
    ended: watch::Sender<Option<String>>,
}

impl ServerGossip {
    /// Prepares the gossip of the server `hub`, whose `endpoint` peers reach at `port`. `config` is
    /// that of any of its nodes, and `tasks` must not belong to a node.
    #[must_use]
    pub fn start(
        hub: &GossipHub,
        (endpoint, port): (&Arc<ServerEndpoint>, u16),
        config: GossipConfig,
        clock: Arc<dyn Clock>,
        tasks: &dyn Tasks,
    ) -> Self {
        let shared = Arc::new(Shared {
            hub: hub.clone(),
            endpoint: Arc::clone(endpoint),
            interval: config.interval,
            hosted: Mutex::default(),
            published: Notify::new(),
            peers: PeerList::new(Vec::new()),
            contacts: Mutex::default(),
            moved: MovedAddresses::default(),
            running: OnceLock::new(),
            ended: watch::channel(None).0,
        });
        let (own, mut inbox) = (Arc::clone(&shared), endpoint.receive_gossip());
        let run = async move {
            // The sender's next round repeats the message that ends the wait.
            select(pin!(own.hub.await_other_server()), pin!(inbox.recv())).await;
            own.hub.note_other_server();
            let id = ChitchatId::new("server".to_owned(), 0, config.advertise);
            let state = SharedState::default();
            let name = config.cluster_id.clone();
            let socket =
                ServerSocket::new(Arc::clone(&own), id.clone(), name, Arc::clone(&state), inbox);
            match Running::launch(id, &config, Box::new(socket), &state).await {
                Ok(running) => {
                    own.running.get_or_init(|| Arc::downgrade(&running));
                    let drive = pin!(own.drive(&running.0, &*clock));
                    select(pin!(running.report_end(&own.ended)), drive).await;
                }
                Err(error) => drop(own.ended.send_replace(Some(error.to_string()))),
            }
        };
        let task = tasks.spawn("gossip", Box::pin(run));
        Self { shared, fact: endpoint_fact(endpoint.id(), port), _task: task }
    }

    /// Returns whether gossip has terminated, so that a starting node needs a new instance.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.shared.ended.borrow().is_some()
    }

    /// Adds the node of `config`, and tells its own `transport` the addresses that are known.
    #[must_use]
    pub fn host(&self, config: &GossipConfig, transport: &dyn Transport) -> Arc<HostedGossip> {
        down_first(&self.shared.peers.get())
            .for_each(|it| transport.learn(it.node, it.peer_address));
        let hosted = Hosted {
            address: config.advertise,
            seeds: config.seeds.iter().filter_map(|seed| seed.parse().ok()).collect(),
            id: None,
            unpublished: BTreeMap::from([(facts::ENDPOINT.to_owned(), self.fact.clone())]),
            has_withdrawn: false,
            duplicate: None,
            duplicates: DuplicateNodeIds::default(),
        };
        let start = (config.node, config.boot);
        self.shared.hosted.lock().insert(start, hosted);
        self.shared.published.notify_one();
        Arc::new(HostedGossip { shared: Arc::clone(&self.shared), start })
    }
}

impl Shared {
    /// Passes facts to chitchat, refreshes the peers and their routes, and contacts missing parties.
    async fn drive(&self, handle: &ChitchatHandle, clock: &dyn Clock) {
        let (chitchat, mut view) = (handle.chitchat(), GossipView::new(clock.monotonic()));
        for turn in 0.. {
            let peers = {
                let mut chitchat = chitchat.lock().await;
                self.flush(&mut chitchat);
                view.changed_peers(&chitchat, &self.moved)
            };
            if let Some(peers) = peers {
                self.follow(peers);
            }
            if view.is_check_due(clock.monotonic()) {
                self.hosted.lock().values_mut().for_each(|it| it.duplicates.warn_of(it.duplicate));
                view.contact_unlisted(&self.peers.get(), handle);
                self.endpoint.close_unused_connections();
            }
            if let Some(seed) = self.seed_if_alone(turn) {
                // This fails only if gossip has terminated, in which case the nodes stop.
                drop(handle.gossip(seed));
            }
            select(pin!(self.published.notified()), clock.sleep(self.interval / 2)).await;
        }
    }

    fn flush(&self, chitchat: &mut Chitchat) {
        let addresses = self.hub.addresses();
        self.hosted.lock().retain(|start, hosted| {
            let address = addresses.get(start).copied().unwrap_or(hosted.address);
            hosted.flush(*start, address, chitchat);
            hosted.duplicate = hosted.id.as_ref().and_then(|id| duplicate_address(chitchat, id));
            !hosted.has_withdrawn
        });
    }

    fn follow(&self, peers: Vec<PeerState>) {
        let network = self.hub.network();
        let mut others = peers.clone();
        others.retain(|peer| !network.has_address(peer.peer_address));
        self.endpoint.set_routes(&others.iter().filter_map(remote_node).collect::<Vec<_>>());
        *self.contacts.lock() = Contacts::of(&others, self.endpoint.id());
        self.peers.replace(peers, |peer| self.endpoint.learn(peer.node, peer.peer_address));
    }

    /// Returns a seed of any node while no other party is up. chitchat has the seeds of only one
    /// node, and rarely tries them while it sees that node's siblings.
    fn seed_if_alone(&self, turn: usize) -> Option<SocketAddr> {
        if self.contacts.lock().has_live_party() {
            return None;
        }
        let hosted = self.hosted.lock();
        let seeds = || hosted.values().flat_map(|it| &it.seeds);
        seeds().nth(turn.checked_rem(seeds().count())?).copied()
    }
}
