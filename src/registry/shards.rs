//! Mapping of a bucket's keys to its index shards, which spread the keys across the ring.

use std::collections::BTreeSet;

use bytes::Bytes;

use quorate_base::codec::murmur128;
use quorate_base::ring::{Layout, Partition, SharedPool};
use quorate_base::types::{BucketId, Key};
use quorate_cluster::tables::Coordinator;

use super::records::BucketRecord;

/// Returns the routing key of one index shard. The hash of the routing key selects the shard's
/// partition.
pub(super) fn shard_routing(bucket: BucketId, shard: u16) -> Bytes {
    let mut routing = Vec::with_capacity(18);
    routing.extend_from_slice(bucket.as_bytes());
    routing.extend_from_slice(&shard.to_be_bytes());
    routing.into()
}

/// Generates the ID of a bucket, in a pool whose shared ranges have the replication factor `n`.
pub(super) fn new_bucket_id(coordinator: &Coordinator, n: u8) -> BucketId {
    let pool = SharedPool::for_new_bucket(coordinator.layout().ok().as_deref(), n);
    BucketId::from_bytes(pool.bucket_id(coordinator.context().entropy.next_id()))
}

/// Returns the bucket that a routing key belongs to.
pub fn bucket_of(routing: &[u8]) -> Option<BucketId> {
    let bytes: [u8; 16] = routing.get(..16)?.try_into().ok()?;
    Some(BucketId::from_bytes(bytes))
}

/// Returns the routing keys of all index shards of a bucket.
pub fn shards(bucket: &BucketRecord) -> Vec<Bytes> {
    (0..bucket.index_shards.max(1)).map(|shard| shard_routing(bucket.id, shard)).collect()
}

/// Returns the partitions that store the keys of a bucket.
pub(super) fn partitions_of_bucket(layout: &Layout, bucket: &BucketRecord) -> BTreeSet<Partition> {
    shards(bucket).iter().flat_map(|routing| layout.partitions_of_shard(routing)).collect()
}

/// Returns the index shard of a key. This mapping is part of the stored format and must never
/// change.
fn shard_of(bucket: &BucketRecord, key: &[u8]) -> u16 {
    u16::try_from(murmur128(key) % u128::from(bucket.index_shards.max(1))).unwrap_or(0)
}

/// Returns the routing key for an object and for its uploads and versions.
pub fn routing_of(bucket: &BucketRecord, key: &Key) -> Bytes {
    shard_routing(bucket.id, shard_of(bucket, key.as_bytes()))
}
