//! Runtime adapter for quinn. The driver task of a bulk connection encrypts and decrypts all of its
//! data, so it runs on the bulk runtime.
//!
//! The endpoint's driver task stays on the main runtime. It only reads packets from the socket, and
//! must do so promptly. All connections share the socket buffer, so slow reads would delay small
//! requests, and a full buffer would drop them. Quinn passes packets to each connection through an
//! unbounded queue, whose size is limited in practice by the peer's flow control windows.

use std::fmt;
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};

use super::endpoint::ConnectionClass;
use quorate_base::env::Tasks;

tokio::task_local! {
    /// Class of the connection being created. Quinn spawns the driver task while it creates the
    /// connection, but does not tell the runtime which connection the task belongs to.
    static CONNECTION_CLASS: ConnectionClass;
}

/// Runs `make`, which dials or accepts a connection, and selects the runtime for that connection by
/// `class`.
pub(super) fn with_connection_class<T>(class: ConnectionClass, make: impl FnOnce() -> T) -> T {
    CONNECTION_CLASS.sync_scope(class, make)
}

/// Quinn runtime that uses Tokio's sockets and timers, and spawns through the injected [`Tasks`].
pub(super) struct QuinnRuntime(pub(super) Arc<dyn Tasks>);

impl Runtime for QuinnRuntime {
    fn spawn(&self, driver: BoxFuture<'static, ()>) {
        let class = CONNECTION_CLASS.try_with(|class| *class).unwrap_or(ConnectionClass::Control);
        class.spawn(&*self.0, "quic driver", driver);
    }

    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(deadline)
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

impl fmt::Debug for QuinnRuntime {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("QuinnRuntime")
    }
}
