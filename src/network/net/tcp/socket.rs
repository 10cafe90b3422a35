//! TCP listener and dialler. They use the same port number as the QUIC endpoint.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::handshake::{
    HandshakeParams, SessionId, TcpConnectionId, authenticate_dialler, client_handshake, hello,
};
use super::pool::{BulkTcpConnection, ConnectionPermits};
use crate::net::connection::PeerConnection;
use crate::net::connection_manager::{ConnectionManager, canonical_address};
use crate::net::metrics;
use quorate_base::env::{deadline_in, log, timeout_at};

/// Maximum number of concurrent incoming handshakes. Further connections are closed.
const HANDSHAKES_MAX: usize = 32;
/// Requested receive buffer size. The kernel doubles it, subject to `net.core.rmem_max`. With
/// auto-tuning, each connection would use many MiB.
const RECEIVE_BUFFER_BYTES: u32 = 512 << 10;
/// Amount of unsent data above which the kernel blocks the sender (`TCP_NOTSENT_LOWAT`, tcp(7)).
const UNSENT_BYTES: u32 = 256 << 10;
/// Delay after `accept` fails, for example because file descriptors ran out or a queued connection
/// was reset.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// State shared by all bulk TCP connections of a node.
pub(in crate::net) struct BulkTcpEndpoint {
    /// The node's listen address, which is also the source address of its dials.
    ip: IpAddr,
    /// Permits for open TCP connections.
    pub(super) descriptors: Arc<Semaphore>,
    /// The QUIC connections for which peers may open TCP connections.
    pub(super) links: Mutex<BTreeMap<SessionId, Weak<PeerConnection>>>,
}

impl BulkTcpEndpoint {
    /// Creates the state for a node that listens on `ip` and allows up to `connections_max` TCP
    /// connections.
    pub(in crate::net) fn new(ip: IpAddr, connections_max: usize) -> Self {
        Self { ip, descriptors: Arc::new(Semaphore::new(connections_max)), links: Mutex::default() }
    }
}

/// Binds a listener to `address`.
pub(in crate::net) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = socket_for(address)?;
    // Accepted sockets inherit the buffer size.
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // Make `[::]` accept IPv4 regardless of `net.ipv6.bindv6only`.
        SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.bind(address)?;
    socket.listen(1_024)
}

/// Accepts TCP connections until the task is cancelled.
pub(in crate::net) async fn accept(manager: Arc<ConnectionManager>, listener: TcpListener) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    loop {
        let Ok((socket, address)) = listener.accept().await else {
            manager.clock.sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let permits =
            [&handshakes, &manager.tcp.descriptors].map(|of| Arc::clone(of).try_acquire_owned());
        let [Ok(handshake_permit), Ok(descriptor)] = permits else {
            metrics::record_rejection("pipe");
            continue;
        };
        let task_manager = Arc::clone(&manager);
        let task = async move {
            let (manager, _handshake_permit) = (&task_manager, handshake_permit);
            let deadline = deadline_in(&*manager.clock, manager.limits.dial_timeout);
            let handshake = timeout_at(
                &*manager.clock,
                deadline,
                accept_connection(manager, socket, descriptor),
            );
            if let Err(error) = handshake.await.unwrap_or(Err(io::ErrorKind::TimedOut.into())) {
                metrics::record_rejection("pipe");
                log::debug!(%address, %error, "bulk TCP connection rejected");
            }
        };
        manager.tasks.spawn("pipe greeting", Box::pin(task)).detach();
    }
}

async fn accept_connection(
    manager: &ConnectionManager,
    mut socket: TcpStream,
    descriptor: OwnedSemaphorePermit,
) -> io::Result<()> {
    // A connection without data is a probe of the port.
    if socket.peek(&mut [0]).await? == 0 {
        return Ok(());
    }
    let hello = hello(&mut socket).await?;
    let link = manager.tcp.links.lock().get(&hello.session_id).and_then(Weak::upgrade);
    let link =
        link.ok_or_else(|| io::Error::other("the handshake refers to an unknown QUIC connection"))?;
    let (connection, dialler) = (&link.connection, link.node());
    let params = HandshakeParams { connection, dialler, random: manager.entropy.next_id() };
    let authenticated = authenticate_dialler(&mut socket, params, &hello).await?;
    link.tcp_pool.sweep(manager.clock.monotonic());
    let permits = link.tcp_pool.acquire_inbound_permits(descriptor);
    let permits =
        permits.ok_or_else(|| io::Error::other("the peer has too many bulk TCP connections"))?;
    socket.writable().await?;
    let tcp = BulkTcpConnection::new(socket, authenticated.id, authenticated.cipher, permits);
    link.tcp_pool.admit(tcp, &authenticated.proof, manager.clock.monotonic())
}

/// Dials the peer of `link` on the TCP port with the same number as its UDP port.
pub(super) async fn dial(
    link: &PeerConnection,
    id: TcpConnectionId,
    permits: ConnectionPermits,
) -> io::Result<BulkTcpConnection> {
    let manager = &link.manager;
    let address = address_of(link);
    let dialling = async {
        let mut socket = outbound_socket(manager, address)?.connect(address).await?;
        socket.set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_notsent_lowat(UNSENT_BYTES)?;
        // With zero linger, closing sends a reset, which the peer sees even if it has unread data.
        SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
        let (connection, random) = (&link.connection, manager.entropy.next_id());
        let params = HandshakeParams { connection, dialler: manager.node, random };
        let cipher = client_handshake(&mut socket, params, id).await?;
        Ok(BulkTcpConnection::new(socket, id, cipher, permits))
    };
    let dialled = timeout_at(
        &*manager.clock,
        deadline_in(&*manager.clock, manager.limits.dial_timeout),
        dialling,
    );
    let dialled = dialled.await.unwrap_or(Err(io::ErrorKind::TimedOut.into()));
    dialled.map_err(|error: io::Error| io::Error::other(format!("TCP address {address}: {error}")))
}

/// Probes the TCP port of the peer of `link` with an empty connection, which the peer must close.
pub(in crate::net) async fn is_blocked(link: &PeerConnection) -> bool {
    let (manager, address) = (&link.manager, address_of(link));
    // A lack of file descriptors implies nothing about the port.
    let Ok(socket) = outbound_socket(manager, address) else { return false };
    let probe = async {
        let mut socket = socket.connect(address).await?;
        socket.shutdown().await?;
        socket.peek(&mut [0]).await
    };
    let deadline = deadline_in(&*manager.clock, manager.limits.dial_timeout);
    !matches!(timeout_at(&*manager.clock, deadline, probe).await, Some(Ok(0)))
}

fn address_of(link: &PeerConnection) -> SocketAddr {
    link.peer.address().unwrap_or(canonical_address(link.connection.remote_address()))
}

fn outbound_socket(manager: &ConnectionManager, address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = socket_for(address)?;
    if !manager.tcp.ip.is_unspecified() && manager.tcp.ip.is_ipv4() == address.is_ipv4() {
        socket.bind(SocketAddr::new(manager.tcp.ip, 0))?;
    }
    Ok(socket)
}

/// Creates a socket with `SO_REUSEADDR` (socket(7)), so that a node can listen on a port that
/// another bulk TCP socket has used.
fn socket_for(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true).map(|()| socket)
}
