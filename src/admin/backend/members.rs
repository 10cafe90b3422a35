//! The backend of membership changes: staging, committing and cancelling layout changes.

use std::sync::Arc;
use std::time::Duration;

use crate::admin_api::{AdminError, CommitRequest, ErrorKind, LayoutChange, MaintenanceRequest};
use crate::backend::LocalNode;
use quorate_base::ring::Layout;
use quorate_cluster::tables::Outcome;
use quorate_topology::{
    DangerPolicy, HealingReport, LayoutInfo, MemberSelector, PlanPreview, StageRequest,
    TopologyError,
};

use super::control::AdminBackend;
use super::init::{any_peer_has_layout, init_advice};

impl dyn LocalNode {
    /// Returns the reason why this node is not a cluster member, or `None` if it is a member.
    pub fn non_member_reason(&self) -> Option<String> {
        let name = &self.name;
        match self.membership.holder().current() {
            None if any_peer_has_layout(&self.membership.gossip().peers()) => Some(format!(
                "this node is not a member of the cluster yet: run 'quorate node add {name}' on \
                 a member"
            )),
            None => Some(
                "no layout yet: run 'quorate cluster init --expect N' on one of the N initial \
                 nodes, or start all of them with cluster.expect set"
                    .to_owned(),
            ),
            Some(layout) if layout.member(self.coordinator.context().node).is_none() => {
                let reason = "this node is no longer a member of the cluster and can be shut down";
                Some(reason.to_owned())
            }
            Some(_) => None,
        }
    }

    /// Returns the current layout, or an error with advice if this node has no layout.
    pub fn current_layout(&self) -> Result<Arc<Layout>, AdminError> {
        self.membership.holder().current().ok_or_else(|| {
            let peers = self.membership.gossip().peers();
            match any_peer_has_layout(&peers) {
                true => AdminError::new(
                    ErrorKind::NotInitialized,
                    "this node is not a member of the cluster yet",
                )
                .next("send the command to a member: --admin-url http://MEMBER:9001"),
                false => AdminError::new(
                    ErrorKind::NotInitialized,
                    "the cluster is not initialized and has no layout yet",
                )
                .next(init_advice(&peers)),
            }
        })
    }
}

impl AdminBackend {
    /// Previews a commit with `more` changes, or without them a cancellation.
    pub(super) async fn preview_members(
        &self,
        more: Option<StageRequest>,
    ) -> Result<PlanPreview, AdminError> {
        let (layout, topology) = (self.node.current_layout()?, &self.node.topology);
        let preview = match more {
            None => topology.preview_cancellation(&layout),
            Some(more) => {
                topology.await_joining_nodes(&more).await;
                topology.preview_with(&*self.node.current_layout()?, &more)
            }
        };
        preview.map_err(|error| self.topology_error(error))
    }

    pub(super) async fn change_members(
        &self,
        change: LayoutChange,
    ) -> Result<LayoutInfo, AdminError> {
        self.node.current_layout()?;
        let topology = &self.node.topology;
        let is_cancellation = matches!(change, LayoutChange::Cancel(_));
        let policy = |CommitRequest { force }| {
            if force { DangerPolicy::Accepted } else { DangerPolicy::Refused }
        };
        let changed = match change {
            LayoutChange::Stage(request) => topology.stage(&request).await,
            LayoutChange::Clear => topology.clear_staged().await,
            LayoutChange::Commit(request) => topology.commit(policy(request)).await,
            LayoutChange::Cancel(request) => topology.cancel(policy(request)).await,
        };
        changed.map_err(|error| match error {
            TopologyError::Dangerous(_) if is_cancellation => self.topology_error(error).next(
                "start any member that is down and cancel again; to accept the risks instead, \
                 run: quorate layout cancel --force",
            ),
            error => self.topology_error(error),
        })
    }

    pub(super) async fn set_maintenance(
        &self,
        members: MemberSelector<'_>,
        request: MaintenanceRequest,
    ) -> Result<HealingReport, AdminError> {
        let changed = self
            .node
            .topology
            .set_maintenance_of(members, Duration::from_secs(request.seconds))
            .await;
        changed.map_err(|error| match error {
            TopologyError::Refused(_) => self.topology_error(error).next("quorate node list"),
            error => self.topology_error(error),
        })
    }

    /// Converts a failed membership change into an admin API error with the next step.
    pub(super) fn topology_error(&self, error: TopologyError) -> AdminError {
        let majority_advice = self.node.step_to_restore_majority();
        let (kind, next) = match &error {
            TopologyError::Refused(_) => (ErrorKind::Invalid, "quorate layout show"),
            TopologyError::Dangerous(_) => (
                ErrorKind::Dangerous,
                "review the risks with 'quorate layout plan'; to accept them, run: quorate \
                 layout commit --force",
            ),
            TopologyError::Unavailable { outcome: Outcome::Unknown, .. } => (
                ErrorKind::Unavailable,
                "the change may have taken effect; check with: quorate layout show",
            ),
            TopologyError::Unavailable { .. } => (ErrorKind::Unavailable, "quorate status"),
            TopologyError::Overtaken => (ErrorKind::Conflict, "quorate layout show"),
        };
        let failure = self.admin_error(kind, &error);
        match majority_advice.filter(|_| kind == ErrorKind::Unavailable) {
            Some(step) => failure.next(format!(
                "a majority of the metadata voters is needed to change members: {step}. Then check with \
                 'quorate layout show' whether this change took effect"
            )),
            None => failure.next(next),
        }
    }
}
