//! The interface through which anti-entropy uses the bucket registry, which is a higher layer.

use std::sync::Arc;

use async_trait::async_trait;

use crate::tables::replica::damage::LossRecorder;
use quorate_base::causality::HybridTime;
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::NodeId;

use super::service::Repair;

/// The location of the buckets whose objects may have hints, relative to one partition. These are
/// the buckets that have a sloppy level, or that have not completed their transition from one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SloppyBuckets {
    /// The cluster has no such bucket.
    None,
    /// Such a bucket exists. The partition may store its extents, but stores none of its keys.
    Elsewhere,
    /// The partition may store keys of such a bucket.
    InPartition,
}

/// This node's view of the buckets.
#[async_trait]
pub trait BucketView: LossRecorder {
    /// Locates the sloppy buckets. Returns [`SloppyBuckets::InPartition`] unless this node is
    /// certain to know every bucket change that was committed before `known_until`.
    async fn sloppy_buckets(
        &self,
        layout: &Layout,
        partition: Partition,
        known_until: HybridTime,
    ) -> SloppyBuckets;

    /// Returns the partitions of the buckets whose deletion this node has learned of since the
    /// previous call.
    fn take_deleted_buckets(&self, layout: &Layout) -> Vec<Partition>;

    /// Merges the buckets of `peer`. Returns whether this node then has every change that `peer`
    /// had.
    async fn merge_buckets(&self, peer: NodeId) -> bool;
}

impl Repair {
    /// Connects the registry. Only the first call has an effect.
    pub fn rely_on(&self, buckets: Box<dyn BucketView>) {
        let buckets: Arc<dyn BucketView> = buckets.into();
        let recorder = Arc::clone(&buckets) as Arc<dyn LossRecorder>;
        drop(self.coordinator.replica().damage.recorder.set(Arc::downgrade(&recorder)));
        drop(self.buckets.set(buckets));
    }
}
