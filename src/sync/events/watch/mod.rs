//! The watch hub, a cluster-wide, best-effort feed of the operations that gateways complete. It
//! serves ListenBucketNotification and the waiting reads of the key-value API. It stores nothing,
//! so it works at every consistency level.
//!
//! A node with subscribers leases each [`Topic`] from all members, and renews the leases while the
//! subscribers remain. A gateway forwards a change to the nodes that hold a lease on its topic.
//!
//! To wait for a value without a race, subscribe before reading:
//!
//! 1. Call [`WatchHub::watch_values`].
//! 2. Read the value, and return it if it differs from the client's.
//! 3. Wait for [`Watch::next`]. Stop on [`Notice::Closed`], and otherwise repeat step 2.
//!
//! A writer calls [`WatchHub::publish_value`] after each write, including a write with an unknown
//! outcome.
//!
//! Invariants:
//! - If a change is published after a subscription call has returned, the subscriber receives the
//!   change, or later receives [`Notice::Missed`] or [`Notice::Overflowed`].
//! - Publishing never waits. It costs one atomic load while no node has subscribers.
//! - The changes from one gateway arrive in order. Different gateways are not ordered.
//! - Every queue is bounded, and a change visits only the subscribers that select its key.
//!
//! Failure cases:
//! - A member restarts, loses a lease or drops a batch. The next renewal reports this.
//! - A member is unreachable, or runs a release without this service. Subscribers receive
//!   [`Notice::Missed`] at once and then periodically, which degrades waiting to polling.

mod change;
mod forwarding;
mod hub;
mod leases;
mod metrics;
mod subscribers;

pub use change::{Change, EventDetail, Feed, KeySelector, Topic};
pub use hub::{WATCH_SERVICE, Watch, WatchError, WatchHub};
pub use subscribers::Notice;
