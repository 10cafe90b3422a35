//! Liveness tests of the rebalance planner: every plan completes, and can be cancelled if a joining
//! node dies.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{Around, Told, advance};
use crate::ring::{Capacity, Layout, Member, Partition, PartitionCount};
use crate::types::{ClusterId, NodeId, Zone};

const PARTITIONS: u32 = 8;
const STEPS_MAX: usize = 1_000;

fn members(names: &BTreeSet<u8>) -> Vec<Member> {
    let member = |name: &u8| Member {
        node: node(*name),
        zone: Zone::new(format!("zone {}", name % 3)),
        capacity: Capacity(100),
        tags: Vec::new(),
    };
    names.iter().map(member).collect()
}

fn node(name: u8) -> NodeId {
    NodeId::from_bytes([name; 16])
}

/// Returns the report of a member that has finished all of its work.
fn told() -> Told {
    let all: BTreeSet<Partition> = (0..PARTITIONS).map(Partition).collect();
    Told {
        learned: all.clone(),
        counting: all.clone(),
        settled: all.clone(),
        emptied: all,
        decides: true,
        is_idle: true,
    }
}

/// Returns the layout after committing a plan with the members `names`, which abandons the nodes in
/// `dead`.
fn committed(layout: &Layout, names: &BTreeSet<u8>, dead: &BTreeSet<u8>) -> Layout {
    let (goal, mut next) = (layout.next(members(names)).unwrap(), layout.successor());
    next.members.retain(|member| goal.member(member.node).is_none());
    next.members.extend(goal.members().iter().cloned());
    next.course.lost.extend(dead.iter().copied().map(node));
    next.course.goal = Some(Box::new(goal));
    next.course.word = 1;
    layout.succeeded(next).unwrap()
}

/// Runs at most `steps` rebalance steps while the nodes in `dead` are down.
fn travel(
    mut layout: Layout,
    dead: &BTreeSet<u8>,
    copies: &BTreeSet<usize>,
    steps: usize,
) -> Layout {
    for _ in 0..steps {
        let alive = layout.members().iter().map(|member| member.node);
        let alive = alive.filter(|other| !dead.iter().any(|name| node(*name) == *other));
        let told: BTreeMap<NodeId, Told> = alive.map(|node| (node, told())).collect();
        let voters = layout.deciders().nodes;
        let running = voters.iter().filter(|node| told.contains_key(node)).count();
        if running < crate::consensus::majority(voters.len()) {
            break;
        }
        let Some(next) = advance(&layout, &Around { told: &told, copies, word: 1 }) else { break };
        layout = layout.succeeded(next).unwrap();
    }
    layout
}

fn names(least: usize) -> impl Strategy<Value = BTreeSet<u8>> {
    proptest::collection::btree_set(1_u8..=9, least..=6)
}

fn copies() -> impl Strategy<Value = BTreeSet<usize>> {
    proptest::sample::select(vec![vec![3], vec![1, 3], vec![2, 3], vec![3, 5]])
        .prop_map(|copies| copies.into_iter().collect())
}

fn assert_there(layout: &Layout, wanted: &BTreeSet<u8>) -> Result<(), TestCaseError> {
    prop_assert!(layout.course().goal.is_none(), "the plan is stuck at {:?}", layout.course());
    let there: BTreeSet<NodeId> = layout.members().iter().map(|member| member.node).collect();
    let deciders = layout.deciders().nodes;
    prop_assert!(!deciders.is_empty() && deciders.iter().all(|node| there.contains(node)));
    prop_assert_eq!(there, wanted.iter().copied().map(node).collect::<BTreeSet<_>>());
    Ok(())
}

#[test]
fn a_voter_that_was_given_up_leaves_before_a_running_one() {
    let (cluster, partitions) = (ClusterId::from_bytes([7; 16]), PartitionCount::new(PARTITIONS));
    let first = Layout::first(cluster, partitions.unwrap(), members(&BTreeSet::from([1, 2, 3])));
    let (first, staying) = (first.unwrap(), BTreeSet::from([1]));

    for dead in [2, 3].map(|name| BTreeSet::from([name])) {
        let layout = committed(&first, &staying, &dead);
        assert_there(&travel(layout, &dead, &BTreeSet::from([3]), STEPS_MAX), &staying).unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn a_plan_comes_to_its_end(
        before in names(1),
        after in names(1),
        copies in copies(),
        late in names(0),
    ) {
        let first = Layout::first(
            ClusterId::from_bytes([7; 16]),
            PartitionCount::new(PARTITIONS).unwrap(),
            members(&before),
        );
        let nobody = BTreeSet::new();

        let first = first.unwrap();
        let layout = committed(&first, &after, &nobody);
        prop_assert_eq!(layout.deciders(), first.deciders(), "new members must not vote yet");
        // The nodes in `late` stay down until the others have made all possible progress.
        let layout = travel(layout, &late, &copies, STEPS_MAX);
        let layout = travel(layout, &nobody, &copies, STEPS_MAX);

        assert_there(&layout, &after)?;
    }

    #[test]
    fn founders_that_all_leave_decide_until_a_newcomer_can(before in names(1), newcomer in 10_u8..=12) {
        let first = Layout::first(
            ClusterId::from_bytes([7; 16]),
            PartitionCount::new(PARTITIONS).unwrap(),
            members(&before),
        );
        let (first, after, nobody) = (first.unwrap(), BTreeSet::from([newcomer]), BTreeSet::new());
        let copies = BTreeSet::from([3]);

        let layout = travel(committed(&first, &after, &nobody), &after, &copies, STEPS_MAX);

        prop_assert_eq!(layout.deciders().nodes, first.deciders().nodes);
        assert_there(&travel(layout, &nobody, &copies, STEPS_MAX), &after)?;
    }

    #[test]
    fn a_newcomer_that_dies_on_the_way_can_be_given_up(
        before in names(1),
        newcomer in 10_u8..=12,
        steps in 0_usize..12,
    ) {
        let first = Layout::first(
            ClusterId::from_bytes([7; 16]),
            PartitionCount::new(PARTITIONS).unwrap(),
            members(&before),
        );
        let (mut more, dead) = (before.clone(), BTreeSet::from([newcomer]));
        // Use one replication factor. With several, another node would have to replace the dead
        // one.
        let copies = BTreeSet::from([3]);
        more.insert(newcomer);

        let layout = committed(&first.unwrap(), &more, &BTreeSet::new());
        // The new node gets assignments, and dies after these steps.
        let layout = travel(layout, &BTreeSet::new(), &copies, steps);
        let layout = travel(layout, &dead, &copies, STEPS_MAX);
        let layout = committed(&layout, &before, &dead);
        let layout = travel(layout, &dead, &copies, STEPS_MAX);

        assert_there(&layout, &before)?;
    }
}
