//! Property tests of placement on random clusters, and fixtures for the other ring tests.

use proptest::prelude::{ProptestConfig, Strategy, any, proptest};
use proptest::sample::Index;

use super::roster::Roster;
use super::share::FairShares;
use super::{Capacity, DomainLevel, Layout, Member, PartitionCount};
use crate::types::{ClusterId, NodeId, Zone};

/// Returns a fixed cluster ID.
pub(super) fn cluster_id() -> ClusterId {
    ClusterId::from_bytes([7; 16])
}

/// Returns a member with capacity 100. Its ID is a hash, so it is distributed like a real one.
pub(super) fn member(number: u32, zone: usize) -> Member {
    let token = super::Token::of(&number.to_le_bytes());
    Member {
        node: NodeId::from_bytes(token.0.to_le_bytes()),
        zone: Zone::new(format!("zone {zone}")),
        capacity: Capacity(100),
        tags: Vec::new(),
    }
}

/// Returns `count` members, assigned to zones round-robin.
pub(super) fn members(count: u32, zones: usize) -> Vec<Member> {
    (1..=count).map(|number| member(number, number as usize % zones)).collect()
}

fn first(partitions: u32, members: &[Member]) -> Layout {
    Layout::first(cluster_id(), PartitionCount::new(partitions).unwrap(), members.to_vec()).unwrap()
}

/// Generates clusters of 1 to 24 nodes in 1 to 6 zones, including large nodes and gateways.
fn clusters() -> impl Strategy<Value = Vec<Member>> {
    let node = (0_usize..6, 0_u32..12);
    (1_usize..=6, proptest::collection::vec(node, 1..=24)).prop_map(|(zones, nodes)| {
        let mut members: Vec<Member> = (1..)
            .zip(nodes)
            .map(|(number, (zone, size))| {
                let mut member = member(number, zone % zones);
                member.capacity = Capacity([0, 1000, 400, 300, 200][size.min(4) as usize]);
                if size >= 4 {
                    member.capacity = Capacity(100);
                }
                member
            })
            .collect();
        members[0].capacity = Capacity(100);
        members
    })
}

/// Generates the same clusters, with most nodes on one of up to four servers of their zone.
fn clusters_with_servers() -> impl Strategy<Value = Vec<Member>> {
    let numbers = proptest::collection::vec(0_usize..13, 24);
    (clusters(), 1_usize..=4, numbers).prop_map(|(members, servers, numbers)| {
        let place = |(member, number): (Member, usize)| {
            let name = format!("{} server {}", member.zone, number % servers);
            if number == 0 { member } else { member.with_server(&name) }
        };
        members.into_iter().zip(numbers).map(place).collect()
    })
}

fn assert_spread_over_servers(layout: &Layout) {
    let roster = Roster::of(layout.members());
    for n in 1..=layout.list_length() {
        let limit = roster.server_limit(n);
        for row in layout.rows() {
            let members = row[..n].iter().map(|at| &layout.members()[usize::from(*at)]);
            let loads = DomainLevel::Server.loads(members);
            assert!(loads.iter().all(|load| *load <= limit), "{loads:?} exceeds {limit}");
            assert!(n > 3 || loads.len() == n.min(layout.storage_servers()), "{loads:?}");
        }
    }
}

fn partition_counts() -> impl Strategy<Value = u32> {
    (0_u32..=9).prop_map(|bits| 1 << bits)
}

fn assert_valid(layout: &Layout) {
    let roster = Roster::of(layout.members());
    for partition in layout.partitions().iter() {
        let list = layout.preference_list(partition);
        assert_eq!(list.all().len(), roster.len().min(20));
        for n in 1..=list.all().len() {
            let limit = roster.zone_limit(n);
            let mut zones = vec![0; roster.zone_count()];
            for node in list.owners(n) {
                // The unwrap fails for a gateway, which has no rank.
                zones[roster.zone(roster.rank_of(*node).unwrap())] += 1;
            }
            for (zone, count) in zones.iter().enumerate() {
                let size = roster.zone_size(zone);
                assert!(
                    *count <= limit && *count >= size.min(limit - 1),
                    "zone counts {zones:?} at replication factor {n}"
                );
            }
        }
        let mut distinct = list.all().to_vec();
        distinct.sort_unstable();
        distinct.dedup();
        assert_eq!(distinct.len(), list.all().len());
    }
}

fn assert_balanced(layout: &Layout) {
    let roster = Roster::of(layout.members());
    let shares = FairShares::new(&roster, layout.partitions().get(), 3);
    let loads = layout.loads(3);
    for rank in roster.ranks() {
        let load = loads[usize::from(roster.member_index(rank))];
        assert!(
            load <= shares.upper_bound(rank),
            "load {load} is above the upper bound {}",
            shares.upper_bound(rank)
        );
        assert!(
            load >= shares.lower_bound(rank),
            "load {load} is below the lower bound {}",
            shares.lower_bound(rank)
        );
    }
}

/// Extents, including small bodies, are placed by random ids, so a node's share of their bytes is
/// its share of the partitions.
#[test]
fn extents_fill_large_clusters_evenly() {
    const EXTENTS: u128 = 400_000;
    for (nodes, partitions) in [(100, 4_096), (400, 16_384)] {
        let layout = first(partitions, &members(nodes, 4));
        let mut replicas = vec![0_u128; layout.members().len()];
        for id in 0..EXTENTS {
            let partition = layout.partition_of(&id.to_be_bytes());
            layout.row(partition)[..3].iter().for_each(|&at| replicas[usize::from(at)] += 1);
        }

        let (fullest, mean) = (replicas.iter().max().unwrap(), 3 * EXTENTS / u128::from(nodes));
        assert!(fullest * 10 <= mean * 11, "{nodes} nodes: the fullest has {fullest}, mean {mean}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn lists_are_distinct_spread_and_without_gateways(
        members in clusters(),
        partitions in partition_counts(),
    ) {
        assert_valid(&first(partitions, &members));
    }

    #[test]
    fn every_node_is_within_five_percent_of_its_fair_share(
        members in clusters(),
        partitions in partition_counts(),
    ) {
        assert_balanced(&first(partitions, &members));
    }

    #[test]
    fn three_replicas_span_three_zones_if_available(members in clusters()) {
        let layout = first(64, &members);
        let zones = Roster::of(layout.members()).zone_count();

        assert_eq!(layout.copies_report(3).zone_spread, zones.min(3).min(layout.storage_nodes()));
    }

    #[test]
    fn member_order_does_not_affect_the_layout(members in clusters(), at in any::<Index>()) {
        let mut other = members.clone();
        other.rotate_left(at.index(members.len()));
        other.reverse();

        assert_eq!(first(64, &members).digest(), first(64, &other).digest());
    }

    #[test]
    fn consecutive_changes_preserve_the_invariants(
        from in clusters(),
        to in clusters(),
        partitions in partition_counts(),
    ) {
        let layout = first(partitions, &from);

        let next = layout.next(to).unwrap();
        let back = next.next(from).unwrap();

        for layout in [&next, &back] {
            assert_valid(layout);
            assert_balanced(layout);
        }
        for n in 1..=20 {
            let movement = layout.movement(&next, n);
            assert!(movement.minimum <= movement.moved, "{movement:?} at replication factor {n}");
        }
    }

    #[test]
    fn lists_are_spread_over_zones_and_their_servers(
        from in clusters_with_servers(),
        to in clusters_with_servers(),
    ) {
        let layout = first(32, &from);

        for layout in [&layout.next(to).unwrap(), &layout] {
            assert_valid(layout);
            assert_balanced(layout);
            assert_spread_over_servers(layout);
        }
    }

    #[test]
    fn servers_with_one_node_do_not_affect_placement(members in clusters()) {
        let named = members.iter().map(|it| it.clone().with_server(&it.node.to_string()));

        assert_eq!(first(16, &members).lists(), first(16, &named.collect::<Vec<_>>()).lists());
    }

    #[test]
    fn adding_or_removing_a_node_moves_close_to_the_minimum(
        count in 4_u32..=24,
        zones in 1_usize..=6,
        sizes in proptest::collection::vec(1_u32..=4, 25),
    ) {
        // Keep at least three nodes per zone, so that the zone constraints force no movement.
        let mut members = members(count + 1, zones.min(count as usize / 3).max(1));
        for (member, size) in members.iter_mut().zip(&sizes) {
            member.capacity = Capacity(size * 100);
        }
        let fewer = members[..count as usize].to_vec();
        let layout = first(256, &fewer);

        let grown = layout.next(members).unwrap();
        let shrunk = grown.next(fewer).unwrap();

        for movement in [layout.movement(&grown, 3), grown.movement(&shrunk, 3)] {
            let bound = movement.minimum * 3 / 2 + 8;
            assert!(movement.moved <= bound, "{movement:?}");
        }
    }
}
