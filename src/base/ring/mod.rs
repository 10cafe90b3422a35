//! The hash ring, which maps keys to partitions and partitions to nodes (Dynamo §4.2, §4.3, §6.2).
//! This module is deterministic and performs no I/O.
//!
//! A routing key hashes to a [`Token`], and the token's top bits select a [`Partition`]. The
//! [`Layout`] holds one [`PreferenceList`] per partition, with the replicas first and the fallback
//! nodes after them. One node computes a layout and sends it to the others, which never recompute
//! it. [`Splits`] subdivide the initial partitions as the cluster and its buckets grow.
//!
//! # Invariants
//! 1. The nodes of a preference list are distinct and have nonzero capacity, so gateways store no
//!    partitions (tested in `ring::property_tests`). The only exception is a member that is out and
//!    has a reserved slot (see `reserved_slots`).
//! 2. Zone spread takes priority over capacity. The first `n` nodes of a list include at most `L`
//!    nodes of each zone, and at least `min(nodes of the zone, L - 1)`, where `L` is the smallest
//!    number with `sum over zones of min(nodes of the zone, L) >= n`. At replication factor 3, the
//!    replicas span three zones if the cluster has three, and both zones if it has two. Within
//!    that limit, a list is also spread over servers (see `Roster::server_limit`).
//! 3. A node's fair share of all replicas is proportional to its capacity, within the limits of
//!    invariants 1 and 2. At replication factor 3, no node holds more than `ceil(1.05 * fair)` or
//!    fewer than `floor(0.95 * fair)` partitions.
//! 4. The same members produce the same layout in any input order, and equal layouts have equal
//!    digests.
//! 5. Decoding rejects bytes that are not a valid layout, and never panics.

mod absences;
mod automatic_code;
mod domains;
mod encoding;
mod error;
mod fragments;
mod healing;
mod layout;
mod lookup;
mod member;
mod move_chains;
mod movement;
mod placement;
mod preference;
mod range_placement;
mod rebalance;
mod replica_placement;
mod report;
mod reserved_slots;
mod roster;
mod share;
mod shared;
mod splits;
mod tail;
mod token;
mod uniform;
mod vnodes;

#[cfg(test)]
mod property_tests;

pub use absences::Absences;
pub(crate) use domains::domains_survived;
pub use domains::{DomainLevel, FailureDomain, FailuresSurvived};
pub use error::LayoutError;
pub use fragments::FragmentPlacement;
pub use healing::{HealingState, OutMember};
pub use layout::{Layout, LayoutVersion, MEMBERS_MAX, METADATA_VOTERS_MAX};
pub use lookup::{BoundsChanges, Descent, PartitionBounds};
pub use member::{Capacity, Member};
pub use movement::Movement;
pub use preference::{LIST_LENGTH_MAX, PreferenceList};
pub use rebalance::{
    CommittedPlan, Epoch, LayoutAssignment, LayoutDraft, MemberChange, Reassignment, Rebalance,
    VoterSet,
};
pub use report::{DEFAULT_REPLICATION_FACTOR, LayoutReport, NodeReport, ReplicationFactorReport};
pub(crate) use shared::SharedInterval;
pub use shared::SharedPool;
pub use splits::{RANGES_MAX, ScanRange, ShardRange, SplitShard, Splits, is_valid_boundary};
pub use token::{Partition, PartitionCount, Token};

#[cfg(test)]
#[path = "../../../tests/fuzz/ring.rs"]
mod fuzz;
