//! The usage tracker of a disk. Every change to an index row passes through it, so that it can keep
//! the segment totals exact and keep compaction away from extents that are being deleted.
//!
//! # Invariants
//! 1. After [`UsageTracker::delete_extent`], compaction does not replace the extent's row until the
//!    batch and all its clones have been written or dropped.
//! 2. A row is moved only if it is still the row whose chunks were copied. A row without an extent
//!    record is deleted only while the record is still missing. In both cases, the check and the
//!    write happen under one lock. That lock is also taken to delete or seal an extent.
//! 3. A row changes only while its extent is pinned. The totals include the runs in the extent's
//!    entry in `pinned` if it has one, and otherwise the runs of its row.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::index::{
    ChunkLocation, Runs, chunks_key, decode_position, decode_runs, encode_position, extent_key,
    position_key, sealed_runs,
};
use super::record::RecordAddress;
use super::stored_totals::{PendingWrite, StoredTotals};
use super::totals::{SegmentUsage, Totals};
use super::{FragmentKey, SegmentNumber, SegmentStats};
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, MetaStore};
use quorate_base::env::{IoMutex, log};
use quorate_base::types::DiskId;

/// Number of unpinned extents that are settled on each deletion.
const SETTLED_PER_DELETE: usize = 2;

/// An index row that compaction wants to replace.
pub(super) struct Move {
    pub(super) key: FragmentKey,
    /// The row whose chunks were copied.
    pub(super) expected: Bytes,
    /// The new row, which points to the copies.
    pub(super) row: Bytes,
    /// Number of chunks in the extent.
    pub(super) chunks: u32,
}

pub(super) struct UsageTracker {
    disk: DiskId,
    meta: Arc<dyn MetaStore>,
    /// Held while totals are written, so that they are stored in order. It is taken before `state`.
    writing: Mutex<()>,
    pub(super) state: IoMutex<UsageState>,
}

pub(super) struct UsageState {
    pub(super) totals: Totals,
    stored: StoredTotals,
    /// The accounting state of extents whose row is being changed or was recently changed.
    pub(super) pinned: BTreeMap<FragmentKey, PinnedExtent>,
    /// Extents in `pinned` whose pin count has dropped to zero, and that are waiting to be settled.
    released: VecDeque<FragmentKey>,
    open_extents: u64,
}

#[derive(Default)]
pub(super) struct PinnedExtent {
    pin_count: usize,
    /// The runs whose bytes are counted as live.
    pub(super) counted: Runs,
    /// The number of the extent's journal entry, if a batch may carry one.
    entry: Option<u64>,
    /// Whether a batch that carries no totals may change the row.
    is_announced: bool,
}

/// A guard that pins an extent until it is dropped.
struct ExtentPin {
    usage: Arc<UsageTracker>,
    key: FragmentKey,
}

impl Drop for ExtentPin {
    fn drop(&mut self) {
        self.usage.state.lock().release(self.key);
    }
}

impl UsageState {
    /// Adds the journal entry of a pinned extent to `batch`.
    fn journal(&mut self, key: FragmentKey, batch: &mut Batch) {
        let Some(pinned) = self.pinned.get_mut(&key) else { return };
        pinned.is_announced = true;
        let number = *pinned.entry.get_or_insert_with(|| self.stored.open_entry());
        self.stored.put_entry(number, key, &pinned.counted, batch);
    }

    /// Counts the runs that `batch` gives to a pinned extent. If the batch fails, settling the
    /// extent restores the count.
    fn count(&mut self, key: FragmentKey, runs: &Runs, batch: &mut Batch) {
        let Some(pinned) = self.pinned.get_mut(&key) else { return };
        if pinned.is_announced {
            // A pending deletion relies on the runs that the totals include, so those must stay.
            self.journal(key, batch);
            return;
        }
        self.totals.replace(key, &pinned.counted, runs);
        pinned.counted.clone_from(runs);
    }

    fn begin_write(&mut self, position: Option<RecordAddress>, batch: &mut Batch) -> PendingWrite {
        self.stored.begin_write(&mut self.totals, position, batch)
    }

    fn end_write(&mut self, write: PendingWrite, written: &Result<(), StoreError>) {
        if written.is_err() {
            self.stored.abort_write(&mut self.totals, write);
        }
    }

    fn release(&mut self, key: FragmentKey) {
        let Some(pinned) = self.pinned.get_mut(&key) else { return };
        pinned.pin_count = pinned.pin_count.saturating_sub(1);
        if pinned.pin_count == 0 {
            self.released.push_back(key);
        }
    }

    fn is_pinned(&self, key: FragmentKey) -> bool {
        self.pinned.get(&key).is_some_and(|pinned| pinned.pin_count > 0)
    }
}

impl UsageTracker {
    /// Loads the log position and the totals of `disk`, which need not be online. Blocks the calling
    /// thread.
    pub(super) fn load(disk: DiskId, meta: Arc<dyn MetaStore>) -> Result<Arc<Self>, StoreError> {
        let mut stored = StoredTotals::new(disk, read_position(&*meta, disk)?);
        let (totals, journal) = match stored.load(&*meta) {
            Err(error @ StoreError::Damaged { .. }) => {
                log::error!(%error, %disk, "failed to read the segment totals");
                (Totals::default(), BTreeMap::new())
            }
            other => other?,
        };
        let released = journal.keys().copied().collect();
        let unpinned = |(key, counted)| (key, PinnedExtent { counted, ..<_>::default() });
        let pinned = journal.into_iter().map(unpinned).collect();
        let state = IoMutex::new(UsageState { totals, stored, pinned, released, open_extents: 0 });
        let tracker = Self { disk, meta, writing: Mutex::default(), state };
        tracker.settle(usize::MAX);
        Ok(Arc::new(tracker))
    }

    pub(super) fn disk(&self) -> DiskId {
        self.disk
    }

    /// Returns the stored log position, up to which all rows have been derived.
    pub(super) fn position(&self) -> Option<RecordAddress> {
        self.state.lock().stored.position
    }

    /// Locks the totals, after bringing them up to date with the deletions that have ended.
    pub(super) fn totals(&self) -> MappedMutexGuard<'_, Totals> {
        self.settle(usize::MAX);
        MutexGuard::map(self.state.lock(), |state| &mut state.totals)
    }

    /// Returns the usage of a segment, or `None` if it does not exist.
    pub(super) fn segment(&self, number: SegmentNumber) -> Option<SegmentUsage> {
        self.state.lock().totals.segments.get(&number).copied()
    }

    /// Changes the usage of a segment, unless the segment has been removed.
    pub(super) fn update(&self, number: SegmentNumber, change: impl FnOnce(&mut SegmentUsage)) {
        let totals = &mut self.state.lock().totals;
        if totals.segments.contains_key(&number) {
            change(totals.edit(number));
        }
    }

    /// Returns whether `row` is still the extent's index row and the extent is not pinned.
    pub(super) fn is_current(&self, key: FragmentKey, row: &[u8]) -> Result<bool, StoreError> {
        self.check_row(&self.state.lock(), key, row)
    }

    /// Records the length of a segment that was created, extended or recovered.
    pub(super) fn set_length(&self, number: SegmentNumber, length: u64) {
        self.state.lock().totals.edit(number).length = length;
    }

    /// Counts a chunk of an unsealed extent as open bytes.
    pub(super) fn add_open_chunk(&self, chunk: ChunkLocation) {
        if let Some(segment) = self.state.lock().totals.segments.get_mut(&chunk.address.segment) {
            segment.open = segment.open.saturating_add(chunk.bytes());
        }
    }

    /// Stops counting `chunks` as open bytes.
    pub(super) fn remove_open_chunks(&self, chunks: impl IntoIterator<Item = ChunkLocation>) {
        let mut state = self.state.lock();
        for chunk in chunks {
            if let Some(segment) = state.totals.segments.get_mut(&chunk.address.segment) {
                segment.open = segment.open.saturating_sub(chunk.bytes());
            }
        }
    }

    /// Counts open chunks that will never be sealed as dead bytes.
    pub(super) fn abandon_chunks(&self, chunks: impl IntoIterator<Item = ChunkLocation>) {
        for chunk in chunks {
            self.remove_open_chunks([chunk]);
            self.update(chunk.address.segment, SegmentUsage::note_dead_chunk);
        }
    }

    pub(super) fn set_open_extents(&self, count: u64) {
        self.state.lock().open_extents = count;
    }

    /// Adds the deletion of an extent to `batch`, and pins the extent against compaction until the
    /// batch is written or dropped.
    pub(super) fn delete_extent(self: &Arc<Self>, key: FragmentKey, batch: &mut Batch) {
        let mut state = self.pin_for_batch(key, batch);
        // An extent is deleted from every disk, but only one disk has bytes to account for.
        if state.pinned.get(&key).is_some_and(|pinned| pinned.counted.chunks() > 0) {
            state.journal(key, batch);
        }
        batch.delete(Family::Chunks, chunks_key(key, self.disk));
        batch.delete(Family::Fresh, extent_key(key));
    }

    /// Prepares `batch` for a change to an extent's index row. The totals follow once the batch has
    /// been written and dropped, or at the next start.
    pub(super) fn announce_change(self: &Arc<Self>, key: FragmentKey, batch: &mut Batch) {
        self.pin_for_batch(key, batch).journal(key, batch);
    }

    fn pin_for_batch<'a>(
        self: &'a Arc<Self>,
        key: FragmentKey,
        batch: &mut Batch,
    ) -> MutexGuard<'a, UsageState> {
        self.settle(SETTLED_PER_DELETE);
        let mut state = self.state.lock();
        self.pin(&mut state, key);
        state.pinned.entry(key).and_modify(|pinned| pinned.is_announced = true);
        batch.attach_guard(Arc::new(ExtentPin { usage: Arc::clone(self), key }));
        state
    }

    /// Deletes the index row of an extent that has no extent record. Returns false if it has a
    /// record or is being sealed or deleted. Blocks the calling thread.
    pub(super) fn delete_unsealed(&self, key: FragmentKey) -> Result<bool, StoreError> {
        // A seal pins the extent while it writes its rows. Either that write has finished and the
        // record exists, or it starts after this lock is released and its new row is retained.
        let mut state = self.state.lock();
        if state.is_pinned(key) || self.meta.get(Family::Extents, &extent_key(key))?.is_some() {
            return Ok(false);
        }
        let mut rows = Batch::new();
        self.pin(&mut state, key);
        state.journal(key, &mut rows);
        rows.delete(Family::Chunks, chunks_key(key, self.disk));
        rows.delete(Family::Fresh, extent_key(key));
        // If a crash restores the row, a later pass finds it again.
        let written = self.meta.write(&[rows], Durability::Derived);
        state.release(key);
        written.map(|()| true)
    }

    /// Pins an extent, so that compaction cannot move its row until it is released. The extent's
    /// byte count stays exact even if other writers change the row in the meantime.
    fn pin(&self, state: &mut UsageState, key: FragmentKey) {
        let pinned = state.pinned.entry(key).or_insert_with(|| PinnedExtent {
            counted: self.runs(key).unwrap_or_default(),
            ..PinnedExtent::default()
        });
        pinned.pin_count += 1;
    }

    /// Returns the extent's current index row.
    pub(super) fn row(&self, key: FragmentKey) -> Result<Option<Bytes>, StoreError> {
        self.meta.get(Family::Chunks, &chunks_key(key, self.disk))
    }

    /// Returns the runs in the extent's current index row, or an error if the row is undecodable.
    pub(super) fn runs(&self, key: FragmentKey) -> Result<Runs, StoreError> {
        self.row(key)?.map_or_else(|| Ok(Runs::default()), |row| decode_runs(key, &row))
    }

    /// Returns the runs that the totals should include for an extent.
    pub(super) fn counted_runs(&self, key: FragmentKey) -> Result<Runs, StoreError> {
        // The row is read first and without the lock, because writers must not wait for the disk.
        let runs = self.runs(key)?;
        Ok(self.state.lock().pinned.get(&key).map_or(runs, |pinned| pinned.counted.clone()))
    }

    /// Counts the current rows of up to `max` extents that are no longer pinned. Their rows now show
    /// whether the change was committed.
    fn settle(&self, max: usize) {
        for _ in 0..max {
            let mut state = self.state.lock();
            let Some(key) = state.released.pop_front() else { return };
            if state.is_pinned(key) {
                continue;
            }
            let Some(pinned) = state.pinned.remove(&key) else { continue };
            // If the row is unreadable, its bytes remain counted as live.
            if let Ok(now) = self.runs(key) {
                state.totals.replace(key, &pinned.counted, &now);
            }
            if let Some(number) = pinned.entry {
                state.stored.close_entry(number);
            }
        }
    }

    /// Adds the log position and the totals to `rows`, which hold the rows of `seals`, and calls
    /// `write` to write them.
    pub(super) fn advance(
        &self,
        position: RecordAddress,
        seals: &[(FragmentKey, &Runs)],
        mut rows: Batch,
        write: impl FnOnce(Batch) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let _writing = self.writing.lock();
        for (key, runs) in seals {
            let mut state = self.state.lock();
            self.pin(&mut state, *key);
            state.count(*key, runs, &mut rows);
        }
        rows.put(Family::Local, position_key(self.disk), encode_position(position));
        let pending = self.state.lock().begin_write(Some(position), &mut rows);
        let written = write(rows);
        let mut state = self.state.lock();
        state.end_write(pending, &written);
        for (key, _) in seals {
            state.release(*key);
        }
        drop(state);
        self.settle(seals.len());
        written
    }

    /// Stores the totals if they have changed, which empties the journal. Blocks the calling thread.
    pub(super) fn save(&self) -> Result<(), StoreError> {
        self.totals().absorb_recount();
        let _writing = self.writing.lock();
        let (mut state, mut rows) = (self.state.lock(), Batch::new());
        if !state.stored.is_behind(&state.totals) {
            return Ok(());
        }
        let position = state.stored.position;
        let pending = state.begin_write(position, &mut rows);
        drop(state);
        let written = self.meta.write(&[rows], Durability::Derived);
        self.state.lock().end_write(pending, &written);
        written
    }

    fn check_row(
        &self,
        state: &UsageState,
        key: FragmentKey,
        row: &[u8],
    ) -> Result<bool, StoreError> {
        Ok(!state.is_pinned(key) && self.row(key)?.as_deref() == Some(row))
    }

    /// Replaces the rows that can still be moved, in one write with the log position. Returns the
    /// number of moved rows.
    pub(super) fn relocate(
        &self,
        moves: &[Move],
        position: RecordAddress,
    ) -> Result<u64, StoreError> {
        let _writing = self.writing.lock();
        // The lock is held until the rows are written. A deletion that started earlier has pinned
        // its extent, so that row is not moved. A deletion that starts later deletes the new row.
        let mut state = self.state.lock();
        let (mut moved, mut rows) = (Vec::new(), Batch::new());
        for relocation in moves {
            if self.check_row(&state, relocation.key, &relocation.expected)? {
                moved.push(relocation);
            }
        }
        for Move { key, row, .. } in moved.iter().copied() {
            self.pin(&mut state, *key);
            state.count(*key, &sealed_runs(row).unwrap_or_default(), &mut rows);
            rows.put(Family::Chunks, chunks_key(*key, self.disk), row.clone());
            state.release(*key);
        }
        rows.put(Family::Local, position_key(self.disk), encode_position(position));
        let pending = state.begin_write(Some(position), &mut rows);
        let written = self.meta.write(&[rows], Durability::Derived);
        state.end_write(pending, &written);
        drop(state);
        self.settle(moved.len());
        written.map(|()| super::saturating_u64(moved.len()))
    }

    /// Returns, in order, the segments that compaction may process. The last segment and segments
    /// with open bytes are excluded.
    pub(super) fn closed_segments(&self) -> Vec<(SegmentNumber, SegmentUsage)> {
        let totals = self.totals();
        let last = totals.active().map(|(number, _)| number);
        let segments = totals.segments.iter().map(|(number, segment)| (*number, *segment));
        segments.filter(|(number, segment)| Some(*number) < last && segment.open == 0).collect()
    }

    pub(super) fn stats(&self, segment_size: u64) -> SegmentStats {
        let stats = self.totals().stats(segment_size);
        SegmentStats { open_extents: self.state.lock().open_extents, ..stats }
    }
}

fn read_position(meta: &dyn MetaStore, disk: DiskId) -> Result<Option<RecordAddress>, StoreError> {
    let Some(row) = meta.get(Family::Local, &position_key(disk))? else { return Ok(None) };
    decode_position(&row).map(Some).ok_or_else(|| StoreError::Damaged {
        path: Family::Local.name().into(),
        reason: format!("cannot decode the segment log position of disk {disk}"),
    })
}
