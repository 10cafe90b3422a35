//! Prometheus metrics of the key-value API.

use prometheus::{HistogramVec, IntCounterVec, IntGauge};

use quorate_base::env::PerNode;
use quorate_base::env::metrics::{counters, gauge, latencies};

use super::route::Operation;

/// The request count by operation and status class, such as `2xx`.
pub(super) static REQUESTS: PerNode<IntCounterVec> = PerNode::new(|| {
    counters(
        "quorate_kv_requests_total",
        "Key-value API requests, by operation and HTTP status class. The operation is `refused` \
         for requests that fail routing, authentication, validation or authorization, and `wait` for \
         reads and scans that wait for a change. The \
         class is `throttled` if a rate limit rejected the request.",
        &["operation", "status"],
    )
});

/// The latency until the response headers are ready.
pub(super) static LATENCY: PerNode<HistogramVec> = PerNode::new(|| {
    latencies(
        "quorate_kv_request_seconds",
        "Key-value API request latency in seconds, by operation, measured until the response \
         headers are ready.",
        &["operation"],
    )
});

/// The number of waiting readers.
pub(super) static WAITERS: PerNode<IntGauge> = PerNode::new(|| {
    gauge("quorate_kv_waiters", "Key-value API requests that are waiting for a change.")
});

/// The reads for waiting readers, by cause.
pub(super) static WAIT_READS: PerNode<IntCounterVec> = PerNode::new(|| {
    counters(
        "quorate_kv_wait_reads_total",
        "Reads and scans for waiting key-value requests. Requests for the same key share a read. The \
         cause is `request`, `change` (a notification), `expiry` or `poll`.",
        &["cause"],
    )
});

static BATCHED: PerNode<IntCounterVec> = PerNode::new(|| {
    counters(
        "quorate_kv_batched_operations_total",
        "Operations on single keys within batches and prefix deletions, by operation and HTTP status \
         class.",
        &["operation", "status"],
    )
});

/// Returns the label for the class of an HTTP status.
pub(super) const fn status_class(status: u16) -> &'static str {
    match status / 100 {
        2 => "2xx",
        3 => "3xx",
        4 => "4xx",
        _ => "5xx",
    }
}

/// Counts one operation of a batch.
pub(super) fn count_batched(operation: Operation, status: u16) {
    BATCHED.with_label_values(&[operation.name(), status_class(status)]).inc();
}
