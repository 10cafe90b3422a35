//! The backend of `quorate repair`: controls anti-entropy and reports which partitions are verified
//! in sync.

use std::time::Duration;

use crate::admin_api::{
    AdminError, ErrorKind, Redundancy, RepairAction, RepairNode, RepairReport, RepairRequest,
    RepairRun, UnverifiedPartition,
};
use crate::backend::LocalNode;
use quorate_base::causality::HybridTime;
use quorate_base::ring::Partition;
use quorate_base::types::{NodeId, SortSmall, name_of};
use quorate_cluster::tables::{Inventory, OperatorCommand, PartitionRedundancy, ReplicationError};

use super::init::init_advice;

/// Maximum number of unverified partitions listed in a report.
const UNVERIFIED_LISTED_MAX: usize = 100;

impl dyn LocalNode {
    pub(super) fn redundancy(&self, inventory: &Inventory) -> Redundancy {
        let max_age = self.repair.settings().fresh();
        let summary = inventory.summary(self.clock.wall().0, max_age);
        Redundancy {
            partitions: summary.partitions,
            proven: summary.proven,
            never_proven: summary.never_proven,
            short: summary.short,
            rows_missing: summary.rows_missing,
            oldest_proof_seconds: summary.oldest_proof_seconds,
            fresh_seconds: max_age.as_secs(),
        }
    }

    /// Sends `request`, if there is one, to every node, and reports the progress of repair.
    pub(super) async fn repair_report(
        &self,
        request: Option<RepairRequest>,
    ) -> Result<RepairReport, AdminError> {
        let repair_command = self.repair_command(request)?;
        let mut inventory =
            self.repair.inventory(repair_command).await.map_err(|error| match error {
                ReplicationError::NoLayout => {
                    AdminError::new(ErrorKind::NotInitialized, error.to_string())
                        .next(init_advice(&self.membership.gossip().peers()))
                }
                error => AdminError::new(ErrorKind::Unavailable, error.to_string()),
            })?;
        self.check_objects(&mut inventory).await;
        let now = self.clock.wall().0;
        let names = self.names();
        let name = |node: NodeId| name_of(&names, node);
        let layout = self.membership.holder().current();
        let members = layout.iter().flat_map(|layout| layout.members().iter());
        let unresponsive = members.map(|member| member.node);
        let unresponsive =
            unresponsive.filter(|node| !inventory.nodes.contains_key(node)).map(name).collect();
        Ok(RepairReport {
            redundancy: self.redundancy(&inventory),
            interval_seconds: self.repair.settings().interval.as_secs(),
            run: run_progress(&inventory, now),
            nodes: nodes(&inventory, &name),
            silent: unresponsive,
            unproven: unverified_partitions(&inventory, now, self.repair.settings().fresh()),
        })
    }

    fn repair_command(
        &self,
        request: Option<RepairRequest>,
    ) -> Result<OperatorCommand, AdminError> {
        let Some(request) = request else { return Ok(OperatorCommand::Tell) };
        let layout = self.membership.holder().current();
        let exists =
            |number: u32| layout.as_ref().is_some_and(|it| it.has_partition(number.into()));
        if let Some(partition) = request.partition.filter(|number| !exists(*number)) {
            let partitions = layout.as_ref().map_or(0, |layout| layout.partition_count());
            let message = format!(
                "partition {partition} does not exist: the partition count is {partitions}, and \
                 'quorate locate' shows the partition of a key"
            );
            return Err(AdminError::new(ErrorKind::Invalid, message).next("quorate ring"));
        }
        Ok(match request.action {
            RepairAction::Start => {
                let partition = request.partition.map(Partition::from);
                OperatorCommand::Start { partition, since: self.coordinator.context().now() }
            }
            RepairAction::Pause => OperatorCommand::Pause,
            RepairAction::Resume => OperatorCommand::Resume,
        })
    }
}

fn run_progress(inventory: &Inventory, now: u64) -> Option<RepairRun> {
    let started = inventory.nodes.values().filter_map(|node| node.started).max()?;
    let since = |at: Option<HybridTime>| at.is_some_and(|at| at >= started);
    let partitions = || inventory.partitions.iter();
    let done = partitions().filter(|partition| since(partition.fully_proven_at)).count() as u64;
    let compared = partitions().filter(|partition| since(partition.proven_at)).count() as u64;
    let all = inventory.partitions.len() as u64;
    let elapsed = now.saturating_sub(started.millis()) / 1_000;
    let remaining = (done > 0).then(|| elapsed * all.saturating_sub(done) / done.max(1));
    Some(RepairRun {
        started_unix_ms: started.millis(),
        elapsed_seconds: elapsed,
        done: u32::try_from(done).unwrap_or(u32::MAX),
        short: u32::try_from(compared.saturating_sub(done)).unwrap_or(u32::MAX),
        left_seconds: remaining,
    })
}

fn nodes(inventory: &Inventory, name: &dyn Fn(NodeId) -> String) -> Vec<RepairNode> {
    let mut nodes: Vec<RepairNode> = inventory
        .nodes
        .iter()
        .map(|(node, repair)| RepairNode {
            name: name(*node),
            node_id: *node,
            paused: repair.paused,
            building: repair.building,
            rounds_under_way: repair.rounds_under_way,
            rows_pulled: repair.rows_pulled,
            rows_pushed: repair.rows_pushed,
            tombstones_purged: repair.tombstones_purged,
            leaves_corrected: repair.leaves_corrected,
            bytes_sent: repair.bytes_sent,
            purge_blocked: repair.purge_blocked.clone(),
        })
        .collect();
    nodes.sort_small_by(|a, b| a.name.cmp(&b.name));
    nodes
}

fn unverified_partitions(
    inventory: &Inventory,
    now: u64,
    max_age: Duration,
) -> Vec<UnverifiedPartition> {
    let age = |partition: &PartitionRedundancy| {
        partition.fully_proven_at.map(|at| now.saturating_sub(at.millis()) / 1_000)
    };
    let unverified = inventory.partitions.iter().filter(|partition| {
        let is_verified = age(partition).is_some_and(|age| age <= max_age.as_secs());
        !is_verified || partition.rows_missing > 0
    });
    unverified
        .take(UNVERIFIED_LISTED_MAX)
        .map(|partition| UnverifiedPartition {
            partition: partition.partition.as_u32(),
            copies: partition.copies,
            wanted: partition.wanted,
            full_proof_seconds: age(partition),
            rows_missing: partition.rows_missing,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::run_progress;
    use quorate_base::causality::HybridTime;
    use quorate_base::ring::Partition;
    use quorate_base::types::NodeId;
    use quorate_cluster::tables::{Inventory, NodeRepairStatus, PartitionRedundancy};

    #[test]
    fn run_counts_only_partitions_verified_on_all_replicas() {
        let at = |seconds: u64| Some(HybridTime::from_millis(seconds * 1_000));
        let partition = |number: u32, proven_at, fully_proven_at| PartitionRedundancy {
            partition: Partition::from(number),
            proven_at,
            fully_proven_at,
            ever_proven: true,
            copies: 2,
            wanted: 3,
            rows_missing: 0,
        };
        // The first partition was fully verified, the second was compared while a replica was down,
        // and the third has not been compared yet.
        let partitions = vec![
            partition(0, at(20), at(20)),
            partition(1, at(20), at(5)),
            partition(2, at(5), at(5)),
        ];
        let repair = NodeRepairStatus { started: at(10), ..NodeRepairStatus::default() };
        let nodes = BTreeMap::from([(NodeId::from_bytes([1; 16]), repair)]);

        let progress = run_progress(&Inventory { partitions, nodes }, 30_000).unwrap();

        assert_eq!((progress.done, progress.short, progress.elapsed_seconds), (1, 1, 20));
    }
}
