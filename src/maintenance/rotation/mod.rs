//! Key rotation. This module counts the records that depend on one generation of a master key,
//! rewraps those records, and retires the generation. During a retirement, a *fence* on each node
//! rejects new references to the generation.
//!
//! Each node processes its local rows instead of using quorum listings. Stale replicas, hinted
//! rows, and values that only a minority has accepted can all become current later, so they are
//! also counted and rewrapped.
//!
//! # Invariants
//! 1. A rewrap is a revision of a write, not a new write. It preserves the version, the causal
//!    context and the modification time, and it cannot undo a concurrent write at any consistency
//!    level.
//! 2. Unless it is forced, a retirement deletes a generation only after a complete count has found
//!    no reference. Every member must reject new references throughout that count.
//!
//! # Failure cases
//! - *A gateway has not seen the rotation, or a write is in flight.* Either the count finds the
//!   row, or the fence rejects the row and the client retries.
//! - *A row moves from an uncounted node to a counted node.* The fence rejects the row, so the
//!   sender retains and counts it.
//! - *A node restarts during the count and loses its fence.* The fence confirmation fails, which
//!   fails the retirement.
//! - *A tag change or a Paxos round rewrites a record with the wrapped key that it read before the
//!   rewrap.* The next rewrap or count finds that record.
//! - *The coordinator crashes.* The generation is retained, and the fences expire.

mod census;
mod retire;
mod rewrap;
mod serve;

pub use census::KeyCensus;
pub use retire::{RetireError, WhenInUse};
pub use rewrap::RewrapResult;
