//! The local replica, which reads, merges and scans the rows stored on this node.
//!
//! # Invariants
//! 1. A response reflects only durable state (I9). A merge is acknowledged after its batch is
//!    synced.
//! 2. Inline bytes are verified against their checksum when they are received and when they are
//!    read from disk. Corruption is reported as an error, never as absence (I5).
//! 3. Each change to a row is one atomic batch, which includes the Merkle tree update and the
//!    additions of the table's write hook.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use quorate_base::causality::{HybridTime, Stamp};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{Pacer, probe};
use quorate_base::ring::Partition;
use quorate_macros::boxed;
use quorate_store::{Batch, Family, RowUpdate, Rows, StoreError};

use super::activity::{Activity, ChangeCause};
use super::damage::RowDamage;
use super::digest::digest_of;
use super::error::ReplicationError;
use super::hint::HintRow;
use super::hooks::{
    Change, DataPresence, Guard, IncomingWrite, RowWrite, Verdict, WriteHook, WritePurpose,
};
use super::node_context::{CLOCK_DRIFT_MAX, NodeContext};
use super::read::check_inline;
use super::repair_queue::{ContestedRow, RepairQueue};
use super::row_format::{RowFlags, record_in, stored_value};
use super::row_key::RowKey;
use super::status::LocalStatus;
use super::table::{
    InlineSource, MergeEffect, RecordInfo, Schema, TableId, Tables, VersionedRecord,
};
use super::tombstone_counts::TombstoneCounts;
use super::version::Version;
use super::votes::observers::Observers;
use super::votes::voter_state::VoterState;

/// The node-local key that stores the highest HLC time assigned by this node.
pub const HYBRID_TIME_KEY: &[u8] = b"hybrid_time";

/// The number of pending commits at which new client writes are rejected. The store itself admits
/// 8,192.
const CLIENT_COMMITS_MAX: usize = 6_144;

/// A callback that receives a row's sort key and a record that is locally durable and known to be
/// decided.
pub type Watcher = Box<dyn Fn(&[u8], &Bytes) + Send + Sync>;

/// The dependencies of a [`Replica`].
pub struct ReplicaParts {
    /// The row store.
    pub rows: Rows,
    /// The schemas of the replicated tables.
    pub tables: Tables,
    /// The node context.
    pub context: Arc<NodeContext>,
    /// The guards, which run in this order before every write.
    pub guards: Vec<Arc<dyn Guard>>,
    /// The write hook of each table.
    pub write_hooks: BTreeMap<TableId, Arc<dyn WriteHook>>,
    /// The watcher of each table, which is called for every decided change once it is locally
    /// durable.
    pub watchers: BTreeMap<TableId, Watcher>,
    /// The quorum and voting status of this node's partitions.
    pub local_status: Arc<LocalStatus>,
}

/// The local replica of all partitions stored on this node.
pub struct Replica {
    pub(in crate::tables) rows: Rows,
    tables: Tables,
    pub(in crate::tables) context: Arc<NodeContext>,
    pub(in crate::tables) guards: Vec<Arc<dyn Guard>>,
    pub(super) write_hooks: BTreeMap<TableId, Arc<dyn WriteHook>>,
    watchers: BTreeMap<TableId, Watcher>,
    local_status: Arc<LocalStatus>,
    pub(in crate::tables) damage: RowDamage,
    /// Rows for which a promise or a fence blocks the value that other replicas hold.
    pub(in crate::tables) contested_rows: RepairQueue<ContestedRow>,
    /// The partitions that have changed since this node started.
    pub(in crate::tables) activity: Activity,
    pub(in crate::tables) tombstones: TombstoneCounts,
    pub(in crate::tables) observers: Observers,
    pacer: Pacer,
}

/// Returns the hash that identifies a row in this node's actor table.
pub(super) fn row_hash(key: &[u8]) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = digest_of(key);
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}

/// A drop guard for a write that has a version but is not durable yet. If the write fails or is
/// cancelled after its dot was exposed, the guard retires all actors so that the dot is never
/// reused.
struct PendingDotGuard<'a> {
    context: &'a NodeContext,
    is_exposed: AtomicBool,
}

impl Drop for PendingDotGuard<'_> {
    fn drop(&mut self) {
        if *self.is_exposed.get_mut() {
            self.context.retire_actors();
        }
    }
}

/// The result of applying a merge under the row lock.
pub(in crate::tables) struct PreparedChange {
    pub(in crate::tables) batch: Batch,
    /// The new record, if it changed.
    pub(in crate::tables) changed: Option<Bytes>,
}

/// Whether the caller is still waiting for a write that was just assigned a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerWaiting {
    /// The write proceeds.
    Yes,
    /// The write is abandoned.
    No,
}

/// The result of merging a write into the local replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteResult {
    /// The version of the stored record if it is newer, which means that the write lost the merge.
    pub newer: Option<Version>,
    /// Whether the stored record now contains more than the write did, so that other replicas may
    /// be behind.
    pub knew_more: bool,
}

impl Replica {
    /// Creates the local replica.
    #[must_use]
    pub fn new(parts: ReplicaParts) -> Arc<Self> {
        let ReplicaParts { rows, tables, context, guards, write_hooks, watchers, local_status } =
            parts;
        let (damage, contested_rows) = (RowDamage::load(&rows), RepairQueue::default());
        Arc::new(Self {
            pacer: Pacer::new(Arc::clone(&context.clock)),
            rows,
            tables,
            context,
            guards,
            write_hooks,
            watchers,
            local_status,
            damage,
            contested_rows,
            activity: Activity::default(),
            tombstones: TombstoneCounts::default(),
            observers: Observers::new(),
        })
    }

    /// Returns this node's voter configuration state.
    #[must_use]
    pub fn voter_state(&self) -> &VoterState {
        &self.local_status.voter_state
    }

    /// Returns the quorum and voting status of this node's partitions.
    #[must_use]
    pub const fn local_status(&self) -> &Arc<LocalStatus> {
        &self.local_status
    }

    /// Returns the queue of local rows that failed their checksum.
    pub fn corrupt_rows(&self) -> &RepairQueue<Partition> {
        &self.damage.rows
    }

    /// Returns the underlying row store.
    #[must_use]
    pub fn rows(&self) -> &Rows {
        &self.rows
    }

    pub(in crate::tables) fn schema(
        &self,
        table: TableId,
    ) -> Result<&Arc<dyn Schema>, ReplicationError> {
        self.tables.schema(table).ok_or_else(|| {
            ReplicationError::Damaged(format!("this node does not serve table {table:?}"))
        })
    }

    pub(in crate::tables) fn run_guards(
        &self,
        write: &RowWrite<'_>,
        info: &RecordInfo,
        stamp: Option<Stamp>,
        value: Option<&[u8]>,
    ) -> Result<Verdict, ReplicationError> {
        self.local_status.check_epoch(write.row.table, write.partition, write.epoch)?;
        let incoming = IncomingWrite {
            row: write.row,
            partition: self.local_status.partition_now(write.row, write.partition),
            purpose: write.purpose,
            stamp,
            bucket_epoch: info.bucket_epoch,
            bytes: (write.record.len() + write.inline.len()) as u64,
            held: value.is_some(),
            is_rewritten: info.origin != info.ballot,
            brings_bytes: info.brings_bytes,
        };
        let mut verdict = Verdict::Take;
        for guard in &self.guards {
            match guard.judge(&incoming)? {
                Verdict::Take => {}
                Verdict::TakeAbove(watermark) => verdict = Verdict::TakeAbove(watermark),
                Verdict::Outlived => return Ok(Verdict::Outlived),
            }
        }
        Ok(verdict)
    }

    /// Rejects new client writes while too many commits are pending. Waiting would only lengthen
    /// the queue, and repairs need capacity too. A clone or a rolled-back node always rejects them.
    pub(in crate::tables) fn check_admission(
        &self,
        purpose: WritePurpose,
    ) -> Result<(), ReplicationError> {
        if purpose.begun().is_none() {
            return Ok(());
        }
        self.voter_state().check_copies_count()?;
        let waiting = self.rows.waiting();
        if waiting < CLIENT_COMMITS_MAX {
            return Ok(());
        }
        Err(ReplicationError::Busy(format!("{waiting} writes are queued for the node's disk")))
    }

    /// Rejects a client write that is timestamped in the future, unless the stored record forced
    /// that timestamp. Without the exception, a clock that was once ahead would block its keys
    /// until real time caught up.
    fn check_clock(
        &self,
        write: &RowWrite<'_>,
        schema: &dyn Schema,
        info: &RecordInfo,
        value: Option<&[u8]>,
    ) -> Result<(), ReplicationError> {
        if write.purpose.begun().is_none() {
            return Ok(());
        }
        let Err(skew_error) = self.context.check_timestamp(info.stamp.time) else { return Ok(()) };
        let local = value.map(|value| schema.record_info(record_in(value))).transpose()?;
        let local = local.map_or(0, |local| local.stamp.time.millis());
        let step = info.stamp.time.millis().saturating_sub(local);
        if u128::from(step) <= CLOCK_DRIFT_MAX.as_millis() { Ok(()) } else { Err(skew_error) }
    }

    /// Merges a record into the local replica. The record is durable when this returns.
    ///
    /// # Errors
    /// Returns an error if a guard rejects the record, the inline bytes do not match it, or storage
    /// fails.
    #[boxed]
    pub async fn write(&self, write: RowWrite<'_>) -> Result<WriteResult, ReplicationError> {
        let schema = Arc::clone(self.schema(write.row.table)?);
        let info = schema.record_info(write.record)?;
        let mode = self.replication_mode(write.row.table, &write.row.routing);
        let uses_paxos = mode.requires_acceptor_for(info.ballot.era);
        if info.lineage.is_some() && uses_paxos {
            return self.replay(write, info.ballot).await;
        }
        let started = self.context.clock.monotonic();
        check_inline(info.inline, write.inline)?;
        self.check_admission(write.purpose)?;
        let key = write.row.stored(write.partition);
        self.prefetch_votes(&write, &key).await?;
        self.prefetch_for_hook(write.row, &key, Some(&write.record[..])).await;
        let may_be_contested = uses_paxos && write.purpose.begun().is_none();
        let (row, reservations) = ((write.row.table, row_hash(&key)), &self.context.reservations);
        // The writes that the merge adds, if one of them may have been reserved here.
        let mut arrived = None;
        let (changed, written) = self
            .rows
            .update(write.row.table.family(), key.clone(), |value| {
                self.check_clock(&write, &*schema, &info, value)?;
                if may_be_contested && self.is_promised_above(write.row, &key, info.ballot)? {
                    self.mark_contested(&write)?;
                    return Err(ReplicationError::Contested);
                }
                self.check_bucket_epoch(&write, &info, &key, value)?;
                let local = value.map(record_in);
                let incoming = match self.run_guards(&write, &info, Some(info.stamp), value)? {
                    Verdict::TakeAbove(watermark) if info.oldest <= watermark => schema
                        .above(local, write.record, watermark)?
                        .unwrap_or_else(|| write.record.clone()),
                    Verdict::Take | Verdict::TakeAbove(_) => write.record.clone(),
                    Verdict::Outlived => {
                        probe::sometimes("a purged row is not resurrected");
                        let written = WriteResult { newer: None, knew_more: false };
                        return Ok(RowUpdate { batch: Batch::new(), outcome: (None, written) });
                    }
                };
                let merge_outcome = schema.merge_or_replace(local, &incoming)?;
                let (timed, merged) = ((&incoming, info.written_at()), merge_outcome.merged);
                let prepared = self.prepare_change(&write, &key, value, timed, merged)?;
                if reservations.has_any(row) {
                    arrived = schema.version_of(&incoming).map(|version| version.seen);
                    arrived.iter().for_each(|seen| reservations.pass_turn_if_seen(row, seen));
                }
                let current = prepared.changed.as_deref().or(local);
                let knew_more = current.is_some_and(|current| *current != write.record[..]);
                let written = WriteResult { newer: merge_outcome.newer, knew_more };
                let outcome = (prepared.changed, written);
                Ok::<_, ReplicationError>(RowUpdate { batch: prepared.batch, outcome })
            })
            .await?
            .inspect_err(|error| self.report_if_corrupt(write.row, write.partition, error))?;
        probe::crash_point("row durable");
        arrived.iter().for_each(|seen| reservations.end_if_seen(row, seen));
        // A write that changes nothing waits for no sync, and would lower the usual latency.
        if changed.is_some() && write.purpose.begun().is_some() {
            self.pacer.observe_write(started);
        }
        // Only an exchange can still store rows of a deleted bucket.
        if matches!(write.purpose, WritePurpose::Exchange { .. })
            && self.is_bucket_deleted(write.row.table, &write.row.routing)
        {
            self.activity.request_sweep(write.partition);
        }
        self.notify(write.row, changed).await?;
        Ok(written)
    }

    /// Assigns a record a version that supersedes both the local record and `above`, and merges it.
    /// The versioned record is passed to `on_versioned` before the commit, and it is durable when
    /// this returns.
    ///
    /// # Errors
    /// Returns the errors of [`Replica::write`]. If `on_versioned` was not called, nothing was
    /// changed.
    pub async fn write_new_version(
        &self,
        write: RowWrite<'_>,
        above: Option<&Version>,
        on_versioned: impl FnOnce(Bytes) -> CallerWaiting + Send,
    ) -> Result<(), ReplicationError> {
        let started = self.context.clock.monotonic();
        let info = self.schema(write.row.table)?.record_info(write.record)?;
        check_inline(info.inline, write.inline)?;
        self.check_admission(write.purpose)?;
        let key = write.row.stored(write.partition);
        self.prefetch_votes(&write, &key).await?;
        self.prefetch_for_hook(write.row, &key, Some(&write.record[..])).await;
        // If the write aborts, other replicas may hold a dot that this node has not stored.
        let dot_guard =
            PendingDotGuard { context: &self.context, is_exposed: AtomicBool::new(false) };
        let updated = self
            .rows
            .update(write.row.table.family(), key.clone(), |value| {
                let (assigned, clock) =
                    self.assign_under_lock(&write, &info, (&key, value), above)?;
                let VersionedRecord { record, merged } = assigned;
                let mut prepared =
                    self.prepare_change(&write, &key, value, (&record, clock), merged)?;
                let time = clock.0.to_le_bytes().to_vec();
                prepared.batch.put(Family::Local, HYBRID_TIME_KEY, time);
                dot_guard.is_exposed.store(true, Ordering::Release);
                if on_versioned(record) == CallerWaiting::No {
                    let partition = self.local_status.partition_now(write.row, write.partition);
                    self.activity.record_abandoned_change(partition);
                    let reason = "the caller stopped waiting for the write";
                    return Err(ReplicationError::Busy(reason.to_owned()));
                }
                let outcome = prepared.changed;
                Ok::<_, ReplicationError>(RowUpdate { batch: prepared.batch, outcome })
            })
            .await;
        probe::crash_point("versioned row durable");
        if updated.is_ok() {
            std::mem::forget(dot_guard);
        }
        let changed = updated?
            .inspect_err(|error| self.report_if_corrupt(write.row, write.partition, error))?;
        self.pacer.observe_write(started);
        if let Some(witness) = self.voter_state().witness() {
            witness.note_own_vote();
        }
        self.notify(write.row, changed).await
    }

    /// Runs the guards and assigns a version under the row lock. Also returns this node's HLC time.
    pub(super) fn assign_under_lock(
        &self,
        write: &RowWrite<'_>,
        info: &RecordInfo,
        (key, value): (&Bytes, Option<&[u8]>),
        above: Option<&Version>,
    ) -> Result<(VersionedRecord, HybridTime), ReplicationError> {
        self.run_guards(write, info, None, value)?;
        self.check_bucket_epoch(write, info, key, value)?;
        self.context.observe_commit_failures(self.rows.failures());
        let (schema, row) = (self.schema(write.row.table)?, (write.row.table, row_hash(key)));
        let mut clock = HybridTime::default();
        let assigned = schema.mint(value.map(record_in), write.record, &mut |current| {
            let (version, time) = self.context.assign_version(row, current, above, info.ballot.era);
            clock = time;
            version
        })?;
        Ok((assigned, clock))
    }

    /// Builds the batch for a merge result. The batch covers the row, its inline bytes, its Merkle
    /// leaf, its hint and the additions of the write hook.
    pub(in crate::tables) fn prepare_change(
        &self,
        write: &RowWrite<'_>,
        key: &Bytes,
        value: Option<&[u8]>,
        (incoming, written_at): (&Bytes, HybridTime),
        merged: MergeEffect,
    ) -> Result<PreparedChange, ReplicationError> {
        let mut batch = Batch::new();
        if let WritePurpose::Hinted { owner: target, begun } = write.purpose
            && !has_bug("drop-hints")
        {
            let stored_record = match &merged {
                MergeEffect::Changed { record, .. } => &record[..],
                MergeEffect::Unchanged => value.map(record_in).unwrap_or_default(),
            };
            let bytes = self.total_size(write.row.table, stored_record)?;
            // Write the hint even if the record is unchanged, because the record may have been
            // stored for a different replica.
            HintRow::of(write, begun, bytes).put(&mut batch, target, write, &self.rows)?;
        }
        let MergeEffect::Changed { record, bytes, presence } = merged else {
            return Ok(PreparedChange { batch, changed: None });
        };
        let change = Change {
            row: write.row,
            partition: write.partition,
            n: write.n,
            before: value.map(record_in),
            incoming,
            after: &record,
        };
        let missing = self.run_write_hook(&change, &mut batch)? == DataPresence::Missing;
        let stored = stored_value(RowFlags { presence, missing, n: write.n }, &record);
        let partition = self.local_status.partition_now(write.row, write.partition);
        let cause = ChangeCause::Write(written_at);
        self.index_change(&mut batch, write.row, partition, (value, Some(&stored)), cause);
        batch.put(write.row.table.family(), key.clone(), stored);
        if value.is_some() {
            batch.note_replacement();
        }
        if write.row.table == TableId::Objects {
            match bytes {
                InlineSource::Incoming(_) => {
                    batch.put(Family::Inline, key.clone(), write.inline.clone());
                }
                // Inline bytes are erased with their row, so a new row has none to delete.
                InlineSource::Deleted if value.is_some() => {
                    batch.delete(Family::Inline, key.clone())
                }
                InlineSource::Deleted | InlineSource::Existing => {}
            }
        }
        Ok(PreparedChange { batch, changed: Some(record) })
    }

    async fn prefetch_for_hook(&self, row: &RowKey, key: &Bytes, incoming: Option<&[u8]>) {
        let Some(hook) = self.write_hooks.get(&row.table) else { return };
        for (family, key) in hook.rows_to_prefetch(row, key, incoming) {
            // The hook repeats the read, and decides what an error means.
            drop(self.rows.fetch(family, &key).await);
        }
    }

    fn run_write_hook(
        &self,
        change: &Change<'_>,
        batch: &mut Batch,
    ) -> Result<DataPresence, ReplicationError> {
        match self.write_hooks.get(&change.row.table) {
            Some(hook) => hook.accompany(change, batch),
            None => Ok(DataPresence::All),
        }
    }

    /// Checks again whether a row's data is present on this node, and updates the row's flags.
    ///
    /// # Errors
    /// Returns the errors of [`Replica::write`].
    #[boxed]
    pub async fn refresh(
        &self,
        row: &RowKey,
        partition: Partition,
    ) -> Result<(), ReplicationError> {
        let key = row.stored(partition);
        self.prefetch_for_hook(row, &key, None).await;
        self.rows
            .update(row.table.family(), key.clone(), |value| {
                let mut batch = Batch::new();
                let Some(value) = value else {
                    return Ok(RowUpdate { batch, outcome: () });
                };
                let (record, flags) = (record_in(value), RowFlags::of(value));
                let change = Change {
                    row,
                    partition,
                    n: flags.n,
                    before: Some(record),
                    incoming: record,
                    after: record,
                };
                let missing = self.run_write_hook(&change, &mut batch)? == DataPresence::Missing;
                if missing != flags.missing {
                    let stored = stored_value(RowFlags { missing, ..flags }, record);
                    let partition = self.local_status.partition_now(row, partition);
                    let values = (Some(value), Some(&stored[..]));
                    self.index_change(
                        &mut batch,
                        row,
                        partition,
                        values,
                        ChangeCause::DataPresence,
                    );
                    batch.put(row.table.family(), key.clone(), stored);
                }
                Ok::<_, ReplicationError>(RowUpdate { batch, outcome: () })
            })
            .await?
    }

    /// Returns the HLC timestamp of a record of `table`.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Damaged`] if the record cannot be decoded.
    pub(crate) fn stamp_of(
        &self,
        table: TableId,
        record: &[u8],
    ) -> Result<quorate_base::causality::Stamp, ReplicationError> {
        Ok(self.schema(table)?.record_info(record)?.stamp)
    }

    /// Returns how many milliseconds a background sender should pause before its next batch, to
    /// protect client latency.
    #[must_use]
    pub fn pause_millis(&self) -> u32 {
        u32::try_from(self.pacer.pause().as_millis()).unwrap_or(u32::MAX)
    }

    /// Returns the pacer of this node's background work.
    #[must_use]
    pub const fn pacer(&self) -> &Pacer {
        &self.pacer
    }

    /// Notifies the watcher of a fully replicated table of a decided change, then waits until all
    /// writes admitted before the notification are durable. A bucket's fence is therefore in effect
    /// when this returns.
    pub(in crate::tables) async fn notify(
        &self,
        row: &RowKey,
        changed: Option<Bytes>,
    ) -> Result<(), ReplicationError> {
        if let (Some(watcher), Some(record)) = (self.watchers.get(&row.table), changed) {
            watcher(&row.sort, &record);
            self.await_counted_changes().await?;
        }
        Ok(())
    }

    /// Waits until all previously queued writes are durable. This is used for a graceful shutdown.
    ///
    /// # Errors
    /// Returns an error if storage failed.
    pub async fn flush(&self) -> Result<(), StoreError> {
        self.rows.barrier().await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicBool;

    use super::{NodeContext, PendingDotGuard, Version};
    use crate::tables::replica::table::TableId;
    use quorate_base::causality::HybridTime;
    use quorate_base::env::{OsClock, OsEntropy, TokioTasks};
    use quorate_base::types::NodeId;

    #[tokio::test]
    async fn failed_write_retires_actors_only_if_its_dot_was_exposed() {
        let tasks = Arc::new(TokioTasks::current());
        let environment =
            (Arc::new(OsClock::new()) as _, Arc::new(OsEntropy::new()) as _, tasks as _);
        let context =
            NodeContext::new(NodeId::from_bytes([1; 16]), 1, HybridTime::default(), environment);
        let mint = |current: Option<&Version>| {
            context.assign_version((TableId::Kv, 5), current, None, 0).0
        };
        let first = mint(None);

        drop(PendingDotGuard { context: &context, is_exposed: AtomicBool::new(false) });
        let after_a_failed_read = mint(Some(&first));
        drop(PendingDotGuard { context: &context, is_exposed: AtomicBool::new(true) });
        let after_a_lost_write = mint(Some(&after_a_failed_read));

        assert_eq!(after_a_failed_read.dot.actor, first.dot.actor);
        assert_ne!(after_a_lost_write.dot.actor, first.dot.actor);
    }
}
