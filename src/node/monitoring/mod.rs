//! The metrics of a node, of its server and of the cluster as a whole.

pub(crate) mod metrics;
pub mod server_metrics;
pub(crate) mod usage_exporter;
