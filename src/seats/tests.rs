//! Unit tests of each reconfiguration rule, and a property test with random changes.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::{Agreement, ChangeRefused, Holding, Place, Progress, Seats, Worth};
use crate::consensus::majority;
use crate::ring::{Epoch, LayoutVersion};
use crate::types::{DiskId, NodeId};

fn node(name: u8) -> NodeId {
    NodeId::from_bytes([name; 16])
}

fn nodes(names: &[u8]) -> BTreeSet<NodeId> {
    names.iter().copied().map(node).collect()
}

fn disk(name: u8) -> DiskId {
    DiskId::from_bytes([name; 16])
}

fn first(names: &[u8]) -> Seats {
    Seats::first(&names.iter().copied().map(node).collect::<Vec<_>>())
}

fn after(seats: &Seats) -> Epoch {
    Epoch::of(LayoutVersion(seats.epoch.version().0 + 1), 7)
}

/// Builds a proposal in which current replicas stay and all other nodes join with their default
/// disk.
fn places(before: &Seats, names: &[u8]) -> Vec<Place> {
    let place = |name: &u8| match before.seat(node(*name)) {
        Some(_) => Place::Kept(node(*name)),
        None => Place::Given { node: node(*name), disk: disk(*name) },
    };
    names.iter().map(place).collect()
}

fn all(names: &[u8]) -> Progress {
    Progress { counting: nodes(names), settled: nodes(names) }
}

/// Returns the next assignments, assuming that all current replicas are caught up.
fn moved(before: &Seats, names: &[u8]) -> Seats {
    let progress = Progress {
        counting: before.owners.iter().map(|seat| seat.node).collect(),
        settled: before.owners.iter().map(|seat| seat.node).collect(),
    };
    before.next(&places(before, names), &progress, after(before)).unwrap()
}

fn founder(name: u8, seats: &Seats) -> Holding {
    Holding::founding(node(name), disk(name), seats.clone())
}

fn stranger(name: u8, seats: &Seats) -> Holding {
    Holding::empty(node(name), disk(name), seats.clone())
}

#[test]
fn a_newcomer_counts_when_no_majority_of_before_can_do_without_those_it_merged() {
    for (owners, enough) in [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3)] {
        let names: Vec<u8> = (1..=owners).collect();
        let seats = moved(&first(&names), &[&names[..], &[9]].concat());
        let mut new = stranger(9, &seats);

        let counts = names.iter().map(|name| {
            new.merge(node(*name));
            new.worth() == Worth::Counts
        });

        let after = counts.take_while(|counts| !counts).count() + 1;
        assert_eq!(after, enough, "with {owners} previous replicas");
    }
}

#[test]
fn an_owner_that_comes_back_counts_only_after_it_merged_again() {
    let seats = first(&[1, 2, 3]);
    let without = moved(&seats, &[1, 2, 4]);
    let back = moved(&without, &[1, 2, 3]);
    let mut slept = founder(3, &seats);

    slept.follow(&back);
    let before = (slept.worth(), slept.counted_before());
    slept.merge(node(1));
    slept.merge(node(2));

    assert_eq!(before, (Worth::Joins, false), "the replica missed an epoch");
    assert_eq!(slept.worth(), Worth::Counts);
}

#[test]
fn a_node_serves_its_latest_epoch_only() {
    let seats = first(&[1, 2, 3]);
    let next = moved(&seats, &[1, 2, 4]);
    let mut owner = founder(1, &seats);

    assert!(owner.serves(seats.epoch) && !owner.serves(next.epoch));
    owner.follow(&next);
    owner.follow(&seats);
    assert!(owner.serves(next.epoch) && !owner.serves(seats.epoch));
    assert_eq!(owner.worth(), Worth::Counts, "the replica kept its assignment");
}

#[test]
fn after_a_seat_was_removed_the_next_change_waits_for_a_majority_that_merged() {
    let seats = moved(&first(&[1, 2, 3]), &[1, 2]);
    let next = |settled: &[u8]| {
        let progress = Progress { counting: nodes(&[1, 2]), settled: nodes(settled) };
        seats.next(&places(&seats, &[1]), &progress, after(&seats)).map(|next| next.owners.len())
    };

    assert_eq!(next(&[1]), Err(ChangeRefused::Unsettled));
    assert_eq!(next(&[1, 2]), Ok(1));

    let swapped = moved(&first(&[1, 2, 3]), &[1, 2, 4]);
    let counting = Progress { counting: nodes(&[1, 2, 4]), ..Progress::default() };
    assert!(swapped.next(&places(&swapped, &[1, 5, 4]), &counting, after(&swapped)).is_ok());
}

#[test]
fn only_a_newcomer_that_does_not_count_may_be_replaced_before_it_does() {
    let seats = moved(&first(&[1, 2, 3]), &[1, 2, 4]);
    let next =
        |names: &[u8]| seats.next(&places(&seats, names), &all(&[1, 2]), after(&seats)).err();

    assert_eq!(next(&[1, 2, 5]), None);
    assert_eq!(next(&[1, 2, 3]), None, "restoring the former replica cancels the change");
    assert_eq!(next(&[1, 5, 4]), Some(ChangeRefused::Joining(node(4))));
}

#[test]
fn changes_that_lose_what_was_decided_are_refused() {
    let seats = first(&[1, 2, 3]);
    let next = |places: &[Place]| seats.next(places, &all(&[1, 2, 3]), after(&seats)).err();
    let kept = |name| Place::Kept(node(name));

    assert_eq!(next(&[kept(1)]), Some(ChangeRefused::SeveralLeave));
    assert_eq!(next(&[kept(1), kept(4)]), Some(ChangeRefused::NotAnOwner(node(4))));
    assert_eq!(next(&[kept(1), kept(2), kept(1)]), Some(ChangeRefused::SeatedTwice(node(1))));
}

#[test]
fn an_emptied_disk_gets_a_seat_in_a_later_epoch_only() {
    let seats = moved(&first(&[1, 2, 3]), &[1, 2, 4]);
    let mut emptied = Holding::empty(node(4), disk(0x84), seats.clone());
    emptied.merge(node(1));
    emptied.merge(node(3));
    assert_eq!(emptied.worth(), Worth::Joins, "the old disk may have voted in this epoch");

    let anew = [
        Place::Kept(node(1)),
        Place::Kept(node(2)),
        Place::Given { node: node(4), disk: disk(0x84) },
    ];
    let next = seats.next(&anew, &all(&[1, 2]), after(&seats)).unwrap();
    emptied.follow(&next);
    emptied.merge(node(1));
    emptied.merge(node(2));

    assert_eq!(emptied.worth(), Worth::Counts);
}

#[test]
fn a_copy_without_a_seat_stays_until_the_owners_have_it_and_purges_wait_for_that() {
    let seats = moved(&first(&[1, 2, 3]), &[1, 2, 4]);
    let mut leaver = founder(3, &first(&[1, 2, 3]));
    let mut owner = founder(1, &first(&[1, 2, 3]));
    assert!(!leaver.may_drop(&nodes(&[1, 2, 3]), &nodes(&[1, 2])), "the node is still assigned");
    leaver.follow(&seats);
    owner.follow(&seats);
    let agreed = |epoch| Agreement { epoch, owners: nodes(&[1, 2, 4]) };

    assert!(
        !leaver.may_drop(&nodes(&[1, 2]), &nodes(&[1, 2])),
        "the joining replica may need the data"
    );
    assert!(
        !leaver.may_drop(&nodes(&[1, 2, 4]), &nodes(&[1])),
        "only a minority has merged the data"
    );
    assert!(leaver.may_drop(&nodes(&[1, 2, 4]), &nodes(&[1, 4])));
    assert!(!owner.may_purge(&agreed(seats.epoch)));

    owner.follow(&seats.without_copy_of(node(3)));

    assert!(owner.may_purge(&agreed(seats.epoch)));
    assert!(!owner.may_purge(&agreed(first(&[]).epoch)), "the agreement is from an earlier epoch");
}

/// An event in a partition's history.
#[derive(Clone, Debug)]
enum Happens {
    Change(Vec<u8>),
    Merge { to: u8, from: u8 },
}

fn happens() -> impl Strategy<Value = Happens> {
    prop_oneof![
        1 => prop::sample::subsequence((1_u8..=7).collect::<Vec<_>>(), 1..=5)
            .prop_map(Happens::Change),
        4 => (1_u8..=7, 1_u8..=7).prop_map(|(to, from)| Happens::Merge { to, from }),
    ]
}

proptest! {
    /// After any sequence of changes, every majority of counting replicas includes a value that a
    /// majority of the first replicas held.
    #[test]
    fn what_was_decided_is_seen_by_every_later_majority(
        owners in 1_u8..=5,
        missed in 0_u8..5,
        steps in prop::collection::vec(happens(), 1..120),
    ) {
        let names: Vec<u8> = (1..=owners).collect();
        let mut seats = first(&names);
        let mut copies: Vec<Holding> = (1..=7)
            .map(|name| if name <= owners { founder(name, &seats) } else { stranger(name, &seats) })
            .collect();
        let mut holders: BTreeSet<u8> = names.iter().copied().cycle()
            .skip(usize::from(missed)).take(majority(names.len())).collect();
        let ids = |names: &BTreeSet<u8>| names.iter().copied().map(node).collect::<BTreeSet<_>>();

        for step in steps {
            match step {
                Happens::Change(names) => {
                    let told = |what: fn(&Holding) -> bool| {
                        let copies = copies.iter().filter(|copy| copy.serves(seats.epoch));
                        copies.filter(|copy| what(copy)).map(Holding::node).collect()
                    };
                    let progress = Progress {
                        counting: told(|copy| copy.worth() == Worth::Counts),
                        settled: told(Holding::is_settled),
                    };
                    let next = seats.next(&places(&seats, &names), &progress, after(&seats));
                    seats = next.unwrap_or(seats);
                }
                Happens::Merge { to, from } => {
                    let (to, from) = (usize::from(to) - 1, usize::from(from) - 1);
                    copies[from].follow(&seats);
                    copies[to].follow(&seats);
                    if to != from && copies[from].counted_before() {
                        let from_id = copies[from].node();
                        copies[to].merge(from_id);
                        if holders.contains(&(from as u8 + 1)) {
                            holders.insert(to as u8 + 1);
                        }
                    }
                }
            }
            let counts = copies.iter().filter(|copy| copy.worth_in(&seats) == Worth::Counts);
            let blind: BTreeSet<NodeId> =
                counts.map(Holding::node).filter(|node| !ids(&holders).contains(node)).collect();
            prop_assert!(!seats.electorate().is_majority(&blind), "{seats:?} {holders:?}");
        }
    }
}
