//! The Paxos path, which makes consistency level `strong` linearizable. This module runs CASPaxos
//! rounds across the replicas of a row. The protocol itself is in [`consensus`](quorate_base::consensus),
//! and the acceptor state is in `replica/votes/`. The [`Coordinator`] is the entry point for client
//! requests at every consistency level.
//!
//! # Invariants
//! 1. Only the replicas of a row vote. There are no fallback nodes and no hints.
//! 2. Each request is sent to each replica once (R1), and a response counts only for the request
//!    that it belongs to.
//!
//! # Failure handling
//! - *A gateway crashes between the prepare and accept phases.* The promises block nothing, because
//!   the next round uses a higher ballot.
//! - *A gateway crashes after some replicas have accepted.* The next round may or may not adopt the
//!   value, and the client has received no response. A read resolves the row before it returns the
//!   value.
//! - *Many clients write the same key.* Operations on one gateway are serialized, and those on a
//!   register share rounds. Competing gateways take turns.
//!   An operation that is not decided in time has an unknown
//!   outcome, unless all replicas confirm that it never took effect.
//! - *The disk is full, or the bucket was changed.* The replica rejects the request. If all
//!   replicas reject it, nothing was changed.
//! - *A gateway has missed a bucket change.* Replicas that know of the change reject its rounds,
//!   and the gateway sends no value until it has completed a prepare phase (see [`registry_sync`]).

mod batch;
mod bucket_change;
mod change;
mod coordinator;
mod driver;
mod offers;
mod operation;
mod outcome;
mod registry_sync;
mod resolve;
mod response;
mod silent_replicas;
mod state;
mod turns;
mod voter_recovery;

pub use change::{ChangeOutcome, NewRow, RowToChange};
pub(super) use coordinator::CONFLICTS_RESOLVED;
pub use coordinator::Coordinator;
pub use operation::{
    OperationKind, PaxosOperation, PaxosReceipt, Resolution, RowChange, RowDecision,
};
pub use registry_sync::VOTER_SYNC_AGE_MAX;
pub use registry_sync::max_registry_staleness;
pub(in crate::tables) use resolve::Voters;
pub use turns::TURN_SERVICE;
