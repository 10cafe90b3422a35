//! A port on which another process listens, and whose connections it passes to this process.

use std::io;
use std::net::SocketAddr;

use tokio::net::TcpStream;
use tokio::sync::mpsc;

/// This process's end of such a port.
pub struct PassedPort {
    /// The address on which the other process listens.
    pub address: SocketAddr,
    /// The accepted connections, in non-blocking mode.
    pub connections: mpsc::Receiver<std::net::TcpStream>,
}

impl PassedPort {
    pub(super) async fn accept(&mut self) -> io::Result<TcpStream> {
        match self.connections.recv().await {
            Some(connection) => TcpStream::from_std(connection),
            None => std::future::pending().await,
        }
    }
}
