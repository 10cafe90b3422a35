//! Health findings about ranges: buckets whose metadata stays narrower than their erasure codes
//! need, and the limit on the number of ranges.

use std::collections::BTreeMap;

use crate::start::Node;
use quorate_admin::admin_api::Finding;
use quorate_base::ring::{Layout, RANGES_MAX};
use quorate_cluster::membership::facts::SCALING_REVISION;
use quorate_cluster::tables::ReplicaSet;
use quorate_registry::{BucketRecord, shards};
use quorate_topology::{WIDENING_RANGES_MAX, metadata_replicas_wanted};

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
    codes.fold(usize::from(bucket.n), usize::max).min(layout.storage_nodes())
}

impl Node {
    /// Returns why a bucket's metadata stays too narrow, or `None` if it is wide enough or is being
    /// widened.
    pub(crate) fn narrow_metadata(
        &self,
        layout: &Layout,
        bucket: &BucketRecord,
    ) -> Option<NarrowCause> {
        let needed = replicas_needed(layout, bucket);
        if needed <= usize::from(bucket.n) || metadata_replicas(layout, bucket) >= needed {
            return None;
        }
        let is_unsplit = |routing: &&bytes::Bytes| layout.splits().shard(routing).is_none();
        let unsplit = shards(bucket).iter().filter(is_unsplit).count();
        let (reason, remedy) = if usize::from(metadata_replicas_wanted(bucket)) < needed {
            let reason = format!("the level {} fixes the quorum sizes", bucket.level);
            (reason, "quorate bucket set BUCKET --level strong")
        } else if let Ok(Some(name)) = self.coordinator.member_below(SCALING_REVISION) {
            (format!("node {name} runs an earlier release"), "upgrade all nodes")
        } else if unsplit > 0 && layout.range_count() + unsplit > WIDENING_RANGES_MAX {
            let reason = format!("widening stops at {WIDENING_RANGES_MAX} ranges in the cluster");
            (reason, "delete erasure-coded buckets that are no longer needed")
        } else {
            return None;
        };
        Some(NarrowCause { reason, remedy })
    }

    /// Returns the findings about narrow metadata and about the range limit.
    pub(crate) fn range_findings(&self, layout: &Layout) -> Vec<Finding> {
        let mut narrow: BTreeMap<NarrowCause, Vec<String>> = BTreeMap::new();
        for bucket in self.registry().buckets() {
            if let Some(cause) = self.narrow_metadata(layout, &bucket) {
                narrow.entry(cause).or_default().push(bucket.name.to_string());
            }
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
