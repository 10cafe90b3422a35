//! Leaderless CASPaxos, which provides one linearizable register per key on the replicas of a
//! partition (Rystsov, "CASPaxos: Replicated State Machines without logs", 2018). This module
//! performs no I/O.
//!
//! A [`Proposer`] runs one operation on its coordinator, and an [`Acceptor`] holds one replica's
//! state for one key. Any node can coordinate. There are no leases, so safety does not depend on
//! clocks. Each safety decision is a separate function in [`rules`].
//!
//! # Invariants
//! The model in `tests/consensus_model/` searches for violations of these invariants, and must
//! detect the faults that are planted in it. `docs/internals/testing.md` describes the model's
//! coverage.
//! 1. An acceptor's promised and accepted ballots never decrease, even across restarts (P1).
//! 2. Each ballot has at most one value (P2). Chosen values form a chain: each one equals its
//!    predecessor, is derived from it, or is a blind write (P3).
//! 3. A response reflects only durable state (P5).
//! 4. An acknowledged write is never lost, a write reported as not applied never takes effect (P8),
//!    and no write takes effect twice (P9). Every history of a key is linearizable.
//! 5. State is erased only below a fence that all replicas have raised (P10).

mod acceptor;
mod backoff;
mod ballot;
mod cell;
mod history;
mod label;
mod message;
mod offer;
mod operation;
mod phase;
mod promises;
mod proposer;
pub mod rules;
mod voter_config;

pub use acceptor::{Accepted, Acceptor, Effect, PartitionVoteState, VoteMemory};
pub use backoff::Backoff;
pub use ballot::{Ballot, BallotGenerator};
pub use cell::{Content, Lineage, RegisterValue};
pub use history::{AcceptHistory, AttemptQuery, AttemptReport, BallotLookup, HistoryCoverage};
pub use label::labelled;
pub use message::{
    AcceptorRejection, AcceptorRequest, AcceptorResponse, PriorAcceptance, RejectedRequest,
    RejectionReason, Request,
};
pub use offer::Offer;
pub use operation::{Change, Decision, Intent, ObservedValue, Outcome};
pub use proposer::{Proposer, RetryMode, Step};
pub use voter_config::{VoterConfig, VoterConfigNumber, majority, tolerated_failures};
