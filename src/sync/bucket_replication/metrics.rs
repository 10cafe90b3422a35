//! The metrics of bucket replication. The dispatcher records backlog, lag and delivery results.

use prometheus::{IntCounter, IntCounterVec, IntGaugeVec};

use quorate_base::env::{PerNode, metrics};

pub(super) static BACKFILL_QUEUED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_replication_backfill_queued_total",
        "Existing versions and entries that backfills and resyncs have queued for a target or site.",
    )
});

pub(super) static PLAIN_BYTES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_replication_plain_bytes_total",
        "Object data that a target has accepted through plain S3 requests, in bytes.",
        &["target"],
    )
});

pub(super) static DIFFERENCES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_replication_differences_total",
        "Objects or versions that verifications found to be missing, extra or different at a target.",
        &["target"],
    )
});

pub(super) static ENTRIES_SKIPPED: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_replication_entries_left_out_total",
        "Changes of key-value entries that were not sent, because the target cannot receive them.",
        &["target"],
    )
});

pub(super) static PROBLEMS: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_replication_problems",
        "Replications whose target lacks data that no backlog shows. The condition is damaged, \
         incomplete, objects_only or differs. One member counts them, and the others report 0.",
        &["condition"],
    )
});

pub(super) static WITHDRAWALS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_replication_withdrawals_total",
        "Versions that an exact replica retains, and has marked as deleted at the source.",
        &["target"],
    )
});
