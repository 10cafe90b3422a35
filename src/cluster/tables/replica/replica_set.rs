//! The replica set of a partition. This is the single source of replica placement for all callers.
//! A request plan pins one replica set, and each request carries its epoch. A node with a different
//! replica set rejects the request.
//!
//! The replicas of a partition change one at a time, following the rules of
//! [`ReplicaAssignments`](quorate_base::reconfiguration::ReplicaAssignments).

use quorate_base::ring::{Epoch, Layout, Partition, PreferenceList};
use quorate_base::types::NodeId;

use super::table::TableId;

/// A snapshot of the nodes that store the rows of a partition.
#[derive(Clone, Debug)]
pub struct ReplicaSet {
    epoch: Epoch,
    nodes: PreferenceList,
    placement: Placement,
    /// Incoming and outgoing replicas, each with its future or former position in the preference
    /// list. They exchange data with the current replicas, although they now replicate fewer rows
    /// than in that position, or no rows. Outgoing replicas are those from before the last
    /// reassignment.
    transitional: Vec<(NodeId, usize)>,
}

/// The rule that selects the nodes that store a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Placement {
    /// The first n nodes of the preference list store the row, where n is its replication factor.
    FirstN,
    /// Every member stores the row, and the listed nodes vote on its value.
    AllMembers,
}

impl ReplicaSet {
    /// Returns the replica set of `partition`.
    #[must_use]
    pub fn of(layout: &Layout, partition: Partition) -> Self {
        let nodes = layout.preference_list(partition);
        let epoch = layout.epoch(partition);
        Self { epoch, nodes, placement: Placement::FirstN, transitional: Vec::new() }
    }

    /// Returns the replica set like [`ReplicaSet::of`], but includes incoming and outgoing
    /// replicas.
    #[must_use]
    pub fn with_moving_replicas(layout: &Layout, partition: Partition) -> Self {
        let before = layout
            .reassignment(partition)
            .map(|reassignment| &reassignment.before[..])
            .unwrap_or_default();
        let target =
            layout.rebalance().goal.as_ref().map(|target| target.preference_list(partition));
        // For a ring partition, every listed node is a replica at some replication factor.
        let incoming = target.iter().flat_map(|list| list.owners(usize::MAX)).copied().enumerate();
        let outgoing = before.iter().map(|assignment| assignment.node).enumerate();
        let transitional =
            incoming.chain(outgoing).map(|(position, node)| (node, position)).collect();
        Self { transitional, ..Self::of(layout, partition) }
    }

    /// Returns the metadata voters, which decide the rows of fully replicated tables.
    #[must_use]
    pub fn of_metadata_voters(layout: &Layout) -> Self {
        let voters = layout.voters();
        let (epoch, nodes) = (voters.shift.epoch, PreferenceList::new(voters.nodes.into_iter()));
        Self { epoch, nodes, placement: Placement::AllMembers, transitional: Vec::new() }
    }

    /// Returns the replica set for the rows of `table` in `partition`.
    #[must_use]
    pub fn of_rows(layout: &Layout, table: TableId, partition: Partition) -> Self {
        match table.is_full_copy() {
            true => Self::of_metadata_voters(layout),
            false => Self::of(layout, partition),
        }
    }

    /// Returns the partitions for which `node` is a replica at replication factor `n`.
    pub fn partitions_of(
        layout: &Layout,
        node: NodeId,
        n: usize,
    ) -> impl Iterator<Item = Partition> + '_ {
        layout.owned_by(node, n)
    }

    /// Returns the partition epoch of this replica set.
    #[must_use]
    pub const fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the replicas for replication factor `n`, in preference order.
    #[must_use]
    pub fn owners(&self, n: usize) -> &[NodeId] {
        match self.placement {
            Placement::FirstN => self.nodes.owners(n),
            Placement::AllMembers => self.nodes.all(),
        }
    }

    /// Returns the fallback nodes for replication factor `n`, in preference order.
    #[must_use]
    pub fn fallbacks(&self, n: usize) -> &[NodeId] {
        match self.placement {
            Placement::FirstN => self.nodes.fallbacks(n),
            Placement::AllMembers => &[],
        }
    }

    /// Returns the replicas followed by the fallback nodes.
    #[must_use]
    pub fn all(&self) -> &[NodeId] {
        self.nodes.all()
    }

    /// Returns whether `node` is a replica at replication factor `n`.
    #[must_use]
    pub fn is_owner(&self, node: NodeId, n: usize) -> bool {
        self.owners(n).contains(&node)
    }

    /// Returns whether `node` may store any row of the partition, as a replica or as a fallback
    /// node.
    #[must_use]
    pub fn may_hold(&self, node: NodeId) -> bool {
        self.placement == Placement::AllMembers || self.all().contains(&node)
    }

    /// Returns the lowest replication factor at which both nodes are replicas, or `None` if either
    /// node is never a replica.
    #[must_use]
    pub fn shared_from(&self, one: NodeId, other: NodeId) -> Option<usize> {
        Some(self.position(one)?.max(self.position(other)?) + 1)
    }

    /// Returns whether `other` replicates every row that `node` replicates, given that no row has a
    /// replication factor below `least`. Rows with a low replication factor are stored only on the
    /// first nodes of the list.
    #[must_use]
    pub fn owns_all_of(&self, other: NodeId, node: NodeId, least: usize) -> bool {
        match (self.position(node), self.position(other)) {
            (Some(node), Some(other)) => other < (node + 1).max(least),
            _ => false,
        }
    }

    /// Returns the node's lowest current, future or former position in the preference list. All
    /// replicas of a range store all of its rows, so each of them has position 0.
    fn position(&self, node: NodeId) -> Option<usize> {
        let listed = self.owners(usize::MAX).iter().position(|listed| *listed == node);
        let candidate = self.transitional.iter().filter(|(candidate, _)| *candidate == node);
        let position = candidate.map(|(_, position)| *position).chain(listed).min()?;
        Some(self.nodes.fixed_replicas().map_or(position, |_| 0))
    }
}

#[cfg(test)]
mod tests {
    use super::ReplicaSet;
    use crate::tables::replica::table::TableId;
    use quorate_base::ring::{
        Capacity, Layout, METADATA_VOTERS_MAX, Member, Partition, PartitionCount,
    };
    use quorate_base::types::{ClusterId, NodeId, Zone};

    fn layout(nodes: u8) -> Layout {
        let member = |number| Member {
            node: NodeId::from_bytes([number; 16]),
            zone: Zone::new("a"),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let members = (1..=nodes).map(member).collect();
        let partitions = PartitionCount::new(16).unwrap();
        Layout::first(ClusterId::from_bytes([9; 16]), partitions, members).unwrap()
    }

    #[test]
    fn fully_replicated_rows_are_decided_by_voters_and_stored_by_all() {
        let layout = layout(9);

        let replica_set = ReplicaSet::of_rows(&layout, TableId::Buckets, Partition(0));

        assert_eq!(replica_set.owners(0).len(), METADATA_VOTERS_MAX);
        assert!(replica_set.fallbacks(0).is_empty());
        assert!(layout.members().iter().all(|member| replica_set.may_hold(member.node)));
    }

    #[test]
    fn two_nodes_share_rows_whose_replication_factor_covers_both() {
        let replica_set = ReplicaSet::of(&layout(5), Partition(3));
        let &[first, second, third, fourth, _] = replica_set.all() else {
            panic!("{replica_set:?}")
        };

        assert_eq!(replica_set.shared_from(first, third), Some(3));
        assert_eq!(replica_set.shared_from(third, second), Some(3));
        assert_eq!(replica_set.shared_from(first, NodeId::from_bytes([99; 16])), None);
        // Only the first two nodes store rows with replication factor 2.
        assert!(replica_set.owns_all_of(first, third, 2));
        assert!(!replica_set.owns_all_of(third, second, 2));
        assert!(replica_set.owns_all_of(third, second, 3));
        assert!(!replica_set.owns_all_of(fourth, third, 3));
    }
}
