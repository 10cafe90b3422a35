//! The owners of a partition, and how they change while clients read and write. Pure.
//!
//! Each partition has a record of its own, [`Seats`], which rounds decide. A change gives seats to
//! others and begins an [`Epoch`](crate::ring::Epoch). No quorum is ever of two groups: a newcomer takes what it is
//! sent and counts for nothing until it holds all that the owners before it decided. What a node
//! knows of its own copy is its [`Holding`].
//!
//! One record is for rows of one number of copies: who is new depends on how many owners a row
//! has, so rows with another number have another record.
//!
//! # Invariants
//! `tests/consensus_model/` drives this very code through changes in a row, and plants a fault for
//! each of these.
//! 1. A node serves one epoch. It stores a later one, once that is *decided*, before it answers.
//! 2. A copy counts only in the tenure that it was made whole for: who comes back begins anew.
//! 3. A newcomer counts after it merged what so many owners of the epoch before hold that no
//!    majority of them can do without; each of them told it after it had followed the new epoch,
//!    and had counted in the one before. Promises are merged like values, and a value that somebody
//!    promised to overtake gains no vote by it ([`Vote::agrees`]). Until it counts, it keeps what it
//!    is sent unless that breaks a promise.
//! 4. One owner leaves at a time.
//! 5. The next change waits until the newcomers count, and until what was decided before lies on a
//!    majority again. Only a newcomer that does not count yet may be replaced at any time.
//! 6. An emptied disk holds no seat: its node gets one in an epoch that is decided for it.
//! 7. A copy without a seat goes when all owners count and a majority of them has merged it.
//! 8. Nothing is purged by owners that were not all proven to agree in one epoch, nor while
//!    somebody who left may still hold a copy.

mod holding;
mod record;
mod steps;
mod vote;

pub use holding::{Agreement, Holding, Worth};
pub use record::{ChangeRefused, Place, Progress, Seat, Seats};
pub use steps::{Around, Told, advance, advance_keeping};
pub use vote::Vote;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod travel;
