//! The backend of `quorate cluster init`, and the findings for a node that is not part of a
//! cluster.
//!
//! # Failure handling
//! - *A node sees only itself because a port is blocked.* The advice never suggests the number of
//!   visible nodes as the cluster size. A node with configured peers refuses to initialize a
//!   single-node cluster, because that cluster would store only one replica until the other nodes
//!   are added.
//! - *Initialization was interrupted, or a script repeats it.* The request succeeds if it matches
//!   the existing layout, or if membership has changed since the first layout. Members that missed
//!   the layout receive it or fetch it.
//! - *A member was started without its disk while no peer responded.* The node then has a new
//!   identity. It reports that it is not a member, and does not suggest initializing a second
//!   cluster.

use std::time::Duration;

use crate::admin_api::{AdminError, ErrorKind, Finding, InitReport, InitRequest};
use quorate_base::ring::{Layout, LayoutVersion};
use quorate_base::types::{NodeId, name_of};
use quorate_cluster::membership::{BootstrapError, Liveness, PeerState, facts};

use super::control::AdminBackend;
use super::health::codes::HealthCode;

impl AdminBackend {
    /// Creates the first layout. If a matching layout already exists, sends it to all members
    /// again.
    pub(super) async fn init_cluster(
        &self,
        request: InitRequest,
    ) -> Result<InitReport, AdminError> {
        let expected = usize::try_from(request.expect).unwrap_or(usize::MAX);
        let membership = &self.node.membership;
        if let Some(layout) = membership.holder().current() {
            self.check_layout_matches(&layout, expected)?;
            let missed = membership.bring_to_members(&layout).await;
            return Ok(self.init_report(&layout, missed));
        }
        reject_single_node_with_peers(expected, self.other_peer_count)?;
        let timeout = Duration::from_secs(u64::from(request.wait_seconds));
        let result = membership.init(expected, self.partitions, timeout).await;
        let layout = result.map_err(|error| self.bootstrap_error(error))?;
        // If other nodes already had a layout, `init` returned that layout, which may not match
        // this request.
        self.check_layout_matches(&layout, expected)?;
        Ok(self.init_report(&layout, Vec::new()))
    }

    fn check_layout_matches(&self, layout: &Layout, expected: usize) -> Result<(), AdminError> {
        match layout.member(self.node.coordinator.context().node) {
            Some(_) => check_layout_matches(layout, expected),
            None => Err(self.not_a_member_error()),
        }
    }

    /// Returns the error for a node that sees an existing cluster but is not one of its members.
    fn not_a_member_error(&self) -> AdminError {
        let message = "a cluster already exists, and this node is not a member of it";
        AdminError::new(ErrorKind::AlreadyInitialized, message)
            .next(format!("on a member, run: quorate node add {}", self.node.name))
    }

    fn bootstrap_error(&self, error: BootstrapError) -> AdminError {
        let message = error.to_string();
        match error {
            BootstrapError::TooMany { .. } | BootstrapError::TooFew { .. }
                if any_peer_has_layout(&self.node.membership.gossip().peers()) =>
            {
                self.not_a_member_error()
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

    fn init_report(&self, layout: &Layout, missed: Vec<BootstrapError>) -> InitReport {
        let names = self.node.names();
        let name = |node: NodeId| name_of(&names, node);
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

/// Checks that `layout` has the expected number of members. Any layout after the first passes,
/// because the membership may have changed since.
fn check_layout_matches(layout: &Layout, expected: usize) -> Result<(), AdminError> {
    let nodes = layout.members().len();
    if nodes == expected || layout.version() > LayoutVersion(1) {
        return Ok(());
    }
    let message = format!(
        "cluster {} is already initialized with a node count of {nodes}, not {expected}",
        layout.cluster()
    );
    let next = "quorate status; use 'quorate node' to add or remove members";
    Err(AdminError::new(ErrorKind::AlreadyInitialized, message).next(next))
}

/// Rejects a single-node cluster if `cluster.peers` lists other nodes. `others` is the number of
/// those nodes.
fn reject_single_node_with_peers(expected: usize, others: usize) -> Result<(), AdminError> {
    if expected > 1 || others == 0 {
        return Ok(());
    }
    let message = format!(
        "cannot initialize a single-node cluster, which stores only one replica: this node's \
         cluster.peers lists {others} more"
    );
    let next = "run 'quorate cluster init --expect N', where N is the number of initial nodes; for a \
         single-node cluster, clear cluster.peers and restart this node";
    Err(AdminError::new(ErrorKind::Invalid, message).next(next))
}

/// Returns the command that initializes the cluster. The operator must supply the node count,
/// because a blocked port may hide some nodes.
pub(super) fn init_advice(peers: &[PeerState]) -> String {
    // Peers that are down may be former identities of nodes whose data directories were emptied.
    let visible = peers.iter().filter(|peer| peer.liveness == Liveness::Up).count();
    let are = if visible == 1 { "is" } else { "are" };
    format!(
        "quorate cluster init --expect N   (N = number of initial nodes; {visible} {are} visible now)"
    )
}

/// Returns whether any peer has a layout. For a node without a layout, this means that a cluster
/// exists which does not include the node.
pub fn any_peer_has_layout(peers: &[PeerState]) -> bool {
    peers.iter().any(|peer| peer.facts.get(facts::LAYOUT).is_some_and(|version| version != "0"))
}

/// Returns the finding for the node called `name`, which has no layout.
pub(super) fn no_layout_finding(name: &str, peers: &[PeerState]) -> Finding {
    match any_peer_has_layout(peers) {
        true => HealthCode::NotAMember.finding(
            "this node is not a member of the cluster yet and serves no requests",
            format!(
                "on a member, run 'quorate node add {name}'; if this node was already a member, \
                 check that its disk is mounted and restart it"
            ),
        ),
        false => HealthCode::NoLayout
            .finding("the cluster is not initialized and serves no requests", init_advice(peers)),
    }
}

/// Returns a finding if the local node, `own`, has been removed from the layout.
pub(super) fn removed_finding(layout: &Layout, own: NodeId) -> Option<Finding> {
    layout.member(own).is_none().then(|| {
        HealthCode::NotAMember.finding(
            "this node was removed from the cluster and serves no requests",
            "shut this node down and erase its disks",
        )
    })
}

#[cfg(test)]
mod tests {

    use super::{
        check_layout_matches, init_advice, no_layout_finding, reject_single_node_with_peers,
        removed_finding,
    };
    use crate::admin_api::ErrorKind;
    use quorate_base::ring::{Capacity, Layout, Member, PartitionCount};
    use quorate_base::types::{ClusterId, NodeId, Zone};
    use quorate_cluster::membership::{Liveness, PeerState};

    fn member(number: u8) -> Member {
        Member {
            node: NodeId::from_bytes([number; 16]),
            zone: Zone::new("a"),
            capacity: Capacity(100),
            tags: Vec::new(),
        }
    }

    /// Returns a peer that reports the given layout version.
    fn peer(liveness: Liveness, version: &str) -> PeerState {
        PeerState {
            node: NodeId::from_bytes([1; 16]),
            boot: 1,
            peer_address: "127.0.0.1:9002".parse().unwrap(),
            liveness,
            facts: <_>::from_iter([("layout".to_owned(), version.to_owned())]),
        }
    }

    #[test]
    fn repeated_initialization_succeeds() {
        let partitions = PartitionCount::new(64).unwrap();
        let members = (1..=3).map(member).collect();
        let layout = Layout::first(ClusterId::from_bytes([9; 16]), partitions, members).unwrap();

        check_layout_matches(&layout, 3).unwrap();
        let error = check_layout_matches(&layout, 4).unwrap_err();

        assert_eq!(error.code, ErrorKind::AlreadyInitialized);
        assert!(error.message.contains("node count of 3, not 4"), "{}", error.message);

        let grown = layout.next((1..=5).map(member).collect()).unwrap();
        check_layout_matches(&grown, 3).unwrap();
    }

    #[test]
    fn removed_node_is_advised_to_shut_down() {
        let partitions = PartitionCount::new(64).unwrap();
        let members = vec![member(1)];
        let layout = Layout::first(ClusterId::from_bytes([9; 16]), partitions, members).unwrap();

        assert!(removed_finding(&layout, member(1).node).is_none());
        assert!(
            removed_finding(&layout, member(2).node).unwrap().next.contains("shut this node down")
        );
    }

    #[test]
    fn node_with_peers_rejects_single_node_cluster() {
        reject_single_node_with_peers(1, 0).unwrap();
        reject_single_node_with_peers(3, 2).unwrap();

        let error = reject_single_node_with_peers(1, 2).unwrap_err();

        assert!(error.message.contains("cluster.peers lists 2 more"), "{}", error.message);
    }

    #[test]
    fn init_advice_leaves_the_node_count_to_the_operator() {
        let up = || peer(Liveness::Up, "0");

        assert!(init_advice(&[up()]).contains("--expect N "));
        assert!(init_advice(&[up(), peer(Liveness::Down, "0")]).contains("1 is visible now"));
        assert!(init_advice(&[up(), up(), up()]).contains("3 are visible now"));
    }

    #[test]
    fn non_member_is_not_advised_to_initialize_a_second_cluster() {
        let peer_with_layout = |version| peer(Liveness::Up, version);

        assert_eq!(no_layout_finding("n4", &[peer_with_layout("0")]).code, "NO_LAYOUT");
        let left_out = no_layout_finding("n4", &[peer_with_layout("0"), peer_with_layout("1")]);

        assert_eq!(left_out.code, "NOT_A_MEMBER");
        assert!(left_out.next.contains("quorate node add n4") && left_out.next.contains("mounted"));
    }
}
