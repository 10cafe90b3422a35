//! The part of a layout that records what the cluster still needs from members that were marked out.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::layout::Layout;
use super::token::Partition;
use crate::types::NodeId;

/// The state of absent members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absences {
    /// The *sole holders*: former replicas that were replaced while they were down, and that have
    /// the only copy of a partition's rows with replication factor 1.
    #[serde(rename = "s")]
    pub sole_holders: BTreeSet<(Partition, NodeId)>,
    /// The members that are *written off*. Purges no longer wait for them, so they must empty their
    /// disks before they become replicas again.
    #[serde(rename = "w")]
    pub written_off: BTreeSet<NodeId>,
}

impl Absences {
    /// Returns whether the state has its default value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.sole_holders.is_empty() && self.written_off.is_empty()
    }

    /// Iterates over the sole holders of a partition.
    pub fn sole_holders_of(&self, partition: Partition) -> impl Iterator<Item = NodeId> + '_ {
        let later = self.sole_holders.range((partition, NodeId::from_bytes([0; 16]))..);
        later.take_while(move |(held, _)| *held == partition).map(|(_, node)| *node)
    }

    /// Returns whether `node` is a sole holder of a partition.
    #[must_use]
    pub fn is_sole_holder(&self, partition: Partition, node: NodeId) -> bool {
        self.sole_holders.contains(&(partition, node))
    }

    /// Fits the state of `next` to its partitions and members. A new partition inherits the sole
    /// holders of its parent in `layout` if it can store rows with replication factor 1.
    pub(super) fn carried_over(layout: &Layout, next: &Layout) -> Self {
        let mut carried = next.absences().clone();
        for descent in next.bounds_changes_since(layout).created {
            let range = next.range(descent.partition);
            if descent.parent.is_range() || range.is_none_or(|range| range.replicas == 1) {
                let holders = layout.absences().sole_holders_of(descent.parent);
                carried.sole_holders.extend(holders.map(|node| (descent.partition, node)));
            }
        }
        let is_member = |node: &NodeId| next.member(*node).is_some();
        carried.sole_holders.retain(|(held, node)| next.has_partition(*held) && is_member(node));
        carried.written_off.retain(is_member);
        carried
    }
}
