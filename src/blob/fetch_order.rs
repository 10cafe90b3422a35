//! The order in which partitions are repaired: the least redundant partitions come first. This
//! module performs no I/O.

use std::collections::BTreeMap;

use quorate_base::ring::{Layout, Partition};
use quorate_base::types::{NodeId, SortedSet};
use quorate_cluster::tables::ReplicaSet;

/// The number of list positions that store object records and replicated data by default.
const REPLICA_POSITIONS: usize = 3;

/// How much redundancy a partition has lost to nodes that are down. A higher value is more urgent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Urgency {
    /// The number of nodes that are down among the first three. These nodes matter most, because
    /// they store object records, and because no data tolerates fewer failures than replicas do.
    replicas_down: usize,
    /// The number of nodes that are down among all that may store fragments or have yet to hand
    /// off data.
    holders_down: usize,
}

/// The urgency of every partition at one moment.
#[derive(Debug, Default)]
pub struct RepairOrder {
    /// The partitions whose urgency is above the default.
    degraded: BTreeMap<Partition, Urgency>,
}

impl RepairOrder {
    /// Ranks the partitions of `layout`. The ranking is trivial if all members are up.
    pub fn of(layout: &Layout, is_up: impl Fn(NodeId) -> bool) -> Self {
        let members = layout.members().iter().map(|member| member.node);
        let down: SortedSet<NodeId> = members.filter(|node| !is_up(*node)).collect();
        if down.is_empty() {
            return Self::default();
        }
        let rank = |partition| {
            let replica_set = ReplicaSet::of(layout, partition);
            let former = layout.reassignment(partition).into_iter().flat_map(|it| &it.leaving);
            let holders: SortedSet<NodeId> =
                replica_set.all().iter().chain(former).copied().collect();
            let replicas = replica_set.owners(REPLICA_POSITIONS).iter();
            let urgency = Urgency {
                replicas_down: replicas.filter(|node| down.contains(node)).count(),
                holders_down: holders.intersection(&down).count(),
            };
            (urgency != Urgency::default()).then_some((partition, urgency))
        };
        Self { degraded: layout.all_partitions().filter_map(rank).collect() }
    }

    /// Returns the rank of `partition` in the order of repairs.
    pub fn urgency(&self, partition: Partition) -> Urgency {
        self.degraded.get(&partition).copied().unwrap_or_default()
    }

    /// Returns every urgency that a partition can have, the highest first.
    pub(super) fn levels(&self) -> Vec<Urgency> {
        let levels = self.degraded.values().copied().chain([Urgency::default()]);
        levels.collect::<SortedSet<_>>().into_iter().rev().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{RepairOrder, Urgency};
    use quorate_base::ring::{Capacity, Layout, Member, PartitionCount};
    use quorate_base::types::{ClusterId, NodeId, Zone};

    fn layout() -> Layout {
        let member = |number| Member {
            node: NodeId::from_bytes([number; 16]),
            zone: Zone::new("a"),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let (partitions, members) = (PartitionCount::new(64).unwrap(), (1..=6).map(member));
        Layout::first(ClusterId::from_bytes([9; 16]), partitions, members.collect()).unwrap()
    }

    #[test]
    fn partitions_with_the_fewest_live_replicas_come_first() {
        let (layout, is_up) = (layout(), |node: NodeId| node.as_bytes()[0] > 2);
        let order = RepairOrder::of(&layout, is_up);

        let mut live_replicas = Vec::new();
        for level in order.levels() {
            for partition in layout.partitions().iter().filter(|it| order.urgency(*it) == level) {
                let list = layout.preference_list(partition);
                live_replicas.push(list.owners(3).iter().filter(|it| is_up(**it)).count());
            }
        }

        assert_eq!((live_replicas.len(), live_replicas[0], live_replicas[63]), (64, 1, 3));
        assert!(live_replicas.is_sorted());
    }

    #[test]
    fn healthy_cluster_needs_one_pass() {
        assert_eq!(RepairOrder::of(&layout(), |_| true).levels(), [Urgency::default()]);
    }
}
