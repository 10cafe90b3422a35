//! The readiness rules for a node that lacks peers.
//!
//! A node cannot distinguish a stale DNS record from a peer that is down, so the rules depend only
//! on the members that the node sees:
//! - After startup, the node is unready until it has seen a quorum for every partition. This wait
//!   ends after [`STARTUP_MAX`] at the latest.
//! - At any time, the node is unready while it can serve nothing: no partition has a quorum, and no
//!   bucket has a sloppy consistency level.
//!
//! The failure of one node never makes a running node unready. If all peers are configured as IP
//! addresses, no rule applies until the node has seen its quorums, so that a script can start such
//! nodes one after another and wait for each. The disks of a sole server start together, and have no
//! such exemption.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::Monotonic;
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::NodeId;
use quorate_cluster::tables::{Level, ReplicaSet};

use crate::config::HostPort;
use quorate_admin::backend::DEFAULT_REPLICATION_FACTOR;

/// Maximum time after startup for which a node stays unready while only some partitions have a
/// quorum. The value is twice the time for which Kubernetes DNS caches a record by default.
const STARTUP_MAX: Duration = Duration::from_secs(60);

/// The part of the cluster that a node sees. The default value describes a node without a layout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Visibility {
    members: usize,
    /// Number of members that are down or have never been seen.
    missing: usize,
    partitions: usize,
    /// Number of partitions for which a majority of the replicas is up.
    with_quorum: usize,
    is_sole_server: bool,
}

impl Visibility {
    /// Computes the visibility of a node that sees the nodes in `up`.
    pub(crate) fn of(layout: Option<&Layout>, up: &BTreeSet<NodeId>) -> Self {
        let Some(layout) = layout else { return Self::default() };
        let missing = layout.members().iter().filter(|member| !up.contains(&member.node)).count();
        let has_quorum = |partition: &Partition| {
            let replica_set = ReplicaSet::of(layout, *partition);
            let replicas = replica_set.owners(DEFAULT_REPLICATION_FACTOR);
            replicas.iter().filter(|node| up.contains(node)).count()
                >= Level::Strict.writes(replicas.len())
        };
        let partitions = layout.partition_count();
        let with_quorum = match missing {
            0 => partitions,
            _ => layout.all_partitions().filter(has_quorum).count(),
        };
        let (members, is_sole_server) = (layout.members().len(), layout.is_sole_server());
        Self { members, missing, partitions, with_quorum, is_sole_server }
    }

    /// Returns whether the node has a layout and sees all of its members.
    pub(crate) const fn is_complete(self) -> bool {
        self.members > 0 && self.missing == 0
    }

    /// Returns whether the node has no layout, or sees no quorum for some partition.
    pub(crate) const fn lacks_quorums(self) -> bool {
        self.members == 0 || self.with_quorum < self.partitions
    }
}

/// The state that determines whether missing peers make this node unready.
pub(crate) struct PeerReadiness {
    uses_names: bool,
    started: Monotonic,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Default)]
struct State {
    visibility: Visibility,
    /// The time when the node first saw a quorum for every partition.
    connected: Option<Monotonic>,
}

impl PeerReadiness {
    /// Creates the state for a node with the given `cluster.peers` and start time.
    pub(crate) fn new(peers: &[HostPort], started: Monotonic) -> Self {
        let uses_names = peers.iter().any(|peer| peer.host.parse::<IpAddr>().is_err());
        Self { uses_names, started, state: Mutex::default() }
    }

    /// Records what the node sees at `now`.
    pub(crate) fn observe(&self, visibility: Visibility, now: Monotonic) {
        let mut state = self.state.lock();
        state.visibility = visibility;
        if !visibility.lacks_quorums() {
            state.connected.get_or_insert(now);
        }
    }

    /// Returns the time when the node first saw a quorum for every partition. Returns `None` for a
    /// node whose peers are all IP addresses.
    pub(crate) fn connected(&self) -> Option<Monotonic> {
        self.state.lock().connected.filter(|_| self.uses_names)
    }

    /// Returns the reason why the node is unready at `now`, if there is one. `has_sloppy_bucket` is
    /// called only if no partition has a quorum.
    pub(crate) fn unready_reason(
        &self,
        now: Monotonic,
        has_sloppy_bucket: impl FnOnce() -> bool,
    ) -> Option<String> {
        let State { visibility, connected } = *self.state.lock();
        let Visibility { members, missing, with_quorum, is_sole_server, .. } = visibility;
        let is_starting = connected.is_none() && now.since(self.started) < STARTUP_MAX;
        let is_isolated = missing > 1 && with_quorum == 0 && !has_sloppy_bucket();
        let is_unready = match self.uses_names {
            true => is_starting || is_isolated,
            false => (connected.is_some() || is_sole_server) && is_isolated,
        };
        let remedy = match is_sole_server {
            true => "see 'quorate disk list'",
            false => "it continues to resolve and dial cluster.peers",
        };
        let found = members - missing;
        is_unready.then(|| {
            format!(
                "this node has found only {found} of {members} members, too few for a quorum; {remedy}"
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
        let seen = Visibility { members, missing, partitions: 8, with_quorum, ..<_>::default() };
        node.observe(seen, at(1));
    }

    #[test]
    fn a_starting_node_waits_a_minute_for_all_quorums_and_longer_only_if_it_can_serve_nothing() {
        let node = node("quorate-1:9002");

        see(&node, 6, 2, 5);
        assert!(node.unready_reason(at(59), || true).is_some());
        assert!(node.unready_reason(at(60), || false).is_none());
        see(&node, 6, 5, 0);
        assert!(node.unready_reason(at(600), || false).is_some());
        assert!(node.unready_reason(at(600), || true).is_none());
    }

    #[test]
    fn the_survivors_of_one_failure_stay_ready() {
        for (members, with_quorum) in [(2, 0), (3, 8)] {
            let node = node("quorate-1:9002");
            see(&node, members, 0, 8);

            see(&node, members, 1, with_quorum);

            assert_eq!(node.unready_reason(at(2), || false), None);
        }
    }

    #[test]
    fn a_sole_server_that_starts_without_most_disks_is_unready() {
        let node = PeerReadiness::new(&[], at(0));
        let seen = Visibility { members: 4, partitions: 8, is_sole_server: true, ..<_>::default() };

        node.observe(Visibility { missing: 3, ..seen }, at(1));
        assert!(node.unready_reason(at(600), || false).is_some());
        node.observe(Visibility { missing: 2, with_quorum: 4, ..seen }, at(601));
        assert_eq!(node.unready_reason(at(601), || false), None);
    }

    #[test]
    fn a_node_without_peer_names_is_exempt_until_it_has_seen_its_quorums() {
        for peer in ["192.0.2.1:9002", "[2001:db8::1]:9002"] {
            let node = node(peer);

            see(&node, 3, 2, 0);

            assert_eq!(node.unready_reason(at(2), || false), None);
            see(&node, 3, 0, 8);
            see(&node, 3, 2, 0);
            assert!(node.unready_reason(at(2), || false).is_some());
        }
    }
}
