//! Pipes: TCP connections that carry the large writes of a QUIC stream, for a part of the processor time.
//!
//! QUIC does its work for every packet, in this process; TCP leaves it to the kernel and the network card. But QUIC
//! still decides all else. A pipe belongs to one connection for bulk, has its key from it, and ends with it. It carries
//! one direction of one stream at a time, from who dialled it:
//!
//! 1. The sender takes an idle pipe, and writes a *diversion* on the stream: the rest comes by that pipe.
//! 2. Sealed records follow there; an empty one says that the stream has ended well.
//! 3. The receiver stops the stream with `DRAINED`. Then both have the pipe idle again.
//!
//! Any other end of the stream, on either side, closes the pipe.
//!
//! If the pipe fails, the sender writes a *resumption* on the stream: the offset up to which TCP acknowledged the
//! plaintext, followed by the plaintext from there on. The receiver reads the pipe up to that offset and skips
//! duplicates. A receiver of an older release treats a resumption as an aborted transfer.
//!
//! # Invariants
//! 1. Nobody waits for a pipe. Who finds none idle writes to QUIC, while one is dialled for the next write.
//! 2. A stream has ended well only if its sealed end was read, or if it was finished after a resumption.
//! 3. No two pipes have the same key, and no record can be opened in another place than its own, or for another stream.
//!
//! # What can go wrong
//! - *The TCP port is closed, or the peer is of a release without pipes.* Dials fail, ever more seldom.
//! - *Large packets get lost and small ones do not.* The greeting is many packets long, so no such pipe is used.
//! - *Somebody changes or repeats what passes.* The transfer breaks, as it does when a peer dies.
//! - *Strangers at the port.* A few greetings are awaited at once, for a short time; others are turned away.
//! - *TCP stops passing while UDP does.* The kernel reports unanswered retransmissions within a second (`health.rs`).
//!   Each affected transfer resumes over QUIC, and the first one closes all idle pipes.
//! - *A TCP proxy acknowledges bytes and loses them.* The transfer fails. After a stall of some seconds it closes all
//!   idle pipes, and new transfers use QUIC.

mod backlog;
mod diversion;
mod greeting;
mod health;
mod inlet;
mod outlet;
mod pool;
mod port;
mod record;

pub(super) use diversion::{DIVERSION_BYTES, PipeError, diverted_to};
pub(super) use inlet::PipeInlet;
pub(super) use outlet::PipeOutlet;
pub(super) use pool::{Pipes, tend};
pub(super) use port::{Port, accept, listen};
pub(super) use record::SPARE_BYTES;

#[cfg(test)]
mod tests;

#[cfg(test)]
#[path = "../../../tests/fuzz/pipe.rs"]
mod fuzz;
