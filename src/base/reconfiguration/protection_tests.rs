//! Tests of the automatic code, the usable space and the failure tolerance of servers.

use proptest::prelude::{ProptestConfig, proptest};

use super::Protection;
use crate::ring::{Capacity, FailuresSurvived, Layout, Member, PartitionCount, Token};
use crate::types::{ClusterId, NodeId, Zone};

const DISK_GIB: u32 = 1_000;

fn disk(server: usize, number: usize) -> Member {
    let token = Token::of(format!("{server}/{number}").as_bytes());
    let member = Member {
        node: NodeId::from_bytes(token.0.to_le_bytes()),
        zone: Zone::new("default"),
        capacity: Capacity(DISK_GIB),
        tags: Vec::new(),
    };
    member.with_server(&format!("s{server}"))
}

/// Returns the members of servers with these numbers of disks.
fn servers(sizes: &[usize]) -> Vec<Member> {
    let disks = |(server, size): (usize, usize)| (0..size).map(move |it| disk(server, it));
    sizes.iter().copied().enumerate().flat_map(disks).collect()
}

fn first(partitions: u32, members: Vec<Member>) -> Layout {
    let partitions = PartitionCount::new(partitions).unwrap();
    Layout::first(ClusterId::from_bytes([7; 16]), partitions, members).unwrap()
}

fn automatic(layout: &Layout) -> Protection {
    Protection::of(layout, layout.fragment_placement().automatic_code(3), 3)
}

/// Returns the usable space in disks.
fn usable(protection: Protection) -> f64 {
    (protection.usable.0 >> 30) as f64 / f64::from(DISK_GIB)
}

#[test]
fn common_shapes_get_the_documented_protection() {
    // The last column has the disks and servers that the data survives, and then the metadata.
    let cases: [(&[usize], &str, f64, [usize; 4]); 18] = [
        (&[1], "copies", 1.0, [0, 0, 0, 0]),
        (&[2], "copies", 1.0, [1, 0, 0, 0]),
        (&[3], "copies", 1.0, [2, 0, 1, 0]),
        (&[4], "2+2", 2.0, [2, 0, 1, 0]),
        (&[5], "3+2", 3.0, [2, 0, 2, 0]),
        (&[6], "4+2", 4.0, [2, 0, 2, 0]),
        (&[9], "6+3", 6.0, [3, 0, 3, 0]),
        (&[12], "8+4", 8.0, [4, 0, 4, 0]),
        (&[18], "8+4", 12.0, [4, 0, 4, 0]),
        (&[4, 4], "2+2", 4.0, [2, 1, 2, 0]),
        (&[12, 12], "4+4", 12.0, [4, 1, 4, 0]),
        (&[2, 2, 2], "4+2", 4.0, [2, 1, 2, 1]),
        (&[5, 4, 4], "8+4", 8.0, [4, 1, 4, 1]),
        (&[12, 12, 12], "8+4", 24.0, [4, 1, 4, 1]),
        (&[12, 12, 12, 3], "8+4", 26.0, [4, 1, 4, 1]),
        (&[12, 12, 12, 12], "12+4", 36.0, [4, 1, 4, 1]),
        (&[12; 5], "10+4", 42.86, [4, 1, 4, 2]),
        (&[12; 6], "12+4", 54.0, [4, 1, 4, 2]),
    ];
    let (mut grown, mut wrong) = (first(1_024, servers(&[1])), Vec::new());
    for (sizes, code, ideal, survives) in cases {
        grown = grown.next(servers(sizes)).unwrap();
        for found in [automatic(&first(1_024, servers(sizes))), automatic(&grown)] {
            let Protection { data, metadata, .. } = found;
            println!("{sizes:?}: {:.2} of {ideal} disks: {found:?}", usable(found));
            let is_right = found.code == code.parse().ok()
                && (ideal * 0.96..=ideal).contains(&usable(found))
                && [data.disks, data.servers, metadata.disks, metadata.servers] == survives;
            wrong.extend((!is_right).then_some(sizes));
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn small_servers_do_not_force_a_wasteful_code() {
    let layout = first(1_024, servers(&[12, 12, 12, 3, 3]));
    let (found, narrower) = (automatic(&layout), Protection::of(&layout, "8+4".parse().ok(), 3));

    // With at most three fragments per server, the small servers would be full after 16 disks of data.
    assert_eq!(found.code, "10+4".parse().ok());
    assert!(usable(found) > 0.9 * usable(narrower), "{found:?} {narrower:?}");
}

#[test]
fn surviving_a_server_plus_a_disk_costs_no_parity() {
    let (layout, code) = (first(256, servers(&[4, 2, 2, 2, 2])), "8+4".parse().unwrap());

    assert_eq!(automatic(&layout).code, Some(code));
    assert!(!layout.fragment_placement().is_worth_reencoding(code, 3));
}

#[test]
fn further_disk_of_any_size_costs_neither_space_nor_parity() {
    let mut wrong = Vec::new();
    for count in [3, 4, 5, 8, 11, 12] {
        let layout = first(1_024, servers(&[count]));
        let before = automatic(&layout);
        for gib in [20, 250, 900, 4_000] {
            let mut members = servers(&[count]);
            members.push(Member { capacity: Capacity(gib), ..disk(0, count) });

            let after = automatic(&layout.next(members).unwrap());

            println!("{count} + {gib} GiB: {} to {}", usable(before), usable(after));
            let is_worse = after.usable.0 < before.usable.0 || after.data.disks < before.data.disks;
            wrong.extend(is_worse.then_some((count, gib, after.code)));
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn servers_count_inside_zones() {
    let in_zones = |zones: usize, count: usize| {
        let zone = |server: usize| Zone::new((server % zones).to_string());
        let members = (0..count * 4).map(|it| Member { zone: zone(it / 4), ..disk(it / 4, it) });
        automatic(&first(64, members.collect()))
    };

    let survives = FailuresSurvived { disks: 4, servers: 4, zones: 1 };
    let three = in_zones(3, 12);
    assert_eq!((three.data, three.metadata), (survives, survives));
    let two = in_zones(2, 4);
    assert_eq!(two.data, FailuresSurvived { servers: 2, ..survives });
    assert_eq!(two.metadata, FailuresSurvived { disks: 4, servers: 1, zones: 0 });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn three_or_more_servers_of_any_size_survive_one(
        sizes in proptest::collection::vec(1_usize..=6, 3..=5),
        capacities in proptest::collection::vec(1_u32..=4, 30),
    ) {
        let sized = |(member, size): (Member, u32)| Member { capacity: Capacity(size), ..member };
        let members = servers(&sizes).into_iter().zip(capacities).map(sized).collect();

        let found = automatic(&first(16, servers(&sizes[..1])).next(members).unwrap());

        assert!(found.data.servers >= 1 && found.data.disks >= 2, "{found:?}");
        assert!(found.replicated.servers == 2 && found.metadata.servers >= 1, "{found:?}");
    }
}
