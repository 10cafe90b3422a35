//! The registry's responses to anti-entropy: where sloppy buckets are stored, and the transfer of
//! bucket epochs to a joining replica.

use quorate_base::causality::HybridTime;
use quorate_base::env::log;
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::NodeId;
use quorate_cluster::tables::{BucketView, SloppyBuckets, TableId};
use quorate_macros::boxed;

use super::rows::{BucketRow, BucketState};
use super::service::Registry;
use super::shards::{partitions_of_bucket, shard_routing};

impl Registry {
    /// Returns whether the cache has every bucket change that was committed before `time`.
    async fn knows_buckets_until(&self, time: HybridTime) -> bool {
        self.freshness.is_fresh_as_of(time) && self.are_buckets_decided().await
    }

    /// Returns whether the cache reflects all local bucket rows. A voter may have passed on a
    /// committed change as a value that it had only accepted.
    pub async fn are_buckets_decided(&self) -> bool {
        self.table_summary(TableId::Buckets).await.is_ok_and(|it| it.undecided.is_empty())
    }
}

#[boxed]
impl BucketView for Registry {
    async fn sloppy_buckets(
        &self,
        layout: &Layout,
        partition: Partition,
        known_until: HybridTime,
    ) -> SloppyBuckets {
        if !self.knows_buckets_until(known_until).await {
            return SloppyBuckets::InPartition;
        }
        // Replicas discard the hints of a deleted bucket.
        let may_have_hints =
            |row: &BucketRow| row.state != BucketState::Deleted && row.may_be_under_replicated();
        let names = self.cache.unsettled_buckets_where(may_have_hints);
        if names.is_empty() {
            return SloppyBuckets::None;
        }
        let mut buckets = names.iter().filter_map(|name| self.cache.bucket(name.as_str()));
        match buckets.any(|bucket| partitions_of_bucket(layout, &bucket).contains(&partition)) {
            true => SloppyBuckets::InPartition,
            false => SloppyBuckets::Elsewhere,
        }
    }

    fn take_deleted_buckets(&self, layout: &Layout) -> Vec<Partition> {
        let mut partitions = Vec::new();
        for (bucket, shards) in self.cache.take_deleted() {
            let shards = (0..shards.max(1)).map(|shard| shard_routing(bucket, shard));
            partitions.extend(shards.flat_map(|routing| layout.partitions_of_shard(&routing)));
        }
        partitions
    }

    async fn merge_buckets(&self, peer: NodeId) -> bool {
        self.exchange(peer, TableId::Buckets).await.unwrap_or_else(|error| {
            log::debug!(%peer, %error, "failed to merge the buckets of a previous replica");
            false
        })
    }
}
