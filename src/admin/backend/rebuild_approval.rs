//! The backend of `quorate node rebuild`: resolves the member's name and records the approval.

use crate::admin_api::{AdminError, ErrorKind, RebuildApproval};
use quorate_base::env::log;
use quorate_base::types::NodeId;
use quorate_cluster::membership::{ApprovalError, REBUILD_APPROVAL_LIFETIME};

use super::control::AdminBackend;

impl AdminBackend {
    /// Approves the rebuild of the member with this name or id, or of all disks of this server.
    pub(super) fn record_rebuild_approval(
        &self,
        name: &str,
    ) -> Result<RebuildApproval, AdminError> {
        let unknown = match self.member_to_rebuild(name) {
            Ok(id) => return self.approve_member(name, id),
            Err(error) => error,
        };
        let layout = self.node.current_layout()?;
        let disks = || layout.members().iter().filter(|member| member.server() == Some(name));
        if disks().any(|disk| self.node.coordinator.is_live(disk.node)) {
            let message = format!("cannot rebuild {name}: the server is running");
            return Err(AdminError::new(ErrorKind::Conflict, message).next(
                "to rebuild one of its disks, run on that server: quorate disk replace PATH",
            ));
        }
        let approvals = disks().map(|disk| self.approve_member(name, disk.node));
        let last = approvals.collect::<Result<Vec<_>, _>>()?.pop().ok_or(unknown)?;
        Ok(RebuildApproval { name: name.to_owned(), ..last })
    }

    fn approve_member(&self, name: &str, id: NodeId) -> Result<RebuildApproval, AdminError> {
        let layout = self.node.current_layout()?;
        let has_sources = layout.members().iter().any(|it| it.node != id && it.capacity.owns());
        self.node.membership.approve_rebuild(id).map_err(|error| {
            let next = match error {
                ApprovalError::Running if !has_sources => {
                    "keep its data directory, which holds the only copy; if it is damaged, stop \
                     the node and run 'quorate salvage export'"
                }
                ApprovalError::Running => {
                    "stop that node, empty its data directory, wait until 'quorate status' shows \
                     it as down, and repeat this command"
                }
                ApprovalError::Unknown => "run this command on another member",
            };
            AdminError::new(ErrorKind::Conflict, format!("cannot rebuild {name}: {error}"))
                .next(next)
        })?;
        log::info!(name, node = %id, "approved the rebuild of a member");
        Ok(RebuildApproval {
            name: self.node.coordinator.peers().name_of(id),
            id,
            held_by: self.node.name.clone(),
            valid_seconds: REBUILD_APPROVAL_LIFETIME.as_secs(),
        })
    }

    /// Resolves a name or id to a member. Non-members are ignored, because a node that started
    /// empty while no peer responded has the same name under a new id.
    pub(super) fn member_to_rebuild(&self, name: &str) -> Result<NodeId, AdminError> {
        let (layout, names) = (self.node.current_layout()?, self.node.names());
        let matches_name = |id: &NodeId| {
            names.get(id).is_some_and(|known| known == name)
                || id.short() == name
                || id.to_string() == name
        };
        let members = layout.members().iter().map(|member| member.node);
        match members.filter(matches_name).collect::<Vec<_>>()[..] {
            [id] => Ok(id),
            [] => {
                let message = format!("cannot rebuild {name}: no member has this name or id");
                Err(AdminError::new(ErrorKind::NotFound, message).next("quorate status"))
            }
            _ => {
                let message = format!("cannot rebuild {name}: several members have this name");
                Err(AdminError::new(ErrorKind::Conflict, message)
                    .next("specify the member's id, which 'quorate status -o json' shows"))
            }
        }
    }
}
