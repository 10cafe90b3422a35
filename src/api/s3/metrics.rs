//! Metrics of the S3 frontend.

use prometheus::{HistogramVec, IntCounter, IntCounterVec};

use quorate_base::env::PerNode;
use quorate_base::env::metrics::{counter, counters, latencies};

/// Completed requests by operation and status class (such as `2xx`).
pub(super) static REQUESTS: PerNode<IntCounterVec> = PerNode::new(|| {
    counters(
        "quorate_s3_requests_total",
        "Number of completed S3 requests, by operation name and HTTP status class (such as 2xx). \
         The class is throttled if a rate limit rejected the request.",
        &["operation", "status"],
    )
});

/// Time until the response headers are ready. It includes reading the request body but not sending
/// the response body.
pub(super) static LATENCY: PerNode<HistogramVec> = PerNode::new(|| {
    latencies(
        "quorate_s3_request_seconds",
        "S3 request latency in seconds by operation name, measured until the response headers \
         are ready.",
        &["operation"],
    )
});

/// Request body bytes received, excluding chunk framing.
pub(super) static BYTES_IN: PerNode<IntCounter> = PerNode::new(|| {
    counter(
        "quorate_s3_bytes_in_total",
        "Bytes received in S3 request bodies, excluding chunk framing.",
    )
});

/// Bytes hashed in the groups of multi-buffer MD5.
pub(super) static MD5_BYTES: PerNode<IntCounter> = PerNode::new(|| {
    counter("quorate_s3_md5_bytes_total", "Bytes of request bodies that were hashed in MD5 lanes.")
});

/// The same bytes, with lanes that were hashed together counted once.
pub(super) static MD5_PASS_BYTES: PerNode<IntCounter> = PerNode::new(|| {
    counter(
        "quorate_s3_md5_pass_bytes_total",
        "Bytes that one lane processed in all MD5 passes. The ratio of quorate_s3_md5_bytes_total \
         to this value is the mean number of filled lanes.",
    )
});

/// Object bytes sent.
pub(super) static BYTES_OUT: PerNode<IntCounter> = PerNode::new(|| {
    counter("quorate_s3_bytes_out_total", "Bytes of object data sent in S3 responses.")
});

/// Completed appends by result.
pub(super) static APPENDS: PerNode<IntCounterVec> = PerNode::new(|| {
    counters(
        "quorate_s3_appends_total",
        "Number of PutObject requests with a write offset, by result: appended, wrong_offset or \
         failed.",
        &["result"],
    )
});

/// Completed website requests by status class (such as `2xx`).
pub(super) static WEBSITE_REQUESTS: PerNode<IntCounterVec> = PerNode::new(|| {
    counters(
        "quorate_website_requests_total",
        "Number of completed requests on the website listeners, by HTTP status class (such as 2xx).",
        &["status"],
    )
});

/// Listeners that were disconnected because their queue overflowed.
pub(super) static SLOW_LISTENERS: PerNode<IntCounter> = PerNode::new(|| {
    counter(
        "quorate_watch_slow_listeners_total",
        "Number of event listeners that were disconnected because they read too slowly.",
    )
});
