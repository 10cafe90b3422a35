//! The division of background work on a bucket. The unit of work is a segment: one range of a split
//! index shard, or a whole shard that is not split.
//!
//! A segment is taken from one layout and identifies keys, not replicas. Work on a segment therefore
//! stays correct if its range is split or moved in the meantime.

use bytes::Bytes;

use quorate_base::ring::{Layout, ShardSegment};
use quorate_base::types::NodeId;
use quorate_cluster::tables::ReplicaSet;
use quorate_registry::{BucketRecord, shards};

use super::service::Catalog;

/// Returns the segments of all index shards of `bucket`.
pub(super) fn segments_of(layout: &Layout, bucket: &BucketRecord) -> Vec<ShardSegment> {
    shards(bucket).iter().flat_map(|shard| layout.segments_of_shard(shard)).collect()
}

/// Returns the slices of a scan that covers `segment`, or the whole bucket.
pub(super) fn slices_of(bucket: &BucketRecord, segment: Option<&ShardSegment>) -> Vec<Bytes> {
    segment.map_or_else(|| shards(bucket), |segment| vec![segment.routing.clone()])
}

impl Catalog {
    /// Returns the replicas of a segment that appear to be up, in preference order. The first one
    /// is responsible for the segment.
    pub(super) fn live_replicas(
        &self,
        layout: &Layout,
        bucket: &BucketRecord,
        segment: &ShardSegment,
    ) -> Vec<NodeId> {
        let is_up = |node: &NodeId| self.coordinator.is_live(*node);
        let replica_set = ReplicaSet::of(layout, segment.partition);
        replica_set.owners(usize::from(bucket.n)).iter().copied().filter(is_up).collect()
    }
}
