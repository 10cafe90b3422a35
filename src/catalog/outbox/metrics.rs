//! The metrics of the dispatcher.

use std::sync::LazyLock;

use prometheus::{HistogramVec, IntCounterVec, IntGaugeVec};

use quorate_base::env::metrics;

pub(super) static DELIVERIES: LazyLock<IntCounterVec> = LazyLock::new(|| {
    metrics::counters(
        "quorate_outbox_deliveries_total",
        "Attempts to deliver a change to a target. The purpose label is notification, replication \
         or site. The result label is delivered, retry, or failed for a permanent rejection.",
        &["target", "purpose", "result"],
    )
});

pub(super) static DELIVERY_LAG: LazyLock<HistogramVec> = LazyLock::new(|| {
    metrics::latencies(
        "quorate_outbox_delivery_lag_seconds",
        "Time from a change until the target acknowledged it, in seconds.",
        &["target", "purpose"],
    )
});

pub(super) static PENDING: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    metrics::gauges(
        "quorate_outbox_pending",
        "Pending changes that this node must deliver to a target. The sum over all nodes is the \
         target's backlog.",
        &["target", "purpose"],
    )
});

pub(super) static LAG: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    metrics::gauges(
        "quorate_outbox_lag_seconds",
        "Age of the oldest pending change that this node must deliver to a target, in seconds.",
        &["target", "purpose"],
    )
});
