//! The first layout as an operator asks for it, and what counts of a node's configuration afterwards.
//!
//! # What can go wrong, and what answers it
//! - *A node sees only itself, for a port is blocked.* Nobody is told to make a cluster of as many
//!   nodes as are seen, and a node that is to have peers does not found a cluster alone: that would
//!   keep one copy of everything until the others are added.
//! - *The founding broke off, or is done again by a script.* If it asks for what there is, it
//!   succeeds; members that missed the layout are brought it, or fetch it. So it does if members were changed since.
//! - *A member was started without its disk while no peer answered.* It is nobody, and says why
//!   instead of proposing another founding.

use std::time::Duration;

use crate::admin::{AdminError, ErrorKind, Finding, InitReport, InitRequest};
use crate::membership::{BootstrapError, Liveness, PeerState, facts};
use crate::ring::{Layout, LayoutVersion};
use crate::types::NodeId;

use super::control::Control;
use super::health::codes::HealthCode;

impl Control {
    /// Writes the first layout. If there is one of as many nodes, brings it to all of them again.
    pub(super) async fn found(&self, request: InitRequest) -> Result<InitReport, AdminError> {
        let expected = usize::try_from(request.expect).unwrap_or(usize::MAX);
        let membership = &self.node.membership;
        if let Some(layout) = membership.holder().current() {
            self.agree(&layout, expected)?;
            let missed = membership.bring_to_members(&layout).await;
            return Ok(self.founded(&layout, missed));
        }
        refuse_to_be_alone(expected, self.others)?;
        let patience = Duration::from_secs(u64::from(request.wait_seconds));
        let made = membership.init(expected, self.partitions, patience).await;
        let layout = made.map_err(|error| self.refuse(error))?;
        // Others may have had one.
        self.agree(&layout, expected)?;
        Ok(self.founded(&layout, Vec::new()))
    }

    fn agree(&self, layout: &Layout, expected: usize) -> Result<(), AdminError> {
        match layout.member(self.node.coordinator.site().node) {
            Some(_) => agree(layout, expected),
            None => Err(self.outside()),
        }
    }

    /// There is a cluster, and this node is no member.
    fn outside(&self) -> AdminError {
        let message = "there is a cluster already, and this node is no member of it";
        AdminError::new(ErrorKind::AlreadyInitialized, message)
            .next(format!("quorate node add {}, on a member", self.node.settings.name))
    }

    fn refuse(&self, error: BootstrapError) -> AdminError {
        let message = self.node.catalog.with_names(&error.to_string());
        match error {
            BootstrapError::TooMany { .. } | BootstrapError::TooFew { .. }
                if is_left_out(&self.node.membership.gossip().peers()) =>
            {
                self.outside()
            }
            BootstrapError::AlreadyMember(_) => {
                AdminError::new(ErrorKind::AlreadyInitialized, message).next("quorate status")
            }
            BootstrapError::TooLarge { .. } | BootstrapError::Alike(_) => {
                AdminError::new(ErrorKind::Invalid, message)
            }
            _ => AdminError::new(ErrorKind::Unavailable, message).next("quorate status"),
        }
    }

    fn founded(&self, layout: &Layout, missed: Vec<BootstrapError>) -> InitReport {
        let names = self.node.names();
        let name = |node: NodeId| names.get(&node).cloned().unwrap_or_else(|| node.short());
        let missed = missed.into_iter().map(|error| match error {
            BootstrapError::Member { name, reason } => format!("{name} ({reason})"),
            error => error.to_string(),
        });
        InitReport {
            cluster_id: layout.cluster(),
            layout_version: layout.version().0,
            missed: missed.collect(),
            nodes: layout.members().iter().map(|member| name(member.node)).collect(),
        }
    }
}

/// Whether the layout in force is the one that is asked for, or came after it.
fn agree(layout: &Layout, expected: usize) -> Result<(), AdminError> {
    let nodes = layout.members().len();
    if nodes == expected || layout.version() > LayoutVersion(1) {
        return Ok(());
    }
    let message = format!(
        "cluster {} has its first layout already, of {nodes} nodes and not of {expected}",
        layout.cluster()
    );
    let next = "quorate status; members are changed with 'quorate node'";
    Err(AdminError::new(ErrorKind::AlreadyInitialized, message).next(next))
}

/// `others`: how many other nodes the configuration names.
fn refuse_to_be_alone(expected: usize, others: usize) -> Result<(), AdminError> {
    if expected > 1 || others == 0 {
        return Ok(());
    }
    let message = format!(
        "a cluster of one node keeps one copy of everything; but this node's cluster.peers names {others} \
         more"
    );
    let next = "quorate cluster init --expect N, with N = all nodes that begin together; or empty \
                cluster.peers and start this node again, if it is to begin alone";
    Err(AdminError::new(ErrorKind::Invalid, message).next(next))
}

/// What to type before there is a layout. How many nodes there will be is the operator's to say:
/// those that are seen may be few because a port is blocked.
pub(super) fn first_step(peers: &[PeerState]) -> String {
    // Those that are down may be what others were before their folders were emptied.
    let seen = peers.iter().filter(|peer| peer.liveness == Liveness::Up).count();
    let are = if seen == 1 { "is" } else { "are" };
    format!(
        "quorate cluster init --expect N   (N = all nodes that begin together; {seen} {are} seen now)"
    )
}

/// Whether there is a cluster that this node, which has no layout, is no member of.
pub(in crate::node) fn is_left_out(peers: &[PeerState]) -> bool {
    peers.iter().any(|peer| peer.facts.get(facts::LAYOUT).is_some_and(|version| version != "0"))
}

/// What is to be done about the node of that name, which has no layout.
pub(super) fn no_layout(name: &str, peers: &[PeerState]) -> Finding {
    match is_left_out(peers) {
        true => HealthCode::NotAMember.finding("this node is no member of the cluster yet, and serves nothing", format!(
                "quorate node add {name}, on a member; but if it was one: see that its disk is mounted, and \
                 start it again"
            )),
        false => HealthCode::NoLayout.finding("this cluster has no layout yet and serves nothing", first_step(peers)),
    }
}

/// What is to be done about the node that answers, if the layout does not name it any more.
pub(super) fn removed(layout: &Layout, own: NodeId) -> Option<Finding> {
    layout.member(own).is_none().then(|| {
        HealthCode::NotAMember.finding(
            "this node was removed from the cluster, and serves nothing",
            "switch it off, and erase its disk",
        )
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{agree, first_step, no_layout, refuse_to_be_alone, removed};
    use crate::admin::ErrorKind;
    use crate::membership::{Liveness, PeerState};
    use crate::ring::{Capacity, Layout, Member, PartitionCount};
    use crate::types::{ClusterId, NodeId, Zone};

    fn member(number: u8) -> Member {
        Member {
            node: NodeId::from_bytes([number; 16]),
            zone: Zone::new("a"),
            capacity: Capacity(100),
            tags: Vec::new(),
        }
    }

    /// A peer that says that it has this version of the layout.
    fn peer(liveness: Liveness, version: &str) -> PeerState {
        PeerState {
            node: NodeId::from_bytes([1; 16]),
            boot: 1,
            peer_address: "127.0.0.1:9002".parse().unwrap(),
            liveness,
            facts: BTreeMap::from([("layout".to_owned(), version.to_owned())]),
        }
    }

    #[test]
    fn founding_the_same_cluster_again_is_no_failure() {
        let partitions = PartitionCount::new(64).unwrap();
        let members = (1..=3).map(member).collect();
        let layout = Layout::first(ClusterId::from_bytes([9; 16]), partitions, members).unwrap();

        agree(&layout, 3).unwrap();
        let refused = agree(&layout, 4).unwrap_err();

        assert_eq!(refused.code, ErrorKind::AlreadyInitialized);
        assert!(refused.message.contains("of 3 nodes and not of 4"), "{}", refused.message);

        let grown = layout.next((1..=5).map(member).collect()).unwrap();
        agree(&grown, 3).unwrap();
    }

    #[test]
    fn a_node_that_was_removed_can_be_switched_off() {
        let partitions = PartitionCount::new(64).unwrap();
        let members = vec![member(1)];
        let layout = Layout::first(ClusterId::from_bytes([9; 16]), partitions, members).unwrap();

        assert!(removed(&layout, member(1).node).is_none());
        assert!(removed(&layout, member(2).node).unwrap().next.contains("switch it off"));
    }

    #[test]
    fn a_node_that_is_to_have_peers_founds_no_cluster_alone() {
        refuse_to_be_alone(1, 0).unwrap();
        refuse_to_be_alone(3, 2).unwrap();

        let refused = refuse_to_be_alone(1, 2).unwrap_err();

        assert!(refused.message.contains("cluster.peers names 2 more"), "{}", refused.message);
    }

    #[test]
    fn nobody_is_told_to_found_a_cluster_of_as_many_nodes_as_are_seen() {
        let up = || peer(Liveness::Up, "0");

        assert!(first_step(&[up()]).contains("--expect N "));
        assert!(first_step(&[up(), peer(Liveness::Down, "0")]).contains("1 is seen now"));
        assert!(first_step(&[up(), up(), up()]).contains("3 are seen now"));
    }

    #[test]
    fn a_node_that_its_cluster_does_not_know_is_not_told_to_found_one() {
        let knows = |version| peer(Liveness::Up, version);

        assert_eq!(no_layout("n4", &[knows("0")]).code, "NO_LAYOUT");
        let left_out = no_layout("n4", &[knows("0"), knows("1")]);

        assert_eq!(left_out.code, "NOT_A_MEMBER");
        assert!(left_out.next.contains("quorate node add n4") && left_out.next.contains("mounted"));
    }
}
