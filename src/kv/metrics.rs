//! Prometheus metrics of the key-value API.

use std::sync::LazyLock;

use prometheus::{HistogramVec, IntCounterVec};

use crate::env::metrics::{counters, latencies};

/// The request count by operation and status class, such as `2xx`.
pub(super) static REQUESTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    counters(
        "quorate_kv_requests_total",
        "Key-value API requests, by operation and HTTP status class. The operation is `refused` \
         for requests that fail routing, authentication, validation or authorization. The \
         class is `throttled` if a rate limit rejected the request.",
        &["operation", "status"],
    )
});

/// The latency until the response headers are ready.
pub(super) static LATENCY: LazyLock<HistogramVec> = LazyLock::new(|| {
    latencies(
        "quorate_kv_request_seconds",
        "Key-value API request latency in seconds, by operation, measured until the response \
         headers are ready.",
        &["operation"],
    )
});
