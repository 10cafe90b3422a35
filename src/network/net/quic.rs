//! Production implementation of the peer transport, over QUIC.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quinn::Incoming;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use quorate_macros::boxed;

use super::bulk::outbound_stream;
use super::connection::{LANE_BYTES_MAX, PeerConnection, build_frame};
use super::connection_manager::{
    ConnectionManager, GossipPacket, PeerTable, WarningLimiter, canonical_address,
};
use super::endpoint::{ConnectionClass, PortClaim, QuicLimits, open};
use super::error::NetError;
use super::frame::{FRAME_BYTES_MAX, FrameKind};
use super::identity::PeerIdentity;
use super::metrics;
use super::peer::{DialTarget, Peer};
use super::purpose::{ConnectionPurpose, is_far};
use super::runtime::with_connection_class;
use super::server::{GOSSIP_BYTES_MAX, SMALL_BYTES_MAX, write_and_finish};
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
const GOSSIP_QUEUE_CAPACITY: usize = 1_024;
/// Maximum number of concurrent incoming handshakes. Further connections are refused.
const HANDSHAKES_MAX: usize = 64;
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

/// [`Transport`] over QUIC. Dropping it closes its connections.
pub struct QuicTransport {
    pub(super) manager: Arc<ConnectionManager>,
    gossip: Mutex<Option<mpsc::Receiver<GossipPacket>>>,
    accept_tasks: Mutex<Vec<TaskHandle>>,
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
        Self::bind_with(PortClaim::Exclusive, config, clock, entropy, tasks, metadata)
    }

    /// Works like [`Self::bind`], but takes the port as `claim` says.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::bind`].
    #[doc(hidden)]
    pub fn bind_with(
        claim: PortClaim,
        config: QuicConfig,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        tasks: Arc<dyn Tasks>,
        metadata: Arc<dyn FrameMetadata>,
    ) -> Result<Arc<Self>, NetError> {
        let (port, ids) = ((config.listen, claim), entropy.fork("connection ids"));
        let endpoint = open(port, &config.identity, &config.limits, ids, Arc::clone(&tasks))?;
        let (gossip, inbox) = mpsc::channel(GOSSIP_QUEUE_CAPACITY);
        let manager = Arc::new(ConnectionManager {
            node: config.identity.node(),
            endpoint: endpoint.endpoint,
            configs: endpoint.configs,
            tcp: BulkTcpEndpoint::new(config.listen.ip(), config.limits.pipes),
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
        let mut accept_tasks =
            vec![manager.tasks.spawn("peer accept", Box::pin(accept(Arc::clone(&manager))))];
        accept_tasks.extend(start_tcp_listener(&manager));
        Ok(Arc::new(Self {
            manager,
            gossip: Mutex::new(Some(inbox)),
            accept_tasks: Mutex::new(accept_tasks),
        }))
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
        self.manager.endpoint.close(code::CLOSED, b"the node stops");
        let deadline = self.manager.clock.monotonic() + timeout;
        timeout_at(&*self.manager.clock, deadline, self.manager.endpoint.wait_idle()).await;
        self.accept_tasks.lock().clear();
    }

    /// Sends a gossip message to `address` without blocking. If there is no connection, it starts a
    /// dial and drops the message, because the next gossip round repeats the information.
    pub fn send_gossip(&self, address: SocketAddr, message: Bytes) {
        if message.len() > GOSSIP_BYTES_MAX {
            log::warn!(%address, length = message.len(), "oversized gossip message dropped");
            return;
        }
        // Connections are indexed by canonical address, which may differ from the configured form.
        let address = canonical_address(address);
        match self.manager.control_connection_at(address) {
            Some(link) => send_gossip_on(&link, message),
            None => self.start_dial(address),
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

    async fn call_once(
        &self,
        peer: NodeId,
        service: ServiceId,
        request: Message,
        deadline: Monotonic,
    ) -> Result<Message, PeerError> {
        check_request(peer, &request)?;
        let length = request.body.len() + request.attachment.len();
        if length <= LANE_BYTES_MAX {
            let entry = self.manager.find_peer(peer).filter(|_| peer != self.manager.node);
            let link = match entry.and_then(|entry| entry.route(ConnectionClass::Control).newest())
            {
                Some(link) => link,
                None => Box::pin(self.link(peer, ConnectionClass::Control, deadline)).await?,
            };
            return link.call(service, request, deadline).await;
        }
        let permit = self.reserve_control_budget(peer, length);
        let link = Box::pin(self.link(peer, class_for_permit(permit.as_ref()), deadline)).await?;
        Box::pin(link.call_on_stream(service, request, deadline)).await
    }

    fn reserve_control_budget(&self, peer: NodeId, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.manager.find_peer(peer)?.reserve_control_budget(bytes)
    }

    /// Opens a transfer on the control connection if `permit` is `Some`, and on the bulk connection
    /// otherwise.
    async fn open_with(
        &self,
        permit: Option<OwnedSemaphorePermit>,
        peer: NodeId,
        service: ServiceId,
        header: Bytes,
        deadline: Monotonic,
    ) -> Result<BulkStream, PeerError> {
        check_header(peer, &header)?;
        let message = Message { body: header, attachment: Bytes::new() };
        let resource = Resource::Peer(peer, service.0);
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
        let permit = self.reserve_control_budget(peer, bytes.as_usize());
        self.open_with(permit, peer, service, header, deadline).await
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
        self.manager.endpoint.close(code::CLOSED, b"the node stops");
        self.manager.clear_peers();
    }
}

fn send_gossip_on(link: &Arc<PeerConnection>, message: Bytes) {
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
                write_and_finish(StreamWriter::new(send), frame).await;
            }
        };
        timeout_at(&*clock, deadline, write).await;
    };
    manager.tasks.spawn("peer gossip", Box::pin(sending)).detach();
}

/// Starts the bulk TCP listener if possible. Without it, the node receives all data over QUIC.
fn start_tcp_listener(manager: &Arc<ConnectionManager>) -> Option<TaskHandle> {
    let address = manager.endpoint.local_addr().ok().filter(|_| manager.limits.pipes > 0)?;
    let listener = tcp::listen(address).inspect_err(|error| {
        log::warn!(%address, %error, "failed to bind the bulk TCP port; incoming bulk data will use QUIC, which needs \
             more CPU; free the port and restart the node, or set peer.tcp = false");
    });
    Some(
        manager
            .tasks
            .spawn("pipe accept", Box::pin(tcp::accept(Arc::clone(manager), listener.ok()?))),
    )
}

/// Accepts connections until the endpoint closes.
async fn accept(manager: Arc<ConnectionManager>) {
    let permits = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    while let Some(incoming) = manager.endpoint.accept().await {
        // Under load, require address validation first, so that spoofed packets cannot use up all
        // handshake permits.
        if permits.available_permits() < HANDSHAKES_MAX / 2 && incoming.may_retry() {
            drop(incoming.retry());
            continue;
        }
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            metrics::record_rejection("handshakes");
            incoming.refuse();
            continue;
        };
        let task_manager = Arc::clone(&manager);
        let handshake = async move {
            accept_connection(task_manager, incoming).await;
            drop(permit);
        };
        manager.tasks.spawn("peer handshake", Box::pin(handshake)).detach();
    }
}

async fn accept_connection(manager: Arc<ConnectionManager>, incoming: Incoming) {
    let address = canonical_address(incoming.remote_address());
    if let Some(peer) = manager.peer_at(address) {
        peer.record_inbound_attempt();
    }
    let deadline = manager.clock.monotonic() + manager.limits.idle_timeout;
    let purpose = ConnectionPurpose::from_initial_cid(&incoming.orig_dst_cid());
    let accepted = with_connection_class(purpose.class(), || {
        incoming.accept_with(manager.configs.server_config(purpose))
    });
    let connection = match timeout_at(&*manager.clock, deadline, async { accepted?.await }).await {
        Some(Ok(connection)) => connection,
        Some(Err(error)) => {
            manager.report_handshake_failure(address, &error);
            return;
        }
        None => return,
    };
    let class = connection
        .handshake_data()
        .and_then(|data| data.downcast::<quinn::crypto::rustls::HandshakeData>().ok())
        .and_then(|data| ConnectionClass::from_protocol(&data.protocol?));
    let Some(class) = class else {
        connection.close(code::VIOLATION, b"unknown protocol");
        return;
    };
    if let Err(reason) = manager.register_connection(connection, class) {
        log::warn!(%address, %reason, "peer connection rejected");
    }
}
