//! Liveness tests of the rebalance planner: every plan completes, and can be cancelled if a joining
//! node dies.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{MoveProgress, ReplicaAssignments, StepInput, advance};
use crate::ring::{Capacity, Layout, Member, OutMember, Partition, PartitionCount};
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
fn finished_report() -> MoveProgress {
    let all: BTreeSet<Partition> = (0..PARTITIONS).map(Partition).collect();
    MoveProgress {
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
    next.rebalance.lost.extend(dead.iter().copied().map(node));
    next.rebalance.goal = Some(Box::new(goal));
    next.rebalance.nonce = 1;
    layout.succeeded(next).unwrap()
}

/// Runs at most `steps` rebalance steps while the nodes in `dead` are down.
fn run_steps(
    mut layout: Layout,
    dead: &BTreeSet<u8>,
    factors: &BTreeSet<usize>,
    steps: usize,
) -> Layout {
    for _ in 0..steps {
        let alive = layout.members().iter().map(|member| member.node);
        let alive = alive.filter(|other| !dead.iter().any(|name| node(*name) == *other));
        let reports: BTreeMap<NodeId, MoveProgress> =
            alive.map(|node| (node, finished_report())).collect();
        let voters = layout.voters().nodes;
        let running = voters.iter().filter(|node| reports.contains_key(node)).count();
        if running < crate::consensus::majority(voters.len()) {
            break;
        }
        let Some(next) = advance(&layout, &StepInput { told: &reports, copies: factors, nonce: 1 })
        else {
            break;
        };
        layout = layout.succeeded(next).unwrap();
    }
    layout
}

fn names(least: usize) -> impl Strategy<Value = BTreeSet<u8>> {
    proptest::collection::btree_set(1_u8..=9, least..=6)
}

fn factors() -> impl Strategy<Value = BTreeSet<usize>> {
    proptest::sample::select(vec![vec![3], vec![1, 3], vec![2, 3], vec![3, 5]])
        .prop_map(|factors| factors.into_iter().collect())
}

fn assert_members(layout: &Layout, wanted: &BTreeSet<u8>) -> Result<(), TestCaseError> {
    prop_assert!(
        layout.rebalance().goal.is_none(),
        "the plan is stuck at {:?}",
        layout.rebalance()
    );
    let actual: BTreeSet<NodeId> = layout.members().iter().map(|member| member.node).collect();
    let voters = layout.voters().nodes;
    prop_assert!(!voters.is_empty() && voters.iter().all(|node| actual.contains(node)));
    prop_assert_eq!(actual, wanted.iter().copied().map(node).collect::<BTreeSet<_>>());
    Ok(())
}

#[test]
fn abandoned_voter_leaves_before_a_running_one() {
    let (cluster, partitions) = (ClusterId::from_bytes([7; 16]), PartitionCount::new(PARTITIONS));
    let first = Layout::first(cluster, partitions.unwrap(), members(&BTreeSet::from([1, 2, 3])));
    let (first, staying) = (first.unwrap(), BTreeSet::from([1]));

    for dead in [2, 3].map(|name| BTreeSet::from([name])) {
        let layout = committed(&first, &staying, &dead);
        assert_members(&run_steps(layout, &dead, &BTreeSet::from([3]), STEPS_MAX), &staying)
            .unwrap();
    }
}

/// Returns the report of a member that copies only the partitions that it gains in the target, and
/// that catches up only if it has enough sources without `out`.
fn report_without(
    layout: &Layout,
    factors: &BTreeSet<usize>,
    me: NodeId,
    out: NodeId,
) -> MoveProgress {
    let mut report = finished_report();
    report.learned.retain(|partition| {
        let [now, then] = [layout, layout.target()].map(|it| it.preference_list(*partition));
        factors.iter().any(|n| then.is_owner(me, *n) && !now.is_owner(me, *n))
    });
    report.counting.retain(|partition| {
        factors.iter().map(|n| ReplicaAssignments::of(layout, *partition, *n)).all(|it| {
            let sources = it.before.iter().map(|it| it.node).filter(|it| ![me, out].contains(it));
            it.before.len() == 1
                || it.newcomers().all(|it| it.node != me)
                || it.is_enough(&sources.collect())
        })
    });
    report
}

/// Marks a member out, and returns the layout after all steps that are possible without it.
/// `width` is the number of fragments of the widest code.
fn healed(first: &Layout, factors: &BTreeSet<usize>, out: NodeId, width: usize) -> Layout {
    let (mut next, mut members) = (first.successor(), first.members().to_vec());
    members.iter_mut().filter(|it| it.node == out).for_each(|it| it.capacity = Capacity::GATEWAY);
    let target = first.next(members).unwrap();
    next.rebalance.goal =
        Some(Box::new(first.reserve_slots(&target, width, |it| it == out).unwrap_or(target)));
    next.rebalance.healing.out.insert(out, OutMember { capacity: Capacity(100), since: 0 });
    let mut layout = first.succeeded(next).unwrap();
    for _ in 0..STEPS_MAX {
        let alive = first.members().iter().map(|it| it.node).filter(|it| *it != out);
        let told = alive.map(|it| (it, report_without(&layout, factors, it, out))).collect();
        let Some(next) = advance(&layout, &StepInput { told: &told, copies: factors, nonce: 1 })
        else {
            break;
        };
        layout = layout.succeeded(next).unwrap();
    }
    layout
}

#[test]
fn healing_completes_with_any_set_of_replication_factors() {
    let (cluster, partitions) =
        (ClusterId::from_bytes([7; 16]), PartitionCount::new(PARTITIONS).unwrap());
    for (nodes, bits) in
        (4..=7).flat_map(|nodes| (0..128).step_by(3).map(move |bits| (nodes, bits)))
    {
        let first = Layout::first(cluster, partitions, members(&(1..=nodes).collect())).unwrap();
        let factors = (1..=7).filter(|n| *n == 3 || bits & (1 << (n - 1)) != 0).collect();
        let layout = healed(&first, &factors, node(1), 0);

        let lists = layout
            .ring_partitions()
            .map(|it| [&first, &layout, layout.target()].map(|of| of.preference_list(it)));
        let stuck: Vec<_> = lists.filter(|[_, now, target]| now != target).collect();
        assert!(layout.rebalance().goal.is_none(), "{nodes} nodes, {factors:?}: {stuck:?}");
    }
}

#[test]
fn healing_completes_with_a_reserved_slot() {
    let (cluster, partitions) =
        (ClusterId::from_bytes([7; 16]), PartitionCount::new(PARTITIONS).unwrap());
    for (nodes, bits) in (4..=6_u8).flat_map(|nodes| (0..32).map(move |bits| (nodes, bits))) {
        let first = Layout::first(cluster, partitions, members(&(1..=nodes).collect())).unwrap();
        let width = usize::from(nodes);
        let factors = (1..=5).filter(|n| bits & (1 << (n - 1)) != 0).chain([3, width]).collect();

        let layout = healed(&first, &factors, node(1), width);

        let lists: Vec<_> = layout.ring_partitions().map(|it| layout.preference_list(it)).collect();
        assert!(layout.rebalance().goal.is_none(), "{nodes} nodes, {factors:?}: {lists:?}");
        assert!(lists.iter().all(|list| list.fallbacks(width - 1) == [node(1)]), "{lists:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn every_plan_completes(
        before in names(1),
        after in names(1),
        copies in factors(),
        late in names(0),
    ) {
        let first = Layout::first(
            ClusterId::from_bytes([7; 16]),
            PartitionCount::new(PARTITIONS).unwrap(),
            members(&before),
        );
        let none_down = BTreeSet::new();

        let first = first.unwrap();
        let layout = committed(&first, &after, &none_down);
        prop_assert_eq!(layout.voters(), first.voters(), "new members must not vote yet");
        // The nodes in `late` stay down until the others have made all possible progress.
        let layout = run_steps(layout, &late, &copies, STEPS_MAX);
        let layout = run_steps(layout, &none_down, &copies, STEPS_MAX);

        assert_members(&layout, &after)?;
    }

    #[test]
    fn voters_survive_any_zone_and_then_stay(more in proptest::collection::vec(0_u8..4, 0..14)) {
        // The first voters have the lowest IDs, so sorted zones crowd them together.
        let mut zones = [&more[..], &[0, 1, 2]].concat();
        zones.sort_unstable();
        let mut all = members(&(1..).take(zones.len()).collect());
        all.iter_mut().zip(&zones).for_each(|(it, zone)| it.zone = Zone::new(zone.to_string()));
        let partitions = PartitionCount::new(PARTITIONS).unwrap();
        let first = Layout::first(ClusterId::from_bytes([7; 16]), partitions, all.clone()).unwrap();
        let run_plan = |layout: &Layout| {
            let mut next = layout.successor();
            next.rebalance.goal = Some(Box::new(layout.next(all.clone()).unwrap()));
            run_steps(layout.succeeded(next).unwrap(), &BTreeSet::new(), &[3].into(), STEPS_MAX)
        };

        let layout = run_plan(&first);

        prop_assert!(layout.rebalance().goal.is_none());
        let voters = layout.voters().nodes;
        for lost in &all {
            let left = voters.iter().filter(|it| layout.member(**it).unwrap().zone != lost.zone);
            prop_assert!(left.count() * 2 > voters.len(), "{zones:?}: {voters:?}");
        }
        prop_assert_eq!(run_plan(&layout).voters().nodes, voters);
    }

    #[test]
    fn leaving_voters_stay_until_a_new_member_is_up(before in names(1), new_node in 10_u8..=12) {
        let first = Layout::first(
            ClusterId::from_bytes([7; 16]),
            PartitionCount::new(PARTITIONS).unwrap(),
            members(&before),
        );
        let (first, after, none_down) = (first.unwrap(), BTreeSet::from([new_node]), BTreeSet::new());
        let factors = BTreeSet::from([3]);

        let layout = run_steps(committed(&first, &after, &none_down), &after, &factors, STEPS_MAX);

        prop_assert_eq!(layout.voters().nodes, first.voters().nodes);
        assert_members(&run_steps(layout, &none_down, &factors, STEPS_MAX), &after)?;
    }

    #[test]
    fn joining_node_that_dies_can_be_abandoned(
        before in names(1),
        new_node in 10_u8..=12,
        steps in 0_usize..12,
        factors in factors(),
    ) {
        let first = Layout::first(
            ClusterId::from_bytes([7; 16]),
            PartitionCount::new(PARTITIONS).unwrap(),
            members(&before),
        );
        let (mut more, dead) = (before.clone(), BTreeSet::from([new_node]));
        more.insert(new_node);

        let layout = committed(&first.unwrap(), &more, &BTreeSet::new());
        // The new node gets assignments, and dies after these steps.
        let layout = run_steps(layout, &BTreeSet::new(), &factors, steps);
        let layout = run_steps(layout, &dead, &factors, STEPS_MAX);
        let layout = committed(&layout, &before, &dead);
        let layout = run_steps(layout, &dead, &factors, STEPS_MAX);

        assert_members(&layout, &before)?;
    }
}
