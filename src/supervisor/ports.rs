//! The listening sockets of a server, which every node inherits.
//!
//! A client port is a group of sockets with `SO_REUSEPORT`, over which the kernel spreads the
//! connections (see socket(7)). The nodes do not bind their own sockets, because the kernel would
//! keep sending connections to a frozen node, and would reset those queued for a node that exits.

use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsRawFd, RawFd};

use anyhow::Context;
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};

use super::startup::ServerPlan;

/// The minimum number of sockets of a client port. It keeps the shares similar when disks are
/// added or fail.
const SOCKETS_MIN: usize = 24;
const BACKLOG: i32 = 1_024;

/// One port, as a node inherits it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct InheritedPort {
    /// The name of the listener, such as `s3.tls`.
    pub(super) listener: String,
    pub(super) address: SocketAddr,
    pub(super) descriptors: Vec<RawFd>,
}

/// Returns whether one node must accept all connections, because it holds the console's sessions.
pub(super) fn is_administrative(listener: &str) -> bool {
    listener.starts_with("admin") || listener.starts_with("console")
}

/// All HTTP and HTTPS ports of a server.
pub struct Ports {
    pub(super) inherited: Vec<InheritedPort>,
    sockets: Vec<Socket>,
}

impl Ports {
    /// Listens on all HTTP and HTTPS ports of the configuration.
    ///
    /// # Errors
    /// Returns an error if a port is in use or cannot be bound.
    pub fn bind(plan: &ServerPlan) -> anyhow::Result<Self> {
        let mut ports = Self { inherited: Vec::new(), sockets: Vec::new() };
        let shared = SOCKETS_MIN.next_multiple_of(plan.record.active().count().max(1));
        for (key, address) in plan.resolved.config.http_ports() {
            let listener = key.replace(".listen", "").replace("_listen", "");
            let count = if is_administrative(&listener) { 1 } else { shared };
            ports.bind_group(listener, address, count).with_context(|| {
                let variable = key.replace('.', "__").to_ascii_uppercase();
                format!("{key} (QUORATE_{variable}): cannot listen on {address}")
            })?;
        }
        Ok(ports)
    }

    fn bind_group(
        &mut self,
        listener: String,
        address: SocketAddr,
        count: usize,
    ) -> io::Result<()> {
        // Without this exclusive probe, a second server would silently join the group.
        let probe = new_socket(address)?;
        probe.bind(&address.into())?;
        let address = probe.local_addr()?.as_socket().unwrap_or(address);
        drop(probe);
        let mut descriptors = Vec::new();
        for _ in 0..count {
            let socket = new_socket(address)?;
            socket.set_reuse_port(count > 1)?;
            socket.bind(&address.into())?;
            socket.listen(BACKLOG)?;
            socket.set_nonblocking(true)?;
            socket.set_cloexec(false)?;
            descriptors.push(socket.as_raw_fd());
            self.sockets.push(socket);
        }
        self.inherited.push(InheritedPort { listener, address, descriptors });
        Ok(())
    }

    /// Closes the queued connections, which would otherwise wait while no node runs.
    pub(super) fn reject_queued(&self) {
        for socket in &self.sockets {
            (0..BACKLOG).map_while(|_| socket.accept().ok()).for_each(drop);
        }
    }

    /// Stops listening in all processes, including a node that a hung disk keeps from exiting.
    pub(super) fn close(&mut self) {
        for socket in self.sockets.drain(..) {
            drop(socket.shutdown(Shutdown::Read));
        }
    }
}

impl Drop for Ports {
    fn drop(&mut self) {
        self.close();
    }
}

fn new_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    Ok(socket)
}
