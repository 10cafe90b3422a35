//! The metrics of imports.

use prometheus::{IntCounter, IntCounterVec, IntGauge};

use quorate_base::env::{PerNode, metrics};

pub(super) static COPIES: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_import_copies_total",
        "Number of attempts to copy an object from the origin of an import. The result is copied, \
         superseded (by a client's write or another copy), absent or failed.",
        &["result"],
    )
});

pub(super) static COPIED_BYTES: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_import_copied_bytes_total",
        "Size of the objects that this node copied from the origins of imports, in bytes.",
    )
});

pub(super) static CLIENT_REQUESTS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_import_client_requests_total",
        "Number of times that a client's request needed the origin of an import. The result is ok \
         or failed.",
        &["result"],
    )
});

pub(super) static RUNNING: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge("quorate_import_running", "Number of buckets that are being imported.")
});

pub(super) static STALLED: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_import_stalled",
        "Number of imports that cannot finish, because the origin is unreachable, some objects \
         cannot be copied, or the operator must confirm the end.",
    )
});

pub(super) static REMAINING_BYTES: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_import_migration_remaining_bytes",
        "Size of the versions that the first pass of a migration has not reached, in bytes.",
    )
});

pub(super) static REMAINING_SECONDS: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_import_migration_remaining_seconds",
        "Estimated duration of the rest of a migration's first pass, or 0 if it is unknown.",
    )
});
