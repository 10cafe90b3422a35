//! The metrics of the dispatcher.

use prometheus::{HistogramVec, IntCounterVec, IntGaugeVec};

use quorate_base::env::{PerNode, metrics};

pub(super) static DELIVERIES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_outbox_deliveries_total",
        "Attempts to deliver a change to a target. The purpose label is notification, replication \
         or site. The result label is delivered, retry, or failed for a permanent rejection.",
        &["target", "purpose", "result"],
    )
});

pub(super) static DELIVERY_LAG: PerNode<HistogramVec> = PerNode::new(|| {
    metrics::latencies(
        "quorate_outbox_delivery_lag_seconds",
        "Time from a change until the target acknowledged it, in seconds.",
        &["target", "purpose"],
    )
});

pub(super) static PENDING: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_outbox_pending",
        "Pending changes that this node must deliver to a target. The sum over all nodes is the \
         target's backlog.",
        &["target", "purpose"],
    )
});

pub(super) static LAG: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_outbox_lag_seconds",
        "Age of the oldest pending change that this node must deliver to a target, in seconds.",
        &["target", "purpose"],
    )
});
