//! The backend of `quorate report`: the metrics, workers and disks of any one node.

use std::time::Duration;

use crate::admin_api::{AdminError, ApiResult, ErrorKind, NodeDiagnostics};
use quorate_base::env::{deadline_in, metrics, timeout_at};

use super::control::AdminBackend;
use super::peer_queries::PeerQuery;

/// Timeout for examining the disks. The metrics of a node with a hung disk must still arrive.
const DISKS_TIMEOUT: Duration = Duration::from_secs(5);

impl AdminBackend {
    /// Returns the diagnostics of the node with the name or ID `wanted`.
    pub(super) async fn diagnostics(&self, wanted: &str) -> ApiResult<NodeDiagnostics> {
        let mut nodes = self.node.queried_nodes().into_iter();
        let Some((_, node)) = nodes.find(|(name, id)| name == wanted || id.to_string() == wanted)
        else {
            let message = format!("'{wanted}' is neither a member nor a running node");
            return Err(AdminError::new(ErrorKind::NotFound, message).next("quorate status"));
        };
        let response = self.ask(node, PeerQuery::Diagnostics).await;
        response.map_err(|reason| AdminError::new(ErrorKind::Unavailable, reason))
    }

    pub(super) async fn local_diagnostics(&self) -> NodeDiagnostics {
        let clock = &*self.node.clock;
        let disks =
            timeout_at(clock, deadline_in(clock, DISKS_TIMEOUT), self.node.change_disks(None))
                .await;
        NodeDiagnostics {
            metrics: metrics::exposition(),
            workers: self.node.workers_report(),
            disks: disks.and_then(Result::ok),
        }
    }
}
