//! Health findings about ranges: buckets whose metadata is narrower than their erasure codes
//! need, and the limit on the number of ranges.

use std::sync::Arc;

use crate::admin_api::Finding;
use crate::backend::LocalNode;
use quorate_base::ring::{Layout, RANGES_MAX, SharedPool, SplitShard};
use quorate_base::types::SortedMap;
use quorate_cluster::tables::ReplicaSet;
use quorate_registry::{BucketRecord, shards};
use quorate_topology::{
    WIDENING_RANGES_MAX, metadata_replicas_in, own_shards, shared_pool, spare_ranges,
    unsplit_shards,
};

use super::codes::HealthCode;
use super::node_checks::abbreviated_list;

/// The reason why the cluster does not widen a bucket's metadata.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NarrowCause {
    pub(crate) reason: String,
    remedy: &'static str,
}

/// Returns the smallest number of metadata replicas of any shard or range of a bucket.
pub(crate) fn metadata_replicas(layout: &Layout, bucket: &BucketRecord) -> usize {
    let index = shards(bucket).into_iter().flat_map(|it| layout.partitions_of_shard(&it));
    index.map(|it| ReplicaSet::of(layout, it).owners(bucket.n.into()).len()).min().unwrap_or(0)
}

/// Returns the number of metadata replicas that keep a majority through as many failures as the
/// bucket's codes survive, within the size of the cluster.
pub(crate) fn replicas_needed(layout: &Layout, bucket: &BucketRecord) -> usize {
    let codes = bucket.settings.codes.iter().map(|code| 2 * code.parity() + 1);
    codes.fold(metadata_replicas_in(layout, bucket).into(), usize::max).min(layout.storage_nodes())
}

/// Returns the smallest number of replicas in the ranges of `shards`, without the replicas that a
/// widening has added and that are still joining.
fn counting_replicas(layout: &Layout, shards: &[SplitShard]) -> Option<usize> {
    let counts = shards.iter().flat_map(|shard| &shard.ranges).map(|range| {
        let before =
            layout.reassignment(range.partition).map(|it| it.before.len()).filter(|it| *it > 0);
        usize::from(range.replicas).min(before.unwrap_or(usize::MAX))
    });
    counts.min()
}

/// Returns the number of metadata replicas that survive as many failures as those codes of a bucket
/// that fit the cluster. Only a sloppy quorum can do without a majority.
fn replicas_for_codes(bucket: &BucketRecord, layout: &Layout) -> usize {
    let nodes = layout.storage_nodes();
    let codes = bucket.settings.codes.iter().filter(|code| code.fragments() <= nodes);
    let replicas = codes.map(|code| 2 * code.parity() + 1).max().unwrap_or(0);
    if layout.server_replicas().is_some() {
        return replicas_needed(layout, bucket);
    }
    match (bucket.level.is_sloppy(), layout.has_servers()) {
        (true, _) => replicas.min(nodes),
        // Servers use 2+2 on four disks by design, and their status shows the lower tolerance. An even
        // number of replicas tolerates no more failures than the odd number below it.
        (false, true) => replicas.min(nodes.saturating_sub(1) | 1),
        (false, false) => replicas,
    }
}

/// Returns why a bucket's metadata stays too narrow, or `None` if it is wide enough or is being
/// widened.
pub(crate) fn narrow_metadata(layout: &Layout, bucket: &BucketRecord) -> Option<NarrowCause> {
    let is_narrow = metadata_replicas(layout, bucket) < replicas_needed(layout, bucket);
    is_narrow.then(|| widening_obstacle(layout, bucket))?
}

/// Returns what keeps the cluster from widening a narrow bucket, if anything does.
fn widening_obstacle(layout: &Layout, bucket: &BucketRecord) -> Option<NarrowCause> {
    let needed = replicas_needed(layout, bucket);
    let shared =
        shared_pool(layout, bucket).and_then(|pool| layout.splits().shared_in(pool).first());
    let is_covered = shared.is_some_and(|it| usize::from(it.wanted_replicas) >= needed);
    let unsplit = if is_covered { 0 } else { unsplit_shards(layout, bucket) };
    let (reason, remedy) = if usize::from(metadata_replicas_in(layout, bucket)) < needed {
        let reason = format!("the level {} fixes the quorum sizes", bucket.level);
        (reason, "quorate bucket set BUCKET --level strong")
    } else if unsplit > spare_ranges(layout) {
        let reason = format!("widening stops at {WIDENING_RANGES_MAX} ranges in the cluster");
        (reason, "delete erasure-coded buckets that are no longer needed")
    } else {
        return None;
    };
    Some(NarrowCause { reason, remedy })
}

impl dyn LocalNode {
    /// Returns the buckets whose metadata survives fewer failures than their erasure codes.
    pub fn narrow_buckets(&self, layout: &Layout) -> Vec<Arc<BucketRecord>> {
        self.buckets_with_too_few(layout, &|bucket, count| {
            count < replicas_for_codes(bucket, layout)
        })
    }

    /// Returns the buckets with a range whose number of caught-up replicas `is_too_few`.
    pub(crate) fn buckets_with_too_few(
        &self,
        layout: &Layout,
        is_too_few: &dyn Fn(&BucketRecord, usize) -> bool,
    ) -> Vec<Arc<BucketRecord>> {
        let counted =
            |pool| Some((pool, counting_replicas(layout, layout.splits().shared_in(pool))?));
        let shared: SortedMap<SharedPool, usize> =
            layout.complete_pools().filter_map(counted).collect();
        let (nodes, mut buckets) = (layout.storage_nodes(), self.registry.buckets());
        buckets.retain(|bucket| {
            let unsplit = shared_pool(layout, bucket)
                .and_then(|pool| shared.get(&pool).copied())
                .unwrap_or(usize::from(bucket.n).min(nodes));
            let unsplit = (unsplit_shards(layout, bucket) > 0).then_some(unsplit);
            let own = counting_replicas(layout, own_shards(layout, bucket));
            own.into_iter().chain(unsplit).any(|count| is_too_few(bucket, count))
        });
        buckets
    }

    /// Returns the findings about narrow metadata and about the range limit.
    pub(crate) fn range_findings(&self, layout: &Layout) -> Vec<Finding> {
        let mut narrow: SortedMap<NarrowCause, Vec<String>> = SortedMap::new();
        let nodes = layout.storage_nodes();
        let storage = layout.target().members().iter().filter(|member| member.capacity.owns());
        let is_all_up =
            storage.map(|member| member.node).all(|node| self.coordinator.is_live(node));
        let delay = match (self.repair.progress().paused, is_all_up) {
            (true, _) => ("repair is paused", "quorate repair resume"),
            (_, false) => {
                ("widening waits for a node that is down", "start the nodes that are down")
            }
            _ => ("it is still being widened", "keep all nodes running; see 'quorate transfers'"),
        };
        for bucket in self.narrow_buckets(layout) {
            let (reason, remedy) = match replicas_for_codes(&bucket, layout) > nodes {
                true => ("the cluster has too few nodes to keep a majority", "add a storage node"),
                false => delay,
            };
            let cause = widening_obstacle(layout, &bucket)
                .unwrap_or_else(|| NarrowCause { reason: reason.to_owned(), remedy });
            narrow.entry(cause).or_default().push(bucket.name.to_string());
        }
        let finding = |(NarrowCause { reason, remedy }, names): (NarrowCause, Vec<String>)| {
            let summary = format!(
                "the metadata of {} survives fewer failures than the erasure-coded data, because \
                 {reason}",
                abbreviated_list(&names)
            );
            HealthCode::MetadataNarrow.finding(summary, remedy)
        };
        let mut findings: Vec<Finding> = narrow.into_iter().map(finding).collect();
        findings.extend(super::voters::range_zone_finding(layout));
        findings.extend(self.underprotected_finding());
        // A split needs room for its new range and for the shard's first range.
        if layout.range_count() + 1 >= RANGES_MAX {
            findings.push(HealthCode::RangeLimit.finding(
                format!(
                    "the cluster has reached its limit of {RANGES_MAX} ranges and splits no more"
                ),
                "delete buckets that are no longer needed, and raise index.split_size",
            ));
        }
        findings
    }
}
