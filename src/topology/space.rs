//! The relation between the members' capacities, which are weights, and the sizes of their disks.
//!
//! The space for objects ends when the first member is full. It excludes each disk's reserve, and
//! everything on the file system other than segments and tables, such as logs and foreign files.

use quorate_base::reconfiguration::Protection;
use quorate_base::ring::{Capacity, Layout, Member};
use quorate_base::types::{ByteCount, NodeId, SortedMap};
use quorate_cluster::membership::{DiskSize, PeerState, new_member, usable_space};
use quorate_cluster::tables::ReplicaSet;

use super::service::Topology;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The raw bytes that clients can fill on one member.
#[derive(Clone, Copy)]
struct MemberBytes {
    /// The bytes in total, including those that the member already stores.
    usable: u64,
    /// The bytes that are still unused.
    free: u64,
}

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

/// Returns the peers that publish a size, and a substitute for each other member that presumably
/// shares a file system with one of them.
fn sized_peers(members: &[Member], mut peers: Vec<PeerState>) -> Vec<PeerState> {
    peers.retain(|peer| DiskSize::of(peer).is_some());
    let absent = members.iter().filter(|member| peers.iter().all(|it| it.node != member.node));
    let assumed = absent.filter_map(|member| {
        Some(PeerState { node: member.node, ..sharing_peer(member, members, &peers)?.clone() })
    });
    assumed.chain(peers.iter().cloned()).collect()
}

/// Works like [`usable_space`], but a member that publishes no size keeps its part of a shared file
/// system.
fn space_on_disks(nominal: ByteCount, members: &[Member], peers: Vec<PeerState>) -> ByteCount {
    usable_space(nominal, members, &sized_peers(members, peers))
}

/// Returns the bytes that client writes must leave free on a disk of `total` bytes. Nodes do not
/// publish their reserve, so this function assumes the defaults of `node/storage/sizes.rs`.
fn reserve(total: u64) -> u64 {
    let segment = (total / 64).clamp(MIB, 256 * MIB);
    let write_buffers = (total / 32).clamp(4 * MIB, 32 * MIB);
    (2 * (segment + write_buffers)).min(total / 8)
}

fn published_bytes(peer: &PeerState, fact: &str) -> Option<u64> {
    peer.facts.get(fact)?.parse().ok()
}

/// Returns the bytes of each storage member whose size is known. The members of a server divide a
/// file system that they share, and a configured capacity is an upper limit.
fn member_bytes(layout: &Layout, peers: &[PeerState]) -> Vec<(NodeId, MemberBytes)> {
    let mut disks: Vec<(&Member, &PeerState, DiskSize)> = Vec::new();
    for peer in peers {
        let member = layout.member(peer.node).filter(|it| it.capacity.owns());
        disks.extend(member.zip(DiskSize::of(peer)).map(|(member, size)| (member, peer, size)));
    }
    let used_by = |peer: &PeerState| published_bytes(peer, "used").unwrap_or(0);
    let mut found = Vec::new();
    for (member, peer, size) in &disks {
        let (mut parts, mut used) = (0_u64, 0_u64);
        for other in &disks {
            if other.2.file_system == size.file_system && other.0.machine() == member.machine() {
                (parts, used) = (parts + 1, used.saturating_add(used_by(other.1)));
            }
        }
        let part = |bytes: u64| bytes.min(size.bytes).saturating_sub(reserve(size.bytes)) / parts;
        let free = published_bytes(peer, "free").unwrap_or(size.bytes.saturating_sub(used));
        let limit = if size.is_capacity { u64::MAX } else { u64::from(member.capacity.0) * GIB };
        let usable = part(used.saturating_add(free)).min(limit);
        let free = part(free).min(limit.saturating_sub(used_by(peer)));
        found.push((member.node, MemberBytes { usable, free }));
    }
    found
}

/// Returns the usable and the free space for objects. A member of unknown size is taken to have its
/// capacity, and to hold its share of the stored data.
fn object_space(
    layout: &Layout,
    protection: &Protection,
    peers: Vec<PeerState>,
) -> (ByteCount, ByteCount) {
    let (data, width) =
        protection.code.map_or((1, protection.replicas), |code| (code.data(), code.fragments()));
    let mut loads: SortedMap<NodeId, u64> = SortedMap::new();
    for partition in layout.ring_partitions() {
        for node in ReplicaSet::of(layout, partition).owners(width) {
            *loads.entry(*node).or_default() += 1;
        }
    }
    let members = member_bytes(layout, &sized_peers(layout.members(), peers));
    let data_fragments = f64::from(layout.ring_size().get()) * data as f64;
    let fills = |node: &NodeId, bytes: u64| {
        Some((bytes as f64 * data_fragments / *loads.get(node)? as f64) as u64)
    };
    let until_full = |select: fn(MemberBytes) -> u64| {
        let fits = members.iter().filter_map(|(node, bytes)| fills(node, select(*bytes)));
        fits.min().unwrap_or(protection.usable.0)
    };
    let (usable, free) = (until_full(|it| it.usable), until_full(|it| it.free));
    let unknown =
        layout.members().iter().filter(|it| members.iter().all(|known| known.0 != it.node));
    let limits = unknown.filter_map(|it| fills(&it.node, u64::from(it.capacity.0) * GIB));
    let excess = limits.min().map_or(0, |limit| usable.saturating_sub(limit));
    (ByteCount(usable - excess), ByteCount(free.saturating_sub(excess)))
}

impl Topology {
    /// Returns the total size of the large objects that fit with `protection`, and the size of those
    /// that can be added now. Only the latter reflects older codes, replicas and uncollected garbage.
    #[must_use]
    pub fn usable_and_free(
        &self,
        layout: &Layout,
        protection: &Protection,
    ) -> (ByteCount, ByteCount) {
        object_space(layout, protection, self.membership.gossip().peers())
    }

    /// Converts space according to the capacities in `layout` into the space that the disks provide.
    #[must_use]
    pub fn actual_space(&self, layout: &Layout, nominal: ByteCount) -> ByteCount {
        space_on_disks(nominal, layout.members(), self.membership.gossip().peers())
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::ring::PartitionCount;
    use quorate_base::types::{ClusterId, Code, NodeId};
    use quorate_cluster::membership::{Liveness, facts};

    use super::{
        ByteCount, DiskSize, GIB, Layout, MIB, Member, PeerState, Protection, joining_member,
        object_space, reserve, space_on_disks,
    };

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

    /// Returns four disks, each given as its device and its total, used and free MiB.
    fn measured(disks: [(u8, u64, u64, u64); 4]) -> Vec<PeerState> {
        let mut peers = Vec::new();
        for (number, (device, total, used, free)) in (1..).zip(disks) {
            let mut disk = peer(number, device, total * MIB);
            disk.facts.insert("used".to_owned(), (used * MIB).to_string());
            disk.facts.insert("free".to_owned(), (free * MIB).to_string());
            peers.push(disk);
        }
        peers
    }

    /// Returns the usable and the free MiB with the code 2+2.
    fn coded_mib(members: Vec<Member>, peers: &[PeerState]) -> (u64, u64) {
        let partitions = PartitionCount::new(64).unwrap();
        let layout = Layout::first(ClusterId::from_bytes([9; 16]), partitions, members).unwrap();
        let protection = Protection::of(&layout, Code::new(2, 2), 3);
        let (usable, free) = object_space(&layout, &protection, peers.to_vec());
        (usable.0 / MIB, free.0 / MIB)
    }

    #[test]
    fn reserve_matches_that_of_the_store() {
        let reserves = [64, 256, 1 << 10, 10 << 10, 10 << 20].map(|mib| reserve(mib * MIB) / MIB);

        assert_eq!(reserves, [8, 24, 96, 384, 576]);
    }

    #[test]
    fn reserves_and_other_files_are_not_usable() {
        let peers = measured([1, 2, 3, 4].map(|device| (device, 256, 100, 144)));

        assert_eq!(coded_mib(members(&peers), &peers), (440, 240));
        assert_eq!(coded_mib(members(&peers), &peers[1..]), (440, 240));
    }

    #[test]
    fn smallest_disk_limits_the_usable_space_and_fullest_disk_the_free_space() {
        let peers =
            measured([(1, 256, 0, 256), (2, 512, 500, 12), (3, 512, 0, 512), (4, 512, 0, 512)]);

        assert_eq!(coded_mib(members(&peers), &peers), (464, 0));
    }

    #[test]
    fn missing_smallest_disk_still_limits_the_space() {
        let peers = measured(
            [(1, 1024), (2, 4096), (3, 4096), (4, 4096)].map(|(n, it)| (n, it, 100, it - 100)),
        );

        assert_eq!(coded_mib(members(&peers), &peers), (1856, 1656));
        assert_eq!(coded_mib(members(&peers), &peers[1..]), (2048, 1848));
    }

    #[test]
    fn rounded_capacity_of_a_larger_disk_does_not_reduce_the_space() {
        let peers =
            measured([(1, 1024), (2, 1024), (3, 1024), (4, 1100)].map(|(n, it)| (n, it, 0, it)));

        assert_eq!(coded_mib(members(&peers), &peers), (1856, 1856));
    }

    #[test]
    fn shared_file_system_and_its_reserve_count_once() {
        let peers = measured([(1, 1024, 100, 496); 4]);

        assert_eq!(coded_mib(members(&peers), &peers), (400, 200));
        assert_eq!(coded_mib(members(&peers), &peers[1..]), (400, 200));
    }

    #[test]
    fn configured_capacity_limits_the_space() {
        let members = members(&measured([1, 2, 3, 4].map(|device| (device, 1024, 0, 1024))));
        let mut peers = measured([1, 2, 3, 4].map(|device| (device, 8192, 24, 8000)));
        for size in peers.iter_mut().filter_map(|it| it.facts.get_mut(DiskSize::FACT)) {
            *size = size.replace("true", "false");
        }

        assert_eq!(coded_mib(members, &peers), (2048, 2000));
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
