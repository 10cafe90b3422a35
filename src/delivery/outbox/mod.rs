//! The dispatcher, which delivers the pending changes in the outboxes of rows to their
//! subscriptions. `docs/internals/replication.md` describes the design.
//!
//! The first live replica of a row delivers its changes. Each subscription of each bucket has a
//! *lane*, which is a task with its own backoff. A *census* periodically counts the pending changes,
//! enforces the backlog limits and finds overdue rows.
//!
//! # Invariants
//! 1. A change is delivered only after a strong read has returned it.
//! 2. A change is removed only after the target has acknowledged or permanently rejected it, or its
//!    subscription has been removed.
//! 3. The changes in one object record and its overflow rows are delivered in sequencer order.
//! 4. A lane's memory is bounded, whatever the size of its backlog.
//!
//! # Failure cases
//! - *The dispatcher crashes after a delivery, or two nodes disagree about which replicas are up.*
//!   The change is delivered twice, with the same sequencer.
//! - *The first replica missed a write.* The other replicas report their overdue rows to it.
//! - *A target is down.* Its lanes back off. Other lanes are not affected.
//! - *A target keeps rejecting one key.* The lane retries that key in each sweep of the index, and
//!   continues with the other keys.
//! - *This node does not know a new subscription yet.* The lane waits until it knows the bucket
//!   epoch that introduced the subscription.

mod acknowledgements;
mod census;
mod delivery;
mod drain;
mod lane;
mod messages;
mod metrics;
mod status;
mod version_drain;
mod worker;

pub use delivery::{BacklogLimit, Delivery, DeliveryError};
pub use status::{BacklogReport, PendingKey};
