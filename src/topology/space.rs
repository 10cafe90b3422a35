//! The relation between the members' capacities, which are weights, and the sizes of their disks.

use quorate_base::ring::{Capacity, Layout, Member};
use quorate_base::types::ByteCount;
use quorate_cluster::membership::{DiskSize, PeerState, new_member, usable_space};

use super::service::Topology;

const GIB: u64 = 1 << 30;

/// Returns the member that `peer` becomes. The size of a disk that is smaller than others is rounded
/// down, because that disk would otherwise fill first and reduce the usable space of the cluster.
pub(super) fn joining_member(peer: &PeerState, members: &[Member], peers: &[PeerState]) -> Member {
    let member = new_member(peer, members, peers);
    let gib = member.capacity.0;
    let is_rounded_up = DiskSize::of(peer)
        .is_some_and(|size| size.is_capacity && size.bytes / GIB + 1 == u64::from(gib));
    match is_rounded_up && gib > 1 && members.iter().any(|it| it.capacity.0 > gib) {
        true => Member { capacity: Capacity(gib - 1), ..member },
        false => member,
    }
}

/// Returns a peer whose file system `absent` presumably shares. Such members have equal capacities.
fn sharing_peer<'a>(
    absent: &Member,
    members: &[Member],
    peers: &'a [PeerState],
) -> Option<&'a PeerState> {
    let is_alike =
        |it: &&Member| it.machine() == absent.machine() && it.capacity == absent.capacity;
    let alike: Vec<_> = members.iter().filter(is_alike).map(|it| it.node).collect();
    let known = peers.iter().filter(|peer| alike.contains(&peer.node));
    let known: Vec<_> = known.filter_map(|peer| Some((peer, DiskSize::of(peer)?))).collect();
    let is_shared = |size: &DiskSize| {
        let explains =
            |parts: usize| size.bytes.div_ceil(GIB * parts as u64) == u64::from(absent.capacity.0);
        // A disk of up to 1 GiB has the same capacity whether or not it is shared.
        known.iter().filter(|it| it.1.file_system == size.file_system).count() > 1
            || (explains(alike.len()) && !explains(1))
    };
    known.iter().find(|it| is_shared(&it.1)).map(|it| it.0)
}

/// Works like [`usable_space`], but a member that publishes no size keeps its part of a shared file
/// system.
fn space_on_disks(nominal: ByteCount, members: &[Member], mut peers: Vec<PeerState>) -> ByteCount {
    peers.retain(|peer| DiskSize::of(peer).is_some());
    let absent = members.iter().filter(|member| peers.iter().all(|it| it.node != member.node));
    let assumed = absent.filter_map(|member| {
        Some(PeerState { node: member.node, ..sharing_peer(member, members, &peers)?.clone() })
    });
    let all: Vec<PeerState> = assumed.chain(peers.iter().cloned()).collect();
    usable_space(nominal, members, &all)
}

impl Topology {
    /// Converts space according to the capacities in `layout` into the space that the disks provide.
    #[doc(hidden)]
    #[must_use]
    pub fn actual_space(&self, layout: &Layout, nominal: ByteCount) -> ByteCount {
        space_on_disks(nominal, layout.members(), self.membership.gossip().peers())
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::types::NodeId;
    use quorate_cluster::membership::{Liveness, facts};

    use super::{ByteCount, DiskSize, GIB, Member, PeerState, joining_member, space_on_disks};

    fn peer(number: u8, device: u8, bytes: u64) -> PeerState {
        let size = format!(r#"{{"bytes":{bytes},"file_system":{device},"is_capacity":true}}"#);
        let facts = [(facts::SERVER, "s1".to_owned()), (DiskSize::FACT, size)];
        PeerState {
            node: NodeId::from_bytes([number; 16]),
            boot: 1,
            peer_address: "127.0.0.1:9002".parse().unwrap(),
            liveness: Liveness::Up,
            facts: facts.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        }
    }

    fn members(peers: &[PeerState]) -> Vec<Member> {
        peers.iter().map(|peer| joining_member(peer, &[], peers)).collect()
    }

    #[test]
    fn missing_directory_does_not_change_the_space() {
        for devices in [&[1_u8, 1, 1, 1][..], &[1, 1], &[1, 2, 3, 4], &[2, 1, 1]] {
            let peers: Vec<_> = (1..).zip(devices).map(|(n, it)| peer(n, *it, 600 * GIB)).collect();

            let space = space_on_disks(ByteCount::gib(300), &members(&peers), peers[1..].to_vec());

            assert_eq!(space, ByteCount::gib(300), "{devices:?}");
        }
    }

    #[test]
    fn missing_small_disk_does_not_change_the_space() {
        let peers: Vec<_> = (1..=4).map(|number| peer(number, number, GIB / 4)).collect();

        let space = space_on_disks(ByteCount::gib(2), &members(&peers), peers[1..].to_vec());

        assert_eq!(space, ByteCount::mib(512));
    }

    #[test]
    fn only_a_smaller_disk_is_rounded_down() {
        for (bytes, gib) in [(600 * GIB + 1, 601), (5 * GIB + 1, 5), (5 * GIB, 5), (GIB / 2, 1)] {
            let peers = [peer(1, 1, 600 * GIB + 1), peer(2, 2, bytes)];

            assert_eq!(joining_member(&peers[1], &members(&peers[..1]), &peers).capacity.0, gib);
        }
    }
}
