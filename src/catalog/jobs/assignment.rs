//! The assignment of background work to nodes. The first live node of a partition's preference list
//! *leads* the partition. Liveness views can differ, so every job must tolerate two leaders.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::CatalogError;
use crate::service::Catalog;
use quorate_base::ring::{Layout, Partition, ScanRange};
use quorate_base::types::NodeId;
use quorate_cluster::tables::ReplicaSet;

/// This node's share of the background work, for one layout and one set of members that are down.
pub struct Assignment {
    layout: Arc<Layout>,
    node: NodeId,
    down: BTreeSet<NodeId>,
    led: BTreeSet<Partition>,
}

impl Assignment {
    fn new(layout: Arc<Layout>, node: NodeId, down: BTreeSet<NodeId>) -> Self {
        let is_led = |partition: &Partition| {
            let listed = ReplicaSet::of(&layout, *partition);
            let members = layout.members().iter().map(|member| &member.node);
            listed.all().iter().chain(members).find(|it| !down.contains(*it)) == Some(&node)
        };
        let led = layout.all_partitions().filter(is_led).collect();
        Self { layout, node, down, led }
    }

    /// Returns the layout.
    #[must_use]
    pub const fn layout(&self) -> &Arc<Layout> {
        &self.layout
    }

    /// Returns the members that appear to be down.
    #[must_use]
    pub const fn down(&self) -> &BTreeSet<NodeId> {
        &self.down
    }

    /// Returns whether this node leads `partition`. If all replicas are down, a node without the
    /// partition's rows leads it.
    #[must_use]
    pub fn leads(&self, partition: Partition) -> bool {
        self.led.contains(&partition)
    }

    /// Returns the scan ranges of an index shard that this node leads.
    #[must_use]
    pub fn led_scan_ranges(&self, shard: &Bytes) -> Vec<ScanRange> {
        let mut scan_ranges = self.layout.scan_ranges_of_shard(shard);
        scan_ranges.retain(|scan_range| self.leads(scan_range.partition));
        scan_ranges
    }

    /// Returns whether this node is the first live replica at replication factor `n`.
    pub fn is_responsible(&self, partition: Partition, n: u8) -> bool {
        self.leads(partition) && self.rank(partition, n) == 0
    }

    /// Returns the scan ranges of an index shard of which this node is the first live replica.
    pub fn own_scan_ranges(&self, shard: &Bytes, n: u8) -> Vec<ScanRange> {
        let mut scan_ranges = self.layout.scan_ranges_of_shard(shard);
        scan_ranges.retain(|scan_range| self.is_responsible(scan_range.partition, n));
        scan_ranges
    }

    /// Returns the number of live replicas that precede this node. For a node that is not a
    /// replica, this is the number of all live replicas, and at least one.
    pub fn rank(&self, partition: Partition, n: u8) -> u32 {
        let replicas = ReplicaSet::of(&self.layout, partition);
        let live = || replicas.owners(usize::from(n)).iter().filter(|it| !self.down.contains(*it));
        let rank = live().position(|it| *it == self.node).unwrap_or_else(|| live().count().max(1));
        u32::try_from(rank).unwrap_or(u32::MAX)
    }
}

impl Catalog {
    /// Returns the current assignment. It is the same allocation until the layout or the liveness of
    /// a member changes.
    ///
    /// # Errors
    /// Returns an error if the cluster has no layout yet.
    pub fn assignment(&self) -> Result<Arc<Assignment>, CatalogError> {
        let layout = self.coordinator.layout()?;
        let members = layout.members().iter().map(|member| member.node);
        let down: BTreeSet<NodeId> = members.filter(|it| !self.coordinator.is_live(*it)).collect();
        let mut cached = self.assignment.lock();
        cached.take_if(|it| it.layout.version() != layout.version() || it.down != down);
        let node = self.coordinator.context().node;
        Ok(Arc::clone(cached.get_or_insert_with(|| Arc::new(Assignment::new(layout, node, down)))))
    }
}
