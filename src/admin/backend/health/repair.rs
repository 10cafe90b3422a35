//! Health findings about anti-entropy repair: unverified partitions, missing bytes and paused
//! repair.

use crate::admin_api::{Finding, Redundancy};
use crate::backend::LocalNode;
use crate::object_health::ClusterObjects;
use quorate_base::types::counted;
use quorate_cluster::tables::OperatorCommand;
use quorate_topology::is_range_plan;

use super::codes::HealthCode;

/// The time that a new server or an empty cluster has for its first verification, in milliseconds.
const FIRST_VERIFICATION_MILLIS: u64 = 120_000;

/// The cluster-wide state of anti-entropy, as the health report needs it.
pub(crate) struct RepairHealth {
    pub(crate) redundancy: Redundancy,
    paused_nodes: usize,
    /// The partitions that have no verification yet because they are new or still being placed.
    not_due: u32,
}

impl RepairHealth {
    /// Returns the repair section of the one-line health summary.
    pub(crate) fn summary(&self) -> String {
        let Redundancy { proven, partitions, oldest_proof_seconds, .. } = &self.redundancy;
        let oldest = oldest_proof_seconds.map(|seconds| format!(" (oldest {seconds} s ago)"));
        format!("{proven}/{partitions} partitions verified in sync{}", oldest.unwrap_or_default())
    }

    /// Returns the findings about unverified partitions, missing data and paused repair.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let Redundancy { proven, partitions, never_proven, rows_missing, fresh_seconds, .. } =
            &self.redundancy;
        let mut findings = Vec::new();
        if proven + self.not_due < *partitions {
            let summary = format!(
                "replicas are not verified in sync for {} of {partitions} partitions (never \
                 verified: {never_proven}); a verification expires after {fresh_seconds} s or \
                 when a replica restarts",
                partitions - proven
            );
            findings.push(HealthCode::NotVerified.finding(summary, "quorate repair start --wait"));
        }
        if *rows_missing > 0 {
            let summary =
                format!("some replicas are missing object data (rows affected: {rows_missing})");
            findings.push(HealthCode::BytesMissing.finding(summary, "quorate repair status"));
        }
        if self.paused_nodes > 0 {
            let summary =
                format!("repair is paused on {}", counted(self.paused_nodes as u64, "node"));
            findings.push(HealthCode::RepairPaused.finding(summary, "quorate repair resume"));
        }
        findings
    }
}

impl dyn LocalNode {
    /// Gathers the state of anti-entropy and the object counts from all nodes. Returns `None`
    /// before the first layout.
    pub(crate) async fn repair_health(&self) -> Option<(RepairHealth, ClusterObjects)> {
        let mut inventory = self.repair.inventory(OperatorCommand::Tell).await.ok()?;
        let objects = self.check_objects(&mut inventory).await;
        let paused_nodes = inventory.nodes.values().filter(|node| node.paused).count();
        let layout = self.membership.holder().current()?;
        let is_placing = layout.splits().needs_placement || is_range_plan(&layout);
        let now = self.clock.wall().0;
        let mut ages = inventory.nodes.values().map(|it| now.abs_diff(it.awake_since.millis()));
        // The first verification can keep a live member too busy to report in time.
        let is_present =
            |node| inventory.nodes.contains_key(&node) || self.coordinator.is_live(node);
        let is_new = layout.members().iter().all(|member| is_present(member.node))
            && ages.all(|age| age < FIRST_VERIFICATION_MILLIS)
            && (layout.storage_servers() == 1 || self.registry.buckets().is_empty());
        let pending = inventory
            .partitions
            .iter()
            .filter(|it| !it.ever_proven && (is_new || (is_placing && it.partition.is_range())));
        let (redundancy, not_due) = (self.redundancy(&inventory), pending.count() as u32);
        Some((RepairHealth { redundancy, paused_nodes, not_due }, objects))
    }
}
