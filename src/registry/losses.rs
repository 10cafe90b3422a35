//! Durable records of index shards that lost all their replicas or may have lost some writes, and
//! of the operator's acknowledgements.
//!
//! A loss may be detected while the metadata voters have no quorum, so the records do not go
//! through Paxos. Every node stores them locally, and sets of records merge to the same result in
//! any order.
//!
//! # Invariants
//! 1. A node records a loss durably before its empty replica counts towards a quorum.
//! 2. An acknowledgement covers only the losses that were known when it was made.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::consensus::majority;
use quorate_base::env::log;
use quorate_base::reconfiguration::ReplicaAssignments;
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::{BucketId, NodeId};
use quorate_cluster::tables::{LossRecorder, ReplicationError, RowKey, TableId};
use quorate_macros::boxed;
use quorate_store::{Batch, Family, RowUpdate};

use super::records::BucketRecord;
use super::service::Registry;
use super::shards::{bucket_of, shards};

/// The key of the records in [`Family::Local`].
const LOSSES_KEY: &[u8] = b"losses";

/// One index shard of one bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShardId {
    /// ID of the bucket.
    #[serde(rename = "b")]
    pub bucket: BucketId,
    /// Number of the shard within the bucket.
    #[serde(rename = "i")]
    pub index: u16,
}

impl ShardId {
    /// Returns the shards of a bucket, each with its routing key.
    pub fn all_of(bucket: &BucketRecord) -> impl Iterator<Item = (Self, Bytes)> + use<> {
        let id = bucket.id;
        (0..=u16::MAX).map(move |index| Self { bucket: id, index }).zip(shards(bucket))
    }
}

/// Loss record of one shard. Merging takes the maximum of each field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ShardLoss {
    /// Time at which the shard was last found to have lost all replicas, or zero if that never
    /// happened.
    #[serde(rename = "d")]
    detected: HybridTime,
    /// The latest value of `detected` that the operator acknowledged.
    #[serde(rename = "a")]
    acknowledged: HybridTime,
    /// A revision counter, followed by the number of the shard's objects whose loss the operator
    /// acknowledged.
    #[serde(rename = "o")]
    objects: (u64, u64),
    /// Time at which the shard was last found to have possibly lost writes, or zero.
    #[serde(rename = "s", default)]
    suspected: HybridTime,
    /// The latest value of `suspected` that the operator acknowledged.
    #[serde(rename = "t", default)]
    suspicion_acknowledged: HybridTime,
}

/// The recorded losses of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossRecords {
    #[serde(rename = "s")]
    shards: BTreeMap<ShardId, ShardLoss>,
}

impl Format for LossRecords {
    const NAME: &'static str = "loss records";
    const NUMBER: u16 = 1;
}

impl LossRecords {
    /// Returns whether there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// Merges the records of `other` into these records.
    pub fn merge(&mut self, other: &Self) {
        for (shard, theirs) in &other.shards {
            let mine = self.shards.entry(*shard).or_default();
            mine.detected = mine.detected.max(theirs.detected);
            mine.acknowledged = mine.acknowledged.max(theirs.acknowledged);
            mine.objects = mine.objects.max(theirs.objects);
            mine.suspected = mine.suspected.max(theirs.suspected);
            mine.suspicion_acknowledged =
                mine.suspicion_acknowledged.max(theirs.suspicion_acknowledged);
        }
    }

    /// Records that a shard lost all replicas. The new loss sorts after every known loss,
    /// regardless of the clocks.
    pub fn record(&mut self, shard: ShardId, now: HybridTime) {
        let loss = self.shards.entry(shard).or_default();
        loss.detected = now.max(HybridTime(loss.detected.0.saturating_add(1)));
    }

    /// Returns the shards with an unacknowledged loss, each with its detection time.
    pub fn unacknowledged(&self) -> impl Iterator<Item = (ShardId, HybridTime)> + '_ {
        let pending = self.shards.iter().filter(|(_, loss)| loss.detected > loss.acknowledged);
        pending.map(|(shard, loss)| (*shard, loss.detected))
    }

    /// Acknowledges all shard losses that are currently recorded.
    pub fn acknowledge_shards(&mut self) {
        for loss in self.shards.values_mut() {
            (loss.acknowledged, loss.suspicion_acknowledged) = (loss.detected, loss.suspected);
        }
    }

    fn suspect(&mut self, shard: ShardId, now: HybridTime) {
        let loss = self.shards.entry(shard).or_default();
        loss.suspected = now.max(HybridTime(loss.suspected.0.saturating_add(1)));
    }

    /// Returns the shards with an unacknowledged possible loss, each with its detection time.
    pub fn suspected(&self) -> impl Iterator<Item = (ShardId, HybridTime)> + '_ {
        let pending = self.shards.iter().filter(|(_, it)| it.suspected > it.suspicion_acknowledged);
        pending.map(|(shard, loss)| (*shard, loss.suspected))
    }

    /// Returns the number of a shard's objects whose loss the operator acknowledged.
    #[must_use]
    pub fn acknowledged_objects(&self, shard: ShardId) -> u64 {
        self.shards.get(&shard).map_or(0, |loss| loss.objects.1)
    }

    /// Sets the value that [`LossRecords::acknowledged_objects`] returns.
    pub fn set_acknowledged_objects(&mut self, shard: ShardId, objects: u64) {
        if self.acknowledged_objects(shard) != objects {
            let loss = self.shards.entry(shard).or_default();
            loss.objects = (loss.objects.0.saturating_add(1), objects);
        }
    }
}

/// Decodes the stored records. Corrupt records are discarded, and are later restored from peers.
fn decode_stored(stored: Option<&[u8]>) -> LossRecords {
    let decoded = stored.map(decode_format::<LossRecords>).transpose();
    let logged = decoded.inspect_err(|error| log::error!(%error, "discarded corrupt loss records"));
    logged.ok().flatten().unwrap_or_default()
}

impl Registry {
    /// Returns the loss records stored on this node.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub fn losses(&self) -> Result<LossRecords, ReplicationError> {
        let stored = self.coordinator.replica().rows().get(Family::Local, LOSSES_KEY)?;
        Ok(decode_stored(stored.as_deref()))
    }

    /// Durably updates this node's loss records, and drops the records of deleted buckets.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be written.
    pub async fn update_losses(
        &self,
        change: impl FnOnce(&mut LossRecords) + Send,
    ) -> Result<(), ReplicationError> {
        self.store_losses(Box::new(change)).await
    }

    #[boxed]
    async fn store_losses(
        &self,
        change: Box<dyn FnOnce(&mut LossRecords) + Send + '_>,
    ) -> Result<(), ReplicationError> {
        let rows = self.coordinator.replica().rows();
        let updated = rows.update(Family::Local, Bytes::from_static(LOSSES_KEY), |stored| {
            let before = decode_stored(stored);
            let mut after = before.clone();
            change(&mut after);
            after.shards.retain(|shard, _| !self.is_deleted(shard.bucket));
            let mut batch = Batch::new();
            if after != before {
                let encoded = encode_format(&after)
                    .map_err(|error| ReplicationError::Damaged(error.to_string()))?;
                batch.put(Family::Local, LOSSES_KEY, encoded);
            }
            Ok::<_, ReplicationError>(RowUpdate { batch, outcome: () })
        });
        updated.await?
    }

    /// Records the loss of each index shard with rows in `partition` if its bucket's replication
    /// factor satisfies `is_lost`.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be written.
    pub async fn record_lost_partition(
        &self,
        layout: &Layout,
        partition: Partition,
        is_lost: impl Fn(usize) -> bool + Send,
    ) -> Result<(), ReplicationError> {
        let mut lost = Vec::new();
        for bucket in self.buckets().iter().filter(|bucket| is_lost(usize::from(bucket.n))) {
            let is_here = |(_, routing): &(ShardId, Bytes)| {
                layout.partitions_of_shard(routing).contains(&partition)
            };
            for (shard, _) in ShardId::all_of(bucket).filter(is_here) {
                log::error!(%partition, bucket = %bucket.name, "partition lost all its replicas");
                lost.push(shard);
            }
        }
        if lost.is_empty() {
            return Ok(());
        }
        let now = self.coordinator.context().now();
        self.update_losses(|records| lost.iter().for_each(|shard| records.record(*shard, now)))
            .await
    }

    /// Records a possible loss for each index shard in `partition` that has lost a majority of its
    /// replicas, but not all of them. The survivors cannot know which writes they have missed.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be written.
    #[boxed]
    pub async fn record_lost_majority(
        &self,
        layout: &Layout,
        partition: Partition,
        destroyed: &[NodeId],
    ) -> Result<(), ReplicationError> {
        // A single replica is either a minority or the only replica.
        if destroyed.len() < 2 {
            return Ok(());
        }
        let mut suspects = Vec::new();
        for bucket in self.buckets() {
            let ReplicaAssignments { owners, before, .. } =
                ReplicaAssignments::of(layout, partition, bucket.n.into());
            let holders = if before.is_empty() { owners } else { before };
            let gone = holders.iter().filter(|it| destroyed.contains(&it.node)).count();
            if (majority(holders.len())..holders.len()).contains(&gone) {
                let here = ShardId::all_of(&bucket).filter(|(_, routing)| {
                    layout.partitions_of_shard(routing).contains(&partition)
                });
                suspects.extend(here.map(|(shard, _)| shard));
            }
        }
        self.record_suspects(suspects).await
    }

    async fn record_suspects(&self, shards: Vec<ShardId>) -> Result<(), ReplicationError> {
        if shards.is_empty() {
            return Ok(());
        }
        let now = self.coordinator.context().now();
        self.update_losses(|records| shards.iter().for_each(|it| records.suspect(*it, now))).await
    }
}

#[boxed]
impl LossRecorder for Registry {
    async fn record_discarded(&self, row: &RowKey) -> Result<(), ReplicationError> {
        if row.table.is_index() && self.unready().is_some() {
            return Err(ReplicationError::Busy("the buckets are not known yet".to_owned()));
        }
        let bucket = bucket_of(&row.routing).and_then(|id| self.bucket_by_id(id));
        let Some(bucket) = bucket else { return Ok(()) };
        // Only a sloppy write is acknowledged before a majority of the replicas has it.
        let stored = self.cache.bucket_row(bucket.name.as_str());
        if row.table != TableId::Kv && stored.is_some_and(|it| !it.may_be_under_replicated()) {
            return Ok(());
        }
        let key = String::from_utf8_lossy(&row.sort);
        log::error!(bucket = %bucket.name, ?key, "discarded a corrupt write that may have no other copy");
        let mut shards = Vec::new();
        shards.extend(ShardId::all_of(&bucket).find(|it| it.1 == row.routing).map(|it| it.0));
        self.record_suspects(shards).await
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{LossRecords, ShardId};
    use quorate_base::causality::HybridTime;
    use quorate_base::codec::{decode_format, encode_format};
    use quorate_base::types::BucketId;

    fn shard(index: u16) -> ShardId {
        ShardId { bucket: BucketId::from_bytes([1; 16]), index }
    }

    fn merged(mut left: LossRecords, right: &LossRecords) -> LossRecords {
        left.merge(right);
        left
    }

    fn records() -> impl Strategy<Value = LossRecords> {
        prop::collection::vec((0_u8..4, 0_u16..3, 0_u64..9), 0..8).prop_map(|steps| {
            let mut records = LossRecords::default();
            for (kind, index, number) in steps {
                match kind {
                    0 => records.record(shard(index), HybridTime(number)),
                    1 => records.acknowledge_shards(),
                    2 => records.suspect(shard(index), HybridTime(number)),
                    _ => records.set_acknowledged_objects(shard(index), number),
                }
            }
            records
        })
    }

    proptest! {
        #[test]
        fn records_merge_to_the_same_result_in_any_order(a in records(), b in records(), c in records()) {
            prop_assert_eq!(merged(a.clone(), &b), merged(b.clone(), &a));
            prop_assert_eq!(merged(merged(a.clone(), &b), &c), merged(a.clone(), &merged(b, &c)));
            prop_assert_eq!(decode_format::<LossRecords>(&encode_format(&a).unwrap()).unwrap(), a);
        }
    }

    #[test]
    fn an_acknowledgement_does_not_cover_a_later_loss_even_if_the_clock_is_behind() {
        let mut records = LossRecords::default();
        records.record(shard(0), HybridTime(100));
        let stale_peer = records.clone();
        records.acknowledge_shards();
        assert_eq!(merged(stale_peer, &records).unacknowledged().count(), 0);

        records.record(shard(0), HybridTime(5));

        assert_eq!(records.unacknowledged().count(), 1);
    }
}
