//! Members that come and go, as the admin API has it done.

use std::sync::Arc;

use crate::admin::{AdminError, CommitRequest, ErrorKind, LayoutChange};
use crate::replication::Outcome;
use crate::ring::Layout;
use crate::topology::{Dangers, LayoutInfo, TopologyError};

use super::control::Control;
use super::founding::{first_step, is_left_out};

impl Control {
    /// Why this node is no member of a cluster, if it is none.
    pub(in crate::node) fn no_member(&self) -> Option<String> {
        let name = &self.node.settings.name;
        match self.node.membership.holder().current() {
            None if is_left_out(&self.node.membership.gossip().peers()) => Some(format!(
                "this node is no member of the cluster yet: 'quorate node add {name}' on a member adds it"
            )),
            None => Some(
                "no layout yet: run 'quorate cluster init --expect N' on one of the N nodes that begin, or \
                 start all of them with cluster.expect"
                    .to_owned(),
            ),
            Some(layout) if layout.member(self.node.coordinator.site().node).is_none() => {
                let reason = "this node is no member of the cluster any more, and can be switched off";
                Some(reason.to_owned())
            }
            Some(_) => None,
        }
    }

    /// The layout in force.
    pub(super) fn layout_in_force(&self) -> Result<Arc<Layout>, AdminError> {
        self.node.membership.holder().current().ok_or_else(|| {
            let peers = self.node.membership.gossip().peers();
            match is_left_out(&peers) {
                true => AdminError::new(ErrorKind::NotInitialized, "this node is no member yet")
                    .next("ask a member: --admin-url http://MEMBER:9001"),
                false => AdminError::new(ErrorKind::NotInitialized, "there is no layout yet")
                    .next(first_step(&peers)),
            }
        })
    }

    pub(super) async fn change_members(
        &self,
        change: LayoutChange,
    ) -> Result<LayoutInfo, AdminError> {
        self.layout_in_force()?;
        let topology = &self.node.topology;
        let is_cancellation = change == LayoutChange::Cancel;
        let changed = match change {
            LayoutChange::Stage(request) => topology.stage(&request).await,
            LayoutChange::Clear => topology.clear_staged().await,
            LayoutChange::Commit(CommitRequest { force: true }) => {
                topology.commit(Dangers::Accepted).await
            }
            LayoutChange::Commit(_) => topology.commit(Dangers::Refused).await,
            LayoutChange::Cancel => topology.cancel().await,
            LayoutChange::ForceCancel => topology.cancel_with(Dangers::Accepted).await,
        };
        changed.map_err(|error| match error {
            TopologyError::Dangerous(_) if is_cancellation => self.unchanged(error).next(
                "start any member that is down and cancel again; to accept the dangers instead: quorate \
                 layout cancel --force",
            ),
            error => self.unchanged(error),
        })
    }

    /// Why members were not changed, and what to do.
    pub(super) fn unchanged(&self, error: TopologyError) -> AdminError {
        let majority = self.node.step_to_restore_majority();
        let (kind, next) = match &error {
            TopologyError::Refused(_) => (ErrorKind::Invalid, "quorate layout show"),
            TopologyError::Dangerous(_) => (
                ErrorKind::Dangerous,
                "quorate layout plan; and if it is meant all the same: quorate layout commit --force",
            ),
            TopologyError::Unavailable { outcome: Outcome::Unknown, .. } => {
                (ErrorKind::Unavailable, "quorate layout show: it may have happened")
            }
            TopologyError::Unavailable { .. } => (ErrorKind::Unavailable, "quorate status"),
            TopologyError::Overtaken => (ErrorKind::Conflict, "quorate layout show"),
        };
        let failure = self.failure(kind, &error);
        match majority.filter(|_| kind == ErrorKind::Unavailable) {
            Some(step) => failure.next(format!(
                "a majority of the metadata voters is needed to change members: {step}. Then check with \
                 'quorate layout show' whether this change took effect"
            )),
            None => failure.next(next),
        }
    }
}
