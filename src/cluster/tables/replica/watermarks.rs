//! Per-partition limits on the age of incoming writes. The *fence* rejects late client writes, and
//! the *purge watermark* prevents purged data from being resurrected.
//!
//! # Invariants
//! 1. A fence or watermark only rises, and it is durable before anything relies on it. A watermark
//!    belongs to one copy of the partition. A node that is assigned the partition again has no
//!    watermark until it receives one from a replica.
//! 2. When [`Watermarks::raise_fence`] returns, every write admitted below the fence is durable, so
//!    any exchange that starts later sees it.
//! 3. If a replica has purge watermark F, none of its values at or below F was deleted by a
//!    tombstone that has been purged. A replica raises its watermark only after all replicas were
//!    verified to be in sync up to F, or after a complete exchange with a replica that already has
//!    that watermark.
//!
//! # Failure handling
//! - *A replica misses a delete while it is down, and then returns.* Nothing is purged while that
//!   replica is down and still a member, because a purge requires every replica to be verified in
//!   sync.
//! - *A hint from before a delete is delivered late.* Its timestamp is at or below the watermark
//!   and the key has no record, so the hint is acknowledged but not stored. A hint that old cannot
//!   hold an undelivered write. The watermark of a table with hints passes a time only after every
//!   member has started to reject older client writes and has reported that it has no older hint.
//! - *An old disk is restored.* Its watermark is lower than those of the other replicas. If a row
//!   on that disk is below a peer's watermark and the peer lacks the row, the exchange erases the
//!   row instead of spreading it.
//! - *A client writes to a key on the old disk before that exchange.* The write carries the old
//!   siblings. The other replicas drop the same siblings that they would drop from a repair.
//! - *An old disk is restored between an exchange and the purge that relies on it.* A node never
//!   adopts a watermark based on an exchange from before its last start.
//! - *A read repair carries a record that was read before the purge.* It is handled like the late
//!   hint.
//! - *An old disk holds a value whose tombstone was purged, and the key has been written again.*
//!   The new version vector does not cover the old value, so a merge would keep both as siblings.
//!   The merge therefore drops any sibling that is at or below the watermark and absent locally.
//! - *A wiped replica is rebuilt.* It also receives and accepts records below the watermark. The
//!   sender's watermark is at least as high, which shows that these records survived the purge.
//! - *The node that drives a purge crashes after only one replica has purged.* The second replica
//!   adopts the first replica's watermark in their next exchange.
//! - *A node loses its data directory, including its fences.* It could accept a write that all
//!   other replicas reject as too old, and then spread it. It therefore rejects every request that
//!   started before it rejoined. Any data that it has already received for an unreachable replica
//!   is delivered to that replica.
//! - *A former replica is assigned the partition again.* It has dropped its rows. If it kept its
//!   old watermark, the other replicas would treat the missing rows as deleted. It therefore starts
//!   without a watermark.
//! - *A node's clock is behind the watermark.* No replica would accept the versions that it
//!   assigns, so it rejects both the fence and new writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::probe;
use quorate_base::ring::{Descent, Partition};
use quorate_base::types::invariant;
use quorate_macros::boxed;
use quorate_store::{Batch, Family, KeyRange, OfflineMeta, Rows, StoreError, Visit};

use super::error::ReplicationError;
use super::hooks::{Guard, IncomingWrite, Verdict, WritePurpose};
use super::node_context::NodeContext;
use super::purge_watermarks::PurgeWatermarks;
use super::table::TableId;

const PREFIX: &[u8] = b"floor|";

/// The key that stores the time at which this node rejoined after losing its data directory.
const REJOINED_KEY: &[u8] = b"returned";

/// The fence and purge watermark of a partition on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermark {
    /// The fence. A client write is rejected if its start time or timestamp is at or below this
    /// time.
    #[serde(rename = "f")]
    pub fence: HybridTime,
    /// The purge watermark. A record timestamped at or below this time is accepted only if its key
    /// already has a record, or if the sender's watermark is at least as high.
    #[serde(rename = "p")]
    pub purged: HybridTime,
    /// The watermarks of all tables, if some of them are lower than `purged`.
    #[serde(rename = "t", default, skip_serializing_if = "Option::is_none")]
    by_table: Option<PurgeWatermarks>,
}

impl Watermark {
    pub(in crate::tables) fn new(fence: HybridTime, watermarks: PurgeWatermarks) -> Self {
        let by_table = (!watermarks.are_equal()).then_some(watermarks);
        Self { fence, purged: watermarks.records, by_table }
    }

    /// Returns the purge watermarks of all tables.
    pub(in crate::tables) fn watermarks(self) -> PurgeWatermarks {
        self.by_table.unwrap_or_else(|| self.purged.into())
    }
}

impl Format for Watermark {
    const NAME: &'static str = "partition floor";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = 2;

    /// Returns the newest format number if the tables have different watermarks.
    fn number(&self) -> u16 {
        if self.by_table.is_some() { Self::NEWEST } else { Self::NUMBER }
    }
}

/// The fences and purge watermarks of all partitions on this node.
pub struct Watermarks {
    rows: Rows,
    context: Arc<NodeContext>,
    by_partition: RwLock<BTreeMap<Partition, Watermark>>,
    /// The time at which this node rejoined after losing its fences, or zero if it never lost them.
    /// Client writes that started at or before this time are rejected.
    rejoined_at: AtomicU64,
    /// Serializes updates, so that concurrent updates cannot overwrite each other.
    update_lock: Arc<tokio::sync::Mutex<()>>,
}

fn key_of(partition: Partition) -> Vec<u8> {
    [PREFIX, &partition.to_be_bytes()].concat()
}

/// Returns a purge watermark of a stopped node, if it has a readable one.
#[must_use]
pub fn stored_watermark(
    meta: &OfflineMeta,
    partition: Partition,
    table: TableId,
) -> Option<HybridTime> {
    let stored = meta.get(Family::Local, &key_of(partition)).ok()??;
    Some(decode_format::<Watermark>(&stored).ok()?.watermarks().of(table))
}

impl Watermarks {
    /// Loads the stored fences and watermarks.
    ///
    /// # Errors
    /// Returns an error if storage fails or a stored entry is corrupt.
    pub fn open(rows: Rows, context: Arc<NodeContext>) -> Result<Self, ReplicationError> {
        let mut by_partition = BTreeMap::new();
        let mut corruption = None;
        rows.meta().scan(Family::Local, &KeyRange::prefix(PREFIX), &mut |key, value| {
            let partition = key.last_chunk::<4>().copied().map(Partition::from_be_bytes);
            match (partition, decode_format::<Watermark>(value)) {
                _ if has_bug("forget-floors") => {}
                (Some(partition), Ok(watermark)) => drop(by_partition.insert(partition, watermark)),
                (_, Err(error)) => corruption = Some(error),
                (None, Ok(_)) => {}
            }
            Visit::Next
        })?;
        if let Some(error) = corruption {
            return Err(error.into());
        }
        context.note_fence(by_partition.values().map(|it| it.fence).max().unwrap_or_default());
        let rejoined_at = rows.get(Family::Local, REJOINED_KEY)?;
        let rejoined_at = rejoined_at.and_then(|bytes| bytes.as_ref().try_into().ok());
        let rejoined_at = AtomicU64::new(rejoined_at.map_or(0, u64::from_le_bytes));
        let (by_partition, update_lock) = (RwLock::new(by_partition), Arc::default());
        Ok(Self { rows, context, by_partition, rejoined_at, update_lock })
    }

    /// Rejects all client writes that started before now. Call this after the node has lost its
    /// data directory.
    ///
    /// # Errors
    /// Returns an error if the time cannot be stored.
    #[boxed]
    pub async fn record_rejoin(&self) -> Result<(), ReplicationError> {
        let HybridTime(now) = self.context.now();
        let mut batch = Batch::new();
        batch.put(Family::Local, REJOINED_KEY, now.to_le_bytes().to_vec());
        self.rows.commit(batch).await?;
        self.rejoined_at.store(now, Ordering::Release);
        Ok(())
    }

    /// Returns the time at which this node rejoined after losing its data directory. The result is
    /// capped at the current time, in case the clock was ahead at the rejoin and has since been
    /// corrected.
    fn rejoined_at(&self) -> HybridTime {
        let rejoined_at = self.rejoined_at.load(Ordering::Acquire);
        if rejoined_at == 0 {
            return HybridTime::default();
        }
        let HybridTime(now) = HybridTime::from_millis(self.context.clock.wall().0);
        HybridTime(self.rejoined_at.fetch_min(now, Ordering::AcqRel).min(now))
    }

    /// Returns the fence and purge watermark of a partition.
    #[must_use]
    pub fn of(&self, partition: Partition) -> Watermark {
        self.by_partition.read().get(&partition).copied().unwrap_or_default()
    }

    /// Raises the fence, so that client writes at or below `fence` are rejected.
    ///
    /// # Errors
    /// Returns [`ReplicationError::ClockSkew`] if this node's clock is behind the fence, or an
    /// error if storage fails.
    #[boxed]
    pub async fn raise_fence(
        &self,
        partition: Partition,
        fence: HybridTime,
    ) -> Result<(), ReplicationError> {
        if self.context.now() <= fence {
            let reason = "this node's clock is behind the partition's write fence";
            return Err(ReplicationError::ClockSkew(reason.to_owned()));
        }
        self.raise(partition, Watermark::new(fence, PurgeWatermarks::default())).await
    }

    /// Raises the purge watermark, so that a record at or below `watermark` can no longer create a
    /// row.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub async fn raise_purged(
        &self,
        partition: Partition,
        watermark: HybridTime,
    ) -> Result<(), ReplicationError> {
        self.raise_watermarks(partition, watermark.into()).await
    }

    /// Works like [`Watermarks::raise_purged`], but with a watermark for each group of tables.
    pub(in crate::tables) async fn raise_watermarks(
        &self,
        partition: Partition,
        watermarks: PurgeWatermarks,
    ) -> Result<(), ReplicationError> {
        self.raise(partition, Watermark::new(watermarks.records, watermarks)).await
    }

    /// Resets the purge watermark of a partition for which this node has no complete replica,
    /// because a row that is missing here may still exist. The fence is unchanged.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    #[boxed]
    pub async fn forget_purged(&self, partition: Partition) -> Result<(), ReplicationError> {
        let _guard = self.update_lock.lock().await;
        match self.of(partition) {
            Watermark { purged: HybridTime(0), .. } => Ok(()),
            Watermark { fence, .. } => {
                probe::sometimes("a reassigned replica resets its purge watermark");
                self.store(partition, Watermark::new(fence, PurgeWatermarks::default())).await
            }
        }
    }

    /// Prevents all changes to fences and watermarks until the guard is dropped.
    pub(super) async fn lock_updates(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.update_lock).lock_owned().await
    }

    /// Gives a new partition the fence and watermark of its parent, and adds them to `batch`. The
    /// caller must hold the guard of [`Watermarks::lock_updates`].
    pub(super) fn inherit(&self, descent: Descent, batch: &mut Batch) -> Result<(), StoreError> {
        let watermark = self.of(descent.parent);
        if watermark == Watermark::default() && self.of(descent.partition) == watermark {
            return Ok(());
        }
        let value = encode_format(&watermark).map_err(|error| StoreError::Damaged {
            path: "meta/local/floor".into(),
            reason: error.to_string(),
        })?;
        batch.put(Family::Local, key_of(descent.partition), value);
        self.by_partition.write().insert(descent.partition, watermark);
        Ok(())
    }

    #[boxed]
    async fn raise(
        &self,
        partition: Partition,
        minimum: Watermark,
    ) -> Result<(), ReplicationError> {
        let guard = self.update_lock.lock().await;
        let current = self.of(partition);
        let raised = Watermark::new(
            current.fence.max(minimum.fence),
            current.watermarks().raised_to(minimum.watermarks()),
        );
        if raised != current {
            self.context.note_fence(raised.fence);
            self.store(partition, raised).await?;
        }
        // All partitions share the lock, and the barrier does not need it.
        drop(guard);
        // Wait until all writes admitted under the previous limits are durable.
        self.rows.barrier().await.map_err(StoreError::into)
    }

    async fn store(
        &self,
        partition: Partition,
        watermark: Watermark,
    ) -> Result<(), ReplicationError> {
        invariant!(
            watermark.fence >= self.of(partition).fence,
            "the fence of partition {partition} fell"
        );
        let value = encode_format(&watermark)
            .map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        let mut batch = Batch::new();
        batch.put(Family::Local, key_of(partition), value);
        self.rows.commit(batch).await?;
        probe::crash_point("watermark raised");
        self.by_partition.write().insert(partition, watermark);
        Ok(())
    }
}

impl Guard for Watermarks {
    fn judge(&self, incoming: &IncomingWrite<'_>) -> Result<Verdict, ReplicationError> {
        if incoming.row.table.is_full_copy() {
            return Ok(Verdict::Take);
        }
        let watermark = self.of(incoming.partition);
        let is_fenced = |begun: HybridTime| begun <= watermark.fence;
        // If the write is also behind the fence, report that error below instead. It is permanent,
        // so the caller can stop retrying.
        if incoming
            .purpose
            .begun()
            .is_some_and(|begun| begun <= self.rejoined_at() && !is_fenced(begun))
            && !has_bug("forget-floors")
        {
            probe::sometimes("a wiped node rejects a request that started before it rejoined");
            let reason = "this node lost its data directory after the request started".to_owned();
            return Err(match incoming.purpose {
                // This node will never store the hint, so any data that it has received must be
                // delivered to the intended replica.
                WritePurpose::Hinted { .. } => ReplicationError::TooLate(reason),
                _ => ReplicationError::Busy(reason),
            });
        }
        if watermark == Watermark::default() {
            return Ok(Verdict::Take);
        }
        if let Some(begun) = incoming.purpose.begun() {
            let timestamp = incoming.stamp.map_or_else(|| self.context.now(), |stamp| stamp.time);
            let late = begun <= watermark.fence || timestamp <= watermark.fence;
            if late {
                probe::sometimes("a fence rejects a late write");
                let reason = "it started before the partition's write fence";
                return Err(ReplicationError::TooLate(reason.to_owned()));
            }
            // A record that another node versioned includes all of that node's siblings. They may
            // come from an old disk, so purged siblings must be filtered out. A fallback node has
            // no replica and cannot tell which siblings were purged.
            let is_versioned_elsewhere =
                incoming.stamp.is_some() && matches!(incoming.purpose, WritePurpose::Client { .. });
            if late || !is_versioned_elsewhere {
                return Ok(Verdict::Take);
            }
        }
        let sender_watermark = match incoming.purpose {
            WritePurpose::Exchange { floor: watermark } => watermark,
            _ => HybridTime::default(),
        };
        let purged = watermark.watermarks().of(incoming.row.table);
        if sender_watermark >= purged || has_bug("ignore-floors") {
            return Ok(Verdict::Take);
        }
        let old = incoming.stamp.is_some_and(|stamp| stamp.time <= purged);
        match old && !incoming.held {
            true => Ok(Verdict::Outlived),
            false => Ok(Verdict::TakeAbove(purged)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::{PurgeWatermarks, Watermark, Watermarks};
    use crate::tables::replica::error::ReplicationError;
    use crate::tables::replica::hooks::{Guard, IncomingWrite, Verdict, WritePurpose};
    use crate::tables::replica::node_context::NodeContext;
    use crate::tables::replica::row_key::RowKey;
    use crate::tables::replica::table::TableId;
    use quorate_base::causality::{HybridTime, Stamp};
    use quorate_base::env::{Clock, OsClock, OsEntropy, TokioTasks};
    use quorate_base::ring::Partition;
    use quorate_base::types::NodeId;
    use quorate_store::{CommitLimits, MetaOptions, RocksMeta, Rows};

    const PARTITION: Partition = Partition(3);

    fn at(millis: u64) -> HybridTime {
        HybridTime::from_millis(millis)
    }

    async fn open(directory: &std::path::Path) -> Watermarks {
        let meta = RocksMeta::open(directory, MetaOptions::default()).unwrap();
        let tasks = Arc::new(TokioTasks::current());
        let rows = Rows::start(Arc::new(meta), tasks.clone(), CommitLimits::default());
        let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
        let environment = (clock, Arc::new(OsEntropy::new()) as _, tasks as _);
        let context =
            NodeContext::new(NodeId::from_bytes([1; 16]), 1, HybridTime::default(), environment);
        Watermarks::open(rows, context).unwrap()
    }

    /// Returns the verdict on a record with the given timestamp, for a key with or without a stored
    /// record.
    fn judge(
        watermarks: &Watermarks,
        purpose: WritePurpose,
        timestamp: Option<u64>,
        held: HasRecord,
    ) -> Result<Verdict, ReplicationError> {
        let row = RowKey { table: TableId::Kv, routing: Bytes::new(), sort: Bytes::new() };
        let node = NodeId::from_bytes([1; 16]);
        watermarks.judge(&IncomingWrite {
            row: &row,
            partition: PARTITION,
            purpose,
            stamp: timestamp.map(|millis| Stamp { time: at(millis), node }),
            bucket_epoch: None,
            bytes: 0,
            held: held == HasRecord::Yes,
            is_rewritten: false,
            brings_bytes: true,
        })
    }

    #[derive(PartialEq)]
    enum HasRecord {
        Yes,
        No,
    }

    fn client(begun: u64) -> WritePurpose {
        WritePurpose::Client { begun: at(begun) }
    }

    fn hinted(begun: u64) -> WritePurpose {
        WritePurpose::Hinted { owner: NodeId::from_bytes([2; 16]), begun: at(begun) }
    }

    #[tokio::test]
    async fn reset_watermark_accepts_previously_purged_records() {
        let directory = tempfile::tempdir().unwrap();
        let watermarks = open(directory.path()).await;
        watermarks.raise_purged(PARTITION, at(500)).await.unwrap();
        let from_replica = WritePurpose::Exchange { floor: at(400) };

        let before = judge(&watermarks, from_replica, Some(450), HasRecord::No);
        watermarks.forget_purged(PARTITION).await.unwrap();

        assert!(matches!(before, Ok(Verdict::Outlived)));
        assert!(matches!(
            judge(&watermarks, from_replica, Some(450), HasRecord::No),
            Ok(Verdict::Take)
        ));
        assert!(
            judge(&watermarks, client(450), None, HasRecord::No).is_err(),
            "the fence must remain in place"
        );
    }

    #[tokio::test]
    async fn fence_rejects_only_late_client_writes() {
        let directory = tempfile::tempdir().unwrap();
        let watermarks = open(directory.path()).await;

        watermarks.raise_fence(PARTITION, at(100)).await.unwrap();

        for late in [client(100), hinted(99)] {
            let rejected = judge(&watermarks, late, Some(500), HasRecord::Yes);
            assert!(matches!(rejected, Err(ReplicationError::TooLate(_))), "{late:?}");
        }
        assert!(
            judge(&watermarks, client(101), Some(100), HasRecord::Yes).is_err(),
            "the timestamp is below the fence"
        );
        assert_eq!(
            judge(&watermarks, client(101), Some(101), HasRecord::No).unwrap(),
            Verdict::Take
        );
        assert_eq!(judge(&watermarks, client(101), None, HasRecord::No).unwrap(), Verdict::Take);
        let exchange = WritePurpose::Exchange { floor: at(0) };
        for before in [WritePurpose::Repair, exchange] {
            assert_eq!(judge(&watermarks, before, Some(5), HasRecord::No).unwrap(), Verdict::Take);
        }
    }

    #[tokio::test]
    async fn repair_does_not_resurrect_purged_records() {
        let directory = tempfile::tempdir().unwrap();
        let watermarks = open(directory.path()).await;

        watermarks.raise_purged(PARTITION, at(100)).await.unwrap();

        let lower = WritePurpose::Exchange { floor: at(99) };
        for purpose in [WritePurpose::Repair, lower] {
            let verdict = judge(&watermarks, purpose, Some(100), HasRecord::No);
            assert_eq!(verdict.unwrap(), Verdict::Outlived, "{purpose:?}");
            for (timestamp, held) in
                [(100, HasRecord::Yes), (101, HasRecord::No), (101, HasRecord::Yes)]
            {
                let verdict = judge(&watermarks, purpose, Some(timestamp), held).unwrap();
                assert_eq!(verdict, Verdict::TakeAbove(at(100)), "{purpose:?} {timestamp}");
            }
        }
        assert!(judge(&watermarks, client(100), Some(200), HasRecord::No).is_err());
    }

    #[tokio::test]
    async fn client_write_does_not_resurrect_purged_siblings() {
        let directory = tempfile::tempdir().unwrap();
        let watermarks = open(directory.path()).await;

        watermarks.raise_purged(PARTITION, at(100)).await.unwrap();

        for held in [HasRecord::Yes, HasRecord::No] {
            let verdict = judge(&watermarks, client(101), Some(101), held).unwrap();
            assert_eq!(verdict, Verdict::TakeAbove(at(100)));
        }
        // A fallback node has no replica, so a missing row does not imply a purge.
        assert_eq!(
            judge(&watermarks, hinted(101), Some(101), HasRecord::No).unwrap(),
            Verdict::Take
        );
        assert_eq!(judge(&watermarks, client(101), None, HasRecord::Yes).unwrap(), Verdict::Take);
    }

    #[tokio::test]
    async fn replica_with_equal_watermark_can_rebuild_a_wiped_replica() {
        let directory = tempfile::tempdir().unwrap();
        let watermarks = open(directory.path()).await;

        watermarks.raise_purged(PARTITION, at(100)).await.unwrap();

        let as_high = WritePurpose::Exchange { floor: at(100) };
        assert_eq!(judge(&watermarks, as_high, Some(50), HasRecord::No).unwrap(), Verdict::Take);
    }

    #[tokio::test]
    async fn wiped_node_rejects_requests_that_started_before_it_rejoined() {
        let directory = tempfile::tempdir().unwrap();
        let watermarks = open(directory.path()).await;
        let before = watermarks.context.now().millis();
        watermarks.record_rejoin().await.unwrap();
        drop(watermarks);

        let watermarks = open(directory.path()).await;
        let after = watermarks.context.now().millis() + 1;

        let rejected = judge(&watermarks, client(before - 1), None, HasRecord::No);
        assert!(matches!(rejected, Err(ReplicationError::Busy(_))), "{rejected:?}");
        assert_eq!(judge(&watermarks, client(after), None, HasRecord::No).unwrap(), Verdict::Take);
        // The error must be permanent, so that a sender with data for another replica does not keep
        // retrying.
        let hint_result = judge(&watermarks, hinted(before - 1), None, HasRecord::No);
        assert!(matches!(hint_result, Err(ReplicationError::TooLate(_))), "{hint_result:?}");
        assert_eq!(judge(&watermarks, hinted(after), None, HasRecord::No).unwrap(), Verdict::Take);
        let repaired = judge(&watermarks, WritePurpose::Repair, Some(5), HasRecord::No);
        assert_eq!(repaired.unwrap(), Verdict::Take);
    }

    #[tokio::test]
    async fn watermarks_only_rise_and_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        {
            let watermarks = open(directory.path()).await;
            watermarks.raise_purged(PARTITION, at(100)).await.unwrap();
            watermarks.raise_fence(PARTITION, at(200)).await.unwrap();
            watermarks.raise_purged(PARTITION, at(50)).await.unwrap();
        }

        let watermarks = open(directory.path()).await;

        assert_eq!(watermarks.of(PARTITION), Watermark::new(at(200), at(100).into()));
        assert_eq!(watermarks.of(Partition(4)), Watermark::default());
    }

    #[tokio::test]
    async fn table_that_is_held_back_accepts_old_hints_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        {
            let watermarks = open(directory.path()).await;
            let raised = PurgeWatermarks { siblings: at(40), ..at(100).into() };
            watermarks.raise_watermarks(PARTITION, raised).await.unwrap();
            watermarks.raise_fence(PARTITION, at(200)).await.unwrap();
        }

        let watermarks = open(directory.path()).await;

        let verdict = |time| judge(&watermarks, WritePurpose::Repair, Some(time), HasRecord::No);
        assert_eq!(verdict(41).unwrap(), Verdict::TakeAbove(at(40)));
        assert_eq!(verdict(40).unwrap(), Verdict::Outlived);
        assert_eq!(watermarks.of(PARTITION).purged, at(100));
    }

    #[tokio::test]
    async fn node_with_a_slow_clock_rejects_the_fence() {
        let directory = tempfile::tempdir().unwrap();
        let watermarks = open(directory.path()).await;
        let ahead = at(u64::MAX >> 17);

        let rejected = watermarks.raise_fence(PARTITION, ahead).await;

        assert!(matches!(rejected, Err(ReplicationError::ClockSkew(_))));
        assert_eq!(watermarks.of(PARTITION), Watermark::default());
    }
}
