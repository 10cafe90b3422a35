//! The version and the commit of the running binary, for display only.
//!
//! The binary passes its commit in at startup. If a library contained the commit, each new commit
//! would recompile that library and all crates that depend on it.

use std::sync::OnceLock;

use prometheus::IntGaugeVec;

use super::metrics;
use super::node_slot::PerNode;

/// The version of this release. Nodes compare feature revisions, and never versions.
const VERSION: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<&str> = OnceLock::new();

static BUILD_INFO: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_build_info",
        "Always 1. The labels are the version of the binary and the commit from which it was built.",
        &["version", "commit"],
    )
});

/// Records the commit from which the binary was built. Only the first call has an effect.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the abbreviated commit, or `unknown` if the build did not record one.
fn commit() -> &'static str {
    COMMIT.get().copied().filter(|commit| !commit.is_empty()).unwrap_or("unknown")
}

/// Returns the version with the commit, such as `0.3.0 (commit 0123456789ab)`.
#[must_use]
pub fn description() -> &'static str {
    static DESCRIPTION: OnceLock<String> = OnceLock::new();
    DESCRIPTION.get_or_init(|| format!("{VERSION} (commit {})", commit()))
}

/// Exports the version and the commit as a metric.
pub fn publish_metric() {
    BUILD_INFO.with_label_values(&[VERSION, commit()]).set(1);
}
