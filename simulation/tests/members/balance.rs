//! Tests that one bucket of small objects fills a large cluster evenly. The shares are computed from
//! the bounds of the partitions, so they involve no sampling.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::NodeId;

use super::split_rules::{changed, first_layout};

const SHARDS: u16 = 16;

/// The number of equally full key intervals in each shard.
const POSITIONS: u32 = 1 << 16;

/// The number of ranges per node at which ranges grow instead of being split.
const RANGES_PER_NODE: u32 = 32;

/// Returns the routing key of an index shard, which consists of the bucket ID and the shard number.
fn routing(shard: u16) -> Bytes {
    [&[9; 16][..], &shard.to_be_bytes()].concat().into()
}

/// Splits every shard at `positions`, and places the ranges as the range planner does.
fn split_and_placed(layout: &Layout, positions: impl Iterator<Item = u32>) -> Layout {
    let boundaries: Vec<Bytes> = positions.map(|it| format!("{it:05}").into()).collect();
    let split = changed(layout, |builder| {
        (0..SHARDS).try_for_each(|shard| builder.split(&routing(shard), 3, &boundaries))
    });
    let split = split.unwrap();
    let mut next = split.successor();
    next.rebalance.splits = split.placed_splits();
    split.succeeded(next).unwrap()
}

/// Returns the ranges with the number of key intervals in each.
fn range_sizes(layout: &Layout) -> impl Iterator<Item = (Partition, u32)> {
    let position = |key: &Bytes| str::from_utf8(key).unwrap().parse().unwrap_or(0_u32);
    let segments = (0..SHARDS).flat_map(|shard| layout.scan_ranges_of_shard(&routing(shard)));
    segments.map(move |it| {
        (it.partition, it.end.as_ref().map_or(POSITIONS, position) - position(&it.start))
    })
}

/// Returns the load of the fullest node divided by the mean load.
fn fullest_to_mean(layout: &Layout, sizes: impl Iterator<Item = (Partition, u32)>) -> f64 {
    let mut loads: BTreeMap<NodeId, u32> = BTreeMap::new();
    for (partition, size) in sizes {
        for node in layout.preference_list(partition).owners(3) {
            *loads.entry(*node).or_default() += size;
        }
    }
    let nodes = f64::from(u32::try_from(layout.members().len()).unwrap());
    f64::from(*loads.values().max().unwrap()) * nodes / f64::from(loads.values().sum::<u32>())
}

/// Grows the bucket by halving its ranges until each node leads at least [`RANGES_PER_NODE`].
fn assert_fills_evenly(nodes: u32) {
    let mut layout = first_layout(nodes, (64 * nodes).next_power_of_two());
    let bodies = fullest_to_mean(&layout, layout.ring_partitions().map(|it| (it, 1)));
    let per_shard = (RANGES_PER_NODE * nodes / u32::from(SHARDS)).next_power_of_two();
    let stride = (POSITIONS / per_shard) as usize;
    for stride in [16 * stride, 2 * stride] {
        layout = split_and_placed(&layout, (0..POSITIONS).step_by(stride).skip(1));
    }
    let before = fullest_to_mean(&layout, range_sizes(&layout));
    let middles = || (0..POSITIONS).step_by(stride).skip(1).step_by(2);
    layout = split_and_placed(&layout, middles().step_by(2));
    let during = fullest_to_mean(&layout, range_sizes(&layout));
    layout = split_and_placed(&layout, middles().skip(1).step_by(2));
    let after = fullest_to_mean(&layout, range_sizes(&layout));

    println!(
        "{nodes} nodes: bodies {bodies:.3}; records {before:.3} before, {during:.3} during and \
         {after:.3} after the splits into {} ranges",
        layout.range_count()
    );
    assert!([bodies, before, during, after].iter().all(|ratio| *ratio <= 1.1));
}

#[test]
fn one_bucket_fills_100_nodes_evenly() {
    assert_fills_evenly(100);
}

#[test]
fn one_bucket_fills_400_nodes_evenly() {
    assert_fills_evenly(400);
}
