//! Metrics of the rate limiter. They do not name tenants, because the metrics endpoint is public.

use prometheus::{CounterVec, IntCounterVec, IntGauge};

use quorate_base::env::PerNode;
use quorate_base::env::metrics::{counters, gauge, seconds};

/// Rejected requests by the scope and the kind of the limit.
pub(super) static REJECTIONS: PerNode<IntCounterVec> = PerNode::new(|| {
    counters(
        "quorate_rate_limit_rejections_total",
        "Number of S3 and key-value requests that a rate limit rejected. The label scope is \
         account or bucket. The label limit is reads, writes or lists, or it is read_bytes or \
         write_bytes if too many transfers were already being paced.",
        &["scope", "limit"],
    )
});

/// Time for which transfers were paused, by the scope and the kind of the limit.
pub(super) static WAITED: PerNode<CounterVec> = PerNode::new(|| {
    seconds(
        "quorate_rate_limit_wait_seconds_total",
        "Total time in seconds for which a rate limit paused transfers. The label scope is account \
         or bucket, and the label limit is read_bytes or write_bytes.",
        &["scope", "limit"],
    )
});

/// Transfers that are being paced.
pub(super) static PACED_TRANSFERS: PerNode<IntGauge> = PerNode::new(|| {
    gauge(
        "quorate_rate_limit_paced_transfers",
        "Number of uploads, downloads and copies that a rate limit is currently pacing.",
    )
});

/// Rejected requests by the scope whose share was exhausted.
pub(super) static SHARE_REJECTIONS: PerNode<IntCounterVec> = PerNode::new(|| {
    counters(
        "quorate_share_rejections_total",
        "Number of requests rejected because their sender held its whole share of limits.requests \
         or limits.body_bytes. The label scope is credential or account.",
        &["scope"],
    )
});

/// Failed sign-ins by their method and result.
pub(super) static FAILED_SIGN_INS: PerNode<IntCounterVec> = PerNode::new(|| {
    counters(
        "quorate_failed_sign_ins_total",
        "Number of failed sign-ins. The label method is password, admin_token or ldap. The label \
         result is wrong, or throttled if too many earlier ones had failed.",
        &["method", "result"],
    )
});
