//! The worker that exports the size of the cluster and of its buckets as metrics.
//!
//! Each node gossips when its rows last changed. The first live member exports the metrics, and adds
//! up the totals of the buckets again only after such a change, at a bounded rate.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use prometheus::IntGaugeVec;

use quorate_base::env::metrics::gauges;
use quorate_base::env::{Monotonic, NextStep, PerNode, Step, Worker};
use quorate_base::types::NodeId;
use quorate_catalog::{BucketTraffic, CountedBucket, export_bucket_usage};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::TableId;
use quorate_store::FamilyVersion;

use crate::start::Node;
use crate::storage::disks::set;

/// The gossip key for the time at which a node last noticed a change of its rows or buckets.
const CHANGED_FACT: &str = "rows_changed";

const STEP_INTERVAL: Duration = Duration::from_secs(30);

/// The pause between two counts, which grows in a cluster with more than 1,000 buckets.
const COUNT_PAUSE_MIN: Duration = Duration::from_secs(300);
const COUNT_PAUSE_PER_BUCKET: Duration = Duration::from_millis(300);

static CLUSTER_BYTES: PerNode<IntGaugeVec> = PerNode::new(|| {
    let help = "Data in the whole cluster, in bytes. The kind label is logical (as clients wrote it) \
        or raw (on disk, with redundancy and metadata). Only one node reports it.";
    gauges("quorate_disk_cluster_bytes", help, &["kind"])
});

/// The value of [`CHANGED_FACT`] for each live member.
type ChangeTimes = BTreeMap<NodeId, String>;

#[derive(Default)]
struct UsageExporter {
    node: Weak<Node>,
    /// The change counters of the buckets and the local tables, or `None` during a write.
    versions: Option<(u64, Vec<FamilyVersion>)>,
    /// The logical bytes, and the changes that they include.
    counted: Option<(u64, ChangeTimes)>,
    /// The buckets of the last count, if this node exports the metrics.
    buckets: Vec<CountedBucket>,
    next_count: Option<Monotonic>,
}

impl Node {
    /// Returns the worker that exports the logical and raw bytes of the cluster.
    pub(crate) fn usage_exporter(self: &Arc<Self>) -> Worker {
        let exporter = UsageExporter { node: Arc::downgrade(self), ..UsageExporter::default() };
        let step: Step<UsageExporter> = |exporter| exporter.step().boxed();
        Worker::new("usage metrics", NextStep::after(STEP_INTERVAL), exporter, step)
    }
}

impl UsageExporter {
    async fn step(&mut self) -> Option<NextStep> {
        let node = self.node.upgrade()?;
        self.publish_changes(&node);
        let (changes, mut raw) = (change_times(&node), None);
        if changes.keys().next() == Some(&node.coordinator.context().node) {
            self.count_if_changed(&node, changes).await;
            let usage = node.admin().raw_usage();
            raw = usage.unreported.is_empty().then_some(usage.raw.0);
        } else {
            (self.counted, self.buckets) = (None, Vec::new());
        }
        export_bucket_usage(node.registry(), &self.buckets);
        BucketTraffic::retain(|name| node.registry().bucket(name).is_some());
        for (kind, bytes) in [("raw", raw), ("logical", self.counted.as_ref().map(|it| it.0))] {
            match bytes {
                Some(bytes) => set(&CLUSTER_BYTES, &[kind], bytes),
                // The removal fails only if the series does not exist.
                None => drop(CLUSTER_BYTES.remove_label_values(&[kind])),
            }
        }
        Some(node.idleness().rest_for(NextStep::after(STEP_INTERVAL), COUNT_PAUSE_MIN))
    }

    fn publish_changes(&mut self, node: &Node) {
        let rows = node.coordinator.replica().rows();
        let tables: Option<Vec<_>> =
            TableId::SHARDED.into_iter().map(|table| rows.edition(table.family())).collect();
        let versions = tables.map(|tables| (node.registry().bucket_changes(), tables));
        if versions.is_none() || versions != self.versions {
            let now = node.environment().clock.wall();
            node.membership.gossip().publish(CHANGED_FACT, now.0.to_string());
        }
        self.versions = versions;
    }

    async fn count_if_changed(&mut self, node: &Node, changes: ChangeTimes) {
        let now = node.environment().clock.monotonic();
        let is_current = self.counted.as_ref().is_some_and(|(_, counted)| *counted == changes);
        if is_current || self.next_count > Some(now) {
            return;
        }
        let buckets = u32::try_from(node.registry().buckets().len()).unwrap_or(u32::MAX);
        self.next_count = Some(now + COUNT_PAUSE_MIN.max(COUNT_PAUSE_PER_BUCKET * buckets));
        self.buckets = node.catalog.usage_by_bucket().await;
        let logical =
            self.buckets.iter().try_fold(0_u64, |sum, it| Some(sum.saturating_add(it.used?.bytes)));
        self.counted = logical.map(|logical| (logical, changes));
    }
}

fn change_times(node: &Node) -> ChangeTimes {
    let Some(layout) = node.membership.holder().current() else { return ChangeTimes::new() };
    let peers = node.peers().into_iter();
    let live = peers.filter(|it| it.liveness == Liveness::Up && layout.member(it.node).is_some());
    live.map(|peer| (peer.node, peer.facts.get(CHANGED_FACT).cloned().unwrap_or_default()))
        .collect()
}
