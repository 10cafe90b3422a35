//! An operator's approval to rebuild one member from an empty data directory
//! (`quorate node rebuild`).
//!
//! An empty data directory usually means that a disk is not mounted, so a member refuses to start
//! on one. With an approval, the member starts as if it had been given `--rebuild`.
//!
//! # Invariants
//! 1. An approval needs no quorum, because it must work when most members are lost. The member that
//!    received the command holds the approval in memory, and the starting node asks every member
//!    that it reaches.
//! 2. An approval names the member's last boot. Every successful start raises the boot counter. An
//!    approval is therefore used at most once, and becomes void if the member starts with its old
//!    disk.
//! 3. An approval expires, so that a forgotten one cannot apply to a later outage.

use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::{Monotonic, deadline_in};
use quorate_base::types::{NodeId, SortedMap};
use quorate_network::net::Transport;

use super::bootstrap::{Membership, MembershipReply, MembershipRequest, call_member};
use super::gossip::Liveness;
use super::rejoin::FormerMember;

/// The time for which an approval is valid.
pub const REBUILD_APPROVAL_LIFETIME: Duration = Duration::from_secs(3_600);

/// The reason why a rebuild was not approved.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApprovalError {
    /// The member is running, so its data directory is not empty.
    #[error("the member is running")]
    Running,
    /// This node has never been in contact with the member.
    #[error("this node has no record of the member")]
    Unknown,
}

struct Approval {
    boot: u32,
    expires: Monotonic,
}

/// The approvals that this node holds, at most one for each member.
#[derive(Default)]
pub(super) struct RebuildApprovals(Mutex<SortedMap<NodeId, Approval>>);

impl RebuildApprovals {
    pub(super) fn covers(&self, node: NodeId, boot: u32, now: Monotonic) -> bool {
        self.0.lock().get(&node).is_some_and(|given| given.boot == boot && now < given.expires)
    }
}

impl Membership {
    /// Allows the member `node` to be rebuilt if its next start finds an empty data directory.
    ///
    /// # Errors
    /// Returns [`ApprovalError`] if the member is running or unknown.
    pub fn approve_rebuild(&self, node: NodeId) -> Result<(), ApprovalError> {
        let (own, peers) = (self.identity().node, self.gossip().peers());
        let peer = peers.iter().find(|peer| peer.node == node);
        if node == own || peer.is_some_and(|peer| peer.liveness == Liveness::Up) {
            return Err(ApprovalError::Running);
        }
        self.state.book.note(own, &peers);
        let known = self.state.book.get(node).ok_or(ApprovalError::Unknown)?;
        let approval = Approval {
            boot: known.incarnations.boot.max(peer.map_or(0, |peer| peer.boot)),
            expires: deadline_in(&*self.env.clock, REBUILD_APPROVAL_LIFETIME),
        };
        self.rebuild_approvals.0.lock().insert(node, approval);
        Ok(())
    }
}

/// Asks `peer` whether it holds an approval for `member`. A failed request counts as no approval.
pub async fn is_rebuild_approved(
    transport: &dyn Transport,
    peer: NodeId,
    member: &FormerMember,
    deadline: Monotonic,
) -> bool {
    let request = MembershipRequest::RebuildApproval { node: member.node, boot: member.boot };
    let reply = call_member(transport, peer, &request, deadline).await;
    matches!(reply, Ok(MembershipReply::RebuildApproval { is_approved: true }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Approval, RebuildApprovals};
    use quorate_base::env::Monotonic;
    use quorate_base::types::NodeId;

    #[test]
    fn an_approval_covers_one_boot_of_one_member_until_it_expires() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let (node, other) = (NodeId::from_bytes([1; 16]), NodeId::from_bytes([2; 16]));
        let approvals = RebuildApprovals::default();
        approvals.0.lock().insert(node, Approval { boot: 4, expires: at(10) });

        assert!(approvals.covers(node, 4, at(9)));
        assert!(!approvals.covers(node, 4, at(10)));
        assert!(!approvals.covers(node, 5, at(9)));
        assert!(!approvals.covers(other, 4, at(9)));
    }
}
