//! The part of readiness that depends on finding peers by name.
//!
//! A node cannot tell a stale DNS record from a peer that is down, so the rules use only the members that it sees:
//! - After a start it is unready until it has seen a quorum for every partition, for at most [`STARTUP_MAX`].
//! - At any time it is unready while it can serve nothing: it sees a quorum for no partition, and no bucket has a sloppy
//!   level.
//!
//! The failure of one node never makes a running node unready. Nodes whose peers are all IP addresses are exempt,
//! because no lookup can help them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;

use crate::env::Monotonic;
use crate::replication::{Keepers, Level};
use crate::ring::{Layout, Partition};
use crate::types::NodeId;

use super::config::HostPort;
use super::start::COPIES;

/// How long after its start a node that can serve some requests stays unready for the others. It is twice the time for
/// which the default DNS configuration of Kubernetes caches a record.
const STARTUP_MAX: Duration = Duration::from_secs(60);

/// How much of the cluster a node sees. The default is that of a node without a layout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Visibility {
    members: usize,
    /// Members that are down or were never heard from.
    missing: usize,
    partitions: usize,
    /// Partitions for which a majority of the replicas is up.
    with_quorum: usize,
}

impl Visibility {
    /// The visibility of a node that sees the nodes in `up`.
    pub(super) fn of(layout: Option<&Layout>, up: &BTreeSet<NodeId>) -> Self {
        let Some(layout) = layout else { return Self::default() };
        let missing = layout.members().iter().filter(|member| !up.contains(&member.node)).count();
        let has_quorum = |partition: &Partition| {
            let keepers = Keepers::of(layout, *partition);
            let replicas = keepers.owners(COPIES);
            replicas.iter().filter(|node| up.contains(node)).count()
                >= Level::Strict.writes(replicas.len())
        };
        let partitions = layout.partitions().get() as usize;
        let with_quorum = match missing {
            0 => partitions,
            _ => layout.partitions().iter().filter(has_quorum).count(),
        };
        Self { members: layout.members().len(), missing, partitions, with_quorum }
    }

    /// Whether the node has a layout and sees all its members.
    pub(super) const fn is_complete(self) -> bool {
        self.members > 0 && self.missing == 0
    }

    /// Whether the node has no layout, or sees no quorum for some partition.
    pub(super) const fn lacks_quorums(self) -> bool {
        self.members == 0 || self.with_quorum < self.partitions
    }
}

/// Whether missing peers make this node unready.
pub(super) struct PeerReadiness {
    uses_names: bool,
    started: Monotonic,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Default)]
struct State {
    visibility: Visibility,
    /// When the node first saw a quorum for every partition.
    connected: Option<Monotonic>,
}

impl PeerReadiness {
    /// The readiness of a node with these `cluster.peers` that started at `started`.
    pub(super) fn new(peers: &[HostPort], started: Monotonic) -> Self {
        let uses_names = peers.iter().any(|peer| peer.host.parse::<IpAddr>().is_err());
        Self { uses_names, started, state: Mutex::default() }
    }

    /// Records what the node sees at `now`.
    pub(super) fn observe(&self, visibility: Visibility, now: Monotonic) {
        let mut state = self.state.lock();
        state.visibility = visibility;
        if !visibility.lacks_quorums() {
            state.connected.get_or_insert(now);
        }
    }

    /// When a node that finds its peers by name first saw a quorum for every partition.
    pub(super) fn connected(&self) -> Option<Monotonic> {
        self.state.lock().connected.filter(|_| self.uses_names)
    }

    /// Why the node is unready at `now`. `has_sloppy_bucket` is called only if the node sees no quorum at all.
    pub(super) fn obstacle(
        &self,
        now: Monotonic,
        has_sloppy_bucket: impl FnOnce() -> bool,
    ) -> Option<String> {
        let State { visibility, connected } = *self.state.lock();
        let Visibility { members, missing, with_quorum, .. } = visibility;
        let is_starting = connected.is_none() && now.since(self.started) < STARTUP_MAX;
        let is_unready = self.uses_names
            && (is_starting || (missing > 1 && with_quorum == 0 && !has_sloppy_bucket()));
        is_unready.then(|| {
            format!(
                "this node has found only {} of {members} members, too few for a quorum; it keeps resolving and \
                 dialling cluster.peers",
                members - missing
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Monotonic, PeerReadiness, Visibility};

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn node(peer: &str) -> PeerReadiness {
        PeerReadiness::new(&[peer.parse().unwrap()], at(0))
    }

    fn see(node: &PeerReadiness, members: usize, missing: usize, with_quorum: usize) {
        node.observe(Visibility { members, missing, partitions: 8, with_quorum }, at(1));
    }

    #[test]
    fn a_starting_node_waits_a_minute_for_all_quorums_and_longer_only_if_it_can_serve_nothing() {
        let node = node("quorate-1:9002");

        see(&node, 6, 2, 5);
        assert!(node.obstacle(at(59), || true).is_some());
        assert!(node.obstacle(at(60), || false).is_none());
        see(&node, 6, 5, 0);
        assert!(node.obstacle(at(600), || false).is_some());
        assert!(node.obstacle(at(600), || true).is_none());
    }

    #[test]
    fn the_survivors_of_one_failure_stay_ready() {
        for (members, with_quorum) in [(2, 0), (3, 8)] {
            let node = node("quorate-1:9002");
            see(&node, members, 0, 8);

            see(&node, members, 1, with_quorum);

            assert_eq!(node.obstacle(at(2), || false), None);
        }
    }

    #[test]
    fn a_node_without_peer_names_is_exempt() {
        for peer in ["192.0.2.1:9002", "[2001:db8::1]:9002"] {
            let node = node(peer);

            see(&node, 3, 2, 0);

            assert_eq!(node.obstacle(at(2), || false), None);
        }
    }
}
