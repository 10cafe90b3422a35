//! The admin API report of each partition's replicas and of the time when they were last verified
//! in sync.

use std::collections::BTreeMap;

use crate::admin::{PartitionInfo, PartitionsReport};
use crate::node::start::{COPIES, Node};
use crate::replication::{OperatorCommand, ReplicaSet};
use crate::ring::Layout;
use crate::types::NodeId;

impl Node {
    /// Reports all partitions of `layout`. The verification times are gathered from the nodes that
    /// are up.
    pub(super) async fn partitions_report(&self, layout: &Layout) -> PartitionsReport {
        let inventory = self.repair.inventory(OperatorCommand::Tell).await.unwrap_or_default();
        let proofs: BTreeMap<_, _> =
            inventory.partitions.iter().map(|it| (it.partition, it.fully_proven_at)).collect();
        let now = self.seams.clock.wall().0;
        let mut nodes: Vec<NodeId> = Vec::new();
        let mut places: BTreeMap<NodeId, usize> = BTreeMap::new();
        let mut place = |node: &NodeId| {
            *places.entry(*node).or_insert_with(|| {
                nodes.push(*node);
                nodes.len() - 1
            })
        };
        let mut partitions = Vec::new();
        for partition in layout.partitions().iter() {
            let mut owners_in = |layout: &Layout| -> Vec<usize> {
                ReplicaSet::of(layout, partition).owners(COPIES).iter().map(&mut place).collect()
            };
            let owners = owners_in(layout);
            let goal = layout.course().goal.as_deref().map(owners_in).filter(|it| *it != owners);
            let proven_at = proofs.get(&partition).copied().flatten();
            let proof_seconds = proven_at.map(|at| now.saturating_sub(at.millis()) / 1_000);
            partitions.push(PartitionInfo { owners, goal, proof_seconds });
        }
        PartitionsReport { layout_version: layout.version().0, nodes, partitions }
    }
}
