//! Hinted handoff, which stores writes for unreachable replicas and delivers them later (Dynamo
//! §4.6).
//!
//! # Invariants
//! 1. A hint becomes durable in the same batch as its write.
//! 2. An intact hint is deleted only after its target has acknowledged the row or holds a newer
//!    one, or after all other replicas of the row have acknowledged it. A replica that is being
//!    rebuilt does not count. Hints are never deleted because of their age or number.
//! 3. A node that has reached its hint limits stores no *new* hints.
//!
//! # Failure handling
//! - *The node that stores a hint crashes and restarts.* Hints are durable rows, so the next scan
//!   finds them.
//! - *The target crashes during delivery.* No hint is deleted without an acknowledgement, and
//!   merges are idempotent.
//! - *The row is written again during delivery.* The hint is deleted only if the row still holds
//!   the delivered record. Otherwise the row is delivered again.
//! - *The partition is reassigned during delivery.* The rows carry the epoch in which their receiver
//!   was chosen, so a former replica rejects them. The next pass sends them to the current replicas.
//! - *Two replicas of a row are down.* Each has its own hint, and the row is removed with the last
//!   hint.
//! - *A target that serves clients has a backlog of several days.* Batches are sent one at a time,
//!   and the target specifies the pause between them.
//! - *The target never returns.* Hints that exceed the age limit are delivered to the other
//!   replicas, and are deleted once all of those replicas have acknowledged the rows.
//! - *A hinted row is corrupt.* The row is not delivered. It counted toward the write quorum W, so
//!   its hint remains until the target has every write in the row, or until a possible loss has been
//!   recorded. It does not delay other hints.
//! - *The target is up but rejects its rows*, because it is being rebuilt or its disk is full.
//!   Delivery is retried with exponential backoff.
//! - *A bucket is deleted while it has hinted writes.* The hint statistics never report zero while
//!   a hint exists, even during a delivery or a count.

mod backoff;
mod corrupt;
mod count;
mod delivery;
mod oldest;
mod pusher;

pub use delivery::Hints;
pub use pusher::ExtentPusher;
