//! The detection of a systemd unit that kills the process for a system call outside its filter.

use std::sync::LazyLock;

static SURVIVES: LazyLock<bool> = LazyLock::new(|| {
    let is_set = |variable| std::env::var_os(variable).is_some();
    let is_filtered = || {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        !status.lines().any(|line| line.split_whitespace().eq(["Seccomp:", "0"]))
    };
    is_set("QUORATE_PAGE_CACHE_QUERIES") || !is_set("INVOCATION_ID") || !is_filtered()
});

/// Returns whether the process may make calls that systemd's `@system-service` filter lacks. A filter
/// kills the process by default, so a unit with a filter must declare that it does not.
#[must_use]
pub fn survives_filtered_calls() -> bool {
    *SURVIVES
}
