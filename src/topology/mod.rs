//! Members that come and go: plans that operators commit, and the way of every partition to what is planned.
//!
//! A plan is a [`Layout`](crate::ring::Layout) that is the goal of the one in force. One member after the other steps
//! towards it: it asks all of them how far they are, and lets those who decide agree on the next layout, in which some
//! partitions have another owner ([`seats`](crate::seats) says which may). Each node does its own part: it copies what
//! it is to own, makes its copy whole once it has the seat, and hands on what it owns no more. Whatever stops in the
//! middle is taken up again, by anybody: all that there is to know is in the layout and in the copies.
//!
//! # Invariants
//! 1. A layout is in force anywhere only after a majority of those who decide has agreed on it.
//! 2. A node tells nobody how far it is but as of the layout that it is asked about.
//! 3. Nothing is let go before all owners have it, bytes included.
//!
//! # What can go wrong, and what answers it
//! - *The member that steps dies.* Another one goes on; what it decided and told nobody is found by the next round.
//! - *Two step at once.* One of them is refused, and follows the other.
//! - *A node that is to get seats is away.* Its partitions wait, and the others go on; the plan can be cancelled, or
//!   changed to another node.
//! - *A node that is to leave is down when that is committed.* The plan gives it up and does not wait for it. If
//!   that may lose acknowledged data, the plan names the buckets and must be forced.
//! - *A member missed a layout.* It fetches it as soon as anybody tells it of a later one.

mod cancel;
mod decide;
mod learning;
mod leaving;
mod loss;
mod moving;
mod plan;
mod record;
mod reencoding;
mod report;
mod review;
mod seating;
mod service;
mod stall;
mod uncounted;

pub use decide::TopologyError;
pub use plan::{Dangers, StageRequest, Wish};
pub use record::LayoutRow;
pub use reencoding::Reencoder;
pub use report::{
    CommitInfo, LayoutInfo, MemberInfo, MemberPlan, NodeTransfer, OwnTransfer, PlanProgress,
    PlanReport, StagedInfo, Transfers, is_removed,
};
pub use service::{TOPOLOGY_SERVICE, Topology};
pub use uncounted::Uncounted;
