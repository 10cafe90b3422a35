//! Listeners for the HTTP faces: HTTP/1.1 and HTTP/2 on one port, TLS, limits, orderly stop.
//!
//! # Invariants
//! 1. What one connection and all connections together may hold is bounded: their number and
//!    that of requests under way, the bytes and count of headers, read buffers, streams, and the time that headers, a TLS
//!    handshake or an unread answer may take.
//! 2. Whatever bytes arrive at a port, the worst that happens is that their connection ends.
//! 3. A stop lets requests under way finish until its grace is over; nothing runs after it.
//!
//! This folder is a real seam, as `env` is: sockets and certificate files are touched here
//! and nowhere above. It does not know what a request means, but for health checks and how long a body is.
//!
//! # What can go wrong, and what answers it
//! - *A client reads nothing.* Its writes wait, and `stall` cuts it off.
//! - *An HTTP/2 client answers pings, and takes nothing of its answers.* No write waits; `answers`
//!   notes what is left lying, and the connection ends.
//! - *It comes back at once, and again.* Small answers, which anybody gets, hold no place that a
//!   request needs (`requests`).
//! - *A request is answered before its body is there.* The rest is read first, or the answer says that the connection
//!   closes (`remainder`).

pub(crate) mod admission;
mod answers;
mod connection;
mod health;
mod limits;
mod linger;
mod listener;
mod proxies;
mod remainder;
mod requests;
mod stall;
mod tls;
mod weight;

#[cfg(test)]
mod tests;

pub use connection::Caller;
pub use health::HealthCheck;
pub use limits::Limits;
pub use listener::{Environment, ListenError, Listener, Server, router};
pub use proxies::Proxies;
pub use tls::{Tls, TlsError};
