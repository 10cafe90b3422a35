//! The sizes of the nodes' disks, and the default capacity that follows from them. This module
//! performs no I/O.
//!
//! A capacity is a weight, and earlier releases defaulted to 100 GiB on any disk. Beside such members,
//! a node with its true size would receive almost all data, so its default is scaled like theirs.

use serde::{Deserialize, Serialize};

use quorate_base::ring::{Capacity, Member};
use quorate_base::types::{ByteCount, NodeId, SortedMap};

use super::bootstrap::member_of;
use super::facts;
use super::gossip::PeerState;

const FORMER_DEFAULT: Capacity = Capacity(100);
const GIB: f64 = (1_u64 << 30) as f64;

/// The disks of a node, as it measured them at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskSize {
    /// The total size of the file systems for object data, in bytes.
    pub bytes: u64,
    /// The device number of the first of these file systems, or the ID of its btrfs or ZFS pool.
    pub file_system: u64,
    /// The name of the drive that holds that file system.
    pub drive: String,
    /// Whether `node.capacity` is unset.
    pub is_capacity: bool,
}

impl DiskSize {
    /// The gossip key, whose value is JSON.
    pub const FACT: &str = "disk_size";

    /// Returns the size that `peer` publishes.
    #[must_use]
    pub fn of(peer: &PeerState) -> Option<Self> {
        serde_json::from_str(peer.facts.get(Self::FACT)?).ok().filter(|it: &Self| it.bytes > 0)
    }
}

/// Returns each node's space in GiB. The nodes of a server divide a file system that they share.
fn spaces<'a>(peers: impl Iterator<Item = &'a PeerState>) -> SortedMap<NodeId, f64> {
    let mut file_systems: SortedMap<(String, u64), Vec<(NodeId, u64)>> = SortedMap::new();
    for (peer, size) in peers.filter_map(|peer| Some((peer, DiskSize::of(peer)?))) {
        let server = peer.facts.get(facts::SERVER).cloned();
        let machine = server.unwrap_or_else(|| peer.node.to_string());
        file_systems.entry((machine, size.file_system)).or_default().push((peer.node, size.bytes));
    }
    let mut spaces = SortedMap::new();
    for nodes in file_systems.values() {
        let divisor = GIB * nodes.len() as f64;
        for (node, bytes) in nodes {
            spaces.insert(*node, *bytes as f64 / divisor);
        }
    }
    spaces
}

/// Returns the member that `peer` becomes beside `members`.
#[must_use]
pub fn new_member(peer: &PeerState, members: &[Member], peers: &[PeerState]) -> Member {
    let member = member_of(peer);
    let Some(size) = DiskSize::of(peer).filter(|size| size.is_capacity) else { return member };
    let storing = || members.iter().filter(|it| it.capacity.owns() && it.node != peer.node);
    let shares_file_system = |other: &&Member| {
        let published = || DiskSize::of(peers.iter().find(|it| it.node == other.node)?);
        member.server().is_some()
            && other.server() == member.server()
            && published().is_some_and(|it| it.file_system == size.file_system)
    };
    if let Some(capacity) = storing().find(shares_file_system).map(|it| it.capacity) {
        return Member { capacity, ..member };
    }
    let spaces = spaces(peers.iter());
    let Some(own) = spaces.get(&peer.node) else { return member };
    let known = storing().filter_map(|it| Some((f64::from(it.capacity.0), spaces.get(&it.node)?)));
    let (weights, space) =
        known.fold((0.0, 0.0), |sum: (f64, f64), it| (sum.0 + it.0, sum.1 + it.1));
    let gib = match storing().any(|it| it.capacity == FORMER_DEFAULT) {
        false => own.ceil(),
        true if space > 0.0 => (own * weights / space).round(),
        true => f64::from(FORMER_DEFAULT.0),
    };
    Member { capacity: Capacity((gib as u32).max(1)), ..member }
}

/// Returns the members of the first layout.
pub(super) fn first_members(peers: &[PeerState]) -> Vec<Member> {
    let is_fixed = |peer: &&PeerState| DiskSize::of(peer).is_none_or(|size| !size.is_capacity);
    let fixed: Vec<Member> = peers.iter().filter(is_fixed).map(member_of).collect();
    peers.iter().map(|peer| new_member(peer, &fixed, peers)).collect()
}

/// Converts the space that is usable according to the capacities of `members` into the space that
/// their disks provide. A configured capacity counts only up to the size of its disks.
#[must_use]
pub fn usable_space(nominal: ByteCount, members: &[Member], peers: &[PeerState]) -> ByteCount {
    let capacities: SortedMap<NodeId, Capacity> =
        members.iter().filter(|it| it.capacity.owns()).map(|it| (it.node, it.capacity)).collect();
    let spaces = spaces(peers.iter().filter(|peer| capacities.contains_key(&peer.node)));
    let factors = peers.iter().filter_map(|peer| {
        let factor = spaces.get(&peer.node)? / f64::from(capacities.get(&peer.node)?.0);
        Some(if DiskSize::of(peer)?.is_capacity { factor } else { factor.min(1.0) })
    });
    factors.reduce(f64::min).map_or(nominal, |factor| ByteCount((nominal.0 as f64 * factor) as u64))
}

#[cfg(test)]
mod tests {
    use super::{
        ByteCount, Capacity, DiskSize, Member, NodeId, PeerState, facts, first_members, member_of,
        new_member, usable_space,
    };
    use crate::membership::Liveness;

    fn peer(number: u8, file_system: u64, gib: u64) -> PeerState {
        let size = DiskSize { bytes: gib << 30, file_system, is_capacity: true, ..<_>::default() };
        let facts = [
            (facts::SERVER, "s1".to_owned()),
            (facts::CAPACITY, gib.to_string()),
            (DiskSize::FACT, serde_json::to_string(&size).unwrap()),
        ];
        PeerState {
            node: NodeId::from_bytes([number; 16]),
            boot: 1,
            peer_address: "127.0.0.1:9002".parse().unwrap(),
            liveness: Liveness::Up,
            facts: facts.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        }
    }

    #[test]
    fn a_shared_file_system_counts_once() {
        let peers = [peer(1, 1, 600), peer(2, 1, 600), peer(3, 2, 500), peer(4, 1, 600)];

        let members = first_members(&peers[..3]);

        assert_eq!(members.iter().map(|it| it.capacity.0).collect::<Vec<_>>(), [300, 300, 500]);
        assert_eq!(new_member(&peers[3], &members, &peers).capacity.0, 300);
    }

    #[test]
    fn a_new_node_is_scaled_like_members_with_the_former_default() {
        let peers = [peer(1, 1, 4_000), peer(2, 2, 8_000)];
        let old = |gib| [Member { capacity: Capacity(gib), ..member_of(&peers[0]) }];

        assert_eq!(new_member(&peers[1], &old(4_000), &peers).capacity.0, 8_000);
        assert_eq!(new_member(&peers[1], &old(100), &peers).capacity.0, 200);
        assert_eq!(new_member(&peers[1], &old(100), &peers[1..]).capacity.0, 100);
        assert_eq!(usable_space(ByteCount::gib(100), &old(100), &peers), ByteCount::gib(4_000));
    }
}
