//! The progress of a node's fetches. Peers receive it, so it cannot be read from the metrics, which
//! several nodes may share.

use parking_lot::Mutex;

use quorate_base::env::{PerNode, metrics};

static MISSING: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_extents_missing",
        "Number of extents that this node should store but that are missing or corrupt.",
    )
});

static FETCHED_BYTES: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_fetched_bytes_total",
        "Bytes of extents that this node fetched for repair or rebalancing.",
    )
});

/// Fetch statistics of this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FetchStats {
    /// Number of extents that the node should store but lacks.
    pub missing: u64,
    /// Bytes fetched since the node started.
    pub bytes: u64,
}

/// The current statistics, which also keep their metrics up to date.
#[derive(Default)]
pub(super) struct FetchCounters(Mutex<FetchStats>);

impl FetchCounters {
    pub(super) fn get(&self) -> FetchStats {
        *self.0.lock()
    }

    pub(super) fn update_missing(&self, update: impl FnOnce(u64) -> u64) {
        let mut stats = self.0.lock();
        stats.missing = update(stats.missing);
        MISSING.set(i64::try_from(stats.missing).unwrap_or(i64::MAX));
    }

    pub(super) fn add_bytes(&self, bytes: u64) {
        let mut stats = self.0.lock();
        stats.bytes = stats.bytes.saturating_add(bytes);
        FETCHED_BYTES.inc_by(bytes);
    }
}
