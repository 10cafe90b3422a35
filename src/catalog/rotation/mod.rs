//! Key rotation: counting the records that depend on a key generation, rewrapping them, and retiring the generation.
//!
//! Each node works on the rows of its own disk, not on quorum listings. Stale replicas, hints, and values that only a
//! minority has accepted can all become current later, so they are counted and rewrapped too.
//!
//! # Invariants
//! 1. A rewrap is a revision of a write, not a new write. It keeps the version, the causal context and the
//!    modification time, and it cannot undo a concurrent write at any consistency level.
//! 2. Unless it is forced, a retirement deletes a generation only after a complete count found no reference, while
//!    every member rejected new references.
//!
//! # Failures, and how they are handled
//! - *A gateway has not seen the rotation, or a write is in flight.* The count finds the row, or the fence rejects
//!   it and the client retries.
//! - *A row moves from a node that has not been counted to one that has.* The fence rejects it, so the sender keeps
//!   it and counts it.
//! - *A node restarts during the count and loses its fence.* The confirmation fails, and so does the retirement.
//! - *A tag change or a Paxos round writes a record again with the key that it read before the rewrap.* The next
//!   rewrap or count finds that record.
//! - *The coordinator crashes.* The generation stays, and the fences expire.

mod census;
mod handle;
mod references;
mod retire;
mod rewrap;
mod serve;

pub use census::KeyCensus;
pub use handle::KeyRotation;
pub use retire::{RetireError, WhenInUse};
pub use rewrap::Rewrapped;

pub(super) use references::check_key_fences;
