//! The usage tracker of a disk. Every change to an index row passes through it, so that it can keep
//! the segment totals exact.
//!
//! # Invariants
//! 1. A row changes only while its extent is pinned. The totals include the runs in the extent's
//!    entry in `pinned` if it has one, and otherwise the runs of its row.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::index::{
    ChunkLocation, Runs, decode_position, decode_runs, encode_position, position_key,
};
use super::locations::Locations;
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

/// The runs of an extent on one disk, before and after a write of its index row.
pub(super) struct RunsChange {
    pub(super) key: FragmentKey,
    pub(super) before: Runs,
    pub(super) after: Runs,
}

pub(super) struct UsageTracker {
    disk: DiskId,
    locations: Arc<Locations>,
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
    /// The runs that the row received while it was announced, and that were therefore not counted.
    uncounted: Vec<Runs>,
}

/// A guard that pins an extent until it is dropped.
pub(super) struct ExtentPin {
    usage: Arc<UsageTracker>,
    key: FragmentKey,
}

impl Drop for ExtentPin {
    fn drop(&mut self) {
        self.usage.state.lock().release(self.key);
    }
}

impl UsageState {
    /// Pins an extent whose row has the runs `current`. Its byte count then stays exact even if other
    /// writers change the row.
    fn pin(&mut self, key: FragmentKey, current: &Runs) {
        let unpinned = || PinnedExtent { counted: current.clone(), ..PinnedExtent::default() };
        self.pinned.entry(key).or_insert_with(unpinned).pin_count += 1;
    }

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
            pinned.uncounted.push(runs.clone());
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
    pub(super) fn load(disk: DiskId, locations: Arc<Locations>) -> Result<Arc<Self>, StoreError> {
        let mut stored = StoredTotals::new(disk, read_position(&*locations.meta, disk)?);
        let (totals, journal) = match stored.load(&*locations.meta) {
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
        let tracker = Self { disk, locations, writing: Mutex::default(), state };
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
        let is_pinned = self.state.lock().is_pinned(key);
        Ok(!is_pinned && self.row(key)?.as_deref() == Some(row))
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

    /// Prepares `batch` for a change to an index row that has the runs `current`. The returned pin
    /// must outlive the batch. The totals follow once it is dropped, or at the next start.
    pub(super) fn announce_change(
        self: &Arc<Self>,
        key: FragmentKey,
        current: &Runs,
        batch: &mut Batch,
    ) -> ExtentPin {
        let mut state = self.state.lock();
        state.pin(key, current);
        state.journal(key, batch);
        drop(state);
        // Deletions run on async threads, so they settle only extents whose rows are cached.
        self.settle_with(SETTLED_PER_DELETE, |key| {
            let here = self.locations.find_cached(key)?.filter(|it| it.disk == self.disk);
            Some(here.map_or_else(|| Ok(Runs::default()), |it| decode_runs(key, &it.row)))
        });
        ExtentPin { usage: Arc::clone(self), key }
    }

    /// Returns the extent's current index row.
    pub(super) fn row(&self, key: FragmentKey) -> Result<Option<Bytes>, StoreError> {
        self.locations.row_on(key, self.disk)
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
        self.settle_with(max, |key| Some(self.runs(key)));
    }

    /// Settles extents until `read` has no result for one.
    fn settle_with(
        &self,
        max: usize,
        read: impl Fn(FragmentKey) -> Option<Result<Runs, StoreError>>,
    ) {
        for _ in 0..max {
            let mut state = self.state.lock();
            let Some(key) = state.released.pop_front() else { return };
            if state.pinned.get(&key).is_none_or(|pinned| pinned.pin_count > 0) {
                continue;
            }
            let Some(now) = read(key) else { return state.released.push_front(key) };
            let Some(pinned) = state.pinned.remove(&key) else { continue };
            // If the row is unreadable, its bytes remain counted as live.
            if let Ok(now) = now {
                state.totals.replace(key, &pinned.counted, &now);
                // Chunks that were sealed and deleted under one pin must be zeroed too.
                let vacated = pinned.uncounted.iter().flat_map(|it| it.segments_vacated_by(&now));
                vacated.for_each(|number| state.totals.note_dead_chunk_in(number));
            }
            if let Some(number) = pinned.entry {
                state.stored.close_entry(number);
            }
        }
    }

    /// Writes `rows`, which hold the rows of `changes`, together with the log position and the totals.
    pub(super) fn advance(
        &self,
        position: RecordAddress,
        changes: &[RunsChange],
        mut rows: Batch,
        durability: Durability,
    ) -> Result<(), StoreError> {
        let _writing = self.writing.lock();
        let mut state = self.state.lock();
        for RunsChange { key, before, after } in changes {
            state.pin(*key, before);
            state.count(*key, after, &mut rows);
        }
        rows.put(Family::Local, position_key(self.disk), encode_position(position));
        let pending = state.begin_write(Some(position), &mut rows);
        drop(state);
        let written = self.locations.meta.write(&[rows], durability);
        let mut state = self.state.lock();
        state.end_write(pending, &written);
        for RunsChange { key, .. } in changes {
            let is_counted = |pinned: &PinnedExtent| pinned.pin_count == 1 && !pinned.is_announced;
            if written.is_ok() && state.pinned.get(key).is_some_and(is_counted) {
                state.pinned.remove(key);
            } else {
                state.release(*key);
            }
        }
        drop(state);
        self.settle(changes.len());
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
        let written = self.locations.meta.write(&[rows], Durability::Derived);
        self.state.lock().end_write(pending, &written);
        written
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

pub(super) fn read_position(
    meta: &dyn MetaStore,
    disk: DiskId,
) -> Result<Option<RecordAddress>, StoreError> {
    let Some(row) = meta.get(Family::Local, &position_key(disk))? else { return Ok(None) };
    decode_position(&row).map(Some).ok_or_else(|| StoreError::Damaged {
        path: Family::Local.name().into(),
        reason: format!("cannot decode the segment log position of disk {disk}"),
    })
}
