//! Tests of the pure rules for splitting partitions and for moving ranges.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_base::reconfiguration::{MoveProgress, SplitBuilder, SplitError, StepInput, advance};
use quorate_base::ring::{Capacity, Layout, Member, Partition, PartitionCount, Token};
use quorate_base::types::{ClusterId, NodeId, Zone};

const SHARD: Bytes = Bytes::from_static(b"a bucket's shard 0");

/// Returns equal members in four zones. Their IDs are hashes, so they are distributed like real ones.
fn members(count: u32) -> Vec<Member> {
    let member = |number: u32| Member {
        node: NodeId::from_bytes(Token::of(&number.to_le_bytes()).0.to_le_bytes()),
        zone: Zone::new(format!("zone {}", number % 4)),
        capacity: Capacity(100),
        tags: Vec::new(),
    };
    (1..=count).map(member).collect()
}

pub(super) fn first_layout(nodes: u32, partitions: u32) -> Layout {
    let partitions = PartitionCount::new(partitions).unwrap();
    Layout::first(ClusterId::from_bytes([7; 16]), partitions, members(nodes)).unwrap()
}

/// Returns the successor of `layout` with the changes that `change` makes.
pub(super) fn changed(
    layout: &Layout,
    change: impl FnOnce(&mut SplitBuilder<'_>) -> Result<(), SplitError>,
) -> Result<Layout, SplitError> {
    let mut builder = SplitBuilder::new(layout, 1)?;
    change(&mut builder)?;
    Ok(layout.succeeded(builder.finish().unwrap())?)
}

pub(super) fn doubled(layout: &Layout) -> Result<Layout, SplitError> {
    Ok(layout.succeeded(SplitBuilder::new(layout, 1)?.double_ring()?)?)
}

fn split(layout: &Layout, boundary: &'static str) -> Result<Layout, SplitError> {
    changed(layout, |builder| builder.split(&SHARD, 3, &[boundary.into()]))
}

/// Returns the layout that starts a plan to give the shard `replicas` replicas.
fn with_plan(layout: &Layout, replicas: u8) -> Layout {
    let layout = changed(layout, |builder| builder.set_replicas(&SHARD, 3, replicas)).unwrap();
    let mut next = layout.successor();
    next.rebalance.goal = Some(Box::new(layout.next(layout.members().to_vec()).unwrap()));
    layout.succeeded(next).unwrap()
}

/// Returns the layout after one rebalance step in which all members have finished their work.
fn step(layout: &Layout) -> Option<Layout> {
    let all: BTreeSet<Partition> = layout.all_partitions().collect();
    let finished = MoveProgress {
        learned: all.clone(),
        counting: all.clone(),
        settled: all.clone(),
        emptied: all,
        decides: true,
        is_idle: true,
    };
    let told: BTreeMap<NodeId, MoveProgress> =
        layout.members().iter().map(|member| (member.node, finished.clone())).collect();
    let next = advance(layout, &StepInput { told: &told, copies: &BTreeSet::from([3]), nonce: 1 })?;
    Some(layout.succeeded(next).unwrap())
}

#[test]
fn every_partition_whose_bounds_change_gets_a_new_epoch() {
    type Change = fn(&Layout) -> Result<Layout, SplitError>;
    let changes: [Change; 5] = [
        |layout| changed(layout, |builder| builder.set_replicas(&SHARD, 3, 5)),
        |layout| split(layout, "m"),
        doubled,
        |layout| split(layout, "t"),
        |layout| changed(layout, |builder| builder.drop_deleted_shard(&SHARD)),
    ];
    let mut layout = first_layout(5, 4);

    for change in changes {
        let next = change(&layout).unwrap();

        let (kept, resized): (Vec<Partition>, Vec<Partition>) =
            next.all_partitions().partition(|it| next.bounds(*it) == layout.bounds(*it));
        assert!(!resized.is_empty());
        for partition in resized {
            assert_eq!(next.epoch(partition).version(), next.version(), "{partition}");
        }
        for partition in kept {
            assert_eq!(next.epoch(partition), layout.epoch(partition), "{partition}");
        }
        layout = next;
    }
}

#[test]
fn bounds_stay_while_a_plan_is_in_progress() {
    let layout = with_plan(&first_layout(5, 4), 5);

    assert_eq!(split(&layout, "m").err(), Some(SplitError::PlanInProgress));
    assert_eq!(doubled(&layout).err(), Some(SplitError::PlanInProgress));
}

#[test]
fn bounds_stay_while_a_replica_is_joining() {
    // A plan can end before its last replica has caught up.
    let joining = step(&with_plan(&first_layout(5, 4), 5)).unwrap();
    let mut next = joining.successor();
    next.rebalance.goal = None;
    let joining = joining.succeeded(next).unwrap();

    assert_eq!(split(&joining, "m").err(), Some(SplitError::Joining));
    assert_eq!(split(&step(&joining).unwrap(), "m").unwrap().range_count(), 2);
}

#[test]
fn range_gains_and_loses_one_replica_per_epoch() {
    let mut layout = split(&first_layout(12, 4), "m").unwrap();
    let replicas = |layout: &Layout, partition| -> BTreeSet<NodeId> {
        layout.range(partition).unwrap().replica_nodes().iter().copied().collect()
    };

    for wanted in [9, 3] {
        layout = with_plan(&layout, wanted);
        while let Some(next) = step(&layout) {
            for partition in layout.partitions_of_shard(&SHARD) {
                let (before, after) = (replicas(&layout, partition), replicas(&next, partition));
                let (gained, lost) = ((&after - &before).len(), (&before - &after).len());
                assert!(gained <= 1 && lost <= 1, "{gained} replicas join and {lost} leave");
                assert_eq!(next.epoch(partition) == layout.epoch(partition), before == after);
            }
            layout = next;
        }

        assert!(layout.rebalance().goal.is_none());
        assert!(layout.splits().ranges().all(|range| range.replicas == wanted));
    }
}
