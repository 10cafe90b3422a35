//! The `info` operation, which describes the cluster for `mc admin info`.

use async_trait::async_trait;
use serde_json::{Value, json};

use quorate_access::audit::trace::{TraceQuery, TraceReport};
use quorate_catalog::Catalog;
use quorate_registry::settings::StorageAmount;

use super::buckets::count_objects;

/// The source of the cluster's state. The node implements this trait.
#[async_trait]
pub trait ClusterView: Send + Sync + 'static {
    /// Returns the cluster as this node sees it.
    async fn summary(&self) -> ClusterSummary;

    /// Polls a trace session on all members. The error is a message for the client.
    async fn trace(&self, query: &TraceQuery) -> Result<TraceReport, String>;
}

/// The state of the cluster.
pub struct ClusterSummary {
    /// The cluster ID, which is empty before initialization.
    pub id: String,
    /// Whether the cluster serves clients.
    pub is_served: bool,
    /// The members.
    pub nodes: Vec<NodeSummary>,
}

/// The state of one member.
pub struct NodeSummary {
    /// The node name.
    pub name: String,
    /// The Quorate version.
    pub version: String,
    /// Whether the failure detector considers the node up.
    pub is_up: bool,
    /// The time since the node started, or zero if it is unknown.
    pub uptime_seconds: u64,
}

/// Returns the response document. The document names no storage backend, because `mc` would then
/// print pools and erasure sets, which do not exist here.
pub(super) async fn describe(cluster: &dyn ClusterView, catalog: &Catalog) -> Value {
    let summary = cluster.summary().await;
    let buckets = catalog.registry().buckets();
    let bucket_count = buckets.len();
    let (amounts, _) = count_objects(catalog, &buckets).await;
    let total =
        |part: fn(&StorageAmount) -> u64| amounts.iter().map(part).fold(0, u64::saturating_add);
    let state = |is_up: bool| if is_up { "online" } else { "offline" };
    let servers = summary.nodes.iter().map(|node| {
        json!({
            "endpoint": node.name,
            "state": state(node.is_up),
            "uptime": node.uptime_seconds,
            "version": format!("Quorate {}", node.version),
        })
    });
    json!({
        "mode": state(summary.is_served),
        "deploymentID": summary.id,
        "buckets": { "count": bucket_count },
        "objects": { "count": total(|amount| amount.objects) },
        "usage": { "size": total(|amount| amount.bytes) },
        "servers": servers.collect::<Vec<_>>(),
    })
}
