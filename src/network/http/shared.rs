//! A port whose listening sockets several processes share. Each process accepts connections only
//! on the sockets that are currently assigned to it.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// This process's part of a shared port.
#[derive(Clone)]
pub struct SharedPort {
    pub(super) address: SocketAddr,
    assigned: watch::Receiver<Arc<[TcpListener]>>,
    /// The number of calls to `accept`. It rotates the order of polling, so that no socket starves.
    turn: usize,
}

impl SharedPort {
    /// Creates a port that follows the sockets in `assigned`, which are all bound to `address`.
    #[must_use]
    pub const fn new(address: SocketAddr, assigned: watch::Receiver<Arc<[TcpListener]>>) -> Self {
        Self { address, assigned, turn: 0 }
    }

    /// Returns whether all new connections go to other processes.
    #[must_use]
    pub fn is_bypassed(&self) -> bool {
        self.assigned.borrow().is_empty()
    }

    pub(super) async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        self.turn = self.turn.wrapping_add(1);
        loop {
            let sockets = Arc::clone(&*self.assigned.borrow_and_update());
            let first = self.turn % sockets.len().max(1);
            tokio::select! {
                biased;
                Ok(()) = self.assigned.changed() => {}
                accepted = poll_fn(|context| poll_any(&sockets, first, context)) => return accepted,
            }
        }
    }
}

fn poll_any(
    sockets: &[TcpListener],
    first: usize,
    context: &mut Context<'_>,
) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
    for socket in sockets.iter().cycle().skip(first).take(sockets.len()) {
        match socket.poll_accept(context) {
            // The owner of the port has shut the socket down.
            Poll::Ready(Err(error)) if error.kind() == ErrorKind::InvalidInput => {}
            Poll::Pending => {}
            accepted => return accepted,
        }
    }
    Poll::Pending
}
