//! The division of background work on a bucket. The unit of work is a scan range: one range of a
//! split index shard, or a whole shard that is not split.
//!
//! A scan range is taken from one layout and identifies keys, not replicas. Work on a scan range
//! therefore stays correct if its range is split or moved in the meantime.

use bytes::Bytes;

use quorate_base::ring::{Layout, ScanRange};
use quorate_base::types::NodeId;
use quorate_cluster::tables::ReplicaSet;
use quorate_registry::{BucketRecord, shards};

use crate::service::Catalog;

/// Returns the scan ranges of all index shards of `bucket`.
pub fn scan_ranges_of(layout: &Layout, bucket: &BucketRecord) -> Vec<ScanRange> {
    shards(bucket).iter().flat_map(|shard| layout.scan_ranges_of_shard(shard)).collect()
}

/// Returns the slices of a scan that covers `scan_range`, or the whole bucket.
pub(crate) fn slices_of(bucket: &BucketRecord, scan_range: Option<&ScanRange>) -> Vec<Bytes> {
    scan_range.map_or_else(|| shards(bucket), |scan_range| vec![scan_range.routing.clone()])
}

impl Catalog {
    /// Returns the replicas of a scan range that appear to be up, in preference order. The first
    /// one is responsible for the scan range.
    pub fn live_replicas(
        &self,
        layout: &Layout,
        bucket: &BucketRecord,
        scan_range: &ScanRange,
    ) -> Vec<NodeId> {
        let is_up = |node: &NodeId| self.coordinator.is_live(*node);
        let replica_set = ReplicaSet::of(layout, scan_range.partition);
        replica_set.owners(usize::from(bucket.n)).iter().copied().filter(is_up).collect()
    }
}
