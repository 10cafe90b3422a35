//! Where quinn's own tasks run: that of a bulk connection, which encrypts and decrypts all its bytes, among bulk.
//!
//! The endpoint's task is not among them. It only takes packets off the socket, and must do so at once: all connections
//! share the socket's buffer, and small requests would wait in it, or be lost when it is full.
//! Quinn hands them to their connection by a queue without a bound of its own: a peer's windows bound what lies there.

use std::fmt;
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};

use super::endpoint::Class;
use crate::env::Tasks;

tokio::task_local! {
    /// Of the connection that is being made. Quinn starts its task within that call, and does not say for what.
    static MAKING: Class;
}

/// Has `make` dial or accept a connection of that class.
pub(super) fn making<T>(class: Class, make: impl FnOnce() -> T) -> T {
    MAKING.sync_scope(class, make)
}

/// Tokio's sockets and timers, and tasks behind the seam.
pub(super) struct Drivers(pub(super) Arc<dyn Tasks>);

impl Runtime for Drivers {
    fn spawn(&self, driver: BoxFuture<'static, ()>) {
        let class = MAKING.try_with(|class| *class).unwrap_or(Class::Control);
        class.spawn(&*self.0, "quic driver", driver);
    }

    fn new_timer(&self, moment: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(moment)
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

impl fmt::Debug for Drivers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Drivers")
    }
}
