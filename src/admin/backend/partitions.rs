//! The admin API report of each partition's replicas and of the time when they were last verified
//! in sync.

use std::collections::BTreeMap;

use crate::admin_api::{PartitionInfo, PartitionMap, RangeInfo};
use crate::backend::{DEFAULT_REPLICATION_FACTOR, LocalNode};
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::{NodeId, SortedMap};
use quorate_cluster::tables::{OperatorCommand, ReplicaSet};
use quorate_registry::bucket_of;

impl dyn LocalNode {
    /// Reports all partitions of `layout`. The verification times are gathered from the nodes that
    /// are up.
    pub(super) async fn partition_map(&self, layout: &Layout) -> PartitionMap {
        let inventory = self.repair.inventory(OperatorCommand::Tell).await.unwrap_or_default();
        let verification_times: BTreeMap<_, _> =
            inventory.partitions.iter().map(|it| (it.partition, it.fully_proven_at)).collect();
        let now = self.clock.wall().0;
        let mut nodes: Vec<NodeId> = Vec::new();
        let mut indexes: SortedMap<NodeId, usize> = SortedMap::new();
        let mut index_of = |node: &NodeId| {
            *indexes.entry(*node).or_insert_with(|| {
                nodes.push(*node);
                nodes.len() - 1
            })
        };
        let mut placement = |partition: Partition| {
            let mut replicas_in = |layout: &Layout| -> Vec<usize> {
                let replica_set = ReplicaSet::of(layout, partition);
                replica_set.owners(DEFAULT_REPLICATION_FACTOR).iter().map(&mut index_of).collect()
            };
            let owners = replicas_in(layout);
            let goal =
                layout.rebalance().goal.as_deref().map(replicas_in).filter(|it| *it != owners);
            let verified_at = verification_times.get(&partition).copied().flatten();
            let proof_seconds = verified_at.map(|at| now.saturating_sub(at.millis()) / 1_000);
            PartitionInfo { owners, goal, proof_seconds }
        };
        let partitions = layout.ring_partitions().map(&mut placement).collect();
        let mut ranges = Vec::new();
        for shard in &layout.splits().shards {
            let bucket = bucket_of(&shard.routing).and_then(|id| self.registry.bucket_by_id(id));
            ranges.extend(shard.ranges.iter().map(|range| RangeInfo {
                partition: range.partition.as_u32(),
                bucket: bucket.as_ref().map(|bucket| bucket.name.to_string()),
                placement: placement(range.partition),
            }));
        }
        let numbers = layout.ring_partitions().map(Partition::as_u32).collect();
        PartitionMap { layout_version: layout.version().0, nodes, partitions, numbers, ranges }
    }
}
