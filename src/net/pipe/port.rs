//! TCP listener and dialler. They use the same port number as the QUIC endpoint.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::greeting::{Name, Party, PipeNumber, examine, greet, hello};
use super::pool::{Pipe, Place};
use crate::env::{deadline_in, timeout_at};
use crate::net::figures;
use crate::net::hub::{Hub, canonical};
use crate::net::link::Link;

/// Maximum number of concurrent incoming handshakes. Further connections are closed.
const GREETINGS_MAX: usize = 32;
/// Requested receive buffer size. The kernel doubles it, subject to `net.core.rmem_max`. With
/// auto-tuning, each connection would use many MiB.
const UNREAD_BYTES: u32 = 512 << 10;
/// Amount of unsent data above which the kernel blocks the sender (`TCP_NOTSENT_LOWAT`, tcp(7)).
const UNSENT_BYTES: u32 = 256 << 10;
/// Delay after `accept` fails, for example because file descriptors ran out or a queued connection
/// was reset.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// State shared by all bulk TCP connections of a node.
pub(in crate::net) struct Port {
    /// The node's listen address, which is also the source address of its dials.
    ip: IpAddr,
    /// Permits for open TCP connections.
    pub(super) descriptors: Arc<Semaphore>,
    /// The QUIC connections for which peers may open TCP connections.
    pub(super) links: Mutex<BTreeMap<Name, Weak<Link>>>,
}

impl Port {
    /// Creates the state for a node that listens on `ip` and allows up to `pipes` TCP connections.
    pub(in crate::net) fn new(ip: IpAddr, pipes: usize) -> Self {
        Self { ip, descriptors: Arc::new(Semaphore::new(pipes)), links: Mutex::default() }
    }
}

/// Binds a listener to `address`.
pub(in crate::net) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = socket_for(address)?;
    // Accepted sockets inherit the buffer size.
    socket.set_recv_buffer_size(UNREAD_BYTES)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // Make `[::]` accept IPv4 regardless of `net.ipv6.bindv6only`.
        SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.bind(address)?;
    socket.listen(1_024)
}

/// Accepts TCP connections until the task is cancelled.
pub(in crate::net) async fn accept(hub: Arc<Hub>, listener: TcpListener) {
    let greetings = Arc::new(Semaphore::new(GREETINGS_MAX));
    loop {
        let Ok((socket, address)) = listener.accept().await else {
            hub.clock.sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let room = [&greetings, &hub.port.descriptors].map(|of| Arc::clone(of).try_acquire_owned());
        let [Ok(greeting), Ok(descriptor)] = room else {
            figures::refused("pipe");
            continue;
        };
        let welcoming = Arc::clone(&hub);
        let task = async move {
            let (hub, _greeting) = (&welcoming, greeting);
            let deadline = deadline_in(&*hub.clock, hub.limits.dial_timeout);
            let welcomed = timeout_at(&*hub.clock, deadline, welcome(hub, socket, descriptor));
            if let Err(error) = welcomed.await.unwrap_or(Err(io::ErrorKind::TimedOut.into())) {
                figures::refused("pipe");
                tracing::debug!(%address, %error, "bulk TCP connection rejected");
            }
        };
        hub.tasks.spawn("pipe greeting", Box::pin(task)).detach();
    }
}

async fn welcome(
    hub: &Hub,
    mut socket: TcpStream,
    descriptor: OwnedSemaphorePermit,
) -> io::Result<()> {
    let hello = hello(&mut socket).await?;
    let link = hub.port.links.lock().get(&hello.name).and_then(Weak::upgrade);
    let link =
        link.ok_or_else(|| io::Error::other("the handshake refers to an unknown QUIC connection"))?;
    let (connection, dialler) = (&link.connection, link.node());
    let party = Party { connection, dialler, random: hub.entropy.next_id() };
    let proven = examine(&mut socket, party, &hello).await?;
    link.pipes.sweep(hub.clock.monotonic());
    let place = link.pipes.place_inward(descriptor);
    let place =
        place.ok_or_else(|| io::Error::other("the peer has too many bulk TCP connections"))?;
    socket.writable().await?;
    let pipe = Pipe::new(socket, proven.number, proven.records, place);
    link.pipes.admit(pipe, &proven.proof, hub.clock.monotonic())
}

/// Dials the peer of `link` on the TCP port with the same number as its UDP port.
pub(super) async fn dial(link: &Link, number: PipeNumber, place: Place) -> io::Result<Pipe> {
    let hub = &link.hub;
    let address = link.peer.address().unwrap_or(canonical(link.connection.remote_address()));
    let dialling = async {
        let socket = socket_for(address)?;
        if !hub.port.ip.is_unspecified() && hub.port.ip.is_ipv4() == address.is_ipv4() {
            socket.bind(SocketAddr::new(hub.port.ip, 0))?;
        }
        let mut socket = socket.connect(address).await?;
        socket.set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_notsent_lowat(UNSENT_BYTES)?;
        // With zero linger, closing sends a reset, which the peer sees even if it has unread data.
        SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
        let (connection, random) = (&link.connection, hub.entropy.next_id());
        let party = Party { connection, dialler: hub.node, random };
        let records = greet(&mut socket, party, number).await?;
        Ok(Pipe::new(socket, number, records, place))
    };
    let dialled =
        timeout_at(&*hub.clock, deadline_in(&*hub.clock, hub.limits.dial_timeout), dialling);
    let dialled = dialled.await.unwrap_or(Err(io::ErrorKind::TimedOut.into()));
    dialled.map_err(|error: io::Error| io::Error::other(format!("TCP address {address}: {error}")))
}

/// Creates a socket with `SO_REUSEADDR` (socket(7)), so that a node can listen on a port that
/// another bulk TCP socket has used.
fn socket_for(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true).map(|()| socket)
}
