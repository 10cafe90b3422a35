//! Self-healing: restoring redundancy without an operator when a member stays down.
//!
//! A member that is down for `repair.out_after` is *marked out*. An automatic plan sets its
//! capacity to zero, so the other members re-replicate its partitions. The node stays a member. If
//! it returns, it hands off its data, and after `repair.in_after` a second plan *takes it back in*.
//!
//! Every node evaluates the rules in `decision`, so that every node can explain why a member is not
//! marked out. Only the member that drives rebalances acts on the result.
//!
//! # Invariants
//! 1. A member is marked out only if a majority of the metadata voters has found it down for
//!    `repair.out_after`, each by its own monotonic clock, and no responding voter can reach it.
//! 2. No member is marked out during a zone outage or a network partition, and the duration of such
//!    an outage does not count toward `repair.out_after`. Only whole servers indicate an outage.
//! 3. A member that is out is never abandoned. A joining replica must merge enough previous
//!    replicas without it, so a member is marked out only if its partitions have these replicas.
//!    Rows with replication factor 1 wait for the member instead (see `sole_holders`).
//! 4. A member that is out stays a former replica of its partitions until it has handed them off,
//!    is removed or is written off (see `write_off`). Until then, they purge no tombstones.
//! 5. An automatic plan never replaces an operator's plan or discards staged changes.
//! 6. An automatic plan keeps three replicas and every erasure code in use, keeps their spread over
//!    zones, and fills no disk beyond 85 %. No bucket's replication factor prevents such a plan.
//!    If a code needs the member, the member keeps a reserved slot, and is not written off.
//!
//! # Failure handling
//! - *A voter restarts.* Its timers restart from zero. The other voters may still form a majority.
//! - *The member returns while the plan runs.* It serves the partitions that it still has, and
//!   hands off the others.
//! - *Another member fails while an automatic plan runs.* If the plan involves that member, a new
//!   plan replaces it once that member may be marked out too.
//! - *An operator cancels an automatic plan.* The affected members are put into maintenance, so
//!   that the plan does not start again at once.

mod decision;
mod guards;
mod hold;
mod maintenance;
mod report;
mod sole_holders;
mod timers;
mod worker;
mod write_off;

#[cfg(test)]
mod tests;

pub use maintenance::{MAINTENANCE_MAX, MemberSelector};
pub use report::{HealingMember, HealingReport};
pub use timers::HealingSettings;
pub(super) use timers::VoterView;
pub(super) use worker::Healer;
pub use write_off::DEFAULT_REBUILD_AFTER;
