//! Connection manager. It holds the state shared by all connections of a node, tracks peers, and
//! dials them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quinn::{Connection, ConnectionError, Endpoint};
use rustls::pki_types::CertificateDer;
use tokio::sync::mpsc;

use super::connection::PeerConnection;
use super::endpoint::{ConnectionClass, ConnectionConfigs, Owner, QuicLimits};
use super::identity::{certificate_name, certificate_node_id};
use super::metrics;
use super::peer::{DialTarget, Peer, Route};
use super::purpose::{Addressee, ConnectionPurpose};
use super::runtime::with_connection_class;
use super::server::serve_connection;
use super::stream::code;
use super::tcp::{BulkTcpEndpoint, maintain_pool};
use super::transport::{FrameMetadata, Handler};
use super::verify::ANY_NODE;
use quorate_base::env::{Clock, Entropy, Monotonic, Tasks, log, timeout_at};
use quorate_base::types::NodeId;

/// Maximum number of tracked gossip addresses whose node id is unknown. Further addresses are not
/// dialled.
const UNIDENTIFIED_ADDRESSES_MAX: usize = 1_024;
/// Minimum interval between two warnings of the same kind.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Time for which a secret mismatch is reported after the dial that detected it. Missing peers are
/// redialled at a shorter interval.
const MISMATCH_LIFETIME: Duration = Duration::from_secs(30);

/// A received gossip message and its sender.
#[derive(Clone, Debug)]
pub struct GossipPacket {
    /// The authenticated sender.
    pub peer: NodeId,
    /// The address to send a reply to.
    pub address: SocketAddr,
    /// The encoded gossip message.
    pub message: Bytes,
}

/// State shared by all connections of a node.
pub(super) struct ConnectionManager {
    pub(super) node: NodeId,
    pub(super) owner: Owner,
    pub(super) endpoint: Endpoint,
    /// The node that shares the endpoint of this server.
    pub(super) guest: RwLock<Weak<Self>>,
    pub(super) is_closed: AtomicBool,
    pub(super) configs: ConnectionConfigs,
    pub(super) tcp: Arc<BulkTcpEndpoint>,
    pub(super) limits: QuicLimits,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) entropy: Arc<dyn Entropy>,
    pub(super) tasks: Arc<dyn Tasks>,
    pub(super) metadata: Arc<dyn FrameMetadata>,
    pub(super) handler: RwLock<Option<Arc<dyn Handler>>>,
    pub(super) gossip: mpsc::Sender<GossipPacket>,
    pub(super) peer_table: RwLock<PeerTable>,
    pub(super) handshake_warnings: WarningLimiter,
    pub(super) fallback_warnings: WarningLimiter,
    /// Addresses whose latest dial failed because the two nodes share no secret, with the time of
    /// that dial.
    pub(super) mismatches: Mutex<BTreeMap<SocketAddr, Monotonic>>,
}

/// Known peers and their addresses.
#[derive(Default)]
pub(super) struct PeerTable {
    peers: BTreeMap<NodeId, Arc<Peer>>,
    nodes: BTreeMap<SocketAddr, NodeId>,
    unidentified: BTreeMap<SocketAddr, Arc<Route>>,
}

impl ConnectionManager {
    /// Returns the entry for `node`, creating it if necessary. Node ids come only from
    /// authenticated peers, so the cluster size bounds the table.
    pub(super) fn peer(&self, node: NodeId) -> Arc<Peer> {
        let mut peer_table = self.peer_table.write();
        let make = || Arc::new(Peer::new(node, &self.limits, self.owner));
        Arc::clone(peer_table.peers.entry(node).or_insert_with(make))
    }

    /// Returns the entry for `node`, if it exists.
    pub(super) fn find_peer(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.peer_table.read().peers.get(&node).cloned()
    }

    /// Returns the connections to the peers that `selects` accepts.
    pub(super) fn connections(&self, selects: &dyn Fn(NodeId) -> bool) -> Vec<Arc<PeerConnection>> {
        let peers: Vec<_> = self.peer_table.read().peers.values().cloned().collect();
        peers.iter().filter(|peer| selects(peer.node)).flat_map(|it| it.connections()).collect()
    }

    /// Closes all connections, including those whose handshakes complete later.
    pub(super) fn close_connections(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        for link in self.connections(&|_| true) {
            link.connection.close(code::CLOSED, b"the node stops");
        }
    }

    /// Returns the manager that serves an incoming connection for `addressee`, if one runs.
    pub(super) fn acceptor_for(self: &Arc<Self>, addressee: Addressee) -> Option<Arc<Self>> {
        let guest =
            || self.guest.read().upgrade().filter(|it| !it.is_closed.load(Ordering::SeqCst));
        match (self.owner, addressee) {
            (Owner::Node, _) | (Owner::Server(_), Addressee::Server) => Some(Arc::clone(self)),
            (Owner::Server(_), Addressee::Node) => guest(),
            (Owner::Server(_), Addressee::Anyone) => guest().or_else(|| Some(Arc::clone(self))),
        }
    }

    /// Records the address of `node`.
    pub(super) fn set_address(&self, node: NodeId, address: SocketAddr) {
        let peer = self.peer(node);
        peer.mark_registered();
        peer.set_address(address);
        let mut peer_table = self.peer_table.write();
        peer_table.nodes.insert(address, node);
        peer_table.unidentified.remove(&address);
    }

    /// Returns an open control connection to the node at `address`, if one exists.
    pub(super) fn control_connection_at(&self, address: SocketAddr) -> Option<Arc<PeerConnection>> {
        self.peer_at(address)?.route(ConnectionClass::Control).live()
    }

    /// Returns the entry for the node at `address`, if that node is known.
    pub(super) fn peer_at(&self, address: SocketAddr) -> Option<Arc<Peer>> {
        let peer_table = self.peer_table.read();
        peer_table.peers.get(peer_table.nodes.get(&address)?).cloned()
    }

    /// Returns the route to an address whose node id is unknown, or `None` if too many such
    /// addresses are tracked.
    pub(super) fn unidentified_route(&self, address: SocketAddr) -> Option<Arc<Route>> {
        let mut peer_table = self.peer_table.write();
        if peer_table.unidentified.len() >= UNIDENTIFIED_ADDRESSES_MAX
            && !peer_table.unidentified.contains_key(&address)
        {
            return None;
        }
        let make = || Arc::new(Route::new(ConnectionClass::Control));
        Some(Arc::clone(peer_table.unidentified.entry(address).or_insert_with(make)))
    }

    /// Dials `target` and starts serving the connection.
    pub(super) async fn dial(
        self: &Arc<Self>,
        target: DialTarget,
        class: ConnectionClass,
    ) -> Result<Arc<PeerConnection>, String> {
        let (name, addressee) = match (target, self.owner) {
            (DialTarget::Node(node, _), Owner::Node) => (certificate_name(node), Addressee::Node),
            (DialTarget::Node(id, _), Owner::Server(_)) => {
                (certificate_name(id), Addressee::Server)
            }
            (DialTarget::AnyNode(_), _) => (ANY_NODE.to_owned(), Addressee::Anyone),
        };
        let address = target.address();
        let round_trip =
            self.control_connection_at(address).map(|control| control.connection.min_rtt());
        let purpose = ConnectionPurpose::of(class, round_trip);
        metrics::record_dial(purpose);
        let (mut config, id) =
            (self.configs.client_config(purpose), purpose.initial_cid(addressee, &*self.entropy));
        config.initial_dst_cid_provider(Arc::new(move || id));
        let connecting =
            with_connection_class(class, || self.endpoint.connect_with(config, address, &name))
                .map_err(|error| error.to_string())?;
        let deadline = self.clock.monotonic() + self.limits.dial_timeout;
        let outcome = timeout_at(&*self.clock, deadline, connecting).await;
        let failure =
            outcome.as_ref().and_then(|it| it.as_ref().err()).and_then(classify_handshake_failure);
        match failure {
            Some(HandshakeFailure::SecretMismatch) => self.record_mismatch(address),
            _ => self.clear_mismatch(address),
        }
        match outcome {
            Some(Ok(connection)) => self.register_connection(connection, class),
            Some(Err(error)) => Err(self.report_handshake_failure(address, &error)),
            None => Err(format!("no response from UDP address {address}")),
        }
    }

    fn record_mismatch(&self, address: SocketAddr) {
        let (mut mismatches, now) = (self.mismatches.lock(), self.clock.monotonic());
        mismatches.retain(|_, detected_at| now.since(*detected_at) < MISMATCH_LIFETIME);
        mismatches.insert(address, now);
    }

    fn clear_mismatch(&self, address: SocketAddr) {
        self.mismatches.lock().remove(&address);
    }

    /// Returns the recently dialled addresses that share no secret with this node. Incoming
    /// handshakes are ignored, because any host can start one.
    pub(super) fn secret_mismatches(&self) -> Vec<SocketAddr> {
        let (mismatches, now) = (self.mismatches.lock(), self.clock.monotonic());
        let recent = mismatches
            .iter()
            .filter(|(_, detected_at)| now.since(**detected_at) < MISMATCH_LIFETIME);
        recent.map(|(address, _)| *address).collect()
    }

    /// Registers a connection that has completed its handshake and starts serving it.
    pub(super) fn register_connection(
        self: &Arc<Self>,
        connection: Connection,
        class: ConnectionClass,
    ) -> Result<Arc<PeerConnection>, String> {
        let Some(node) = authenticated_node(&connection) else {
            connection.close(code::VIOLATION, b"the certificate names no node");
            return Err("the peer certificate contains no node id".to_owned());
        };
        let peer = self.peer(node);
        let remote = canonical_address(connection.remote_address());
        self.clear_mismatch(remote);
        if peer.address().is_none() {
            peer.set_address(remote);
        }
        {
            let mut peer_table = self.peer_table.write();
            peer_table.nodes.insert(remote, node);
            peer_table.unidentified.remove(&remote);
        }
        let link = PeerConnection::start(self, peer, connection, class);
        link.peer.route(class).install(Arc::clone(&link));
        // The flag is read last, so `close_connections` either finds the link or is seen here.
        if self.is_closed.load(Ordering::SeqCst) {
            link.connection.close(code::CLOSED, b"the node stops");
            self.clear_peers();
            return Err("this node is shutting down".to_owned());
        }
        log::debug!(peer = %node, address = %remote, ?class, "connected");
        let serving = serve_connection(Arc::clone(&link));
        link.spawn("peer connection", serving);
        if class == ConnectionClass::Bulk {
            self.tasks.spawn("idle pipes", Box::pin(maintain_pool(Arc::clone(&link)))).detach();
        }
        Ok(link)
    }

    /// Drops all peers. Peers and connections reference each other, and connections reference this
    /// manager. Breaking these cycles releases the socket even if the cleanup tasks have already
    /// stopped.
    pub(super) fn clear_peers(&self) {
        let peer_table = std::mem::take(&mut *self.peer_table.write());
        peer_table.peers.values().for_each(|peer| peer.disconnect());
        peer_table.unidentified.values().for_each(|route| route.disconnect());
    }

    /// Cleans up after a connection has closed.
    pub(super) fn on_connection_closed(&self, link: &PeerConnection) {
        link.fail_pending();
        link.peer.route(link.class).remove_closed();
        let remote = canonical_address(link.connection.remote_address());
        // Remove the address if the peer dialled from a port other than its listen port. Also
        // remove peers for which no address was ever registered. For example, a node with an empty
        // data directory connects under a new id on each start in order to look up its previous
        // identity.
        let is_removable = link.peer.is_removable();
        if is_removable || link.peer.address() != Some(remote) {
            let mut peer_table = self.peer_table.write();
            if peer_table.nodes.get(&remote) == Some(&link.node()) {
                peer_table.nodes.remove(&remote);
            }
            if is_removable {
                peer_table.peers.remove(&link.node());
            }
        }
        let reason = link.connection.close_reason().map(|reason| reason.to_string());
        log::debug!(peer = %link.node(), address = %remote, reason, "peer connection closed");
    }

    /// Describes a failed handshake. Failures that need operator action are also logged, subject to
    /// a rate limit.
    pub(super) fn report_handshake_failure(
        &self,
        address: SocketAddr,
        error: &ConnectionError,
    ) -> String {
        let reason = match classify_handshake_failure(error) {
            Some(HandshakeFailure::SecretMismatch) => {
                format!(
                    "TLS handshake with UDP address {address} failed: {error}; check that both \
                     nodes use the same cluster secret"
                )
            }
            // The server has a new ID, which gossip is about to show.
            Some(HandshakeFailure::WrongNode) if self.owner != Owner::Node => {
                return format!("UDP address {address} does not have the expected endpoint");
            }
            Some(HandshakeFailure::WrongNode) => {
                format!("UDP address {address} belongs to a different node")
            }
            None => return format!("cannot connect to UDP address {address}: {error}"),
        };
        metrics::record_rejection("handshake");
        if self.handshake_warnings.should_log(self.clock.monotonic()) {
            log::warn!(%address, %reason, "peer connection rejected");
        }
        reason
    }
}

/// Cause of a failed TLS handshake.
enum HandshakeFailure {
    SecretMismatch,
    WrongNode,
}

/// Classifies a connection error. Returns `None` unless it is a TLS failure.
fn classify_handshake_failure(error: &ConnectionError) -> Option<HandshakeFailure> {
    let (number, text) = match error {
        ConnectionError::TransportError(error) => (u64::from(error.code), error.reason.clone()),
        ConnectionError::ConnectionClosed(closed) => {
            (u64::from(closed.error_code), String::from_utf8_lossy(&closed.reason).into_owned())
        }
        _ => return None,
    };
    // QUIC encodes a TLS alert as 0x100 + alert (RFC 9001 §4.8).
    if !(0x100..0x200).contains(&number) {
        return None;
    }
    if text.contains("NotValidForName") || text.contains("not valid for name") {
        return Some(HandshakeFailure::WrongNode);
    }
    Some(HandshakeFailure::SecretMismatch)
}

/// Converts an IPv4-mapped address to plain IPv4, the form that the rest of the cluster uses. A
/// socket bound to `[::]` reports 10.0.0.2 as `::ffff:10.0.0.2`. Quinn converts the address back
/// when it dials.
pub(super) fn canonical_address(mut address: SocketAddr) -> SocketAddr {
    // Replace only the IP, because a link-local address is unreachable without its scope id.
    address.set_ip(address.ip().to_canonical());
    address
}

fn authenticated_node(connection: &Connection) -> Option<NodeId> {
    let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    certificate_node_id(chain.first()?)
}

/// Rate limiter for one kind of warning.
#[derive(Default)]
pub(super) struct WarningLimiter {
    last: Mutex<Option<Monotonic>>,
}

impl WarningLimiter {
    pub(super) fn should_log(&self, now: Monotonic) -> bool {
        let mut last = self.last.lock();
        let should_log = last.is_none_or(|last| now.since(last) >= WARNING_INTERVAL);
        if should_log {
            *last = Some(now);
        }
        should_log
    }
}
