//! The metrics of bucket replication. The dispatcher records backlog, lag and delivery results.

use std::sync::LazyLock;

use prometheus::IntCounter;

use crate::env::metrics;

pub(super) static BACKFILL_QUEUED: LazyLock<IntCounter> = LazyLock::new(|| {
    metrics::counter(
        "quorate_replication_backfill_queued_total",
        "Existing object versions that backfills and resyncs have queued for a target or site.",
    )
});
