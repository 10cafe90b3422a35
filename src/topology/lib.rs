//! Membership changes: staging and committing plans, and running the rebalance that carries them
//! out.
//!
//! A *plan* is a set of changes to the members. Committing a plan sets a target
//! [`Layout`](quorate_base::ring::Layout). One member at a time coordinates the rebalance. It collects
//! every member's progress and proposes the next layout to the metadata voters. That layout
//! reassigns some partitions, within the rules of [`reconfiguration`](quorate_base::reconfiguration).
//!
//! Each node copies the partitions that it will gain, catches up once it is assigned, and hands off
//! the partitions that it has lost. All durable state is in the layout and the replicas, so any
//! member can resume an interrupted rebalance.
//!
//! # Invariants
//! 1. A layout becomes active on any node only after a majority of the metadata voters has accepted
//!    it.
//! 2. A node reports its progress only for the layout version in the request.
//! 3. A former replica deletes a row only after all current replicas have the row and its bytes.
//!
//! # Failure handling
//! - *The coordinating member dies.* Another member takes over. The next Paxos round finds any
//!   layout that was decided but not distributed.
//! - *Two members coordinate at once.* One proposal is rejected, and its proposer adopts the other
//!   layout.
//! - *A node that gains partitions is down.* Its partitions wait while the others continue. The
//!   operator can cancel the plan or switch to another node.
//! - *A leaving node is down at commit time.* The plan abandons the node and does not wait for it.
//!   If that may lose acknowledged data, the plan lists the affected buckets and must be forced.
//! - *A member stays down.* The cluster marks it out with an automatic plan (see `healing`).
//! - *A member missed a layout.* It fetches the layout as soon as it learns of a later version.

mod cancel;
mod catch_up;
mod doubling;
mod driver;
mod handoff;
mod healing;
mod loss;
mod outlook;
mod plan;
mod precopy;
mod proposal;
mod range_planner;
mod range_size;
mod record;
mod reencoding;
mod report;
mod review;
mod server_changes;
mod service;
mod sources;
mod space;
mod splitter;
mod stall;
mod survival;
mod uncounted;
mod widening;

pub use doubling::DOUBLING_COMMAND;
pub use healing::{
    DEFAULT_REBUILD_AFTER, HealingMember, HealingReport, HealingSettings, MAINTENANCE_MAX,
    MemberSelector,
};
pub use outlook::{LayoutOutlook, PlanOutlook, PlanPreview, PlanTolerance};
pub use plan::{DangerPolicy, StageRequest, StagedChange};
pub use proposal::TopologyError;
pub use quorate_base::reconfiguration::Reencoder;
pub use range_planner::{RANGE_PLAN_DESCRIPTION, is_placement, is_range_plan};
pub use record::LayoutRow;
pub use report::{
    CommitInfo, LayoutInfo, MemberInfo, MemberPlan, NodeTransfer, PlanProgress, PlanReport,
    StagedInfo, TransferProgress, Transfers, is_removed,
};
pub use service::{TOPOLOGY_SERVICE, Topology};
pub use splitter::DEFAULT_SPLIT_SIZE;
pub use survival::{ClusterView, Margin, Margins, Part, VOTERS_PART, smaller};
pub use uncounted::UncountedReplicas;
pub use widening::{
    WIDENING_RANGES_MAX, metadata_replicas_in, metadata_replicas_wanted, own_shards, shared_pool,
    spare_ranges, unsplit_shards,
};
