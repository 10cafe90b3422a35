//! Prometheus metrics of the MinIO admin API.

use http::StatusCode;
use prometheus::IntCounterVec;

use quorate_base::env::metrics::counters;
use quorate_base::env::{PerNode, log};

static REQUESTS: PerNode<IntCounterVec> = PerNode::new(|| {
    counters(
        "quorate_iam_minio_requests_total",
        "Number of completed requests to the MinIO admin API, by the path below /minio/admin/v3/ \
         and HTTP status class (such as 2xx). A request for an unsupported path has the operation \
         `refused`.",
        &["operation", "status"],
    )
});

/// Records one completed request.
pub(super) fn record(operation: &'static str, status: StatusCode) {
    let class = match status.as_u16() / 100 {
        2 => "2xx",
        4 => "4xx",
        _ => "5xx",
    };
    REQUESTS.with_label_values(&[operation, class]).inc();
    log::debug!(operation, status = status.as_u16(), "request completed");
}
