//! Self-healing state stored in a layout: the members that are marked out, and the members that
//! are in maintenance.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::member::Capacity;
use super::rebalance::{Reassignment, Rebalance};
use crate::types::NodeId;

/// A member that is marked out. Its capacity in the target layout is zero, and no plan waits for
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutMember {
    /// The capacity that the member regains when it is taken back in.
    #[serde(rename = "c")]
    pub capacity: Capacity,
    /// The time at which the member was marked out, in milliseconds since the Unix epoch.
    #[serde(rename = "t")]
    pub since: u64,
}

/// The self-healing state of a layout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealingState {
    /// The members that are marked out.
    #[serde(rename = "o", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub out: BTreeMap<NodeId, OutMember>,
    /// The members that were out before the current plan. Cancelling the plan restores this set.
    #[serde(rename = "b", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub origin_out: BTreeMap<NodeId, OutMember>,
    /// The end of each member's maintenance period, in milliseconds since the Unix epoch. Until
    /// then, the member is neither marked out nor taken back in.
    #[serde(rename = "m", default, skip_serializing_if = "BTreeMap::is_empty")]
    pub maintenance: BTreeMap<NodeId, u64>,
}

impl HealingState {
    /// Returns whether the state has its default value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.out.is_empty() && self.origin_out.is_empty() && self.maintenance.is_empty()
    }
}

impl Rebalance {
    /// Returns whether `node` is marked out.
    #[must_use]
    pub fn is_out(&self, node: NodeId) -> bool {
        self.healing.out.contains_key(&node)
    }

    /// Returns whether a plan must still wait for `reassignment`.
    ///
    /// A member that is out stays a former replica until it returns or is removed, but no plan
    /// waits for its handoff. Rules that depend on what former replicas hold, such as the rule for
    /// purging tombstones, must use [`Reassignment::is_over`] instead.
    #[must_use]
    pub fn waits_for(&self, reassignment: &Reassignment) -> bool {
        !reassignment.before.is_empty()
            || reassignment.leaving.iter().any(|node| !self.is_out(*node))
    }
}
