//! Response types for the settings and the diagnostics of the nodes.

use serde::{Deserialize, Serialize};

use super::disks::DisksReport;
use super::workers::WorkersReport;

/// The response to `GET /v1/config`: the settings with which the nodes run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SettingsReport {
    /// All settings, sorted by key.
    pub settings: Vec<SettingInfo>,
    /// The nodes that responded, sorted by name.
    pub nodes: Vec<ReloadState>,
    /// The nodes whose settings are unknown.
    pub missing: Vec<MissingResponse>,
}

/// One configuration key across the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SettingInfo {
    /// The key, in the form `section.key`.
    pub key: String,
    /// Whether a reload applies a change of this key.
    pub reloadable: bool,
    /// The distinct values, starting with the most common one.
    pub values: Vec<SettingValue>,
}

/// One value of a key, and the nodes that use it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SettingValue {
    /// The formatted value, without secrets; empty if the key is not set.
    pub value: String,
    /// The names of the nodes.
    pub nodes: Vec<String>,
}

/// The state that the reloads have left on one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReloadState {
    /// The node name.
    pub name: String,
    /// Whether the latest reload found an invalid configuration.
    pub reload_failed: bool,
    /// The changed keys that the latest successful reload could not apply.
    pub needs_restart: Vec<String>,
}

/// A node that is down or did not respond.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MissingResponse {
    /// The node name.
    pub name: String,
    /// The reason why there is no response.
    pub reason: String,
}

/// The response to `POST /v1/config/reload`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReloadReport {
    /// Whether all responding nodes had a valid configuration. If not, no node changed anything.
    pub applied: bool,
    /// The nodes that responded, sorted by name.
    pub nodes: Vec<NodeReload>,
    /// The nodes that did not confirm the reload.
    pub missing: Vec<MissingResponse>,
}

/// The result of a reload on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeReload {
    /// The node name.
    pub name: String,
    /// The keys whose new values are now in effect.
    pub changed: Vec<String>,
    /// The changed keys that a reload cannot apply.
    pub needs_restart: Vec<String>,
    /// Whether the node loaded a new TLS certificate.
    pub certificate_changed: bool,
    /// The reason why the node rejected its configuration or certificate; `null` on success.
    pub error: Option<String>,
}

/// The response to `GET /v1/nodes/{name}/diagnostics`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeDiagnostics {
    /// The node's metrics in the Prometheus text format.
    pub metrics: String,
    /// The node's background workers.
    pub workers: WorkersReport,
    /// The node's disks; `null` if they could not be examined in time.
    pub disks: Option<DisksReport>,
}
