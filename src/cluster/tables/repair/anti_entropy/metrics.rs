//! Prometheus metrics for anti-entropy.

use prometheus::{IntCounter, IntCounterVec, IntGauge};

use quorate_base::env::{PerNode, metrics};

pub(super) static BYTES_SENT: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_repair_bytes_sent_total",
        "Bytes of anti-entropy messages sent to peers.",
    )
});

pub(super) static ROWS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_repair_rows_total",
        "Number of rows that anti-entropy exchanges transferred or removed. The how label is \
         pulled, pushed or erased.",
        &["how"],
    )
});

pub(super) static EXCHANGES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_repair_exchanges_total",
        "Number of anti-entropy exchanges that this node started with another replica. The \
         outcome label is complete, incomplete or failed.",
        &["outcome"],
    )
});

pub(super) static COMPARISONS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_repair_comparisons_total",
        "Number of times that this node compared the digest of a changed partition with another \
         replica. The outcome label is equal, different or unknown (a digest was unavailable).",
        &["outcome"],
    )
});

pub(super) static ROUNDS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_repair_rounds_total",
        "Number of repair rounds that this node drove. The outcome label is 'proven' (all \
         replicas in sync), 'owners away' (all reachable replicas in sync) or 'left undone' \
         (incomplete).",
        &["outcome"],
    )
});

pub(super) static LEAVES_CORRECTED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_repair_leaves_corrected_total",
        "Number of Merkle leaf sums that did not match their rows and were corrected.",
    )
});

pub(super) static TOMBSTONES_PURGED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter("quorate_tombstones_purged_total", "Number of tombstones purged.")
});

pub(super) static PARTITIONS_VERIFIED: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_partitions_proven",
        "Number of this node's partitions whose replicas were all recently verified to be in sync.",
    )
});

pub(super) static OLDEST_VERIFICATION: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_repair_oldest_proof_seconds",
        "Age in seconds of the oldest full verification among this node's partitions, or -1 if a \
         partition has none.",
    )
});

pub(super) static PURGE_BLOCKED: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_repair_purge_blocked",
        "1 if this node cannot purge the tombstones of a partition, for example because a replica \
         or a node that may hold hints is down, and 0 otherwise.",
    )
});

pub(super) static DIFFERING_LEAVES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_repair_differing_leaves_total",
        "Number of Merkle leaves that differed in the exchanges that this node started. The how \
         label is waiting (a write was in flight), journal (the journal named the rows) or scan \
         (the replicas scanned the partition).",
        &["how"],
    )
});

pub(super) static INDEX_CORRECTIONS: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_repair_index_corrections_total",
        "Number of rows whose entries in the indexes of repair and purging were missing or wrong. \
         This includes the tombstones that an older release wrote.",
    )
});

pub(super) static PARTITIONS_CHECKED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_repair_partitions_checked_total",
        "Number of partitions whose Merkle leaves and indexes this node has checked against its \
         rows.",
    )
});
