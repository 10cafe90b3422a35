//! Reconfiguration: the rules for changing the replicas of a partition while clients read and
//! write. This module performs no I/O.
//!
//! Each partition has a record of its replica assignments, [`ReplicaAssignments`], which is decided
//! by Paxos. A change reassigns replicas and starts a new [`Epoch`](crate::ring::Epoch). There are
//! no joint quorums. Instead, a joining replica accepts writes but does not count toward quorums
//! until it holds every value that the previous replicas decided.
//!
//! A record applies to one replication factor, because the same node can be an existing replica for
//! one replication factor and a joining replica for another.
//!
//! # Invariants
//! 1. A node serves one epoch at a time. It adopts a later epoch only after that epoch is
//!    *decided*, and stores it before it responds.
//! 2. A replica counts toward quorums only under the assignment for which it caught up. A node that
//!    is assigned the same partition again must catch up again.
//! 3. A joining replica counts after it has merged the data of enough previous replicas to
//!    intersect every majority of the previous epoch. Each source must have counted in the previous
//!    epoch, and must adopt the new epoch before it sends its data. Promises are merged like
//!    values. If a promised round may supersede a value, the merge must not give that value an
//!    additional vote ([`Vote::agrees`]). A round then rewrites the value first
//!    ([`ReplicaAssignments::previous_voters`], [`ReplicaAssignments::spare_voter`]). Until the
//!    replica counts, it stores every write that does not break a promise.
//! 4. At most one replica leaves in each change.
//! 5. The next change waits until the joining replicas count and all earlier decisions are stored
//!    on a majority again. Only a joining replica that does not count yet may be replaced at any
//!    time.
//! 6. A wiped disk has no assignment. Its node gets a new assignment only in an epoch whose record
//!    names that disk.
//! 7. A former replica is dropped only after all current replicas count and a majority of them has
//!    merged the former replica's data.
//! 8. Tombstones are purged only after all replicas were verified in sync within one epoch, and
//!    never while a former replica may still hold data.
//!
//! # Model coverage
//! The model in `tests/consensus_model/reconfiguration/` explores consecutive changes on one key
//! with one replication factor, and plants a fault for each invariant. The changes include widening
//! from three replicas to five and narrowing back. The model and the nodes both run
//! [`ReplicaAssignments`], [`Vote`], the Paxos acceptor and proposer, and the functions in
//! `rules.rs`.
//!
//! A second model in its `splits/` directory divides a partition between two keys, with one move
//! before or after the split. It runs [`SplitBuilder`], the lookups of
//! [`Layout`](crate::ring::Layout) and the functions in `rules.rs`, but has no ballots. It plants
//! faults for invariants 1 to 3 of `splits.rs`, and for the rules that a node follows when it
//! activates a split. It does not cover the removal of a deleted shard's ranges.
//!
//! The models do not cover how a node obtains the inputs of these rules. The first model keeps a
//! replica's state in a [`ReplicaState`], whereas a node uses its layout and its stored state. Both
//! models have their own simplified anti-entropy, and the split model has its own version of the
//! state that a new partition inherits. Neither runs the rebalance planner, [`advance`], which is
//! covered by property tests. Only the simulation and the end-to-end tests exercise the complete
//! node.
//!
//! # Differences between a node and the model
//! A node is stricter in two cases. It drops a row only after *all* replicas have the row and its
//! bytes, and it starts a purge only after the last reassignment has finished.
//!
//! A node is less strict in the following cases, which the model does not check:
//! - *Wiped disks.* A node keeps its assignments and rebuilds their replicas, instead of waiting
//!   for a new epoch (invariant 6). During the rebuild it is excluded from quorums and is not a
//!   merge source. A rebuilt replica counts once it has merged all other replicas, even if too few
//!   of them count, unless a previous replica is marked out and may still return.
//! - *Abandoned nodes.* If a plan removes nodes that are down, a joining replica counts after it
//!   has merged all other previous replicas, even if invariant 3 requires more. Such a plan also
//!   does not wait for rebuilding replicas, or for the join of an abandoned replica that has no
//!   replacement (invariant 5). Members that are marked out are never abandoned.
//! - *Extents on servers.* While members are down, a [`SourceRule`] replaces invariant 3 for them.
//! - *Sole holders.* If the only previous replica is marked out, the joining replica counts without
//!   it. No request with replication factor 1 is served until invariant 3 is met after all.
//! - *Members that are written off.* Such a member is no longer recorded as a former replica
//!   (invariant 8). It hands off only rows above the purge watermarks, and it gets no assignment
//!   until it holds no row.

mod assignments;
mod protection;
mod range_steps;
mod reencoder;
mod replica_state;
mod rules;
mod splits;
mod steps;
mod vote;
mod voters;

pub use assignments::{
    ProposedReplica, ReassignmentError, ReplicaAssignment, ReplicaAssignments, ReplicaProgress,
};
pub use protection::Protection;
pub use reencoder::{Reencoder, StoredBodies};
pub use replica_state::{ReplicaState, ReplicaStatus};
pub use rules::{
    PurgeAgreement, SourceRule, has_merged_enough, may_drop_replica, may_purge_tombstones,
    replica_counts,
};
pub use splits::{SplitBuilder, SplitError};
pub use steps::{
    MoveProgress, StepInput, StepLimits, advance, advance_with_min_length, advance_within,
};
pub use vote::Vote;
pub use voters::VoterCandidates;

#[cfg(test)]
mod protection_tests;
#[cfg(test)]
mod rebalance_tests;
#[cfg(test)]
mod tests;
