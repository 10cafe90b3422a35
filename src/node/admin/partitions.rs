//! The admin API report of each partition's replicas and of the time when they were last verified
//! in sync.

use std::collections::BTreeMap;

use crate::admin::{PartitionInfo, PartitionsReport};
use crate::node::start::{DEFAULT_REPLICATION_FACTOR, Node};
use crate::replication::{OperatorCommand, ReplicaSet};
use crate::ring::Layout;
use crate::types::NodeId;

impl Node {
    /// Reports all partitions of `layout`. The verification times are gathered from the nodes that
    /// are up.
    pub(super) async fn partitions_report(&self, layout: &Layout) -> PartitionsReport {
        let inventory = self.repair.inventory(OperatorCommand::Tell).await.unwrap_or_default();
        let verification_times: BTreeMap<_, _> =
            inventory.partitions.iter().map(|it| (it.partition, it.fully_proven_at)).collect();
        let now = self.seams.clock.wall().0;
        let mut nodes: Vec<NodeId> = Vec::new();
        let mut indexes: BTreeMap<NodeId, usize> = BTreeMap::new();
        let mut index_of = |node: &NodeId| {
            *indexes.entry(*node).or_insert_with(|| {
                nodes.push(*node);
                nodes.len() - 1
            })
        };
        let mut partitions = Vec::new();
        for partition in layout.partitions().iter() {
            let mut replicas_in = |layout: &Layout| -> Vec<usize> {
                ReplicaSet::of(layout, partition)
                    .owners(DEFAULT_REPLICATION_FACTOR)
                    .iter()
                    .map(&mut index_of)
                    .collect()
            };
            let replicas = replicas_in(layout);
            let target_replicas =
                layout.course().goal.as_deref().map(replicas_in).filter(|it| *it != replicas);
            let verified_at = verification_times.get(&partition).copied().flatten();
            let verification_age = verified_at.map(|at| now.saturating_sub(at.millis()) / 1_000);
            partitions.push(PartitionInfo {
                owners: replicas,
                goal: target_replicas,
                proof_seconds: verification_age,
            });
        }
        PartitionsReport { layout_version: layout.version().0, nodes, partitions }
    }
}
