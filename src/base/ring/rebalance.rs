//! Rebalance state stored in a layout: past reassignments, the target layout and staged changes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::absences::Absences;
use super::healing::HealingState;
use super::layout::{Layout, LayoutVersion};
use super::member::Member;
use super::splits::Splits;
use super::token::Partition;
use crate::types::NodeId;

/// Identifier of a partition's replica set between two reassignments. Requests carry the epoch, and
/// a node serves only one epoch of a partition at a time.
///
/// An epoch combines the layout version that started it with that version's random nonce. The nonce
/// is needed because the metadata voters could issue the same version number twice if their data
/// was rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(pub u64);

impl Epoch {
    /// The epoch of the replicas in the first layout.
    pub const FIRST: Self = Self(1);

    /// Returns the epoch that starts at layout `version`, given that layout's nonce.
    #[must_use]
    pub const fn of(version: LayoutVersion, nonce: u32) -> Self {
        Self(((nonce as u64) << 32) | (version.0 & 0xffff_ffff))
    }

    /// Returns the layout version that started this epoch.
    #[must_use]
    pub const fn version(self) -> LayoutVersion {
        LayoutVersion(self.0 & 0xffff_ffff)
    }
}

impl Ord for Epoch {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.version(), self.0).cmp(&(other.version(), other.0))
    }
}

impl PartialOrd for Epoch {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// A replica assignment as stored in a layout: the node and the epoch in which the assignment
/// began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutAssignment {
    /// The assigned node.
    #[serde(rename = "n")]
    pub node: NodeId,
    /// The epoch in which the node became a replica. It is updated when the node moves up in the
    /// preference list and thus becomes a replica for a lower replication factor.
    #[serde(rename = "s")]
    pub since: Epoch,
}

/// The reassignment state of a partition whose replicas have changed since the first layout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    /// The partition's current epoch.
    #[serde(rename = "e")]
    pub epoch: Epoch,
    /// The current assignments that began after the first layout.
    #[serde(rename = "t")]
    pub assignments: Vec<LayoutAssignment>,
    /// The replicas of the previous epoch, in preference order. The list is cleared once the
    /// current replicas hold all values decided in that epoch.
    #[serde(rename = "b", default, skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<LayoutAssignment>,
    /// Former replicas that may still hold rows of the partition.
    #[serde(rename = "l", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub leaving: BTreeSet<NodeId>,
}

impl Default for Reassignment {
    fn default() -> Self {
        Self {
            epoch: Epoch::FIRST,
            assignments: Vec::new(),
            before: Vec::new(),
            leaving: BTreeSet::new(),
        }
    }
}

impl Reassignment {
    /// Returns the epoch in which the assignment of `node` began, or [`Epoch::FIRST`] if none is
    /// recorded.
    #[must_use]
    pub fn since(&self, node: NodeId) -> Epoch {
        let assignment = self.assignments.iter().find(|assignment| assignment.node == node);
        assignment.map_or(Epoch::FIRST, |assignment| assignment.since)
    }

    /// Returns whether the last reassignment has finished, including the handoff by former
    /// replicas.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.before.is_empty() && self.leaving.is_empty()
    }
}

/// The metadata voters: the members that vote on the tables that every member stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterSet {
    /// The voters, in order.
    #[serde(rename = "n")]
    pub nodes: Vec<NodeId>,
    /// The reassignment state of the voter set.
    #[serde(rename = "s")]
    pub shift: Reassignment,
}

/// A membership change requested by an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Adds the node, or updates its zone and capacity if it is already a member.
    Put(Member),
    /// Removes the node.
    Remove(NodeId),
}

impl MemberChange {
    /// Returns the node that the change affects.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        match self {
            Self::Put(member) => member.node,
            Self::Remove(node) => *node,
        }
    }
}

/// A history entry for a committed plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedPlan {
    /// The layout version that started the plan.
    #[serde(rename = "v")]
    pub version: LayoutVersion,
    /// The commit time, in milliseconds since the Unix epoch.
    #[serde(rename = "t")]
    pub at: u64,
    /// Human-readable descriptions of the changes.
    #[serde(rename = "w")]
    pub what: Vec<String>,
}

/// The rebalance state of a layout. It has the default value in a cluster's first layout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebalance {
    /// A random nonce that distinguishes this layout from any other with the same version number.
    #[serde(rename = "w")]
    pub nonce: u32,
    /// The state of every partition that has been reassigned since the first layout.
    #[serde(rename = "s", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reassignments: BTreeMap<Partition, Reassignment>,
    /// The metadata voters. `None` means the first members of the first layout.
    #[serde(rename = "d", default, skip_serializing_if = "Option::is_none")]
    pub voters: Option<VoterSet>,
    /// The target layout of the rebalance in progress.
    #[serde(rename = "g", default, skip_serializing_if = "Option::is_none")]
    pub goal: Option<Box<Layout>>,
    /// The members before the current plan was committed. Cancelling the plan restores them.
    #[serde(rename = "o", default, skip_serializing_if = "Vec::is_empty")]
    pub origin: Vec<Member>,
    /// Abandoned members. They were down, so the plan removes them without waiting for them.
    #[serde(rename = "x", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<NodeId>,
    /// Changes that are staged but not yet committed.
    #[serde(rename = "p", default, skip_serializing_if = "Vec::is_empty")]
    pub staged: Vec<MemberChange>,
    /// Whether a doubling of the ring is staged but not yet committed.
    #[serde(rename = "u", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_doubling_staged: bool,
    /// The most recently committed plans, oldest first.
    #[serde(rename = "h", default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<CommittedPlan>,
    /// The ring doublings and shard ranges.
    #[serde(rename = "r", default, skip_serializing_if = "Splits::is_default")]
    pub splits: Splits,
    /// Whether the cluster started the current plan by itself. Self-healing may replace such a
    /// plan, but never an operator's plan.
    #[serde(rename = "a", default, skip_serializing_if = "std::ops::Not::not")]
    pub automatic: bool,
    /// The members that are marked out or in maintenance.
    #[serde(rename = "m", default, skip_serializing_if = "HealingState::is_empty")]
    pub healing: HealingState,
    /// The sole holders and the members that are written off, which a layout encodes separately.
    #[serde(skip)]
    pub absences: Absences,
}

impl Rebalance {
    /// Returns whether every serialized field has its default value.
    pub(super) fn is_blank(&self) -> bool {
        *self == Self { absences: self.absences.clone(), ..Self::default() }
    }
}

/// The contents of the next layout version, before validation.
#[derive(Clone, Debug)]
pub struct LayoutDraft {
    /// All members, including gateways.
    pub members: Vec<Member>,
    /// The preference list of each ring partition, in the order of [`Layout::ring_partitions`].
    pub lists: Vec<Vec<NodeId>>,
    /// The rebalance state.
    pub rebalance: Rebalance,
}
