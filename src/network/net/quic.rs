//! Production implementation of the peer transport, over QUIC.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quinn::Endpoint;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use quorate_macros::boxed;

use super::accept::start_listeners;
use super::bulk::outbound_stream;
use super::connection::{LANE_BYTES_MAX, PeerConnection, build_frame};
use super::connection_manager::{
    ConnectionManager, GossipPacket, PeerTable, WarningLimiter, canonical_address,
};
use super::endpoint::{ConnectionClass, ConnectionConfigs, Owner, PortClaim, QuicLimits, open};
use super::error::NetError;
use super::frame::{FRAME_BYTES_MAX, FrameKind};
use super::identity::PeerIdentity;
use super::metrics;
use super::peer::{DialTarget, Peer};
use super::purpose::is_far;
use super::server::{GOSSIP_BYTES_MAX, SMALL_BYTES_MAX};
use super::stream::{StreamWriter, code, oversized_length, pack};
use super::tcp::{self, BulkTcpEndpoint};
use super::timed_stream::timed;
use super::transport::{
    BulkStream, FrameMetadata, Handler, LinkStats, Message, PeerError, ServiceId, Transport,
};
use quorate_base::env::timeline::{self, Resource};
use quorate_base::env::{Clock, Entropy, Monotonic, TaskHandle, Tasks, log, timeout_at};
use quorate_base::types::{ByteCount, NodeId};

/// Capacity of the incoming gossip queue, in messages. Further messages are dropped.
pub(super) const GOSSIP_QUEUE_CAPACITY: usize = 1_024;
/// Placeholder in errors for a node whose id is not known yet.
pub(super) const UNKNOWN_NODE: NodeId = NodeId::from_bytes([0; 16]);

/// Configuration of the QUIC transport.
#[derive(Clone, Debug)]
pub struct QuicConfig {
    /// UDP address to listen on and dial from. If `limits` enables bulk TCP, the TCP listener uses
    /// the same address.
    pub listen: SocketAddr,
    /// This node's certificate.
    pub identity: PeerIdentity,
    /// Limits and timeouts.
    pub limits: QuicLimits,
}

/// The injected dependencies of a transport.
pub struct TransportEnvironment {
    /// The clock to which deadlines refer.
    pub clock: Arc<dyn Clock>,
    /// The source of connection ids and jitter.
    pub entropy: Arc<dyn Entropy>,
    /// The spawner on which connections and handlers run.
    pub tasks: Arc<dyn Tasks>,
    /// The source and sink of the metadata in each frame.
    pub metadata: Arc<dyn FrameMetadata>,
}

/// [`Transport`] over QUIC. Dropping it closes its connections.
pub struct QuicTransport {
    pub(super) manager: Arc<ConnectionManager>,
    gossip: Mutex<Option<mpsc::Receiver<GossipPacket>>>,
    accept_tasks: Mutex<Vec<TaskHandle>>,
    /// Whether the port belongs to the node's server, and thus outlives this transport.
    is_guest: bool,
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
        metadata: Arc<dyn FrameMetadata>,
    ) -> Result<Arc<Self>, NetError> {
        let environment = TransportEnvironment { clock, entropy, tasks, metadata };
        Self::bind_for(Owner::Node, PortClaim::Exclusive, &config, environment)
    }

    pub(super) fn bind_for(
        owner: Owner,
        claim: PortClaim,
        config: &QuicConfig,
        environment: TransportEnvironment,
    ) -> Result<Arc<Self>, NetError> {
        let (ids, tasks) = (environment.entropy.fork("connection ids"), &environment.tasks);
        let endpoint = open((config.listen, claim), &config.identity, ids, Arc::clone(tasks))?;
        let tcp = Arc::new(BulkTcpEndpoint::new(config.listen.ip(), config.limits.pipes));
        let mut transport = Self::on_sockets(owner, (endpoint, tcp), config, environment)?;
        *transport.accept_tasks.get_mut() = start_listeners(&transport.manager);
        transport.is_guest = false;
        Ok(Arc::new(transport))
    }

    /// Returns the transport of a node that shares the port of this server's transport.
    pub(super) fn admit_guest(
        &self,
        config: &QuicConfig,
        environment: TransportEnvironment,
    ) -> Result<Arc<Self>, NetError> {
        let sockets = (self.manager.endpoint.clone(), Arc::clone(&self.manager.tcp));
        let guest = Self::on_sockets(Owner::Node, sockets, config, environment)?;
        *self.manager.guest.write() = Arc::downgrade(&guest.manager);
        Ok(Arc::new(guest))
    }

    fn on_sockets(
        owner: Owner,
        (endpoint, tcp): (Endpoint, Arc<BulkTcpEndpoint>),
        config: &QuicConfig,
        TransportEnvironment { clock, entropy, tasks, metadata }: TransportEnvironment,
    ) -> Result<Self, NetError> {
        let (gossip, inbox) = mpsc::channel(GOSSIP_QUEUE_CAPACITY);
        let manager = Arc::new(ConnectionManager {
            node: config.identity.node(),
            owner,
            endpoint,
            guest: RwLock::default(),
            is_closed: AtomicBool::new(false),
            configs: ConnectionConfigs::new(&config.identity, &config.limits, owner)?,
            tcp,
            limits: config.limits,
            clock,
            entropy,
            tasks,
            metadata,
            handler: RwLock::new(None),
            gossip,
            peer_table: RwLock::new(PeerTable::default()),
            handshake_warnings: WarningLimiter::default(),
            fallback_warnings: WarningLimiter::default(),
            mismatches: Mutex::default(),
        });
        let (gossip, accept_tasks) = (Mutex::new(Some(inbox)), Mutex::default());
        Ok(Self { manager, gossip, accept_tasks, is_guest: true })
    }

    /// Returns the bound address. If the configured port was 0, it contains the port that the
    /// system assigned.
    ///
    /// # Errors
    /// Returns an error if the socket is closed.
    pub fn local_address(&self) -> std::io::Result<SocketAddr> {
        self.manager.endpoint.local_addr()
    }

    /// Closes all connections and waits up to `timeout` for the peers to be notified.
    #[boxed]
    pub async fn close(&self, timeout: Duration) {
        self.start_closing();
        if self.is_guest {
            return;
        }
        let deadline = self.manager.clock.monotonic() + timeout;
        timeout_at(&*self.manager.clock, deadline, self.manager.endpoint.wait_idle()).await;
        self.accept_tasks.lock().clear();
    }

    fn start_closing(&self) {
        self.manager.close_connections();
        if !self.is_guest {
            self.manager.endpoint.close(code::CLOSED, b"the node stops");
        }
    }

    pub(super) fn is_open(&self) -> bool {
        !self.manager.is_closed.load(Ordering::SeqCst)
    }

    /// Sends a gossip message to `address` without blocking. If there is no connection, it starts a
    /// dial and drops the message, because the next gossip round repeats the information.
    pub fn send_gossip(&self, address: SocketAddr, message: Bytes) {
        // Connections are indexed by canonical address, which may differ from the configured form.
        let address = canonical_address(address);
        match self.manager.control_connection_at(address) {
            Some(link) => send_gossip_on(&link, message),
            None => self.start_dial(address),
        }
    }

    /// Returns whether there is a control connection to `peer` that is not known to be closed.
    pub(super) fn is_connected(&self, peer: NodeId) -> bool {
        let peer = self.manager.find_peer(peer);
        peer.is_some_and(|peer| peer.route(ConnectionClass::Control).newest().is_some())
    }

    /// Works like [`Self::send_gossip`], for a peer whose address has been learned.
    pub(super) fn send_gossip_to(&self, peer: NodeId, message: Bytes) {
        let Some(entry) = self.manager.find_peer(peer) else { return };
        let route = entry.route(ConnectionClass::Control);
        match (route.live(), entry.address()) {
            (Some(link), _) => send_gossip_on(&link, message),
            (None, Some(at)) => route.start_dial(&self.manager, DialTarget::Node(peer, at)),
            (None, None) => {}
        }
    }

    /// Returns the receiver of incoming gossip messages on the first call, and `None` afterwards.
    pub fn take_gossip(&self) -> Option<mpsc::Receiver<GossipPacket>> {
        self.gossip.lock().take()
    }

    fn start_dial(&self, address: SocketAddr) {
        if let Some(route) = self.manager.unidentified_route(address) {
            route.start_dial(&self.manager, DialTarget::AnyNode(address));
        }
    }

    async fn link(
        &self,
        peer: NodeId,
        class: ConnectionClass,
        deadline: Monotonic,
    ) -> Result<Arc<PeerConnection>, PeerError> {
        let unreachable = |reason: &str| PeerError::Unreachable { peer, reason: reason.to_owned() };
        if peer == self.manager.node {
            return Err(unreachable("a node cannot call itself"));
        }
        let Some(entry) = self.manager.find_peer(peer) else {
            return Err(unreachable("its address is not known yet"));
        };
        let route = entry.route(class);
        if let Some(link) = route.live() {
            return Ok(link);
        }
        // Prefer the address of the open control connection to the advertised address. The peer may
        // have moved, or may be behind a firewall that admits only replies to its outgoing traffic.
        let connected_address = entry
            .route(ConnectionClass::Control)
            .live()
            .map(|link| link.connection.remote_address());
        let Some(address) = connected_address.map(canonical_address).or_else(|| entry.address())
        else {
            return Err(unreachable("its address is not known yet"));
        };
        let target = DialTarget::Node(peer, address);
        if class == ConnectionClass::Bulk {
            // The RTT of the control connection determines the bulk windows, so that connection is
            // needed first.
            let control =
                entry.route(ConnectionClass::Control).link(&self.manager, target, deadline).await;
            control.map_err(|reason| unreachable(&reason))?;
        }
        route.link(&self.manager, target, deadline).await.map_err(|reason| unreachable(&reason))
    }

    pub(super) async fn call_once(
        &self,
        peer: NodeId,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        check_request(peer, &request)?;
        if request.body.len() + request.attachment.len() <= LANE_BYTES_MAX {
            let entry = self.manager.find_peer(peer).filter(|_| peer != self.manager.node);
            let link = match entry.and_then(|entry| entry.route(ConnectionClass::Control).newest())
            {
                Some(link) => link,
                None => Box::pin(self.link(peer, ConnectionClass::Control, deadline)).await?,
            };
            return link.call(service, request, deadline).await;
        }
        let (link, _budget) = self.link_for(peer, &request, deadline).await?;
        Box::pin(link.call_on_stream(service, request, deadline)).await
    }

    /// Returns the connection for a large request, and its share of the control connection's budget.
    pub(super) async fn link_for(
        &self,
        peer: NodeId,
        request: &Message,
        deadline: Monotonic,
    ) -> Result<(Arc<PeerConnection>, Option<OwnedSemaphorePermit>), PeerError> {
        let permit =
            self.reserve_control_budget(peer, request.body.len() + request.attachment.len());
        let link = Box::pin(self.link(peer, class_for_permit(permit.as_ref()), deadline)).await?;
        Ok((link, permit))
    }

    fn reserve_control_budget(&self, peer: NodeId, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.manager.find_peer(peer)?.reserve_control_budget(bytes)
    }

    /// Opens a transfer on the control connection if its size is known and fits into the budget,
    /// and on the bulk connection otherwise. Its waits count for `resource`.
    pub(super) async fn open_once(
        &self,
        bytes: Option<ByteCount>,
        (peer, service): (NodeId, ServiceId),
        resource: Resource,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        check_header(peer, &header)?;
        let permit = bytes.and_then(|it| self.reserve_control_budget(peer, it.as_usize()));
        let message = Message { body: header, attachment: Bytes::new() };
        let _wait = timeline::wait(resource);
        let link = self.link(peer, class_for_permit(permit.as_ref()), deadline).await?;
        let (mut writer, reader) = link.open_stream(deadline).await?;
        let frame = link.frame(FrameKind::Bulk, service, 0, deadline, message);
        let written =
            timeout_at(&*self.manager.clock, deadline, writer.write(&mut pack([frame]))).await;
        match written {
            Some(Ok(())) => Ok(timed(outbound_stream(&link, writer, reader, permit), resource)),
            Some(Err(error)) => Err(link.lost(&error.to_string())),
            None => Err(PeerError::TimedOut { peer }),
        }
    }
}

/// Fails if `request` does not fit in a frame.
pub(super) fn check_request(peer: NodeId, request: &Message) -> Result<(), PeerError> {
    let Some(length) = oversized_length(request) else { return Ok(()) };
    let reason = format!("request of {length} bytes exceeds the limit of {FRAME_BYTES_MAX} bytes");
    Err(PeerError::Unreachable { peer, reason })
}

/// Fails if `header` is too long to open a transfer.
pub(super) fn check_header(peer: NodeId, header: &[u8]) -> Result<(), PeerError> {
    let length = header.len();
    if length <= SMALL_BYTES_MAX {
        return Ok(());
    }
    let reason =
        format!("transfer header of {length} bytes exceeds the limit of {SMALL_BYTES_MAX} bytes");
    Err(PeerError::Unreachable { peer, reason })
}

const fn class_for_permit(permit: Option<&OwnedSemaphorePermit>) -> ConnectionClass {
    if permit.is_some() { ConnectionClass::Control } else { ConnectionClass::Bulk }
}

#[boxed]
impl Transport for QuicTransport {
    async fn call(
        &self,
        peer: NodeId,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        let started = self.manager.clock.monotonic();
        let _wait = timeline::wait(Resource::Peer(peer, service.0));
        let result = self.call_once(peer, service, request, deadline).await;
        metrics::record_call(service, &result, self.manager.clock.monotonic().since(started));
        result
    }

    async fn open(
        &self,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        let resource = Resource::Peer(peer, service.0);
        self.open_once(None, (peer, service), resource, header, deadline).await
    }

    async fn open_for(
        &self,
        bytes: ByteCount,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        let resource = Resource::Peer(peer, service.0);
        self.open_once(Some(bytes), (peer, service), resource, header, deadline).await
    }

    async fn identify(
        &self,
        address: SocketAddr,
        deadline: Monotonic,
    ) -> Result<NodeId, PeerError> {
        if let Some(link) = self.manager.control_connection_at(address) {
            return Ok(link.node());
        }
        let dialing = self.manager.dial(DialTarget::AnyNode(address), ConnectionClass::Control);
        match timeout_at(&*self.manager.clock, deadline, dialing).await {
            Some(Ok(link)) => Ok(link.node()),
            Some(Err(reason)) => Err(PeerError::Unreachable { peer: UNKNOWN_NODE, reason }),
            None => {
                let reason = format!("timed out connecting to UDP address {address}");
                Err(PeerError::Unreachable { peer: UNKNOWN_NODE, reason })
            }
        }
    }

    fn learn(&self, peer: NodeId, address: SocketAddr) {
        if peer != self.manager.node {
            self.manager.set_address(peer, address);
        }
    }

    fn round_trip(&self, peer: NodeId) -> Option<Duration> {
        let link = self.manager.find_peer(peer)?.route(ConnectionClass::Control).live()?;
        Some(link.connection.rtt())
    }

    fn is_silent(&self, peer: NodeId) -> bool {
        let is_silent = |peer: Arc<Peer>| {
            peer.silence.judge(peer.packets_received(), self.manager.clock.monotonic())
        };
        self.manager.find_peer(peer).is_some_and(is_silent)
    }

    fn secret_mismatches(&self) -> Vec<SocketAddr> {
        self.manager.secret_mismatches()
    }

    fn link_stats(&self, peer: NodeId) -> LinkStats {
        self.manager.find_peer(peer).map(|peer| peer.link_stats()).unwrap_or_default()
    }

    fn uses_bulk_port(&self) -> bool {
        self.manager.limits.pipes > 0
    }

    async fn is_bulk_port_blocked(&self, peer: NodeId) -> bool {
        let peer = self.manager.find_peer(peer).filter(|_| self.uses_bulk_port());
        match peer.and_then(|peer| peer.route(ConnectionClass::Control).live()) {
            Some(link) if !is_far(link.connection.min_rtt()) => tcp::is_blocked(&link).await,
            _ => false,
        }
    }

    fn serve(&self, handler: Arc<dyn Handler>) {
        *self.manager.handler.write() = Some(handler);
    }
}

impl Drop for QuicTransport {
    fn drop(&mut self) {
        self.start_closing();
        self.manager.clear_peers();
    }
}

fn send_gossip_on(link: &Arc<PeerConnection>, message: Bytes) {
    if message.len() > GOSSIP_BYTES_MAX {
        log::warn!(peer = %link.node(), length = message.len(), "oversized gossip message dropped");
        return;
    }
    let fits = link.connection.max_datagram_size().is_some_and(|limit| message.len() <= limit);
    if fits {
        metrics::record_sent(message.len());
        // The message is lost if the connection closes, but the next gossip round repeats the
        // information.
        drop(link.connection.send_datagram(message));
        return;
    }
    let manager = &link.manager;
    let payload = Message { body: message, attachment: Bytes::new() };
    let frame = build_frame(manager, FrameKind::Gossip, ServiceId(0), 0, Duration::ZERO, payload);
    let connection = link.connection.clone();
    let clock = Arc::clone(&manager.clock);
    let deadline = clock.monotonic() + manager.limits.dial_timeout;
    let sending = async move {
        let write = async {
            if let Ok(send) = connection.open_uni().await {
                StreamWriter::new(send).finish_with([frame]).await;
            }
        };
        timeout_at(&*clock, deadline, write).await;
    };
    manager.tasks.spawn("peer gossip", Box::pin(sending)).detach();
}
