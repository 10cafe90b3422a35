//! Metrics of the IAM and STS frontend.

use std::time::Duration;

use http::StatusCode;
use prometheus::{HistogramVec, IntCounterVec};

use quorate_base::env::metrics::{counters, latencies};
use quorate_base::env::{PerNode, log};

static REQUESTS: PerNode<IntCounterVec> = PerNode::new(|| {
    counters(
        "quorate_iam_requests_total",
        "Number of completed IAM and STS requests, by action name and HTTP status class (such as \
         2xx). A request without a supported action has the operation Refused.",
        &["operation", "status"],
    )
});

static LATENCY: PerNode<HistogramVec> = PerNode::new(|| {
    latencies(
        "quorate_iam_request_seconds",
        "IAM and STS request latency in seconds by action name, measured until the response is \
         ready.",
        &["operation"],
    )
});

/// Records one completed request.
pub(super) fn record(operation: &'static str, status: StatusCode, time: Duration) {
    let class = match status.as_u16() / 100 {
        2 => "2xx",
        4 => "4xx",
        _ => "5xx",
    };
    REQUESTS.with_label_values(&[operation, class]).inc();
    LATENCY.with_label_values(&[operation]).observe(time.as_secs_f64());
    let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    log::debug!(operation, status = status.as_u16(), micros, "request completed");
}
