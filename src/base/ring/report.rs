//! Balance and zone spread statistics of a layout, shown to operators before and after a commit.

use std::collections::BTreeSet;

use serde::Serialize;

use super::layout::{Layout, LayoutVersion};
use super::member::Capacity;
use super::roster::Roster;
use super::share::FairShares;
use crate::types::{NodeId, SortedSet, Zone};

/// The replication factor used for per-node statistics, which is the default for new buckets.
pub const DEFAULT_REPLICATION_FACTOR: usize = 3;

/// Balance and zone spread statistics of a layout.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct LayoutReport {
    /// The layout version.
    pub version: LayoutVersion,
    /// The number of partitions.
    pub partitions: u32,
    /// Statistics for every member at replication factor 3, including gateways, sorted by node ID.
    pub nodes: Vec<NodeReport>,
    /// Cluster-wide statistics for replication factors 1 to 3, limited by the number of storage
    /// nodes.
    pub copies: Vec<ReplicationFactorReport>,
}

/// Statistics for one member at replication factor 3, or lower if there are fewer storage nodes.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct NodeReport {
    /// The node ID.
    pub node: NodeId,
    /// The node's zone.
    pub zone: Zone,
    /// The node's relative storage capacity.
    pub capacity: Capacity,
    /// The number of partitions that the node stores.
    pub partitions: usize,
    /// The node's fair share in partitions: proportional to its capacity, within the node and zone
    /// constraints.
    pub fair: f64,
    /// The number of other nodes that share a partition with this node, and so can help to rebuild
    /// it.
    pub scatter_width: usize,
}

/// Cluster-wide statistics at one replication factor.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct ReplicationFactorReport {
    /// The replication factor, capped at the number of storage nodes.
    pub n: usize,
    /// The highest ratio of any node's partitions to its fair share, where 1.0 is perfect balance.
    /// A share below one partition counts as one.
    pub balance: f64,
    /// The smallest number of zones that the replicas of any partition span.
    pub zone_spread: usize,
    /// The smallest scatter width of any storage node.
    pub scatter_width: usize,
    /// The amount of client data that fits before the first node is full, in units of capacity,
    /// assuming evenly distributed keys.
    pub usable_capacity: f64,
}

impl Layout {
    /// Computes the balance and zone spread statistics of this layout.
    #[must_use]
    pub fn report(&self) -> LayoutReport {
        let n = DEFAULT_REPLICATION_FACTOR;
        let (roster, loads, scatter) = (Roster::of(self.members()), self.loads(n), self.scatter(n));
        let shares = FairShares::new(&roster, self.ring_size().get(), n);
        let node = |(index, member): (usize, &super::Member)| NodeReport {
            node: member.node,
            zone: member.zone.clone(),
            capacity: member.capacity,
            partitions: loads[index],
            fair: roster.rank_of(member.node).map_or(0.0, |rank| shares.fair(rank)),
            scatter_width: scatter[index],
        };
        LayoutReport {
            version: self.version(),
            partitions: self.ring_size().get(),
            nodes: self.members().iter().enumerate().map(node).collect(),
            copies: (1..=n.min(self.list_length())).map(|n| self.copies_report(n)).collect(),
        }
    }

    /// Computes cluster-wide statistics for `n` replicas or fragments. `n` is clamped to between 1
    /// and the list length.
    #[must_use]
    pub fn copies_report(&self, n: usize) -> ReplicationFactorReport {
        let n = n.clamp(1, self.list_length());
        let roster = Roster::of(self.members());
        let shares = FairShares::new(&roster, self.ring_size().get(), n);
        let (loads, scatter) = (self.loads(n), self.scatter(n));
        let load = |rank| loads[usize::from(roster.member_index(rank))];
        let utilization = |rank| load(rank) as f64 / shares.fair(rank).max(1.0);
        let width = |rank| scatter[usize::from(roster.member_index(rank))];
        ReplicationFactorReport {
            n,
            balance: roster.ranks().map(utilization).fold(0.0, f64::max),
            zone_spread: self.zone_spread(n),
            scatter_width: roster.ranks().map(width).min().unwrap_or(0),
            usable_capacity: self.usable_capacity(n),
        }
    }

    /// Returns the space for each of `n` replicas or fragments until the first node is full.
    pub(crate) fn usable_capacity(&self, n: usize) -> f64 {
        let loaded = self.members().iter().zip(self.loads(n));
        let fits = loaded.filter(|(it, load)| it.capacity.owns() && *load > 0).map(|(it, load)| {
            f64::from(it.capacity.0) * f64::from(self.ring_size().get()) / load as f64
        });
        fits.fold(f64::INFINITY, f64::min)
    }

    /// Returns the smallest number of zones that the replicas of any partition span.
    fn zone_spread(&self, n: usize) -> usize {
        let zone = |index: &u16| &self.members()[usize::from(*index)].zone;
        let spread = |row: &[u16]| row.iter().take(n).map(zone).collect::<SortedSet<_>>().len();
        self.rows().map(spread).min().unwrap_or(0)
    }

    /// Returns the scatter width of each member, in member order.
    fn scatter(&self, n: usize) -> Vec<usize> {
        let mut partners = vec![BTreeSet::<u16>::new(); self.members().len()];
        for row in self.rows() {
            let replicas = &row[..n.min(row.len())];
            for replica in replicas {
                partners[usize::from(*replica)]
                    .extend(replicas.iter().filter(|other| *other != replica));
            }
        }
        partners.iter().map(BTreeSet::len).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::ring::property_tests::{cluster_id, member, members};
    use crate::ring::{Capacity, Layout, PartitionCount};

    #[test]
    fn three_equal_nodes_each_store_every_partition() {
        let layout = Layout::first(cluster_id(), PartitionCount::DEFAULT, members(3, 3)).unwrap();

        let report = layout.report();

        assert!(report.nodes.iter().all(|node| node.partitions == 1_024));
        let three = report.copies[2];
        assert_eq!((three.n, three.zone_spread, three.scatter_width), (3, 3, 2));
        assert!((three.balance - 1.0).abs() < 1e-6);
        assert!((three.usable_capacity - 100.0).abs() < 1e-6);
    }

    #[test]
    fn gateway_is_listed_with_no_partitions() {
        let mut gateway = member(9, 1);
        gateway.capacity = Capacity::GATEWAY;
        let id = gateway.node;
        let mut members = members(2, 2);
        members.push(gateway);
        let layout = Layout::first(cluster_id(), PartitionCount::DEFAULT, members).unwrap();

        let report = layout.report();

        let gateway = report.nodes.iter().find(|report| report.node == id).unwrap();
        assert_eq!((gateway.partitions, gateway.scatter_width), (0, 0));
        assert_eq!(report.copies.len(), 2);
    }

    #[test]
    fn smallest_zone_limits_usable_capacity() {
        let mut members = members(3, 3);
        members[0].capacity = Capacity(10);
        let layout = Layout::first(cluster_id(), PartitionCount::DEFAULT, members).unwrap();

        assert!((layout.copies_report(3).usable_capacity - 10.0).abs() < 1e-6);
    }
}
