//! Per-partition limits on the age of incoming writes. The *fence* rejects late client writes, and
//! the *purge watermark* prevents purged data from being resurrected.
//!
//! # Invariants
//! 1. A fence or watermark only rises, and it is durable before anything relies on it. A watermark
//!    belongs to one copy of the partition. A node that is assigned the partition again has no
//!    watermark until it receives one from a replica.
//! 2. When [`Floors::raise_fence`] returns, every write admitted below the fence is durable, so any
//!    exchange that starts later sees it.
//! 3. A replica with purge watermark F holds no value timestamped at or below F that a purged
//!    tombstone had deleted. A replica raises its watermark only after all replicas were verified
//!    to be in sync up to F, or after a complete exchange with a replica that already has that
//!    watermark.
//!
//! # Failure handling
//! - *A replica that has been down since before a delete returns.* Nothing is purged while that
//!   replica is a member, because verification requires it.
//! - *A hint from before a delete is delivered late.* Its timestamp is at or below the watermark
//!   and the key has no record, so the hint is acknowledged but not stored. A hint that old cannot
//!   hold an undelivered write, because every member first rejects client writes below the fence
//!   and then reports its oldest hint.
//! - *An old disk is restored.* Its watermark is lower than those of the other replicas. If a
//!   row on that disk is below a peer's watermark and the peer lacks it, the exchange erases the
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
//! - *A wiped replica is rebuilt.* It receives records below the watermark too. They are accepted
//!   because they come from a replica whose watermark is at least as high, which shows that they
//!   survived the purge.
//! - *The node that drives a purge crashes after only one replica has purged.* The second replica
//!   adopts the first replica's watermark in their next exchange.
//! - *A node loses its data directory, including its fences.* It could accept a write that all
//!   other replicas reject as too old, and then spread it. It therefore rejects every request that
//!   started before it rejoined. Any data that it has already received for an unreachable replica
//!   is delivered to that replica.
//! - *A former replica is assigned the partition again.* It has dropped its rows, so with its old
//!   watermark the other replicas would treat the missing rows as deleted. It therefore starts
//!   without a watermark.
//! - *A node's clock is behind the watermark.* No replica would accept the versions that it
//!   assigns, so it rejects both the fence and new writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use crate::causality::HybridTime;
use crate::codec::{Format, decode_format, encode_format};
use crate::env::mutation::{Mutation, is_planted};
use crate::env::probe;
use crate::ring::Partition;
use crate::store::{Batch, Family, KeyRange, Rows, StoreError, Visit};

use super::companion::{Guard, Incoming, Purpose, Verdict};
use super::error::ReplicationError;
use super::site::Site;

const PREFIX: &[u8] = b"floor|";

/// The key that stores the time at which this node rejoined after losing its data directory.
const RETURNED_KEY: &[u8] = b"returned";

/// The fence and purge watermark of a partition on this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floor {
    /// The fence. A client write is rejected if its start time or timestamp is at or below this
    /// time.
    #[serde(rename = "f")]
    pub fence: HybridTime,
    /// The purge watermark. A record timestamped at or below this time is accepted only if its key
    /// already has a record, or if the sender's watermark is at least as high.
    #[serde(rename = "p")]
    pub purged: HybridTime,
}

impl Format for Floor {
    const NAME: &'static str = "partition floor";
    const NUMBER: u16 = 1;
}

/// The fences and purge watermarks of all partitions on this node.
pub struct Floors {
    rows: Rows,
    site: Arc<Site>,
    known: RwLock<BTreeMap<Partition, Floor>>,
    /// The time at which this node rejoined after losing its fences, or zero if it never lost them.
    /// Client writes that started at or before this time are rejected.
    returned: AtomicU64,
    /// Serializes updates, so that concurrent updates cannot overwrite each other.
    raising: tokio::sync::Mutex<()>,
}

fn key_of(partition: Partition) -> Vec<u8> {
    [PREFIX, &partition.to_be_bytes()].concat()
}

impl Floors {
    /// Loads the stored fences and watermarks.
    ///
    /// # Errors
    /// Returns an error if storage fails or a stored entry is corrupt.
    pub fn open(rows: Rows, site: Arc<Site>) -> Result<Self, ReplicationError> {
        let mut known = BTreeMap::new();
        let mut damaged = None;
        rows.meta().scan(Family::Local, &KeyRange::prefix(PREFIX), &mut |key, value| {
            let partition = key.last_chunk::<4>().copied().map(Partition::from_be_bytes);
            match (partition, decode_format::<Floor>(value)) {
                _ if is_planted(Mutation::ForgetFloors) => {}
                (Some(partition), Ok(floor)) => drop(known.insert(partition, floor)),
                (_, Err(error)) => damaged = Some(error),
                (None, Ok(_)) => {}
            }
            Visit::Next
        })?;
        if let Some(error) = damaged {
            return Err(error.into());
        }
        let returned = rows.get(Family::Local, RETURNED_KEY)?;
        let returned = returned.and_then(|bytes| bytes.as_ref().try_into().ok());
        let returned = AtomicU64::new(returned.map_or(0, u64::from_le_bytes));
        let (known, raising) = (RwLock::new(known), tokio::sync::Mutex::new(()));
        Ok(Self { rows, site, known, returned, raising })
    }

    /// Rejects all client writes that started before now. Call this after the node has lost its
    /// data directory.
    ///
    /// # Errors
    /// Returns an error if the time cannot be stored.
    pub async fn begin_anew(&self) -> Result<(), ReplicationError> {
        let HybridTime(now) = self.site.now();
        let mut batch = Batch::new();
        batch.put(Family::Local, RETURNED_KEY, now.to_le_bytes().to_vec());
        self.rows.commit(batch).await?;
        self.returned.store(now, Ordering::Release);
        Ok(())
    }

    /// Returns the time at which this node rejoined after losing its data directory. The result is
    /// capped at the current time, in case the clock was ahead at the rejoin and has since been
    /// corrected.
    fn returned(&self) -> HybridTime {
        let returned = self.returned.load(Ordering::Acquire);
        if returned == 0 {
            return HybridTime::default();
        }
        let HybridTime(now) = HybridTime::from_millis(self.site.clock.wall().0);
        HybridTime(self.returned.fetch_min(now, Ordering::AcqRel).min(now))
    }

    /// Returns the fence and purge watermark of a partition.
    #[must_use]
    pub fn of(&self, partition: Partition) -> Floor {
        self.known.read().get(&partition).copied().unwrap_or_default()
    }

    /// Raises the fence, so that client writes at or below `fence` are rejected.
    ///
    /// # Errors
    /// Returns [`ReplicationError::ClockSkew`] if this node's clock is behind the fence, or an
    /// error if storage fails.
    pub async fn raise_fence(
        &self,
        partition: Partition,
        fence: HybridTime,
    ) -> Result<(), ReplicationError> {
        if self.site.now() <= fence {
            let reason = "this node's clock is behind the partition's write fence";
            return Err(ReplicationError::ClockSkew(reason.to_owned()));
        }
        self.raise(partition, Floor { fence, purged: HybridTime::default() }).await
    }

    /// Raises the purge watermark, so that a record at or below `floor` can no longer create a row.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub async fn raise_purged(
        &self,
        partition: Partition,
        floor: HybridTime,
    ) -> Result<(), ReplicationError> {
        self.raise(partition, Floor { fence: floor, purged: floor }).await
    }

    /// Resets the purge watermark of a partition for which this node has no complete replica,
    /// because a row that is missing here may still exist. The fence is unchanged.
    ///
    /// # Errors
    /// Returns an error if storage fails.
    pub async fn forget_purged(&self, partition: Partition) -> Result<(), ReplicationError> {
        let _alone = self.raising.lock().await;
        match self.of(partition) {
            Floor { purged: HybridTime(0), .. } => Ok(()),
            Floor { fence, .. } => {
                probe::sometimes("a reassigned replica resets its purge watermark");
                self.store(partition, Floor { fence, purged: HybridTime(0) }).await
            }
        }
    }

    async fn raise(&self, partition: Partition, least: Floor) -> Result<(), ReplicationError> {
        let _alone = self.raising.lock().await;
        let now = self.of(partition);
        let raised =
            Floor { fence: now.fence.max(least.fence), purged: now.purged.max(least.purged) };
        if raised != now {
            self.store(partition, raised).await?;
        }
        // Wait until all writes admitted under the previous limits are durable.
        self.rows.barrier().await.map_err(StoreError::into)
    }

    async fn store(&self, partition: Partition, floor: Floor) -> Result<(), ReplicationError> {
        let value =
            encode_format(&floor).map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        let mut batch = Batch::new();
        batch.put(Family::Local, key_of(partition), value);
        self.rows.commit(batch).await?;
        probe::crash_point("watermark raised");
        self.known.write().insert(partition, floor);
        Ok(())
    }
}

impl Guard for Floors {
    fn judge(&self, incoming: &Incoming<'_>) -> Result<Verdict, ReplicationError> {
        if incoming.row.table.is_full_copy() {
            return Ok(Verdict::Take);
        }
        let floor = self.of(incoming.partition);
        let is_fenced =
            |begun: HybridTime| begun <= floor.fence && !is_planted(Mutation::IgnoreFence);
        // If the write is also behind the fence, report that error below instead. It is permanent,
        // so the caller can stop retrying.
        if incoming
            .purpose
            .begun()
            .is_some_and(|begun| begun <= self.returned() && !is_fenced(begun))
            && !is_planted(Mutation::ForgetFloors)
        {
            probe::sometimes("a wiped node rejects a request that started before it rejoined");
            let reason = "this node lost its data directory after the request started".to_owned();
            return Err(match incoming.purpose {
                // This node will never store the hint, so any data that it has received must be
                // delivered to the intended replica.
                Purpose::Hinted { .. } => ReplicationError::TooLate(reason),
                _ => ReplicationError::Busy(reason),
            });
        }
        if floor == Floor::default() {
            return Ok(Verdict::Take);
        }
        if let Some(begun) = incoming.purpose.begun() {
            let stamped = incoming.stamp.map_or_else(|| self.site.now(), |stamp| stamp.time);
            let late = begun <= floor.fence || stamped <= floor.fence;
            if late && !is_planted(Mutation::IgnoreFence) {
                probe::sometimes("a fence rejects a late write");
                let reason = "it started before the partition's write fence";
                return Err(ReplicationError::TooLate(reason.to_owned()));
            }
            // A record versioned by another node includes all of that node's siblings, which may
            // come from an old disk, so it must be filtered. A fallback node has no replica and
            // cannot tell which siblings were purged.
            let is_of_another =
                incoming.stamp.is_some() && matches!(incoming.purpose, Purpose::Client { .. });
            if late || !is_of_another {
                return Ok(Verdict::Take);
            }
        }
        let trusted = match incoming.purpose {
            Purpose::Exchange { floor } => floor,
            _ => HybridTime::default(),
        };
        if trusted >= floor.purged || is_planted(Mutation::IgnoreFloors) {
            return Ok(Verdict::Take);
        }
        let old = incoming.stamp.is_some_and(|stamp| stamp.time <= floor.purged);
        match old && !incoming.held {
            true => Ok(Verdict::Outlived),
            false => Ok(Verdict::TakeAbove(floor.purged)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::{Floor, Floors};
    use crate::causality::{HybridTime, Stamp};
    use crate::env::{Clock, OsClock, OsEntropy, TokioTasks};
    use crate::replication::copy::companion::{Guard, Incoming, Purpose, Verdict};
    use crate::replication::copy::error::ReplicationError;
    use crate::replication::copy::site::Site;
    use crate::replication::copy::table::{RowKey, TableId};
    use crate::ring::Partition;
    use crate::store::{CommitLimits, MetaOptions, RocksMeta, Rows};
    use crate::types::NodeId;

    const HERE: Partition = Partition(3);

    fn at(millis: u64) -> HybridTime {
        HybridTime::from_millis(millis)
    }

    async fn open(folder: &std::path::Path) -> Floors {
        let meta = RocksMeta::open(folder, MetaOptions::default()).unwrap();
        let tasks = Arc::new(TokioTasks::current());
        let rows = Rows::start(Arc::new(meta), tasks.clone(), CommitLimits::default());
        let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
        let seams = (clock, Arc::new(OsEntropy::new()) as _, tasks as _);
        let site = Site::new(NodeId::from_bytes([1; 16]), 1, HybridTime::default(), seams);
        Floors::open(rows, site).unwrap()
    }

    /// Returns the verdict on a record with the given timestamp, for a key with or without a stored
    /// record.
    fn judge(
        floors: &Floors,
        purpose: Purpose,
        stamped: Option<u64>,
        held: Held,
    ) -> Result<Verdict, ReplicationError> {
        let row = RowKey { table: TableId::Kv, routing: Bytes::new(), sort: Bytes::new() };
        let node = NodeId::from_bytes([1; 16]);
        floors.judge(&Incoming {
            row: &row,
            partition: HERE,
            purpose,
            stamp: stamped.map(|millis| Stamp { time: at(millis), node }),
            bucket_epoch: None,
            bytes: 0,
            held: held == Held::Yes,
            is_rewritten: false,
            brings_bytes: true,
        })
    }

    #[derive(PartialEq)]
    enum Held {
        Yes,
        No,
    }

    fn client(begun: u64) -> Purpose {
        Purpose::Client { begun: at(begun) }
    }

    fn hinted(begun: u64) -> Purpose {
        Purpose::Hinted { owner: NodeId::from_bytes([2; 16]), begun: at(begun) }
    }

    #[tokio::test]
    async fn a_copy_that_begins_anew_takes_in_what_its_former_one_had_purged() {
        let folder = tempfile::tempdir().unwrap();
        let floors = open(folder.path()).await;
        floors.raise_purged(HERE, at(500)).await.unwrap();
        let from_an_owner = Purpose::Exchange { floor: at(400) };

        let before = judge(&floors, from_an_owner, Some(450), Held::No);
        floors.forget_purged(HERE).await.unwrap();

        assert!(matches!(before, Ok(Verdict::Outlived)));
        assert!(matches!(judge(&floors, from_an_owner, Some(450), Held::No), Ok(Verdict::Take)));
        assert!(
            judge(&floors, client(450), None, Held::No).is_err(),
            "the fence must remain in place"
        );
    }

    #[tokio::test]
    async fn a_fence_keeps_late_clients_out_and_nobody_else() {
        let folder = tempfile::tempdir().unwrap();
        let floors = open(folder.path()).await;

        floors.raise_fence(HERE, at(100)).await.unwrap();

        for late in [client(100), hinted(99)] {
            let refused = judge(&floors, late, Some(500), Held::Yes);
            assert!(matches!(refused, Err(ReplicationError::TooLate(_))), "{late:?}");
        }
        assert!(
            judge(&floors, client(101), Some(100), Held::Yes).is_err(),
            "the timestamp is below the fence"
        );
        assert_eq!(judge(&floors, client(101), Some(101), Held::No).unwrap(), Verdict::Take);
        assert_eq!(judge(&floors, client(101), None, Held::No).unwrap(), Verdict::Take);
        let exchange = Purpose::Exchange { floor: at(0) };
        for before in [Purpose::Repair, exchange] {
            assert_eq!(judge(&floors, before, Some(5), Held::No).unwrap(), Verdict::Take);
        }
    }

    #[tokio::test]
    async fn what_was_purged_does_not_come_back_whoever_brings_it() {
        let folder = tempfile::tempdir().unwrap();
        let floors = open(folder.path()).await;

        floors.raise_purged(HERE, at(100)).await.unwrap();

        let lower = Purpose::Exchange { floor: at(99) };
        for purpose in [Purpose::Repair, lower] {
            let verdict = judge(&floors, purpose, Some(100), Held::No);
            assert_eq!(verdict.unwrap(), Verdict::Outlived, "{purpose:?}");
            for (stamped, held) in [(100, Held::Yes), (101, Held::No), (101, Held::Yes)] {
                let verdict = judge(&floors, purpose, Some(stamped), held).unwrap();
                assert_eq!(verdict, Verdict::TakeAbove(at(100)), "{purpose:?} {stamped}");
            }
        }
        assert!(judge(&floors, client(100), Some(200), Held::No).is_err());
    }

    #[tokio::test]
    async fn what_was_purged_does_not_come_back_beside_what_a_client_writes_elsewhere() {
        let folder = tempfile::tempdir().unwrap();
        let floors = open(folder.path()).await;

        floors.raise_purged(HERE, at(100)).await.unwrap();

        for held in [Held::Yes, Held::No] {
            let verdict = judge(&floors, client(101), Some(101), held).unwrap();
            assert_eq!(verdict, Verdict::TakeAbove(at(100)));
        }
        // A fallback node has no replica, so a missing row does not imply a purge.
        assert_eq!(judge(&floors, hinted(101), Some(101), Held::No).unwrap(), Verdict::Take);
        assert_eq!(judge(&floors, client(101), None, Held::Yes).unwrap(), Verdict::Take);
    }

    #[tokio::test]
    async fn an_owner_that_purged_as_far_refills_one_that_was_wiped() {
        let folder = tempfile::tempdir().unwrap();
        let floors = open(folder.path()).await;

        floors.raise_purged(HERE, at(100)).await.unwrap();

        let as_high = Purpose::Exchange { floor: at(100) };
        assert_eq!(judge(&floors, as_high, Some(50), Held::No).unwrap(), Verdict::Take);
    }

    #[tokio::test]
    async fn who_lost_its_folder_takes_nothing_that_began_before_it_came_back() {
        let folder = tempfile::tempdir().unwrap();
        let floors = open(folder.path()).await;
        let before = floors.site.now().millis();
        floors.begin_anew().await.unwrap();
        drop(floors);

        let floors = open(folder.path()).await;
        let after = floors.site.now().millis() + 1;

        let refused = judge(&floors, client(before - 1), None, Held::No);
        assert!(matches!(refused, Err(ReplicationError::Busy(_))), "{refused:?}");
        assert_eq!(judge(&floors, client(after), None, Held::No).unwrap(), Verdict::Take);
        // The error must be permanent, so that a sender with data for another replica does not keep
        // retrying.
        let kept = judge(&floors, hinted(before - 1), None, Held::No);
        assert!(matches!(kept, Err(ReplicationError::TooLate(_))), "{kept:?}");
        assert_eq!(judge(&floors, hinted(after), None, Held::No).unwrap(), Verdict::Take);
        let repaired = judge(&floors, Purpose::Repair, Some(5), Held::No);
        assert_eq!(repaired.unwrap(), Verdict::Take);
    }

    #[tokio::test]
    async fn floors_only_rise_and_survive_a_start() {
        let folder = tempfile::tempdir().unwrap();
        {
            let floors = open(folder.path()).await;
            floors.raise_purged(HERE, at(100)).await.unwrap();
            floors.raise_fence(HERE, at(200)).await.unwrap();
            floors.raise_purged(HERE, at(50)).await.unwrap();
        }

        let floors = open(folder.path()).await;

        assert_eq!(floors.of(HERE), Floor { fence: at(200), purged: at(100) });
        assert_eq!(floors.of(Partition(4)), Floor::default());
    }

    #[tokio::test]
    async fn a_node_whose_clock_is_behind_refuses_the_fence() {
        let folder = tempfile::tempdir().unwrap();
        let floors = open(folder.path()).await;
        let ahead = at(u64::MAX >> 17);

        let refused = floors.raise_fence(HERE, ahead).await;

        assert!(matches!(refused, Err(ReplicationError::ClockSkew(_))));
        assert_eq!(floors.of(HERE), Floor::default());
    }
}
