//! HTTP listeners for the frontends: HTTP/1.1 and HTTP/2 on one port, TLS, resource limits and
//! graceful shutdown.
//!
//! # Invariants
//! 1. Resource use is bounded, both per connection and in total. The limits cover the number of
//!    connections, in-flight requests and streams, the size and number of headers, and read
//!    buffers. Timeouts cover request headers, the TLS handshake and unread responses.
//! 2. Malformed input can at worst close the connection on which it arrives.
//! 3. Shutdown lets in-flight requests finish until the grace period ends. No request runs after
//!    that.
//!
//! Like `env`, this module is a boundary to the operating system: the frontends never access
//! sockets or certificate files themselves. The module does not interpret requests, except to
//! recognize health checks and to determine the length of a body.
//!
//! # Failure cases
//! - *A client stops reading.* Writes block, and `stall` closes the connection.
//! - *An HTTP/2 client acknowledges pings but reads no response data.* No write blocks in this
//!   case. `responses` tracks the unsent data and resets the stream.
//! - *Such a client reconnects repeatedly.* Any client can obtain a small response and leave it
//!   unread. Small responses therefore have their own slots, so that they cannot block other
//!   requests (`request_limiter`).
//! - *A response is ready before the request body has arrived.* The server either drains the body
//!   first or sends `Connection: close` (`drain`).

pub mod admission;
mod bulk;
mod connection;
mod drain;
mod health;
mod limits;
mod linger;
mod listener;
mod passed;
mod proxies;
mod request_limiter;
mod responses;
mod slots;
mod stall;
mod tls;
mod tls_version;

#[cfg(test)]
mod tests;

pub use connection::Caller;
pub use health::HealthCheck;
pub use limits::Limits;
pub use listener::{Environment, ListenError, Listener, LiveLimits, Server, router};
pub use passed::PassedPort;
pub use proxies::Proxies;
pub use request_limiter::{HeldWithSlot, LongLived, keeps_request_slot};
pub use slots::{Slot, Slots};
pub use tls::{Tls, TlsError};
pub use tls_version::{TlsVersion, parse_tls_version, tls_version_number};
