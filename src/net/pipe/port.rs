//! The TCP port beside the UDP one: where pipes are dialled from, and accepted.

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

/// Greetings that are awaited at once; more connections are closed.
const GREETINGS_MAX: usize = 32;
/// Asked of the kernel for what a pipe has received and nobody has read; it takes twice as much, if
/// `net.core.rmem_max` allows. Left to itself it would take many MiB for each.
const UNREAD_BYTES: u32 = 512 << 10;
/// The kernel takes no more of a sender while so much has not left (`TCP_NOTSENT_LOWAT`, tcp(7)).
const UNSENT_BYTES: u32 = 256 << 10;
/// After `accept` failed, for want of descriptors or for a connection that died in the queue.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What all pipes of a node share.
pub(in crate::net) struct Port {
    /// Where the node listens; it dials from there, too.
    ip: IpAddr,
    /// One for each pipe that may be open.
    pub(super) descriptors: Arc<Semaphore>,
    /// The connections that peers may dial pipes for.
    pub(super) links: Mutex<BTreeMap<Name, Weak<Link>>>,
}

impl Port {
    /// For a node that listens on `ip`, and may have so many pipes.
    pub(in crate::net) fn new(ip: IpAddr, pipes: usize) -> Self {
        Self { ip, descriptors: Arc::new(Semaphore::new(pipes)), links: Mutex::default() }
    }
}

/// Listens on `address`.
pub(in crate::net) fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = socket_for(address)?;
    // What is accepted inherits it.
    socket.set_recv_buffer_size(UNREAD_BYTES)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // `[::]` includes IPv4, whatever `net.ipv6.bindv6only` is set to.
        SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.bind(address)?;
    socket.listen(1_024)
}

/// Accepts pipes, for ever.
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
                tracing::debug!(%address, %error, "a pipe was refused");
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
    let link = link.ok_or_else(|| io::Error::other("it names no connection of this node"))?;
    let (connection, dialler) = (&link.connection, link.node());
    let party = Party { connection, dialler, random: hub.entropy.next_id() };
    let proven = examine(&mut socket, party, &hello).await?;
    link.pipes.sweep(hub.clock.monotonic());
    let place = link.pipes.place_inward(descriptor);
    let place = place.ok_or_else(|| io::Error::other("it has enough pipes"))?;
    socket.writable().await?;
    let pipe = Pipe::new(socket, proven.number, proven.records, place);
    link.pipes.admit(pipe, &proven.proof, hub.clock.monotonic())
}

/// Dials a pipe to the peer of `link`, at the port that has the number of its UDP one.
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
        // A close is a reset, which the peer sees though it has not read what came before.
        SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
        let (connection, random) = (&link.connection, hub.entropy.next_id());
        let party = Party { connection, dialler: hub.node, random };
        let records = greet(&mut socket, party, number).await?;
        Ok(Pipe::new(socket, number, records, place))
    };
    let dialled =
        timeout_at(&*hub.clock, deadline_in(&*hub.clock, hub.limits.dial_timeout), dialling);
    let dialled = dialled.await.unwrap_or(Err(io::ErrorKind::TimedOut.into()));
    dialled.map_err(|error: io::Error| io::Error::other(format!("tcp {address}: {error}")))
}

/// A node may listen on a port that a pipe dialled from, or was accepted at (`SO_REUSEADDR` on both, socket(7)).
fn socket_for(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true).map(|()| socket)
}
