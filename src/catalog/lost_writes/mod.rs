//! The conflict log of last-write-wins buckets. A *lost write* is a write that a concurrent write
//! replaced. The replica that merges the two writes records the loser, and the row's first replica
//! counts it once.
//!
//! # Invariants
//! 1. A recorded write was stored but is not the key's current value, and neither writer had seen
//!    the other's write.
//! 2. A write may be reissued with a higher version, so that it supersedes a newer write. Both
//!    attempts belong to one request, so the first attempt does not count as lost.
//! 3. During a network partition, a write may be replaced by a later write on the same side. The
//!    replaced write does not count as lost to the other side, regardless of the order in which the
//!    writes arrive.

pub(crate) mod reporter;

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use prometheus::IntCounter;
use serde::{Deserialize, Serialize};

use quorate_base::causality::{Dot, Stamp};
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::{PerNode, UnixMillis, log, metrics};
use quorate_base::ring::Partition;
use quorate_base::types::SortSmall;
use quorate_cluster::tables::{Change, NodeContext, Record, ReplicationError, RowKey, TableId};
use quorate_registry::RegistryCache;
use quorate_store::{Batch, Family, KeyRange, RowUpdate, Rows, StoreError, Visit};

use crate::error::CatalogError;
use crate::rows::ObjectRow;

/// The maximum number of lost writes recorded per key. Older entries are deleted.
const PER_KEY_MAX: usize = 32;
/// How long a lost write is retained.
const RETENTION: Duration = Duration::from_secs(30 * 24 * 3_600);
/// The delay before an entry is reported. By then it is known whether the write was reissued.
const REPORT_DELAY: Duration = Duration::from_secs(15);
/// The number of entries reported or deleted per batch.
pub(super) const BATCH_ROWS: usize = 256;

/// The key prefixes of the per-row lists and of the entries that are not yet reported.
const LIST_PREFIX: u8 = b'l';
pub(super) const UNREPORTED_PREFIX: u8 = b'u';

pub(super) static LOST_WRITES: PerNode<IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_lww_conflicts_total",
        "Writes that lost to a concurrent write. Each is counted once, by the first replica of \
         its key.",
    )
});

/// A write that a concurrent write replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostWrite {
    /// The HLC timestamp of the write.
    #[serde(rename = "s")]
    pub stamp: Stamp,
    /// The dot that identifies the write.
    #[serde(rename = "d")]
    pub dot: Dot,
    /// The object's size in bytes, or `None` for a deletion.
    #[serde(rename = "z")]
    pub size: Option<u64>,
    /// The object's ETag, or `None` for a deletion.
    #[serde(rename = "e")]
    pub etag: Option<String>,
    /// The HLC timestamp of the winning write.
    #[serde(rename = "t")]
    pub lost_to: Stamp,
    /// The dot of the winning write.
    #[serde(rename = "b", default)]
    pub by: Option<Dot>,
    /// The time at which the conflict was detected.
    #[serde(rename = "n")]
    pub noted: UnixMillis,
}

impl Format for LostWrite {
    const NAME: &'static str = "lost write";
    const NUMBER: u16 = 1;
}

impl LostWrite {
    fn is_expired(&self, now: UnixMillis) -> bool {
        Duration::from_millis(now.0.saturating_sub(self.noted.0)) > RETENTION
    }
}

/// The row to which a list of lost writes belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConflictRow {
    /// Any partition with the row's home. Keys contain only the home, so a split changes no key.
    pub(super) partition: Partition,
    pub(super) row: RowKey,
}

impl ConflictRow {
    /// Returns the key prefix of the row's lost writes. Variable-length fields are length-prefixed,
    /// so no row's prefix is a prefix of another row's.
    fn prefix(&self) -> BytesMut {
        let mut key = BytesMut::with_capacity(64 + self.row.sort.len());
        key.extend_from_slice(&[LIST_PREFIX]);
        key.extend_from_slice(&self.partition.home().to_be_bytes());
        for part in [&self.row.routing, &self.row.sort] {
            key.extend_from_slice(&u16::try_from(part.len()).unwrap_or(u16::MAX).to_be_bytes());
            key.extend_from_slice(part);
        }
        key
    }

    fn key(&self, dot: Dot) -> Bytes {
        let mut key = self.prefix();
        key.extend_from_slice(dot.actor.node.as_bytes());
        key.extend_from_slice(&dot.actor.boot.to_be_bytes());
        key.extend_from_slice(&dot.actor.stint.to_be_bytes());
        key.extend_from_slice(&dot.counter.to_be_bytes());
        key.freeze()
    }

    /// Parses a key produced by [`ConflictRow::key`].
    pub(super) fn of(key: &[u8]) -> Option<Self> {
        let mut rest = key.strip_prefix(&[LIST_PREFIX])?;
        let partition = Partition(rest.try_get_u32().ok()?);
        let mut part = || {
            let length = usize::from(rest.try_get_u16().ok()?);
            let (part, after) = rest.split_at_checked(length)?;
            rest = after;
            Some(Bytes::copy_from_slice(part))
        };
        let (routing, sort) = (part()?, part()?);
        Some(Self { partition, row: RowKey { table: TableId::Objects, routing, sort } })
    }
}

fn unreported_key(noted: UnixMillis, listed: &[u8]) -> Vec<u8> {
    [&[UNREPORTED_PREFIX][..], &noted.0.to_be_bytes(), listed].concat()
}

/// A lost write that has not been reported to the first replica of its row.
pub(super) struct UnreportedWrite {
    pub(super) key: Bytes,
    /// The entry's key in the row's list.
    pub(super) listed: Bytes,
    pub(super) lost: Bytes,
}

/// One node's lists of lost writes.
pub(super) struct LostWrites {
    pub(super) rows: Rows,
    context: Arc<NodeContext>,
    registry: Arc<RegistryCache>,
}

impl LostWrites {
    pub(super) fn new(
        rows: Rows,
        context: Arc<NodeContext>,
        registry: Arc<RegistryCache>,
    ) -> Arc<Self> {
        PerNode::force(&LOST_WRITES);
        Arc::new(Self { rows, context, registry })
    }

    /// Records the losing write if `change` merges two concurrent writes.
    pub(super) fn record_conflict(
        &self,
        change: &Change<'_>,
        (before, incoming): (Option<&ObjectRow>, &ObjectRow),
        batch: &mut Batch,
    ) -> Result<(), ReplicationError> {
        let conflict_row = ConflictRow { partition: change.partition, row: change.row.clone() };
        if let Some(repeated) = incoming.version.repeats {
            self.remove_entry(&conflict_row.key(repeated), batch)?;
        }
        let sloppy = self
            .registry
            .bucket_by_id(incoming.bucket)
            .is_some_and(|bucket| bucket.level.is_sloppy());
        let Some(before) = before.filter(|_| sloppy) else {
            return Ok(());
        };
        if !before.version.is_concurrent_with(&incoming.version) {
            return Ok(());
        }
        self.remove_replaced(&conflict_row, [before, incoming], batch)?;
        if before.version.seen.contains(incoming.version.dot) {
            // The write was already merged on another replica, which handled the conflict.
            return Ok(());
        }
        let incoming_wins = incoming.version.order() > before.version.order();
        let (winner, loser) = if incoming_wins { (incoming, before) } else { (before, incoming) };
        let lost = LostWrite {
            stamp: loser.version.stamp,
            dot: loser.version.dot,
            size: loser.object.as_ref().map(|object| object.size),
            etag: loser.object.as_ref().map(|object| object.etag.clone()),
            lost_to: winner.version().stamp,
            by: Some(winner.version.dot),
            noted: self.context.clock.wall(),
        };
        let key = conflict_row.key(lost.dot);
        if self.rows.newest(Family::Conflicts, &key)?.is_some() {
            return Ok(());
        }
        self.trim_list(&conflict_row, batch)?;
        let value = Bytes::from(encoded(&lost)?);
        batch.put(Family::Conflicts, unreported_key(lost.noted, &key), value.clone());
        batch.put(Family::Conflicts, key, value);
        Ok(())
    }

    /// Removes the entries that invariant 3 excludes. An entry is removed if one of the
    /// `concurrent` writes replaced the entry's write and had not seen the recorded winner.
    fn remove_replaced(
        &self,
        conflict_row: &ConflictRow,
        concurrent: [&ObjectRow; 2],
        batch: &mut Batch,
    ) -> Result<(), ReplicationError> {
        for (key, lost) in self.listed(conflict_row)? {
            let replaced = |row: &&ObjectRow| {
                row.version.knew_of(lost.dot)
                    && lost.by.is_some_and(|winner| !row.version.knew_of(winner))
            };
            if concurrent.iter().any(replaced) {
                self.remove_entry(&key, batch)?;
            }
        }
        Ok(())
    }

    /// Removes an entry and its pending report.
    fn remove_entry(&self, key: &[u8], batch: &mut Batch) -> Result<(), ReplicationError> {
        let Some(listed) = self.rows.newest(Family::Conflicts, key)? else { return Ok(()) };
        let lost = decode_format::<LostWrite>(&listed)?;
        batch.delete(Family::Conflicts, unreported_key(lost.noted, key));
        batch.delete(Family::Conflicts, Bytes::copy_from_slice(key));
        Ok(())
    }

    /// Removes expired and excess entries from the row's list.
    fn trim_list(
        &self,
        conflict_row: &ConflictRow,
        batch: &mut Batch,
    ) -> Result<(), ReplicationError> {
        let mut listed = self.listed(conflict_row)?;
        listed.sort_small_by_key(|(_, lost)| std::cmp::Reverse(lost.stamp));
        let now = self.context.confirmed_time().get();
        for (at, (key, lost)) in listed.iter().enumerate() {
            if at + 1 >= PER_KEY_MAX || lost.is_expired(now) {
                batch.delete(Family::Conflicts, key.clone());
            }
        }
        Ok(())
    }

    fn listed(&self, conflict_row: &ConflictRow) -> Result<Vec<(Bytes, LostWrite)>, StoreError> {
        let mut listed = Vec::new();
        let range = KeyRange::prefix(conflict_row.prefix().to_vec());
        self.rows.meta().scan(Family::Conflicts, &range, &mut |key, value| {
            match decode_format::<LostWrite>(value) {
                Ok(lost) => listed.push((Bytes::copy_from_slice(key), lost)),
                Err(error) => log::warn!(%error, "skipped a corrupt lost-write entry"),
            }
            Visit::Next
        })?;
        Ok(listed)
    }

    /// Returns the locally recorded lost writes of a row, newest first.
    pub(super) fn of_row(
        &self,
        partition: Partition,
        row: &RowKey,
    ) -> Result<Vec<LostWrite>, StoreError> {
        let listed = self.listed(&ConflictRow { partition, row: row.clone() })?;
        let mut lost: Vec<LostWrite> = listed.into_iter().map(|(_, lost)| lost).collect();
        lost.sort_small_by_key(|lost| std::cmp::Reverse(lost.stamp));
        Ok(lost)
    }

    /// Stores an entry that another replica reported, and counts it if it is new.
    pub(super) async fn accept_report(&self, key: Bytes, lost: Bytes) -> Result<(), CatalogError> {
        let conflict_row = ConflictRow::of(&key).ok_or_else(decode_error)?;
        let lost_write = decode_format::<LostWrite>(&lost).map_err(|_| decode_error())?;
        if conflict_row.key(lost_write.dot) != key {
            return Err(decode_error());
        }
        // Hold the lock of the object's row, like every other change to its list.
        let object = conflict_row.row.stored(conflict_row.partition);
        let is_new = self.rows.update(Family::Objects, object, |_| {
            let known = self.rows.newest(Family::Conflicts, &key)?.is_some();
            let mut batch = Batch::new();
            if !known {
                self.trim_list(&conflict_row, &mut batch)?;
                batch.put(Family::Conflicts, key.clone(), lost);
            }
            Ok::<_, ReplicationError>(RowUpdate { batch, outcome: !known })
        });
        if is_new.await.map_err(ReplicationError::from)?? {
            LOST_WRITES.inc();
        }
        Ok(())
    }

    /// Deletes all expired entries, including unreported ones.
    pub(super) async fn sweep(&self) -> Result<(), StoreError> {
        let mut start = Vec::new();
        loop {
            let old = self.expired_keys(start).await?;
            let Some(last) = old.last() else { return Ok(()) };
            start = after(last);
            let mut batch = Batch::new();
            old.into_iter().for_each(|key| batch.delete(Family::Conflicts, key));
            self.rows.commit(batch).await?;
        }
    }

    /// Returns the keys of one batch of expired entries, starting at `start`.
    async fn expired_keys(&self, start: Vec<u8>) -> Result<Vec<Bytes>, StoreError> {
        let now = self.context.confirmed_time().get();
        let range = KeyRange { start, end: None };
        self.rows
            .scan_with(move |meta| {
                let mut found = Vec::new();
                meta.scan(Family::Conflicts, &range, &mut |key, lost| {
                    if decode_format::<LostWrite>(lost).is_ok_and(|lost| lost.is_expired(now)) {
                        found.push(Bytes::copy_from_slice(key));
                    }
                    if found.len() < BATCH_ROWS { Visit::Next } else { Visit::Stop }
                })?;
                Ok(found)
            })
            .await
    }

    /// Returns one batch of entries that are old enough to report, starting at `start`.
    pub(super) async fn unreported(
        &self,
        start: Vec<u8>,
    ) -> Result<Vec<UnreportedWrite>, StoreError> {
        let delay_millis = u64::try_from(REPORT_DELAY.as_millis()).unwrap_or(u64::MAX);
        let until = UnixMillis(self.context.clock.wall().0.saturating_sub(delay_millis));
        let range = KeyRange { start, end: Some(unreported_key(until, &[])) };
        self.rows
            .scan_with(move |meta| {
                let mut found = Vec::new();
                meta.scan(Family::Conflicts, &range, &mut |key, lost| {
                    let listed = key.get(9..).map(Bytes::copy_from_slice).unwrap_or_default();
                    let key = Bytes::copy_from_slice(key);
                    found.push(UnreportedWrite { key, listed, lost: Bytes::copy_from_slice(lost) });
                    if found.len() < BATCH_ROWS { Visit::Next } else { Visit::Stop }
                })?;
                Ok(found)
            })
            .await
    }
}

/// Returns the first key after `key`.
pub(super) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

fn decode_error() -> CatalogError {
    CatalogError::Internal { reason: "cannot decode a lost-write entry from a peer".into() }
}

fn encoded(lost: &LostWrite) -> Result<Vec<u8>, ReplicationError> {
    encode_format(lost).map_err(|error| ReplicationError::Damaged(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::{
        BATCH_ROWS, ConflictRow, LostWrite, LostWrites, UNREPORTED_PREFIX, after, encoded,
        unreported_key,
    };
    use quorate_base::causality::{Actor, Dot, HybridTime, Stamp};
    use quorate_base::env::{Clock, OsClock, OsEntropy, TokioTasks, UnixMillis};
    use quorate_base::ring::Partition;
    use quorate_base::types::NodeId;
    use quorate_cluster::tables::{NodeContext, RowKey, TableId};
    use quorate_registry::{RegistryCache, SecretBox};
    use quorate_store::{Batch, CommitLimits, Family, MetaOptions, RocksMeta, Rows};

    fn conflict_row(routing: Vec<u8>, sort: Vec<u8>) -> ConflictRow {
        let row = RowKey { table: TableId::Objects, routing: routing.into(), sort: sort.into() };
        ConflictRow { partition: Partition(7), row }
    }

    fn conflicts(directory: &Path) -> Arc<LostWrites> {
        let meta = RocksMeta::open(directory, MetaOptions::default()).unwrap();
        let tasks = Arc::new(TokioTasks::current());
        let rows = Rows::start(Arc::new(meta), tasks.clone(), CommitLimits::default());
        let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
        let environment = (clock, Arc::new(OsEntropy::new()) as _, tasks as _);
        let context =
            NodeContext::new(NodeId::from_bytes([2; 16]), 1, HybridTime::default(), environment);
        LostWrites::new(rows, context, RegistryCache::new(SecretBox::new(b"secret").unwrap()))
    }

    /// Records unreported lost writes for a row. `minutes` gives the age of each.
    async fn record_lost_writes(
        conflicts: &LostWrites,
        conflict_row: &ConflictRow,
        minutes: impl Iterator<Item = u64>,
    ) {
        let (node, now) = (NodeId::from_bytes([1; 16]), conflicts.context.clock.wall());
        let stamp = Stamp { time: HybridTime(1), node };
        let mut batch = Batch::new();
        for (counter, minutes) in (1..).zip(minutes) {
            let lost = LostWrite {
                stamp,
                dot: Dot { actor: Actor { node, boot: 1, stint: 0 }, counter },
                size: None,
                etag: None,
                lost_to: stamp,
                by: None,
                noted: UnixMillis(now.0 - minutes * 60_000),
            };
            let (key, value) = (conflict_row.key(lost.dot), encoded(&lost).unwrap());
            batch.put(Family::Conflicts, unreported_key(lost.noted, &key), value.clone());
            batch.put(Family::Conflicts, key, value);
        }
        conflicts.rows.commit(batch).await.unwrap();
    }

    #[tokio::test]
    async fn lost_write_expires_after_thirty_days() {
        let directory = tempfile::tempdir().unwrap();
        let conflicts = conflicts(directory.path());
        let conflict_row = conflict_row(vec![9; 18], b"key".to_vec());
        let days = [1_u64, 29].into_iter().chain(std::iter::repeat_n(31, BATCH_ROWS + 1));
        record_lost_writes(&conflicts, &conflict_row, days.map(|days| days * 24 * 60)).await;

        conflicts.sweep().await.unwrap();

        assert_eq!(conflicts.of_row(conflict_row.partition, &conflict_row.row).unwrap().len(), 2);
        assert_eq!(conflicts.unreported(vec![UNREPORTED_PREFIX]).await.unwrap().len(), 2);
    }

    #[tokio::test]
    async fn pending_reports_do_not_block_later_ones() {
        let directory = tempfile::tempdir().unwrap();
        let conflicts = conflicts(directory.path());
        let conflict_row = conflict_row(vec![9; 18], b"key".to_vec());
        record_lost_writes(
            &conflicts,
            &conflict_row,
            std::iter::repeat_n(5, BATCH_ROWS).chain([1]),
        )
        .await;

        let first = conflicts.unreported(vec![UNREPORTED_PREFIX]).await.unwrap();
        let rest = conflicts.unreported(after(&first[BATCH_ROWS - 1].key)).await.unwrap();

        assert_eq!((first.len(), rest.len()), (BATCH_ROWS, 1));
    }

    proptest! {
        #[test]
        fn list_prefix_matches_only_its_own_row(
            sort in prop::collection::vec(any::<u8>(), 0..40),
            other in prop::collection::vec(any::<u8>(), 0..40),
        ) {
            let actor = Actor { node: NodeId::from_bytes([1; 16]), boot: 2, stint: 3 };
            let dot = Dot { actor, counter: 4 };
            let (mine, others) = (conflict_row(vec![9; 18], sort.clone()), conflict_row(vec![9; 18], other.clone()));

            let key = mine.key(dot);

            prop_assert_eq!(ConflictRow::of(&key), Some(mine.clone()));
            prop_assert!(key.starts_with(&mine.prefix()));
            prop_assert_eq!(key.starts_with(&others.prefix()), sort == other);
            let _: Bytes = key;
        }
    }
}
