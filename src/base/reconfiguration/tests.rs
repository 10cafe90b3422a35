//! Unit tests of each reconfiguration rule, and a property test with random changes.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::{
    ProposedReplica, PurgeAgreement, ReassignmentError, ReplicaAssignments, ReplicaProgress,
    ReplicaState, ReplicaStatus,
};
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

fn first(names: &[u8]) -> ReplicaAssignments {
    ReplicaAssignments::first(&names.iter().copied().map(node).collect::<Vec<_>>())
}

fn after(assignments: &ReplicaAssignments) -> Epoch {
    Epoch::of(LayoutVersion(assignments.epoch.version().0 + 1), 7)
}

/// Builds a proposal in which current replicas stay and all other nodes join with their default
/// disk.
fn proposal(before: &ReplicaAssignments, names: &[u8]) -> Vec<ProposedReplica> {
    let place = |name: &u8| match before.assignment(node(*name)) {
        Some(_) => ProposedReplica::Kept(node(*name)),
        None => ProposedReplica::Given { node: node(*name), disk: disk(*name) },
    };
    names.iter().map(place).collect()
}

fn all(names: &[u8]) -> ReplicaProgress {
    ReplicaProgress { counting: nodes(names), settled: nodes(names) }
}

/// Returns the next assignments, assuming that all current replicas are caught up.
fn moved(before: &ReplicaAssignments, names: &[u8]) -> ReplicaAssignments {
    let progress = ReplicaProgress {
        counting: before.owners.iter().map(|assignment| assignment.node).collect(),
        settled: before.owners.iter().map(|assignment| assignment.node).collect(),
    };
    before.next(&proposal(before, names), &progress, after(before)).unwrap()
}

fn initial_replica(name: u8, assignments: &ReplicaAssignments) -> ReplicaState {
    ReplicaState::founding(node(name), disk(name), assignments.clone())
}

fn empty_replica(name: u8, assignments: &ReplicaAssignments) -> ReplicaState {
    ReplicaState::empty(node(name), disk(name), assignments.clone())
}

#[test]
fn joining_replica_counts_once_its_sources_intersect_every_majority() {
    for (replicas, enough) in [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3)] {
        let names: Vec<u8> = (1..=replicas).collect();
        let assignments = moved(&first(&names), &[&names[..], &[9]].concat());
        let mut new = empty_replica(9, &assignments);

        let counts = names.iter().map(|name| {
            new.merge(node(*name));
            new.worth() == ReplicaStatus::Counts
        });

        let after = counts.take_while(|counts| !counts).count() + 1;
        assert_eq!(after, enough, "with {replicas} previous replicas");
    }
}

#[test]
fn returning_replica_must_merge_again() {
    let assignments = first(&[1, 2, 3]);
    let without = moved(&assignments, &[1, 2, 4]);
    let back = moved(&without, &[1, 2, 3]);
    let mut stale = initial_replica(3, &assignments);

    stale.follow(&back);
    let before = (stale.worth(), stale.counted_before());
    stale.merge(node(1));
    stale.merge(node(2));

    assert_eq!(before, (ReplicaStatus::Joins, false), "the replica missed an epoch");
    assert_eq!(stale.worth(), ReplicaStatus::Counts);
}

#[test]
fn a_node_serves_its_latest_epoch_only() {
    let assignments = first(&[1, 2, 3]);
    let next = moved(&assignments, &[1, 2, 4]);
    let mut replica = initial_replica(1, &assignments);

    assert!(replica.serves(assignments.epoch) && !replica.serves(next.epoch));
    replica.follow(&next);
    replica.follow(&assignments);
    assert!(replica.serves(next.epoch) && !replica.serves(assignments.epoch));
    assert_eq!(replica.worth(), ReplicaStatus::Counts, "the replica kept its assignment");
}

#[test]
fn change_after_a_removal_waits_for_a_settled_majority() {
    let assignments = moved(&first(&[1, 2, 3]), &[1, 2]);
    let next = |settled: &[u8]| {
        let progress = ReplicaProgress { counting: nodes(&[1, 2]), settled: nodes(settled) };
        assignments
            .next(&proposal(&assignments, &[1]), &progress, after(&assignments))
            .map(|next| next.owners.len())
    };

    assert_eq!(next(&[1]), Err(ReassignmentError::Unsettled));
    assert_eq!(next(&[1, 2]), Ok(1));

    let swapped = moved(&first(&[1, 2, 3]), &[1, 2, 4]);
    let counting = ReplicaProgress { counting: nodes(&[1, 2, 4]), ..ReplicaProgress::default() };
    assert!(swapped.next(&proposal(&swapped, &[1, 5, 4]), &counting, after(&swapped)).is_ok());
}

#[test]
fn only_the_joining_replica_may_be_replaced_during_a_join() {
    let assignments = moved(&first(&[1, 2, 3]), &[1, 2, 4]);
    let next = |names: &[u8]| {
        assignments.next(&proposal(&assignments, names), &all(&[1, 2]), after(&assignments)).err()
    };

    assert_eq!(next(&[1, 2, 5]), None);
    assert_eq!(next(&[1, 2, 3]), None, "restoring the former replica cancels the change");
    assert_eq!(next(&[1, 5, 4]), Some(ReassignmentError::Joining(node(4))));
}

#[test]
fn unsafe_changes_are_rejected() {
    let assignments = first(&[1, 2, 3]);
    let next = |proposal: &[ProposedReplica]| {
        assignments.next(proposal, &all(&[1, 2, 3]), after(&assignments)).err()
    };
    let kept = |name| ProposedReplica::Kept(node(name));

    assert_eq!(next(&[kept(1)]), Some(ReassignmentError::SeveralLeave));
    assert_eq!(next(&[kept(1), kept(4)]), Some(ReassignmentError::NotAnOwner(node(4))));
    assert_eq!(next(&[kept(1), kept(2), kept(1)]), Some(ReassignmentError::SeatedTwice(node(1))));
}

#[test]
fn wiped_disk_joins_only_in_a_later_epoch() {
    let assignments = moved(&first(&[1, 2, 3]), &[1, 2, 4]);
    let mut wiped = ReplicaState::empty(node(4), disk(0x84), assignments.clone());
    wiped.merge(node(1));
    wiped.merge(node(3));
    assert_eq!(wiped.worth(), ReplicaStatus::Joins, "the old disk may have voted in this epoch");

    let reassigned = [
        ProposedReplica::Kept(node(1)),
        ProposedReplica::Kept(node(2)),
        ProposedReplica::Given { node: node(4), disk: disk(0x84) },
    ];
    let next = assignments.next(&reassigned, &all(&[1, 2]), after(&assignments)).unwrap();
    wiped.follow(&next);
    wiped.merge(node(1));
    wiped.merge(node(2));

    assert_eq!(wiped.worth(), ReplicaStatus::Counts);
}

#[test]
fn former_replica_stays_until_handed_off_and_blocks_purges() {
    let assignments = moved(&first(&[1, 2, 3]), &[1, 2, 4]);
    let mut former_replica = initial_replica(3, &first(&[1, 2, 3]));
    let mut replica = initial_replica(1, &first(&[1, 2, 3]));
    assert!(
        !former_replica.may_drop(&nodes(&[1, 2, 3]), &nodes(&[1, 2])),
        "the node is still assigned"
    );
    former_replica.follow(&assignments);
    replica.follow(&assignments);
    let agreed = |epoch| PurgeAgreement { epoch, owners: nodes(&[1, 2, 4]) };

    assert!(
        !former_replica.may_drop(&nodes(&[1, 2]), &nodes(&[1, 2])),
        "the joining replica may need the data"
    );
    assert!(
        !former_replica.may_drop(&nodes(&[1, 2, 4]), &nodes(&[1])),
        "only a minority has merged the data"
    );
    assert!(former_replica.may_drop(&nodes(&[1, 2, 4]), &nodes(&[1, 4])));
    assert!(!replica.may_purge(&agreed(assignments.epoch)));

    replica.follow(&assignments.without_copy_of(node(3)));

    assert!(replica.may_purge(&agreed(assignments.epoch)));
    assert!(
        !replica.may_purge(&agreed(first(&[]).epoch)),
        "the agreement is from an earlier epoch"
    );
}

/// An event in a partition's history.
#[derive(Clone, Debug)]
enum Event {
    Change(Vec<u8>),
    Merge { to: u8, from: u8 },
}

fn events() -> impl Strategy<Value = Event> {
    prop_oneof![
        1 => prop::sample::subsequence((1_u8..=7).collect::<Vec<_>>(), 1..=5)
            .prop_map(Event::Change),
        4 => (1_u8..=7, 1_u8..=7).prop_map(|(to, from)| Event::Merge { to, from }),
    ]
}

proptest! {
    /// A value starts on a majority of the first replicas. After any sequence of changes, every
    /// majority of the replicas that count toward quorums must still include that value.
    #[test]
    fn every_later_majority_sees_decided_values(
        replicas in 1_u8..=5,
        missed in 0_u8..5,
        steps in prop::collection::vec(events(), 1..120),
    ) {
        let names: Vec<u8> = (1..=replicas).collect();
        let mut assignments = first(&names);
        let mut states: Vec<ReplicaState> = (1..=7)
            .map(|name| if name <= replicas { initial_replica(name, &assignments) } else { empty_replica(name, &assignments) })
            .collect();
        let mut holders: BTreeSet<u8> = names.iter().copied().cycle()
            .skip(usize::from(missed)).take(majority(names.len())).collect();
        let ids = |names: &BTreeSet<u8>| names.iter().copied().map(node).collect::<BTreeSet<_>>();

        for step in steps {
            match step {
                Event::Change(names) => {
                    let nodes_where = |predicate: fn(&ReplicaState) -> bool| {
                        let states = states.iter().filter(|state| state.serves(assignments.epoch));
                        states.filter(|state| predicate(state)).map(ReplicaState::node).collect()
                    };
                    let progress = ReplicaProgress {
                        counting: nodes_where(|state| state.worth() == ReplicaStatus::Counts),
                        settled: nodes_where(ReplicaState::is_settled),
                    };
                    let next = assignments.next(&proposal(&assignments, &names), &progress, after(&assignments));
                    assignments = next.unwrap_or(assignments);
                }
                Event::Merge { to, from } => {
                    let (to, from) = (usize::from(to) - 1, usize::from(from) - 1);
                    states[from].follow(&assignments);
                    states[to].follow(&assignments);
                    if to != from && states[from].counted_before() {
                        let from_id = states[from].node();
                        states[to].merge(from_id);
                        if holders.contains(&(from as u8 + 1)) {
                            holders.insert(to as u8 + 1);
                        }
                    }
                }
            }
            let counts = states.iter().filter(|state| state.worth_in(&assignments) == ReplicaStatus::Counts);
            let without_value: BTreeSet<NodeId> =
                counts.map(ReplicaState::node).filter(|node| !ids(&holders).contains(node)).collect();
            prop_assert!(!assignments.voter_config().is_majority(&without_value), "{assignments:?} {holders:?}");
        }
    }
}
