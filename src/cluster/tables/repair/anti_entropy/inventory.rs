//! The redundancy inventory, which reports how many replicas of each partition were verified to be
//! in sync, and when.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;

/// One node's report on one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartitionReport(
    /// The partition.
    pub(crate) Partition,
    /// The start time of the last verification.
    pub(crate) HybridTime,
    /// The start time of the last verification that covered all replicas.
    pub(crate) Option<HybridTime>,
    /// The number of replicas in sync at the last verification, and the expected number of
    /// replicas.
    pub(crate) (u8, u8),
    /// The number of rows with missing data at the last verification.
    pub(crate) u64,
    /// The number of rows whose data is currently missing on the reporting node.
    pub(crate) u64,
);

/// One node's report on all partitions and on its own repair activity.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeReport {
    #[serde(rename = "p")]
    pub(crate) partitions: Vec<PartitionReport>,
    #[serde(rename = "r")]
    pub(crate) repair: NodeRepairStatus,
    /// The observed outages.
    #[serde(rename = "o")]
    pub(crate) outages: super::backlog::OutageReport,
}

/// The repair status of one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeRepairStatus {
    /// The time at which the node started. Older verifications do not reflect the writes that it
    /// missed while it was down.
    #[serde(default)]
    pub awake_since: HybridTime,
    /// Whether an operator has paused repair.
    pub paused: bool,
    /// Whether the node is still building its Merkle trees from its rows.
    pub building: bool,
    /// The time at which an operator last requested a repair.
    pub started: Option<HybridTime>,
    /// The number of repair rounds in progress.
    pub rounds_under_way: u64,
    /// The number of rows received in exchanges since the node started.
    pub rows_pulled: u64,
    /// The number of rows sent in exchanges since the node started.
    pub rows_pushed: u64,
    /// The number of tombstones purged since the node started.
    pub tombstones_purged: u64,
    /// The number of Merkle leaf sums corrected since the node started.
    pub leaves_corrected: u64,
    /// The bytes of repair messages sent since the node started.
    pub bytes_sent: u64,
    /// The reason that tombstone purging is blocked, if it is.
    pub purge_blocked: Option<String>,
}

/// The redundancy of one partition, combined from the reports of all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRedundancy {
    /// The partition.
    pub partition: Partition,
    /// The start time of the last verification, or `None` if there is none.
    pub proven_at: Option<HybridTime>,
    /// The start time of the last verification that covered all replicas, unless a replica has
    /// restarted or returned since.
    pub fully_proven_at: Option<HybridTime>,
    /// Whether any verification has ever covered all replicas.
    pub ever_proven: bool,
    /// The number of replicas in sync at the last verification.
    pub copies: u8,
    /// The expected number of replicas.
    pub wanted: u8,
    /// The number of rows whose data is missing on a replica.
    pub rows_missing: u64,
}

/// The combined reports of all nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Inventory {
    /// The redundancy of every partition in the layout.
    pub partitions: Vec<PartitionRedundancy>,
    /// The repair status of each node that responded.
    pub nodes: BTreeMap<NodeId, NodeRepairStatus>,
}

/// Cluster-wide totals of an [`Inventory`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedundancySummary {
    /// The number of partitions in the ring.
    pub partitions: u32,
    /// The number of partitions whose replicas were all recently verified to be in sync and have no
    /// missing data.
    pub proven: u32,
    /// The number of partitions that have never had a full verification.
    pub never_proven: u32,
    /// The number of partitions whose last verification covered fewer replicas than expected.
    pub short: u32,
    /// The number of rows whose data is missing on a replica.
    pub rows_missing: u64,
    /// The age of the oldest full verification in seconds, or `None` if a partition has none.
    pub oldest_proof_seconds: Option<u64>,
}

impl Inventory {
    /// Combines the nodes' reports, using the latest verification of each partition. `expected`
    /// lists every partition with its replicas.
    pub(crate) fn assemble(
        expected: impl Iterator<Item = (Partition, BTreeSet<NodeId>)>,
        reports: BTreeMap<NodeId, NodeReport>,
    ) -> Self {
        let mut latest: BTreeMap<Partition, PartitionReport> = BTreeMap::new();
        let mut missing: BTreeMap<Partition, u64> = BTreeMap::new();
        // A node that has just started may record a partial verification that is newer than the
        // other replicas' full verification.
        let mut full_verifications: BTreeMap<(Partition, u8), Option<HybridTime>> = BTreeMap::new();
        let mut responded = BTreeSet::new();
        let mut nodes = BTreeMap::new();
        let mut outdated = BTreeSet::new();
        for (node, report) in reports {
            responded.insert(node);
            nodes.insert(node, report.repair);
            outdated.extend(report.outages.outdated);
            for partition in report.partitions {
                let missing_total = missing.entry(partition.0).or_default();
                *missing_total = missing_total.saturating_add(partition.5);
                let full = full_verifications.entry((partition.0, partition.3.1)).or_default();
                *full = (*full).max(partition.2);
                let before = latest.get(&partition.0);
                if before.is_none_or(|before| before.1 < partition.1) {
                    latest.insert(partition.0, partition);
                }
            }
        }
        let partitions = expected.map(|(partition, replicas)| {
            let wanted = u8::try_from(replicas.len()).unwrap_or(u8::MAX);
            let report = latest.get(&partition).filter(|report| report.3.1 == wanted);
            // For a replica that did not respond, only the last verification shows how much data is
            // missing.
            let is_replica_down = !replicas.is_subset(&responded);
            let missing_then =
                report.map_or(0, |report| if is_replica_down { report.4 } else { 0 });
            let missing_now = missing.get(&partition).copied().unwrap_or(0);
            let statuses = replicas.iter().filter_map(|replica| nodes.get(replica));
            let awake_since = statuses.map(|repair: &NodeRepairStatus| repair.awake_since).max();
            let full = report.and_then(|_| *full_verifications.get(&(partition, wanted))?);
            PartitionRedundancy {
                partition,
                proven_at: report.map(|report| report.1).filter(|at| *at > HybridTime::default()),
                fully_proven_at: full
                    .filter(|at| Some(*at) >= awake_since && !outdated.contains(&partition)),
                ever_proven: full.is_some(),
                copies: report.map_or(0, |report| report.3.0),
                wanted,
                rows_missing: missing_now.max(missing_then),
            }
        });
        Self { partitions: partitions.collect(), nodes }
    }

    /// Computes the cluster-wide totals. A verification counts as recent if it is no older than
    /// `fresh`.
    #[must_use]
    pub fn summary(&self, now_millis: u64, fresh: Duration) -> RedundancySummary {
        let age = |at: HybridTime| now_millis.saturating_sub(at.millis());
        let fresh = u64::try_from(fresh.as_millis()).unwrap_or(u64::MAX);
        let mut summary = RedundancySummary::default();
        let mut oldest = Some(0);
        for partition in &self.partitions {
            summary.partitions += 1;
            summary.rows_missing += partition.rows_missing;
            let full = partition.fully_proven_at.map(age);
            let proven = full.is_some_and(|age| age <= fresh) && partition.rows_missing == 0;
            summary.proven += u32::from(proven);
            summary.never_proven += u32::from(!partition.ever_proven);
            let short = partition.copies < partition.wanted && partition.proven_at.is_some();
            summary.short += u32::from(short);
            oldest = oldest.and_then(|oldest: u64| Some(oldest.max(full?)));
        }
        summary.oldest_proof_seconds = oldest.map(|millis| millis / 1_000);
        summary
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::Duration;

    use super::{Inventory, NodeRepairStatus, NodeReport, PartitionReport};
    use quorate_base::causality::HybridTime;
    use quorate_base::ring::Partition;
    use quorate_base::types::NodeId;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    fn replicas() -> BTreeSet<NodeId> {
        (1..=3).map(node).collect()
    }

    fn at(seconds: u64) -> HybridTime {
        HybridTime::from_millis(seconds * 1_000)
    }

    fn report(at: HybridTime, full: Option<HybridTime>, copies: u8, missing: u64) -> NodeReport {
        let report = PartitionReport(Partition(0), at, full, (copies, 3), 0, missing);
        NodeReport { partitions: vec![report], ..NodeReport::default() }
    }

    fn assembled(reports: &[(u8, NodeReport)]) -> Inventory {
        let reports: BTreeMap<_, _> =
            reports.iter().map(|(number, report)| (node(*number), report.clone())).collect();
        Inventory::assemble([(Partition(0), replicas())].into_iter(), reports)
    }

    const FRESH: Duration = Duration::from_secs(30);

    #[test]
    fn latest_verification_from_any_node_counts() {
        let inventory = assembled(&[
            (1, report(at(10), Some(at(10)), 3, 0)),
            (2, report(at(20), Some(at(20)), 3, 0)),
            (3, report(at(5), Some(at(5)), 3, 0)),
        ]);

        assert_eq!(inventory.partitions[0].fully_proven_at, Some(at(20)));
        assert_eq!(inventory.summary(45_000, FRESH).proven, 1);
        assert_eq!(inventory.summary(45_000, FRESH).oldest_proof_seconds, Some(25));
    }

    #[test]
    fn verification_from_before_a_replica_restart_does_not_count() {
        let started = |seconds| {
            let repair =
                NodeRepairStatus { awake_since: at(seconds), ..NodeRepairStatus::default() };
            NodeReport { repair, ..NodeReport::default() }
        };
        let proven = report(at(10), Some(at(10)), 3, 0);

        let since = |seconds| assembled(&[(1, proven.clone()), (2, started(seconds))]);

        assert_eq!(since(10).summary(15_000, FRESH).proven, 1);
        let summary = since(11).summary(15_000, FRESH);
        assert_eq!((summary.proven, summary.never_proven), (0, 0));
    }

    #[test]
    fn newer_partial_verification_does_not_hide_a_full_one() {
        let inventory = assembled(&[
            (1, report(at(20), Some(at(20)), 3, 0)),
            (2, report(at(21), Some(at(5)), 1, 0)),
        ]);

        assert_eq!(inventory.partitions[0].fully_proven_at, Some(at(20)));
    }

    #[test]
    fn expired_verification_does_not_count() {
        let inventory = assembled(&[(1, report(at(10), Some(at(10)), 3, 0))]);

        assert_eq!(inventory.summary(40_000, FRESH).proven, 1);
        assert_eq!(inventory.summary(41_000, FRESH).proven, 0);
    }

    #[test]
    fn partition_without_reports_is_unverified() {
        let summary = assembled(&[(1, NodeReport::default())]).summary(1_000, FRESH);

        assert_eq!((summary.proven, summary.never_proven), (0, 1));
        assert_eq!(summary.oldest_proof_seconds, None);
    }

    #[test]
    fn partition_with_missing_data_is_unverified() {
        let inventory = assembled(&[
            (1, report(at(10), Some(at(10)), 3, 0)),
            (2, report(at(10), Some(at(10)), 3, 2)),
        ]);

        assert_eq!(inventory.partitions[0].rows_missing, 2);
        assert_eq!(inventory.summary(11_000, FRESH).proven, 0);
    }

    #[test]
    fn partial_verification_is_reported_as_short() {
        let summary = assembled(&[(1, report(at(20), Some(at(10)), 2, 0))]).summary(21_000, FRESH);

        assert_eq!((summary.short, summary.proven), (1, 1));
    }

    #[test]
    fn verification_of_a_different_replica_set_does_not_count() {
        let mut other = report(at(10), Some(at(10)), 2, 0);
        other.partitions[0].3 = (2, 2);

        assert_eq!(assembled(&[(1, other)]).summary(11_000, FRESH).never_proven, 1);
    }
}
