//! The known damage of the metadata store. It survives restarts, and counts as missing data in the
//! repair inventory, on which health and `ok-to-stop` rely.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{OnceLock, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::log;
use quorate_base::ring::{Layout, Partition};
use quorate_macros::boxed;
use quorate_store::{Batch, CorruptRead, Family, Rows};

use super::error::ReplicationError;
use super::local::Replica;
use super::message::WireRowKey;
use super::repair_queue::RepairQueue;
use super::row_key::RowKey;
use super::table::TableId;

/// The key of the [`StoredDamage`] in [`Family::Local`]. It exists only while there is damage.
const KEY: &[u8] = b"row-damage";

#[derive(Serialize, Deserialize)]
struct StoredDamage {
    rows: Vec<(WireRowKey, Partition)>,
    /// The number of corrupt rows that did not fit into `rows`.
    dropped: u64,
    reads: BTreeSet<CorruptRead>,
}

impl Format for StoredDamage {
    const NAME: &'static str = "row damage";
    const NUMBER: u16 = 1;
}

/// The durable report of writes that may be lost, which a higher layer maintains.
#[async_trait]
pub trait LossRecorder: Send + Sync {
    /// Records that a corrupt copy of `row` will be discarded although it may be the only one.
    async fn record_discarded(&self, row: &RowKey) -> Result<(), ReplicationError>;
}

/// The corrupt rows and blocks that await repair.
#[derive(Default)]
pub(in crate::tables) struct RowDamage {
    pub(in crate::tables) rows: RepairQueue<Partition>,
    /// The queued object and version records whose inline bytes no replica could supply.
    pub(in crate::tables) beyond_repair: Mutex<BTreeSet<RowKey>>,
    pub(in crate::tables) recorder: OnceLock<Weak<dyn LossRecorder>>,
    /// The failed reads of corrupt blocks, whose rows may belong to any partition.
    reads: Mutex<BTreeSet<CorruptRead>>,
    /// The value under [`KEY`]. The lock serializes its writers.
    stored: tokio::sync::Mutex<Option<Bytes>>,
}

impl RowDamage {
    /// Returns the inline bytes for a promise on a row whose bytes are corrupt, or `None` if the vote
    /// must wait for the repair (rule 9). Without the bytes, a round can replace or delete a lost
    /// object, but no replica accepts a value that retains it.
    pub(super) fn inline_for_promise(&self, row: &RowKey) -> Option<Bytes> {
        self.beyond_repair.lock().contains(row).then(Bytes::new)
    }

    /// Loads the damage that was known before the restart. If the record is itself unreadable, reads
    /// and the scrubber find the rows again.
    pub(super) fn load(rows: &Rows) -> Self {
        let (damage, value) = (Self::default(), rows.get(Family::Local, KEY).ok().flatten());
        match value.as_deref().map(decode_format::<StoredDamage>) {
            Some(Ok(stored)) => {
                for (row, partition) in stored.rows {
                    damage.rows.enqueue(&row.key(), partition);
                }
                damage.rows.add_dropped(stored.dropped);
                *damage.reads.lock() = stored.reads;
            }
            Some(Err(error)) => log::warn!(%error, "ignored an unreadable list of corrupt rows"),
            None => {}
        }
        Self { stored: value.into(), ..damage }
    }
}

impl Replica {
    /// Returns a version's record without its embedded data, if that data is beyond repair. The version
    /// can then be listed and deleted, but no replica stores a record that lacks its data.
    pub(super) fn without_lost_data(&self, row: &RowKey, record: &[u8]) -> Option<Bytes> {
        if row.table != TableId::Versions || !self.damage.beyond_repair.lock().contains(row) {
            return None;
        }
        Some(self.schema(row.table).ok()?.listed(record)?.into_owned().into())
    }

    /// Calls [`LossRecorder::record_discarded`]. The row must stay if this fails.
    pub(in crate::tables) async fn record_discarded(
        &self,
        row: &RowKey,
    ) -> Result<(), ReplicationError> {
        match self.damage.recorder.get().and_then(Weak::upgrade) {
            Some(recorder) => recorder.record_discarded(row).await,
            None => Err(ReplicationError::Busy("the node is starting or stopping".to_owned())),
        }
    }

    /// Queues `row` for repair if `error` indicates corruption. The repair first verifies the row.
    pub(in crate::tables) fn report_if_corrupt(
        &self,
        row: &RowKey,
        partition: Partition,
        error: &ReplicationError,
    ) {
        if error.is_corruption() {
            self.damage.rows.enqueue(row, partition);
        }
    }

    /// Returns the reads that are known to hit a corrupt block of the metadata store.
    #[must_use]
    pub fn corrupt_reads(&self) -> BTreeSet<CorruptRead> {
        let mut reads = self.damage.reads.lock();
        let capacity = CorruptRead::COUNT_MAX.saturating_sub(reads.len());
        reads.extend(self.rows.meta().take_corrupt_reads().into_iter().take(capacity));
        reads.clone()
    }

    /// Forgets the corrupt reads that succeed now, for example because their row was rewritten.
    pub(in crate::tables) async fn repeat_corrupt_reads(&self) {
        for read in self.corrupt_reads() {
            let repeated = read.clone();
            if self.rows.scan_with(move |meta| repeated.repeat(meta)).await.is_ok() {
                self.damage.reads.lock().remove(&read);
            }
        }
    }

    /// Adds the corrupt rows to the number of `missing` rows in each partition. Damage whose rows
    /// are unknown counts once in every partition.
    pub(in crate::tables) fn count_damage(
        &self,
        layout: &Layout,
        missing: &mut BTreeMap<Partition, u64>,
    ) {
        for (row, near) in self.damage.rows.all() {
            missing.entry(row.partition_near(layout, near)).and_modify(|rows| *rows += 1);
        }
        if self.damage.rows.dropped() > 0 || !self.corrupt_reads().is_empty() {
            missing.values_mut().for_each(|rows| *rows = (*rows).max(1));
        }
    }

    /// Stores the known damage if it has changed.
    ///
    /// # Errors
    /// Returns an error if the commit fails. The next call retries it.
    #[boxed]
    pub async fn store_damage(&self) -> Result<(), ReplicationError> {
        let mut stored = self.damage.stored.lock().await;
        let rows = self.damage.rows.all();
        let damage = StoredDamage {
            rows: rows.iter().map(|(row, partition)| (WireRowKey::of(row), *partition)).collect(),
            dropped: self.damage.rows.dropped(),
            reads: self.corrupt_reads(),
        };
        let exists = !rows.is_empty() || damage.dropped > 0 || !damage.reads.is_empty();
        let value = exists.then(|| encode_format(&damage).map(Bytes::from)).transpose();
        let value = value.map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        if *stored == value {
            return Ok(());
        }
        let mut batch = Batch::new();
        match value.clone() {
            Some(value) => batch.put(Family::Local, KEY, value),
            None => batch.delete(Family::Local, KEY),
        }
        self.rows.commit(batch).await?;
        *stored = value;
        Ok(())
    }
}
