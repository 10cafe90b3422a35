//! Production implementation of the peer transport, over QUIC.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quinn::Incoming;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::bulk::opened;
use super::drivers::making;
use super::endpoint::{Class, QuicLimits, open};
use super::error::NetError;
use super::figures;
use super::frame::{FRAME_BYTES_MAX, Kind};
use super::hub::{Complaints, Directory, GossipPacket, Hub, canonical};
use super::identity::PeerIdentity;
use super::link::{LANE_BYTES_MAX, Link, frame_of};
use super::peer::{Peer, Target};
use super::pipe::{self, Port};
use super::purpose::Purpose;
use super::serve::{GOSSIP_BYTES_MAX, SMALL_BYTES_MAX, write_whole};
use super::stream::{Outlet, code, over_bound, pack};
use super::transport::{BulkStream, Handler, LinkFacts, Message, PeerError, ServiceId, Transport};
use crate::env::{Clock, Entropy, Monotonic, TaskHandle, Tasks, timeout_at};
use crate::types::{ByteCount, NodeId};

/// Capacity of the incoming gossip queue, in messages. Further messages are dropped.
const GOSSIP_QUEUE: usize = 1_024;
/// Maximum number of concurrent incoming handshakes. Further connections are refused.
const HANDSHAKES_MAX: usize = 64;
/// Placeholder in errors for a node whose id is not known yet.
const NOBODY: NodeId = NodeId::from_bytes([0; 16]);

/// Configuration of the QUIC transport.
#[derive(Clone, Debug)]
pub struct QuicConfig {
    /// UDP address to listen on and dial from. Bulk TCP uses the same address, if `limits` enables
    /// it.
    pub listen: SocketAddr,
    /// This node's certificate.
    pub identity: PeerIdentity,
    /// Limits and timeouts.
    pub limits: QuicLimits,
}

/// [`Transport`] over QUIC. Dropping it closes its connections.
pub struct QuicTransport {
    pub(super) hub: Arc<Hub>,
    gossip: Mutex<Option<mpsc::Receiver<GossipPacket>>>,
    accepting: Mutex<Vec<TaskHandle>>,
}

impl QuicTransport {
    /// Binds `config.listen` and starts accepting peers. It must be called within a Tokio runtime,
    /// which quinn uses to drive its connections.
    ///
    /// # Errors
    /// Returns [`NetError::Listen`] if the address cannot be bound. Other errors indicate a bug or
    /// a limit that is out of range.
    pub fn bind(
        config: QuicConfig,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        tasks: Arc<dyn Tasks>,
        facts: Arc<dyn LinkFacts>,
    ) -> Result<Arc<Self>, NetError> {
        let ids = entropy.fork("connection ids");
        let endpoint =
            open(config.listen, &config.identity, &config.limits, ids, Arc::clone(&tasks))?;
        let (gossip, inbox) = mpsc::channel(GOSSIP_QUEUE);
        let hub = Arc::new(Hub {
            node: config.identity.node(),
            endpoint: endpoint.endpoint,
            ways: endpoint.ways,
            port: Port::new(config.listen.ip(), config.limits.pipes),
            limits: config.limits,
            clock,
            entropy,
            tasks,
            facts,
            handler: RwLock::new(None),
            gossip,
            directory: Mutex::new(Directory::default()),
            complaints: Complaints::default(),
            fallback_warnings: Complaints::default(),
            mismatches: Mutex::default(),
        });
        let mut accepting =
            vec![hub.tasks.spawn("peer accept", Box::pin(accept(Arc::clone(&hub))))];
        accepting.extend(accept_pipes(&hub));
        Ok(Arc::new(Self {
            hub,
            gossip: Mutex::new(Some(inbox)),
            accepting: Mutex::new(accepting),
        }))
    }

    /// Returns the bound address. If the configured port was 0, it contains the port that the
    /// system assigned.
    ///
    /// # Errors
    /// Returns an error if the socket is closed.
    pub fn local_address(&self) -> std::io::Result<SocketAddr> {
        self.hub.endpoint.local_addr()
    }

    /// Closes all connections and waits up to `patience` for the peers to be notified.
    pub async fn close(&self, patience: Duration) {
        self.hub.endpoint.close(code::CLOSED, b"the node stops");
        let deadline = self.hub.clock.monotonic() + patience;
        timeout_at(&*self.hub.clock, deadline, self.hub.endpoint.wait_idle()).await;
        self.accepting.lock().clear();
    }

    /// Sends a gossip message to `address` without blocking. If there is no connection, it starts a
    /// dial and drops the message, because the next gossip round repeats the information.
    pub fn send_gossip(&self, address: SocketAddr, message: Bytes) {
        if message.len() > GOSSIP_BYTES_MAX {
            tracing::warn!(%address, length = message.len(), "oversized gossip message dropped");
            return;
        }
        // Connections are indexed by canonical address, which may differ from the configured form.
        let address = canonical(address);
        match self.hub.live_at(address) {
            Some(link) => gossip_on(&link, message),
            None => self.nudge(address),
        }
    }

    /// Returns the receiver of incoming gossip messages on the first call, and `None` afterwards.
    pub fn take_gossip(&self) -> Option<mpsc::Receiver<GossipPacket>> {
        self.gossip.lock().take()
    }

    fn nudge(&self, address: SocketAddr) {
        if let Some(route) = self.hub.stranger(address) {
            route.nudge(&self.hub, Target::Anyone(address));
        }
    }

    async fn link(
        &self,
        peer: NodeId,
        class: Class,
        deadline: Monotonic,
    ) -> Result<Arc<Link>, PeerError> {
        let unreachable = |reason: &str| PeerError::Unreachable { peer, reason: reason.to_owned() };
        if peer == self.hub.node {
            return Err(unreachable("a node cannot call itself"));
        }
        let Some(entry) = self.hub.known(peer) else {
            return Err(unreachable("its address is not known yet"));
        };
        let route = entry.route(class);
        if let Some(link) = route.live() {
            return Ok(link);
        }
        // Prefer the address of the open control connection to the advertised address. The peer may
        // have moved, or may be behind a firewall that admits only replies to its outgoing traffic.
        let met = entry.route(Class::Control).live().map(|link| link.connection.remote_address());
        let Some(address) = met.map(canonical).or_else(|| entry.address()) else {
            return Err(unreachable("its address is not known yet"));
        };
        let target = Target::Node(peer, address);
        if class == Class::Bulk {
            // The RTT of the control connection determines the bulk windows, so that connection is
            // needed first.
            let control = entry.route(Class::Control).link(&self.hub, target, deadline).await;
            control.map_err(|reason| unreachable(&reason))?;
        }
        route.link(&self.hub, target, deadline).await.map_err(|reason| unreachable(&reason))
    }

    async fn call_once(
        &self,
        peer: NodeId,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        if let Some(length) = over_bound(&request) {
            let reason =
                format!("request of {length} bytes exceeds the limit of {FRAME_BYTES_MAX} bytes");
            return Err(PeerError::Unreachable { peer, reason });
        }
        let length = request.body.len() + request.attachment.len();
        if length <= LANE_BYTES_MAX {
            let link = self.link(peer, Class::Control, deadline).await?;
            return link.call(service, request, deadline).await;
        }
        let room = self.room_beside_small(peer, length);
        let link = self.link(peer, class_with(room.as_ref()), deadline).await?;
        Box::pin(link.call_alone(service, request, deadline)).await
    }

    fn room_beside_small(&self, peer: NodeId, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.hub.known(peer)?.room_beside_small(bytes)
    }

    /// Opens a transfer on the control connection if `room` holds a permit, and on the bulk
    /// connection otherwise.
    async fn open_with(
        &self,
        room: Option<OwnedSemaphorePermit>,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        let message = Message { body: header, attachment: Bytes::new() };
        let length = message.body.len();
        if length > SMALL_BYTES_MAX {
            let reason = format!(
                "transfer header of {length} bytes exceeds the limit of {SMALL_BYTES_MAX} bytes"
            );
            return Err(PeerError::Unreachable { peer, reason });
        }
        let link = self.link(peer, class_with(room.as_ref()), deadline).await?;
        let (mut outlet, inlet) = link.open_stream(deadline).await?;
        let frame = link.frame(Kind::Bulk, service, 0, deadline, message);
        let written =
            timeout_at(&*self.hub.clock, deadline, outlet.write(&mut pack([frame]))).await;
        match written {
            Some(Ok(())) => Ok(opened(&link, outlet, inlet, room)),
            Some(Err(error)) => Err(link.lost(&error.to_string())),
            None => Err(PeerError::TimedOut { peer }),
        }
    }
}

const fn class_with(room: Option<&OwnedSemaphorePermit>) -> Class {
    if room.is_some() { Class::Control } else { Class::Bulk }
}

#[async_trait]
impl Transport for QuicTransport {
    async fn call(
        &self,
        peer: NodeId,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        let began = self.hub.clock.monotonic();
        let result = self.call_once(peer, service, request, deadline).await;
        figures::called(service, &result, self.hub.clock.monotonic().since(began));
        result
    }

    async fn open(
        &self,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        self.open_with(None, peer, service, header, deadline).await
    }

    async fn open_for(
        &self,
        bytes: ByteCount,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        let room = self.room_beside_small(peer, bytes.as_usize());
        self.open_with(room, peer, service, header, deadline).await
    }

    async fn identify(
        &self,
        address: SocketAddr,
        deadline: Monotonic,
    ) -> Result<NodeId, PeerError> {
        if let Some(link) = self.hub.live_at(address) {
            return Ok(link.node());
        }
        let dialing = self.hub.dial(Target::Anyone(address), Class::Control);
        match timeout_at(&*self.hub.clock, deadline, dialing).await {
            Some(Ok(link)) => Ok(link.node()),
            Some(Err(reason)) => Err(PeerError::Unreachable { peer: NOBODY, reason }),
            None => {
                let reason = format!("timed out connecting to UDP address {address}");
                Err(PeerError::Unreachable { peer: NOBODY, reason })
            }
        }
    }

    fn learn(&self, peer: NodeId, address: SocketAddr) {
        if peer != self.hub.node {
            self.hub.learn(peer, address);
        }
    }

    fn round_trip(&self, peer: NodeId) -> Option<Duration> {
        let link = self.hub.known(peer)?.route(Class::Control).live()?;
        Some(link.connection.rtt())
    }

    fn is_silent(&self, peer: NodeId) -> bool {
        let judge =
            |peer: Arc<Peer>| peer.silence.judge(peer.packets_heard(), self.hub.clock.monotonic());
        self.hub.known(peer).is_some_and(judge)
    }

    fn secret_mismatches(&self) -> Vec<SocketAddr> {
        self.hub.secret_mismatches()
    }

    fn serve(&self, handler: Arc<dyn Handler>) {
        *self.hub.handler.write() = Some(handler);
    }
}

impl Drop for QuicTransport {
    fn drop(&mut self) {
        self.hub.endpoint.close(code::CLOSED, b"the node stops");
        self.hub.forget_all();
    }
}

fn gossip_on(link: &Arc<Link>, message: Bytes) {
    let fits = link.connection.max_datagram_size().is_some_and(|most| message.len() <= most);
    if fits {
        figures::sent(message.len());
        // The message is lost if the connection closes, but the next gossip round repeats the
        // information.
        drop(link.connection.send_datagram(message));
        return;
    }
    let hub = &link.hub;
    let payload = Message { body: message, attachment: Bytes::new() };
    let frame = frame_of(hub, Kind::Gossip, ServiceId(0), 0, Duration::ZERO, payload);
    let connection = link.connection.clone();
    let clock = Arc::clone(&hub.clock);
    let deadline = clock.monotonic() + hub.limits.dial_timeout;
    let sending = async move {
        let whole = async {
            if let Ok(send) = connection.open_uni().await {
                write_whole(Outlet::new(send), frame).await;
            }
        };
        timeout_at(&*clock, deadline, whole).await;
    };
    hub.tasks.spawn("peer gossip", Box::pin(sending)).detach();
}

/// Starts the bulk TCP listener if possible. Without it, the node receives all data over QUIC.
fn accept_pipes(hub: &Arc<Hub>) -> Option<TaskHandle> {
    let address = hub.endpoint.local_addr().ok().filter(|_| hub.limits.pipes > 0)?;
    let listener = pipe::listen(address).inspect_err(|error| {
        tracing::warn!(%address, %error, "failed to bind the bulk TCP port; incoming bulk data will use QUIC, which needs \
             more CPU; free the port and restart the node, or set peer.tcp = false");
    });
    Some(hub.tasks.spawn("pipe accept", Box::pin(pipe::accept(Arc::clone(hub), listener.ok()?))))
}

/// Accepts connections until the endpoint closes.
async fn accept(hub: Arc<Hub>) {
    let room = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    while let Some(incoming) = hub.endpoint.accept().await {
        // Under load, require address validation first, so that spoofed packets cannot use up all
        // handshake permits.
        if room.available_permits() < HANDSHAKES_MAX / 2 && incoming.may_retry() {
            drop(incoming.retry());
            continue;
        }
        let Ok(permit) = Arc::clone(&room).try_acquire_owned() else {
            figures::refused("handshakes");
            incoming.refuse();
            continue;
        };
        let welcoming = Arc::clone(&hub);
        let handshake = async move {
            welcome(welcoming, incoming).await;
            drop(permit);
        };
        hub.tasks.spawn("peer handshake", Box::pin(handshake)).detach();
    }
}

async fn welcome(hub: Arc<Hub>, incoming: Incoming) {
    let address = canonical(incoming.remote_address());
    let deadline = hub.clock.monotonic() + hub.limits.idle_timeout;
    let purpose = Purpose::told_by(&incoming.orig_dst_cid());
    let accepted = making(purpose.class(), || incoming.accept_with(hub.ways.accepting(purpose)));
    let connection = match timeout_at(&*hub.clock, deadline, async { accepted?.await }).await {
        Some(Ok(connection)) => connection,
        Some(Err(error)) => {
            hub.complain(address, &error);
            return;
        }
        None => return,
    };
    let class = connection
        .handshake_data()
        .and_then(|data| data.downcast::<quinn::crypto::rustls::HandshakeData>().ok())
        .and_then(|data| Class::from_protocol(&data.protocol?));
    let Some(class) = class else {
        connection.close(code::VIOLATION, b"unknown protocol");
        return;
    };
    if let Err(reason) = hub.adopt(connection, class) {
        tracing::warn!(%address, %reason, "peer connection rejected");
    }
}
