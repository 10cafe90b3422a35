//! The connection between a node and the MinIO admin API.

use std::sync::Arc;

use quorate_access::audit::trace::{TraceQuery, TraceReport};
use quorate_access::rate_limit::RateLimiter;
use quorate_admin::minio_admin::{
    ClusterSummary, ClusterView, MinioAdminConfig, MinioAdminFrontend, NodeSummary,
};
use quorate_base::env::Clock;
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::Level;
use quorate_macros::boxed;

use crate::config::Config;
use crate::start::Node;

/// Creates the frontend of the MinIO admin API for `node`.
pub(crate) fn frontend(
    config: &Config,
    node: &Arc<Node>,
    clock: &Arc<dyn Clock>,
    limiter: RateLimiter,
) -> Arc<MinioAdminFrontend> {
    let cluster = NodeView { node: Arc::clone(node), default_level: config.s3.default_level };
    let settings = MinioAdminConfig {
        root_domains: config.s3.root_domains.clone(),
        cluster: Arc::new(cluster),
        clock: Arc::clone(clock),
        entropy: Arc::clone(&node.environment().entropy),
        tasks: Arc::clone(&node.environment().tasks),
        limiter,
    };
    Arc::new(MinioAdminFrontend::new(node.catalog.clone(), settings))
}

/// The cluster as one node sees it.
struct NodeView {
    node: Arc<Node>,
    default_level: Level,
}

#[boxed]
impl ClusterView for NodeView {
    async fn trace(&self, query: &TraceQuery) -> Result<TraceReport, String> {
        if self.node.watch_hub.is_closed() {
            return Err("the node is stopping".to_owned());
        }
        self.node.trace(query).await.map_err(|error| error.message)
    }

    async fn summary(&self) -> ClusterSummary {
        let status = self.node.status(self.default_level).await;
        let members = status.nodes.iter().filter(|node| node.member.is_member());
        let nodes = members.map(|node| NodeSummary {
            name: node.name.clone(),
            version: node.software_version.clone(),
            is_up: node.liveness == Liveness::Up,
            uptime_seconds: node.uptime_seconds.unwrap_or_default(),
        });
        ClusterSummary {
            id: status.cluster_id.map(|id| id.to_string()).unwrap_or_default(),
            is_served: status.is_served(),
            nodes: nodes.collect(),
        }
    }
}
