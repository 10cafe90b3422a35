//! Connection manager. It holds the state shared by all connections of a node, tracks peers, and
//! dials them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quinn::{Connection, ConnectionError, Endpoint};
use rustls::pki_types::CertificateDer;
use tokio::sync::mpsc;

use super::drivers::making;
use super::endpoint::{Class, QuicLimits, Ways};
use super::figures;
use super::identity::{name_of, node_of};
use super::link::Link;
use super::peer::{Peer, Route, Target};
use super::pipe::{Port, tend};
use super::purpose::Purpose;
use super::serve::serve_link;
use super::stream::code;
use super::transport::{Handler, LinkFacts};
use super::verify::ANY_NODE;
use crate::env::{Clock, Entropy, Monotonic, Tasks, timeout_at};
use crate::types::NodeId;

/// Maximum number of gossip addresses with an unknown node id. Further addresses are not dialled.
const STRANGERS_MAX: usize = 1_024;
/// Minimum interval between two warnings of the same kind.
const COMPLAINT_PAUSE: Duration = Duration::from_secs(60);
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
pub(super) struct Hub {
    pub(super) node: NodeId,
    pub(super) endpoint: Endpoint,
    pub(super) ways: Ways,
    pub(super) port: Port,
    pub(super) limits: QuicLimits,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) entropy: Arc<dyn Entropy>,
    pub(super) tasks: Arc<dyn Tasks>,
    pub(super) facts: Arc<dyn LinkFacts>,
    pub(super) handler: RwLock<Option<Arc<dyn Handler>>>,
    pub(super) gossip: mpsc::Sender<GossipPacket>,
    pub(super) directory: Mutex<Directory>,
    pub(super) complaints: Complaints,
    pub(super) fallback_warnings: Complaints,
    /// Addresses whose latest dial failed because the two nodes share no secret, with the time of
    /// that dial.
    pub(super) mismatches: Mutex<BTreeMap<SocketAddr, Monotonic>>,
}

/// Known peers and their addresses.
#[derive(Default)]
pub(super) struct Directory {
    peers: BTreeMap<NodeId, Arc<Peer>>,
    nodes: BTreeMap<SocketAddr, NodeId>,
    strangers: BTreeMap<SocketAddr, Arc<Route>>,
}

impl Hub {
    /// Returns the entry for `node`, creating it if necessary. Node ids come only from
    /// authenticated peers, so the cluster size bounds the table.
    pub(super) fn peer(&self, node: NodeId) -> Arc<Peer> {
        let mut directory = self.directory.lock();
        let make = || Arc::new(Peer::new(node, &self.limits));
        Arc::clone(directory.peers.entry(node).or_insert_with(make))
    }

    /// Returns the entry for `node`, if it exists.
    pub(super) fn known(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.directory.lock().peers.get(&node).cloned()
    }

    /// Records the address of `node`.
    pub(super) fn learn(&self, node: NodeId, address: SocketAddr) {
        let peer = self.peer(node);
        peer.name();
        peer.learn(address);
        let mut directory = self.directory.lock();
        directory.nodes.insert(address, node);
        directory.strangers.remove(&address);
    }

    /// Returns an open control connection to the node at `address`, if one exists.
    pub(super) fn live_at(&self, address: SocketAddr) -> Option<Arc<Link>> {
        let peer = {
            let directory = self.directory.lock();
            let node = directory.nodes.get(&address)?;
            Arc::clone(directory.peers.get(node)?)
        };
        peer.route(Class::Control).live()
    }

    /// Returns the route to an address whose node id is unknown, or `None` if too many such
    /// addresses are tracked.
    pub(super) fn stranger(&self, address: SocketAddr) -> Option<Arc<Route>> {
        let mut directory = self.directory.lock();
        if directory.strangers.len() >= STRANGERS_MAX && !directory.strangers.contains_key(&address)
        {
            return None;
        }
        let make = || Arc::new(Route::new(Class::Control));
        Some(Arc::clone(directory.strangers.entry(address).or_insert_with(make)))
    }

    /// Dials `target` and starts serving the connection.
    pub(super) async fn dial(
        self: &Arc<Self>,
        target: Target,
        class: Class,
    ) -> Result<Arc<Link>, String> {
        let name = match target {
            Target::Node(node, _) => name_of(node),
            Target::Anyone(_) => ANY_NODE.to_owned(),
        };
        let address = target.address();
        let round_trip = self.live_at(address).map(|control| control.connection.min_rtt());
        let purpose = Purpose::of(class, round_trip);
        figures::dialled(purpose);
        let config = self.ways.dialling(purpose);
        let connecting = making(class, || self.endpoint.connect_with(config, address, &name))
            .map_err(|error| error.to_string())?;
        let deadline = self.clock.monotonic() + self.limits.dial_timeout;
        let outcome = timeout_at(&*self.clock, deadline, connecting).await;
        let failure = outcome.as_ref().and_then(|it| it.as_ref().err()).and_then(failed_handshake);
        match failure {
            Some(Failure::Strangers) => self.note_mismatch(address),
            _ => self.clear_mismatch(address),
        }
        match outcome {
            Some(Ok(connection)) => self.adopt(connection, class),
            Some(Err(error)) => Err(self.complain(address, &error)),
            None => Err(format!("no response from UDP address {address}")),
        }
    }

    fn note_mismatch(&self, address: SocketAddr) {
        let (mut mismatches, now) = (self.mismatches.lock(), self.clock.monotonic());
        mismatches.retain(|_, found| now.since(*found) < MISMATCH_LIFETIME);
        mismatches.insert(address, now);
    }

    fn clear_mismatch(&self, address: SocketAddr) {
        self.mismatches.lock().remove(&address);
    }

    /// Returns the recently dialled addresses that share no secret with this node. Incoming
    /// handshakes are ignored, because any host can start one.
    pub(super) fn secret_mismatches(&self) -> Vec<SocketAddr> {
        let (mismatches, now) = (self.mismatches.lock(), self.clock.monotonic());
        let recent = mismatches.iter().filter(|(_, found)| now.since(**found) < MISMATCH_LIFETIME);
        recent.map(|(address, _)| *address).collect()
    }

    /// Registers a connection that has completed its handshake and starts serving it.
    pub(super) fn adopt(
        self: &Arc<Self>,
        connection: Connection,
        class: Class,
    ) -> Result<Arc<Link>, String> {
        let Some(node) = proven_node(&connection) else {
            connection.close(code::VIOLATION, b"the certificate names no node");
            return Err("the peer certificate contains no node id".to_owned());
        };
        let peer = self.peer(node);
        let remote = canonical(connection.remote_address());
        self.clear_mismatch(remote);
        if peer.address().is_none() {
            peer.learn(remote);
        }
        {
            let mut directory = self.directory.lock();
            directory.nodes.insert(remote, node);
            directory.strangers.remove(&remote);
        }
        let link = Link::start(self, peer, connection, class);
        link.peer.route(class).install(Arc::clone(&link));
        tracing::debug!(peer = %node, address = %remote, ?class, "connected");
        let serving = serve_link(Arc::clone(&link));
        link.spawn("peer connection", serving);
        if class == Class::Bulk {
            self.tasks.spawn("idle pipes", Box::pin(tend(Arc::clone(&link)))).detach();
        }
        Ok(link)
    }

    /// Drops all peers. Peers and connections reference each other, and connections reference this
    /// manager. Breaking these cycles releases the socket even if the cleanup tasks have already
    /// stopped.
    pub(super) fn forget_all(&self) {
        let directory = std::mem::take(&mut *self.directory.lock());
        directory.peers.values().for_each(|peer| peer.disconnect());
        directory.strangers.values().for_each(|route| route.disconnect());
    }

    /// Cleans up after a connection has closed.
    pub(super) fn ended(&self, link: &Link) {
        link.end();
        link.peer.route(link.class).sweep();
        let remote = canonical(link.connection.remote_address());
        // Remove the address if the peer dialled from a port other than its listen port. Also
        // remove peers that were never registered, such as a node with an empty data directory,
        // which uses a new id on each start to look up its previous identity.
        let is_stranger = link.peer.is_stranger();
        if is_stranger || link.peer.address() != Some(remote) {
            let mut directory = self.directory.lock();
            if directory.nodes.get(&remote) == Some(&link.node()) {
                directory.nodes.remove(&remote);
            }
            if is_stranger {
                directory.peers.remove(&link.node());
            }
        }
        let reason = link.connection.close_reason().map(|reason| reason.to_string());
        tracing::debug!(peer = %link.node(), address = %remote, reason, "peer connection closed");
    }

    /// Describes a failed handshake. Failures that need operator action are also logged, subject to
    /// a rate limit.
    pub(super) fn complain(&self, address: SocketAddr, error: &ConnectionError) -> String {
        let reason = match failed_handshake(error) {
            Some(Failure::Strangers) => {
                format!(
                    "TLS handshake with UDP address {address} failed: {error}; check that both \
                     nodes use the same cluster secret"
                )
            }
            Some(Failure::AnotherNode) => {
                format!("UDP address {address} belongs to a different node")
            }
            None => return format!("cannot connect to UDP address {address}: {error}"),
        };
        figures::refused("handshake");
        if self.complaints.due(self.clock.monotonic()) {
            tracing::warn!(%address, %reason, "peer connection rejected");
        }
        reason
    }
}

/// Cause of a failed TLS handshake.
enum Failure {
    Strangers,
    AnotherNode,
}

/// Classifies a connection error. Returns `None` unless it is a TLS failure.
fn failed_handshake(error: &ConnectionError) -> Option<Failure> {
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
        return Some(Failure::AnotherNode);
    }
    Some(Failure::Strangers)
}

/// Converts an IPv4-mapped address to plain IPv4, the form that the rest of the cluster uses. A
/// socket bound to `[::]` reports 10.0.0.2 as `::ffff:10.0.0.2`. Quinn converts the address back
/// when it dials.
pub(super) fn canonical(mut address: SocketAddr) -> SocketAddr {
    // Replace only the IP, because a link-local address is unreachable without its scope id.
    address.set_ip(address.ip().to_canonical());
    address
}

fn proven_node(connection: &Connection) -> Option<NodeId> {
    let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    node_of(chain.first()?)
}

/// Rate limiter for one kind of warning.
#[derive(Default)]
pub(super) struct Complaints {
    last: Mutex<Option<Monotonic>>,
}

impl Complaints {
    pub(super) fn due(&self, now: Monotonic) -> bool {
        let mut last = self.last.lock();
        let due = last.is_none_or(|last| now.since(last) >= COMPLAINT_PAUSE);
        if due {
            *last = Some(now);
        }
        due
    }
}
