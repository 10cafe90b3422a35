//! The metrics of the backup. Every node reports the same gauges.

use prometheus::{IntCounter, IntGauge, IntGaugeVec};

use quorate_base::env::{PerNode, metrics};

use super::status::{BackupState, BackupStatus};

static BUCKETS: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_backup_buckets",
        "Buckets that the backup covers. The state is `complete`, `copying` or `failing`.",
        &["state"],
    )
});

static LAST_PASS: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_backup_test_passed_timestamp_seconds",
        "Unix time at which the last successful `quorate backup test` ended, or 0.",
    )
});

static SAVED: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_backup_saved_timestamp_seconds",
        "Unix time of the archive's last commit, or 0.",
    )
});

static UPLOADED: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_backup_uploaded_bytes_total",
        "Bytes that this node has added to the archive.",
    )
});

pub(super) fn count_upload(bytes: u64) {
    UPLOADED.inc_by(bytes);
}

pub(super) fn publish(status: &BackupStatus) {
    for (state, label) in [
        (BackupState::Complete, "complete"),
        (BackupState::Copying, "copying"),
        (BackupState::Failing, "failing"),
    ] {
        let count =
            status.buckets.iter().filter(|it| it.state.without_following() == state).count();
        BUCKETS.with_label_values(&[label]).set(i64::try_from(count).unwrap_or(i64::MAX));
    }
    count_upload(0);
    SAVED.set(i64::try_from(status.saved_unix_ms.unwrap_or(0) / 1_000).unwrap_or(i64::MAX));
    let second = status.last_pass_unix_ms.unwrap_or(0) / 1_000;
    LAST_PASS.set(i64::try_from(second).unwrap_or(i64::MAX));
}
