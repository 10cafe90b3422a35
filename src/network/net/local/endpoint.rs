//! The endpoint of a server, which carries all requests and gossip between its nodes and those of
//! other servers. Two servers thus have one connection of each class, however many disks they have.
//! An attachment for several nodes of one server crosses that connection once (`shared_attachment.rs`).
//!
//! The endpoint has an ID and a certificate of its own, and shares the peer port of the first disk.
//! Every node keeps its own transport, for separate nodes and for servers whose endpoints are
//! unknown or unreachable.
//!
//! # Invariants
//! 1. The endpoint outlives every node, so the failure of a disk ends only the requests of its node.
//! 2. A hung node gets no more streams of a connection once it has its share (`intake.rs`).
//! 3. A node's own connection to a peer that has a route is closed once it is unused.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};

use quorate_base::env::{Clock, Entropy, NodeSlot, Tasks};
use quorate_base::types::NodeId;
use quorate_macros::boxed;

use super::directory::LocalNetwork;
use super::relay::{Dispatcher, ServerRoute};
use crate::net::connection_manager::GossipPacket;
use crate::net::endpoint::{Owner, PortClaim, QuicLimits};
use crate::net::error::NetError;
use crate::net::metrics;
use crate::net::quic::{GOSSIP_QUEUE_CAPACITY, QuicConfig, QuicTransport, TransportEnvironment};
use crate::net::stream::code;
use crate::net::transport::{FrameMetadata, Transport};

/// The number of nodes for which an endpoint has room at least, because a server can gain disks.
const NODES_MIN: usize = 4;
/// The number of nodes beyond which the limits of a connection no longer grow.
const NODES_MAX: usize = 16;

/// A node of another server, as gossip describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteNode {
    /// The node's ID.
    pub node: NodeId,
    /// Whether the node appears to be up.
    pub is_up: bool,
    /// The ID of the endpoint of its server.
    pub server: NodeId,
    /// The address of that endpoint.
    pub address: SocketAddr,
    /// Whether the node's release lets several requests share an attachment.
    pub shares_attachments: bool,
}

/// The way on which a gossip message travels.
#[derive(Clone)]
pub enum GossipPath {
    /// To or from the endpoint with this ID.
    Server(NodeId),
    /// To this address, from the port of any running node.
    Address(SocketAddr),
    /// Between a node's own port and this address.
    Port(Weak<QuicTransport>, SocketAddr),
}

type GossipSink = Arc<Mutex<Option<mpsc::Sender<(GossipPath, Bytes)>>>>;

/// The endpoint of one server.
pub struct ServerEndpoint {
    transport: Arc<QuicTransport>,
    network: LocalNetwork,
    /// The own transports of the nodes, each with its node's slot.
    ports: Mutex<Vec<(Weak<QuicTransport>, NodeSlot)>>,
    gossip: GossipSink,
}

/// The frames of an endpoint carry no metadata, because each label has that of its node.
struct NoMetadata;

impl FrameMetadata for NoMetadata {
    fn outgoing(&self) -> (u64, u64) {
        (0, 0)
    }

    fn incoming(&self, _peer: NodeId, _layout_version: u64, _hybrid_time: u64) {}
}

impl ServerEndpoint {
    /// Binds the endpoint of a server with this many `nodes`. `config` has the identity of the
    /// server, and the limits of one node. `tasks` must not belong to a node.
    ///
    /// # Errors
    /// Returns the same errors as [`QuicTransport::bind`].
    pub fn bind(
        (network, nodes): (&LocalNetwork, usize),
        claim: PortClaim,
        mut config: QuicConfig,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        tasks: Arc<dyn Tasks>,
    ) -> Result<Arc<Self>, NetError> {
        // Each node applies its own limits, so that a hung one does not use up those of the others.
        let (calls_per_peer, bulk_per_peer) = (Semaphore::MAX_PERMITS, Semaphore::MAX_PERMITS);
        let pipes = config.limits.pipes.saturating_mul(nodes);
        config.limits = QuicLimits { calls_per_peer, bulk_per_peer, pipes, ..config.limits };
        let owner = Owner::Server(nodes.clamp(NODES_MIN, NODES_MAX) as u32);
        let dispatcher = Arc::new(Dispatcher::new(network.clone(), Arc::clone(&clock)));
        let environment =
            TransportEnvironment { clock, entropy, tasks, metadata: Arc::new(NoMetadata) };
        let transport = QuicTransport::bind_for(owner, claim, &config, environment)?;
        transport.serve(dispatcher);
        network.set_endpoint(&transport);
        let (network, ports, gossip) = (network.clone(), Mutex::default(), GossipSink::default());
        let endpoint = Self { transport, network, ports, gossip };
        endpoint.forward_gossip(&endpoint.transport, |packet| GossipPath::Server(packet.peer));
        Ok(Arc::new(endpoint))
    }

    /// Returns the ID with which the endpoint authenticates.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.transport.manager.node
    }

    /// Returns the bound address.
    ///
    /// # Errors
    /// Returns an error if the socket is closed.
    pub fn local_address(&self) -> std::io::Result<SocketAddr> {
        self.transport.local_address()
    }

    /// Opens the own transport of a node. It shares the endpoint's sockets if it has the same port.
    ///
    /// # Errors
    /// Returns the same errors as [`QuicTransport::bind`].
    pub fn open_port(
        &self,
        claim: PortClaim,
        config: &QuicConfig,
        environment: TransportEnvironment,
    ) -> Result<Arc<QuicTransport>, NetError> {
        let transport = match self.local_address().is_ok_and(|it| it.port() == config.listen.port())
        {
            true => self.transport.admit_guest(config, environment)?,
            false => QuicTransport::bind_for(Owner::Node, claim, config, environment)?,
        };
        let port = Arc::downgrade(&transport);
        self.ports.lock().push((Weak::clone(&port), NodeSlot::current()));
        self.forward_gossip(&transport, move |it| GossipPath::Port(Weak::clone(&port), it.address));
        Ok(transport)
    }

    /// Returns the own transports of the nodes that still have one, oldest first.
    fn ports(&self) -> Vec<(Arc<QuicTransport>, NodeSlot)> {
        let mut ports = self.ports.lock();
        ports.retain(|(port, _)| port.strong_count() > 0);
        ports.iter().filter_map(|(port, slot)| Some((port.upgrade()?, *slot))).collect()
    }

    /// Tells the own transports of all nodes the address of `peer`.
    pub fn learn(&self, peer: NodeId, address: SocketAddr) {
        self.ports().iter().for_each(|(port, _)| port.learn(peer, address));
    }

    /// Makes `nodes` the nodes that are reached through their servers.
    pub fn set_routes(&self, nodes: &[RemoteNode]) {
        let before = self.network.routes();
        // Gossip may still list a former node of this server.
        let others = || nodes.iter().filter(|it| it.server != self.id());
        // A node that is down may have a former release and a former address of its server.
        let sharing: BTreeSet<_> =
            others().filter(|it| it.is_up && it.shares_attachments).map(|it| it.server).collect();
        for remote in others().filter(|it| !it.is_up).chain(others().filter(|it| it.is_up)) {
            self.transport.learn(remote.server, remote.address);
            let server = self.transport.manager.peer(remote.server);
            server.accepts_repeats.store(sharing.contains(&remote.server), Ordering::Relaxed);
        }
        let route = |&RemoteNode { node, is_up, server, .. }: &RemoteNode| {
            let kept = before.get(&node).filter(|it| (it.server, it.is_up) == (server, is_up));
            let new =
                || Arc::new(ServerRoute { server, is_up, is_running: AtomicBool::new(is_up) });
            (node, kept.map_or_else(new, Arc::clone))
        };
        self.network.set_routes(others().map(route).collect());
    }

    /// Returns whether this endpoint has a connection to the endpoint `server`. Only gossip dials it.
    #[must_use]
    pub fn is_connected(&self, server: NodeId) -> bool {
        self.transport.is_connected(server)
    }

    /// Closes the nodes' own connections to other servers that have been unused since the previous
    /// call. Their keep-alive packets would grow with the square of the number of disks.
    pub fn close_unused_connections(&self) {
        let routes = self.network.routes();
        let connected = routes.iter().filter(|(_, route)| self.is_connected(route.server));
        let routed: BTreeSet<_> = connected.flat_map(|(node, it)| [*node, it.server]).collect();
        for (port, _) in self.ports() {
            let links = port.manager.connections(&|peer| routed.contains(&peer));
            for link in links.iter().filter(|link| link.was_unused()) {
                link.connection.close(code::CLOSED, b"the servers have their own connection");
            }
        }
    }

    /// Returns the gossip messages that arrive at any port from now on. Earlier receivers end.
    #[must_use]
    pub fn receive_gossip(&self) -> mpsc::Receiver<(GossipPath, Bytes)> {
        let (sender, receiver) = mpsc::channel(GOSSIP_QUEUE_CAPACITY);
        *self.gossip.lock() = Some(sender);
        receiver
    }

    /// Sends a gossip message like [`QuicTransport::send_gossip`].
    pub fn send_gossip(&self, path: &GossipPath, message: Bytes) {
        let (ports, address) = match path {
            GossipPath::Server(server) => return self.transport.send_gossip_to(*server, message),
            GossipPath::Address(address) => (self.ports(), address),
            GossipPath::Port(port, address) => {
                let mut ports = self.ports();
                ports.retain(|(it, _)| Arc::as_ptr(it) == port.as_ptr());
                (ports, address)
            }
        };
        if let Some((port, slot)) = ports.iter().find(|(port, _)| port.is_open()) {
            slot.enter(|| port.send_gossip(*address, message));
        }
    }

    /// Closes all connections, and waits up to `timeout` for the peers to be notified.
    #[boxed]
    pub async fn close(&self, timeout: Duration) {
        self.transport.close(timeout).await;
    }

    /// Passes on the gossip that `transport` receives, until that transport or its node is gone.
    fn forward_gossip(
        &self,
        transport: &QuicTransport,
        path_of: impl Fn(&GossipPacket) -> GossipPath + Send + 'static,
    ) {
        let (Some(mut inbox), sink) = (transport.take_gossip(), Arc::clone(&self.gossip)) else {
            return;
        };
        let forward = async move {
            while let Some(packet) = inbox.recv().await {
                let message = (path_of(&packet), packet.message);
                if sink.lock().as_ref().is_some_and(|sink| sink.try_send(message).is_err()) {
                    metrics::record_rejection("gossip");
                }
            }
        };
        transport.manager.tasks.spawn("gossip inbox", Box::pin(forward)).detach();
    }
}
