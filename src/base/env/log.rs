//! Logging macros whose targets do not depend on the crate that contains the code.
//!
//! Operators filter and parse logs by targets such as `quorate::net`. The macros of `tracing` would
//! use the module path, which starts with the name of an internal crate. These macros take the same
//! arguments, and translate the path at compile time.

use prometheus::IntCounter;

use super::metrics;
use super::node_slot::PerNode;

pub use tracing::{self, Instrument};

pub use crate::{
    log_debug as debug, log_debug_span as debug_span, log_error as error, log_info as info,
    log_trace as trace, log_warn as warn,
};

static DROPPED_LINES: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_log_lines_dropped_total",
        "Number of log lines that were dropped because stderr was blocked or failed.",
    )
});

/// Counts log lines that could not be written.
pub fn count_dropped_lines(lines: u64) {
    DROPPED_LINES.inc_by(lines);
}

/// Module paths and their log targets. The first entry that contains a module applies.
const TARGETS: &[(&str, &str)] = &[
    ("quorate_access::iam_api", "quorate::iam"),
    ("quorate_access::identity_providers", "quorate::federation"),
    ("quorate_access", "quorate"),
    ("quorate_admin::admin_api", "quorate::admin"),
    ("quorate_admin::backend", "quorate::node::admin"),
    ("quorate_admin", "quorate"),
    ("quorate_api", "quorate"),
    ("quorate_base", "quorate"),
    ("quorate_blob", "quorate::blob"),
    ("quorate_catalog::encryption::object_keys", "quorate::catalog::object_keys"),
    ("quorate_catalog::lost_writes::reporter", "quorate::catalog::lost_write_reporter"),
    ("quorate_catalog::usage::quotas", "quorate::catalog::quotas"),
    ("quorate_catalog", "quorate::catalog"),
    ("quorate_cli", "quorate::cli"),
    ("quorate_cluster::tables", "quorate::replication"),
    ("quorate_cluster", "quorate"),
    ("quorate_delivery::exact_replication", "quorate::catalog::replicas"),
    ("quorate_delivery::outbox", "quorate::catalog::dispatch"),
    ("quorate_maintenance", "quorate::catalog"),
    ("quorate_migration", "quorate::node::migration"),
    ("quorate_minio", "quorate::minio"),
    ("quorate_network::signature", "quorate::auth"),
    ("quorate_network", "quorate"),
    ("quorate_node::cluster", "quorate::node"),
    ("quorate_node::ports", "quorate::node"),
    ("quorate_node::process", "quorate::node"),
    ("quorate_node::startup", "quorate::node"),
    ("quorate_node::storage", "quorate::node"),
    ("quorate_node::sync", "quorate::node"),
    ("quorate_node", "quorate::node"),
    ("quorate_registry::identities", "quorate::registry::iam"),
    ("quorate_registry", "quorate::registry"),
    ("quorate_salvage", "quorate::cli::salvage"),
    ("quorate_setup", "quorate::node::setup"),
    ("quorate_store", "quorate::store"),
    ("quorate_supervisor", "quorate::cli::supervisor"),
    ("quorate_sync::bucket_import", "quorate::import"),
    ("quorate_sync", "quorate"),
    ("quorate_topology", "quorate::topology"),
    ("quorate_values", "quorate::catalog::values"),
    ("quorate", "quorate"),
];

/// The log target of a module, in a buffer that constant evaluation can fill.
pub struct Target {
    bytes: [u8; 96],
    length: usize,
}

impl Target {
    /// Translates a module path. A crate that is not in `TARGETS` fails to compile.
    #[must_use]
    pub const fn of(module: &str) -> Self {
        let mut entries = TARGETS;
        while let [(parent, target), later @ ..] = entries {
            if let Some(rest) = below(module.as_bytes(), parent.as_bytes()) {
                return Self { bytes: [0; 96], length: 0 }.append(target.as_bytes()).append(rest);
            }
            entries = later;
        }
        panic!("this crate has no log target: add it to TARGETS in env/log.rs")
    }

    /// Returns the target.
    #[must_use]
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.length).0) {
            Ok(target) => target,
            Err(_) => panic!("a module path was split inside a character"),
        }
    }

    const fn append(mut self, part: &[u8]) -> Self {
        self.bytes.split_at_mut(self.length).1.split_at_mut(part.len()).0.copy_from_slice(part);
        self.length += part.len();
        self
    }
}

/// Returns the rest of `module` if it is `parent` or one of its submodules.
const fn below<'a>(module: &'a [u8], parent: &[u8]) -> Option<&'a [u8]> {
    match (module, parent) {
        ([] | [b':', ..], []) => Some(module),
        ([a, module @ ..], [b, parent @ ..]) if *a == *b => below(module, parent),
        _ => None,
    }
}

/// Calls a macro of `tracing` with the stable log target of the calling module.
#[macro_export]
macro_rules! log_with_target {
    ($kind:ident, $level:ident, $($argument:tt)+) => {{
        const LOG_TARGET: &str = $crate::env::log::Target::of(module_path!()).as_str();
        $crate::env::log::tracing::$kind!(
            target: LOG_TARGET,
            $crate::env::log::tracing::Level::$level,
            $($argument)+
        )
    }};
}

/// Logs an event at the level `error`.
#[macro_export]
macro_rules! log_error {
    ($($argument:tt)+) => { $crate::log_with_target!(event, ERROR, $($argument)+) };
}

/// Logs an event at the level `warn`.
#[macro_export]
macro_rules! log_warn {
    ($($argument:tt)+) => { $crate::log_with_target!(event, WARN, $($argument)+) };
}

/// Logs an event at the level `info`.
#[macro_export]
macro_rules! log_info {
    ($($argument:tt)+) => { $crate::log_with_target!(event, INFO, $($argument)+) };
}

/// Logs an event at the level `debug`.
#[macro_export]
macro_rules! log_debug {
    ($($argument:tt)+) => { $crate::log_with_target!(event, DEBUG, $($argument)+) };
}

/// Logs an event at the level `trace`.
#[macro_export]
macro_rules! log_trace {
    ($($argument:tt)+) => { $crate::log_with_target!(event, TRACE, $($argument)+) };
}

/// Creates a span at the level `debug`.
#[macro_export]
macro_rules! log_debug_span {
    ($($argument:tt)+) => { $crate::log_with_target!(span, DEBUG, $($argument)+) };
}

#[cfg(test)]
mod tests {
    use super::Target;

    #[test]
    fn targets_are_the_module_paths_of_earlier_releases() {
        for (module, target) in [
            ("quorate_network::net::quic", "quorate::net::quic"),
            ("quorate_cluster::tables::paxos", "quorate::replication::paxos"),
            ("quorate_store", "quorate::store"),
            ("quorate_delivery::outbox::lane", "quorate::catalog::dispatch::lane"),
            ("quorate_maintenance::gc::sweep", "quorate::catalog::gc::sweep"),
            ("quorate_values::expiry", "quorate::catalog::values::expiry"),
            ("quorate_catalog::outbox_index", "quorate::catalog::outbox_index"),
            ("quorate_catalog::usage::quotas", "quorate::catalog::quotas"),
            ("quorate_node::cluster::rebuild", "quorate::node::rebuild"),
            ("quorate::cli::server", "quorate::cli::server"),
            ("quorate_cli::server", "quorate::cli::server"),
            ("quorate_supervisor", "quorate::cli::supervisor"),
            ("quorate_salvage::export", "quorate::cli::salvage::export"),
            ("quorate_admin::backend::repair", "quorate::node::admin::repair"),
        ] {
            assert_eq!(Target::of(module).as_str(), target);
        }
    }
}
