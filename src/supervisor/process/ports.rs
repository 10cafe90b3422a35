//! The listening HTTP sockets of a server. The supervisor accepts each connection and passes it to the
//! server process, because a killed process that a hung disk keeps from exiting would keep an
//! inherited socket open.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;

use quorate_base::env::{Clock, OsClock, TaskHandle, Tasks, log};

use super::channel::{Channel, PortRequest, ToServer};

const BACKLOG: i32 = 1_024;
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// All HTTP and HTTPS ports of a server.
#[derive(Default)]
pub(super) struct Ports {
    requested: Vec<PortRequest>,
    sockets: Vec<Arc<TcpListener>>,
}

impl Ports {
    /// Listens on `requested`, and returns the bound addresses. Unchanged ports keep their queues.
    pub(super) fn listen(
        &mut self,
        requested: Vec<PortRequest>,
    ) -> anyhow::Result<Vec<SocketAddr>> {
        if requested != self.requested {
            *self = Self::default();
            let sockets = requested.iter().map(|PortRequest { key, address }| {
                bind(*address).map(Arc::new).with_context(|| {
                    let variable = key.replace('.', "__").to_ascii_uppercase();
                    format!("{key} (QUORATE_{variable}): cannot listen on {address}")
                })
            });
            *self = Self { sockets: sockets.collect::<anyhow::Result<_>>()?, requested };
        }
        let bound = |(socket, request): (&Arc<TcpListener>, &PortRequest)| {
            socket.local_addr().unwrap_or(request.address)
        };
        Ok(self.sockets.iter().zip(&self.requested).map(bound).collect())
    }

    /// Passes all connections through `channel`, until the returned handles are dropped.
    pub(super) fn forward(&self, channel: &Arc<Channel>, tasks: &dyn Tasks) -> Vec<TaskHandle> {
        let start = |(port, socket): (usize, &Arc<TcpListener>)| {
            tasks.spawn("accept", Box::pin(forward(port, Arc::clone(socket), Arc::clone(channel))))
        };
        self.sockets.iter().enumerate().map(start).collect()
    }
}

async fn forward(port: usize, socket: Arc<TcpListener>, channel: Arc<Channel>) {
    loop {
        let passed = match socket.accept().await.and_then(|(connection, _)| connection.into_std()) {
            Ok(connection) => {
                channel.send(&ToServer::Connection(port), Some(connection.as_fd())).await
            }
            Err(error) => Err(error),
        };
        match passed {
            Ok(()) => {}
            // The remaining connections wait for the next server process.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return,
            Err(error) => {
                log::warn!(%error, "failed to pass a connection to the server process");
                OsClock::new().sleep(RETRY_DELAY).await;
            }
        }
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    TcpListener::from_std(socket.into())
}
