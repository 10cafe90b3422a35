//! This node's Paxos acceptor state for the rows that Paxos decides.
//!
//! # Invariants
//! 1. Every response reflects state that is on stable storage and was written in one batch (rule
//!    4).
//! 2. Every write to such a row is handled as a Paxos accept and respects promises. This includes
//!    writes from anti-entropy and read repair (rule 10).
//!
//! # Failure handling
//! - *This node missed a write, and anti-entropy finds the difference.* The node handles the newer
//!   value as an accept. It rejects the value if it has promised a higher ballot or the ballot is
//!   below its fence. The row is then queued as contested, and a new round rewrites the value with
//!   a ballot above both the promise and the fence (`repair/contested.rs`).
//! - *This node lost its data directory.* It stores the values that it receives, but it cannot vote
//!   until it joins a later voter configuration (see [`voter_state`]).
//! - *This node accepted a bucket change that is later overruled.* The node acts only on values
//!   that it knows to be decided, never on its own vote (see [`learner`]).

pub(in crate::tables) mod acceptor;
mod idle_promises;
pub(in crate::tables) mod learner;
pub(in crate::tables) mod maintenance;
pub(in crate::tables) mod message;
pub(in crate::tables) mod observers;
pub(in crate::tables) mod promise_transfer;
pub(in crate::tables) mod value;
pub(in crate::tables) mod voter_state;
