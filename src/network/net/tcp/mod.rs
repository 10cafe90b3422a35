//! Bulk TCP transport. It carries the large writes of a QUIC stream over TCP, which uses much less
//! CPU.
//!
//! QUIC processes every packet in user space, whereas TCP offloads that work to the kernel and the
//! network card. QUIC still controls the transfer. Each TCP connection belongs to one QUIC bulk
//! connection. It derives its key from that connection and closes when that connection closes. A
//! TCP connection carries one direction of one stream at a time, always from the dialler to the
//! acceptor:
//!
//! 1. The sender takes an idle TCP connection and writes a *redirect marker* on the QUIC stream.
//!    The marker identifies the TCP connection that carries the rest of the stream.
//! 2. The sender writes encrypted records over TCP. An empty record marks the clean end of the
//!    stream.
//! 3. The receiver stops the QUIC stream with `DRAINED`. The TCP connection is then idle on both
//!    sides.
//!
//! If either side ends the stream in any other way, the TCP connection is closed.
//!
//! If the TCP connection fails, the sender writes a *resume marker* on the QUIC stream. The marker
//! contains the plaintext offset that TCP has acknowledged, and is followed by the plaintext from
//! that offset. The receiver reads from TCP up to that offset and skips duplicates.
//!
//! # Invariants
//! 1. A sender never waits for a TCP connection. If none is idle, it writes to QUIC, and a
//!    connection is dialled in the background for the next write.
//! 2. A stream ends cleanly only if its encrypted final record was read, or if it was finished
//!    after a resume marker.
//! 3. Every TCP connection has a unique key. A record can be decrypted only at its original
//!    position in its original stream.
//!
//! # Failure cases
//! - *The TCP port is closed, or the peer's release does not support bulk TCP.* Dials fail and back
//!   off exponentially.
//! - *The path drops large packets but not small ones.* The handshake spans many full-size packets,
//!   so it fails and the connection is never used.
//! - *An attacker modifies or replays data.* The transfer fails, as it would if the peer had
//!   crashed.
//! - *Unauthenticated connections.* Only a few handshakes run concurrently, each with a short
//!   timeout. Further connections are closed.
//! - *TCP is blocked while UDP still works.* The kernel reports unacknowledged retransmissions
//!   within a second (`health.rs`). Each affected transfer resumes over QUIC, and the first one to
//!   do so closes all idle TCP connections.
//! - *A TCP proxy acknowledges bytes and then loses them.* The transfer fails. If the transfer
//!   stalled for several seconds, the sender closes all idle TCP connections, and new transfers use
//!   QUIC.

mod backlog;
mod handshake;
mod health;
mod pool;
mod reader;
mod record;
mod redirect;
mod socket;
mod writer;

pub(super) use pool::{BulkTcpPool, maintain_pool};
pub(super) use reader::BulkTcpReader;
pub(super) use record::SPARE_BYTES;
pub(super) use redirect::{BulkTcpError, REDIRECT_MARKER_BYTES, decode_redirect};
pub(super) use socket::{BulkTcpEndpoint, accept, is_blocked, listen};
pub(super) use writer::BulkTcpWriter;

#[cfg(test)]
mod tests;

#[cfg(test)]
#[path = "../../../../tests/fuzz/tcp.rs"]
mod fuzz;
