//! The write hook of the extent table, and the durable queue of extents that this node must fetch.
//!
//! # Failure handling
//! - *A live row arrives without its bytes.* One batch flags the row as missing its bytes and
//!   queues a fetch, so neither change can be lost without the other.
//! - *The bytes arrive after their row, or while it is being written.* After the extent is sealed
//!   (committed to disk), `Replica::refresh` re-evaluates the row. This clears the flag and the
//!   queued fetch.
//! - *The extent is deleted while its bytes are still arriving.* The row is also re-evaluated after
//!   that seal, and the bytes are deleted.
//! - *A chunk is corrupt.* The extent becomes *suspect*. Its row is flagged as if the bytes were
//!   missing, until all chunks have been verified or rewritten. In the meantime, its intact chunks
//!   are served and are never discarded.
//! - *The node crashes while an extent is suspect.* The queued fetch records that state.
//! - *A power failure preserves a seal but loses a chunk.* Recovery of the segment log reports
//!   this, and the extent is suspect from startup.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::log;
use quorate_base::ring::Partition;
use quorate_base::types::ExtentId;
use quorate_cluster::tables::{Change, DataPresence, ReplicationError, RowKey, TableId, WriteHook};
use quorate_store::{
    Batch, Disks, Durability, Family, KeyRange, MetaStore, Rows, SealedExtent, StoreError, Visit,
};

use super::extent::{ExtentRecord, LOCAL_SLOT, extent_of};
use super::extent_row::{ExtentRow, ExtentState};
use super::stranded::StrandedSet;

/// Maximum number of suspect extents. The segments of further corrupt extents become suspect.
const SUSPECTS_MAX: usize = 100_000;

/// The prefix of the keys in [`Family::Local`] that name the queued fetches of corrupt extents. With
/// them, startup need not read the whole queue, which holds every extent during a rebuild.
const SUSPECT_PREFIX: &[u8] = b"suspect-fetch|";

/// Number of queued fetches that startup examines, because older releases wrote no such keys.
const STARTUP_FETCHES_MAX: usize = 10_000;

/// The reason why an extent must be fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum FetchReason {
    /// The extent is not stored locally.
    #[serde(rename = "m")]
    Missing,
    /// Part of the local copy is corrupt.
    #[serde(rename = "d")]
    Damaged,
}

/// A row of [`Family::Fetches`]. It has the same key as the extent's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FetchRow {
    #[serde(rename = "r")]
    pub(super) reason: FetchReason,
}

impl Format for FetchRow {
    const NAME: &'static str = "fetch";
    const NUMBER: u16 = 1;
}

/// An entry in the fetch queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FetchEntry {
    /// The home of the extent's row.
    pub(super) partition: Partition,
    pub(super) row: RowKey,
    pub(super) extent: ExtentId,
}

impl FetchEntry {
    /// Parses the stored key of an extent row, which consists of the partition, the routing key and
    /// the extent id.
    pub(super) fn parse(key: &[u8]) -> Option<Self> {
        let (partition, rest) = key.split_first_chunk::<4>()?;
        let (routing, extent) = rest.split_last_chunk::<16>()?;
        let row = RowKey {
            table: TableId::Extents,
            routing: Bytes::copy_from_slice(routing),
            sort: Bytes::copy_from_slice(extent),
        };
        let partition = Partition::home_from_be_bytes(*partition)?;
        Some(Self { partition, row, extent: ExtentId::from_bytes(*extent) })
    }
}

/// The write hook that runs on every change to an extent row.
pub struct ExtentWriteHook {
    segments: Disks,
    rows: Rows,
    suspects: Mutex<BTreeSet<ExtentId>>,
    queued: Arc<Notify>,
    pub(super) stranded: StrandedSet,
}

impl ExtentWriteHook {
    /// Creates the hook and restores the set of suspect extents from before the restart.
    ///
    /// # Errors
    /// Returns an error if the fetch queue cannot be read.
    pub fn open(segments: Disks, rows: Rows) -> Result<Arc<Self>, StoreError> {
        let mut suspects = stored_suspects(&**rows.meta())?;
        // Incomplete extents must be suspect before they are registered or reported to a peer as
        // present.
        suspects.extend(segments.incomplete()?);
        let (suspects, queued, stranded) =
            (Mutex::new(suspects), Arc::default(), StrandedSet::default());
        Ok(Arc::new(Self { segments, rows, suspects, queued, stranded }))
    }

    /// Marks an extent as suspect. Returns false if it is already suspect or the set is full. The
    /// caller must then re-evaluate the extent's row.
    pub(super) fn mark_suspect(&self, extent: ExtentId) -> bool {
        let mut suspects = self.suspects.lock();
        suspects.len() < SUSPECTS_MAX && suspects.insert(extent)
    }

    /// Clears the suspect mark after all chunks have been verified or rewritten. The caller must
    /// then re-evaluate the extent's row.
    pub(super) fn clear_suspect(&self, extent: ExtentId) {
        self.suspects.lock().remove(&extent);
    }

    pub(super) fn is_suspect(&self, extent: ExtentId) -> bool {
        self.suspects.lock().contains(&extent)
    }

    /// Counts the suspect extents, except for those that are known to be garbage.
    pub(super) fn referenced_suspects(&self) -> usize {
        let suspects = self.suspects.lock().clone();
        suspects.into_iter().filter(|extent| !self.stranded.is_unreferenced(*extent)).count()
    }

    /// Returns a signal that is notified when a fetch is queued.
    pub(super) fn queued(&self) -> &Arc<Notify> {
        &self.queued
    }

    /// Returns the reason why the extent must be fetched, or `None` if it is believed to be present
    /// and intact.
    fn fetch_reason(
        &self,
        extent: ExtentId,
        found: Result<Option<SealedExtent>, StoreError>,
    ) -> Result<Option<FetchReason>, StoreError> {
        match found {
            Ok(Some(_)) if self.is_suspect(extent) => Ok(Some(FetchReason::Damaged)),
            Ok(Some(_)) => Ok(None),
            Ok(None) => Ok(Some(FetchReason::Missing)),
            // The extent is not marked as corrupt, because it is still valid if its disk returns
            // after a restart.
            Err(StoreError::Damaged { .. }) if self.segments.is_out(extent, LOCAL_SLOT) => {
                Ok(Some(FetchReason::Missing))
            }
            Err(StoreError::Damaged { .. }) => Ok(Some(FetchReason::Damaged)),
            Err(error) => Err(error),
        }
    }

    /// Adds the local deletion of an extent's bytes and record to `batch`.
    pub(super) fn delete_local_extent(&self, extent: ExtentId, batch: &mut Batch) {
        self.segments.forget(extent, LOCAL_SLOT, batch);
        batch.delete(Family::Extents, record_key(extent));
        self.clear_suspect(extent);
        self.stranded.remove(extent);
    }

    /// Removes a fetch from the queue if it is queued. An unconditional delete would leave a
    /// RocksDB tombstone for every extent, and each scan of the queue would have to skip them.
    fn dequeue(&self, extent: ExtentId, key: Bytes, batch: &mut Batch) {
        if !matches!(self.rows.newest(Family::Fetches, &key), Ok(None)) {
            self.stranded.remove(extent);
            batch.delete(Family::Fetches, key);
        }
    }
}

impl WriteHook for ExtentWriteHook {
    fn accompany(
        &self,
        change: &Change<'_>,
        batch: &mut Batch,
    ) -> Result<DataPresence, ReplicationError> {
        let Some(extent) = extent_of(change.row) else {
            let reason = format!("invalid extent id length: {}", change.row.sort.len());
            return Err(ReplicationError::Damaged(reason));
        };
        let row = decode_format::<ExtentRow>(change.after)?;
        let key = change.row.stored(change.partition);
        if row.state == ExtentState::Gone {
            // Merging a second tombstone frees nothing, but a refresh may follow a late seal.
            if !change.before.is_some_and(|before| before != change.after && is_gone(before)) {
                self.delete_local_extent(extent, batch);
            }
            self.dequeue(extent, key, batch);
            return Ok(DataPresence::All);
        }
        let found = self.segments.find(extent, LOCAL_SLOT);
        // The first row completes the registration, unless the registrar must also write a hint.
        if let (None, Ok(Some(sealed))) = (change.before, &found)
            && decode_format::<ExtentRecord>(&sealed.record).is_ok_and(|it| it.hinted_for.is_none())
        {
            self.segments.registered(extent, LOCAL_SLOT, batch);
        }
        let Some(reason) = self.fetch_reason(extent, found)? else {
            self.dequeue(extent, key, batch);
            return Ok(DataPresence::All);
        };
        let fetch = encode_format(&FetchRow { reason })
            .map_err(|error| ReplicationError::Damaged(error.to_string()))?;
        if reason == FetchReason::Damaged {
            batch.put(Family::Local, [SUSPECT_PREFIX, &key[..]].concat(), Bytes::new());
        }
        batch.put(Family::Fetches, key, fetch);
        self.queued.notify_one();
        Ok(DataPresence::Missing)
    }

    fn rows_to_prefetch(
        &self,
        row: &RowKey,
        stored_key: &Bytes,
        incoming: Option<&[u8]>,
    ) -> Vec<(Family, Bytes)> {
        let Some(extent) = extent_of(row) else { return Vec::new() };
        let location = (Family::Chunks, self.segments.location_key(extent, LOCAL_SLOT).into());
        let fetch = (Family::Fetches, stored_key.clone());
        match incoming.is_some_and(is_gone) {
            true => vec![location, fetch],
            false => vec![location, fetch, (Family::Extents, record_key(extent).into())],
        }
    }

    fn discard(&self, row: &RowKey, record: &[u8], batch: &mut Batch) {
        // A tombstone has already deleted the bytes, and the registrar handles any later seal. If a
        // fetch is still queued, the fetcher removes it when it finds no row.
        if let Some(extent) = extent_of(row).filter(|_| !is_gone(record)) {
            self.delete_local_extent(extent, batch);
        }
    }
}

/// Returns whether an encoded extent row is a tombstone.
pub(super) fn is_gone(record: &[u8]) -> bool {
    decode_format::<ExtentRow>(record).is_ok_and(|row| row.state == ExtentState::Gone)
}

/// Returns the extents that were suspect before the restart, and deletes the keys of repaired ones.
fn stored_suspects(meta: &dyn MetaStore) -> Result<BTreeSet<ExtentId>, StoreError> {
    let suspect_of = |key: &[u8], fetch: &[u8]| {
        let fetch = decode_format::<FetchRow>(fetch).ok()?;
        FetchEntry::parse(key).filter(|_| fetch.reason == FetchReason::Damaged).map(|it| it.extent)
    };
    let (mut suspects, mut examined) = (BTreeSet::new(), 0);
    meta.scan(Family::Fetches, &KeyRange::prefix([]), &mut |key, fetch| {
        suspects.extend(suspect_of(key, fetch));
        examined += 1;
        if examined < STARTUP_FETCHES_MAX { Visit::Next } else { Visit::Stop }
    })?;
    let (mut keys, mut repaired) = (Vec::new(), Batch::new());
    meta.scan(Family::Local, &KeyRange::prefix(SUSPECT_PREFIX), &mut |key, _| {
        keys.push(key.to_vec());
        Visit::Next
    })?;
    for key in keys {
        let queued = &key[SUSPECT_PREFIX.len()..];
        match meta.get(Family::Fetches, queued)?.and_then(|fetch| suspect_of(queued, &fetch)) {
            Some(extent) => suspects.extend([extent]),
            None => repaired.delete(Family::Local, key),
        }
    }
    if !repaired.is_empty() {
        // A full disk must not prevent startup, and the next start repeats the deletion.
        drop(meta.write(&[repaired], Durability::Derived));
    }
    Ok(suspects)
}

/// Returns the key of the record with which an extent was sealed.
pub(super) fn record_key(extent: ExtentId) -> Vec<u8> {
    [&extent.as_bytes()[..], &[LOCAL_SLOT]].concat()
}

/// Returns up to `max` queue entries starting at the key `from`, and the key at which the next page
/// starts.
pub(super) fn read_queue_page(
    meta: &dyn MetaStore,
    from: Vec<u8>,
    max: usize,
) -> Result<(Vec<FetchEntry>, Option<Vec<u8>>), StoreError> {
    let mut entries = Vec::new();
    let mut next = None;
    meta.scan(Family::Fetches, &KeyRange { start: from, end: None }, &mut |key, _| {
        if entries.len() >= max {
            next = Some(key.to_vec());
            return Visit::Stop;
        }
        match FetchEntry::parse(key) {
            Some(found) => entries.push(found),
            None => log::error!("skipped an unreadable entry in the fetch queue"),
        }
        Visit::Next
    })?;
    Ok((entries, next))
}
