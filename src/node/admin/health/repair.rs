//! Health findings about anti-entropy repair: unverified partitions, missing bytes and paused repair.

use crate::admin::{Finding, Redundancy};
use crate::node::start::Node;
use crate::object_health::ClusterObjects;
use crate::replication::Command;

use super::codes::HealthCode;

/// What health says of redundancy.
pub(in crate::node) struct Proof {
    pub(in crate::node) redundancy: Redundancy,
    paused: usize,
}

impl Proof {
    /// The part of the health line.
    pub(in crate::node) fn summary(&self) -> String {
        let Redundancy { proven, partitions, oldest_proof_seconds, .. } = &self.redundancy;
        let oldest = oldest_proof_seconds.map(|seconds| format!(" (oldest {seconds} s ago)"));
        format!("{proven}/{partitions} partitions fully proven{}", oldest.unwrap_or_default())
    }

    /// What is not as it should be.
    pub(in crate::node) fn findings(&self) -> Vec<Finding> {
        let Redundancy { proven, partitions, never_proven, rows_missing, fresh_seconds, .. } =
            &self.redundancy;
        let mut findings = Vec::new();
        if proven < partitions {
            let summary = format!(
                "{} of {partitions} partitions have no proof of the last {fresh_seconds} s, made \
                 since their owners were started, that all their copies agree; {never_proven} of \
                 them never had one",
                partitions - proven
            );
            findings.push(HealthCode::NotVerified.finding(summary, "quorate repair start --wait"));
        }
        if *rows_missing > 0 {
            let summary =
                format!("{rows_missing} rows wait for bytes that are not on all their owners");
            findings.push(HealthCode::BytesMissing.finding(summary, "quorate repair status"));
        }
        if self.paused > 0 {
            let summary = format!("repair is paused on {} nodes", self.paused);
            findings.push(HealthCode::RepairPaused.finding(summary, "quorate repair resume"));
        }
        findings
    }
}

impl Node {
    /// What is proven, as all nodes together know it; `None` before the first layout.
    pub(in crate::node) async fn proof(&self) -> Option<(Proof, ClusterObjects)> {
        let mut inventory = self.repair.inventory(Command::Tell).await.ok()?;
        let objects = self.check_objects(&mut inventory).await;
        let paused = inventory.nodes.values().filter(|node| node.paused).count();
        Some((Proof { redundancy: self.redundancy(&inventory), paused }, objects))
    }
}
