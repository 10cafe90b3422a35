//! Space accounting for segments. It tracks the bytes in use in each segment, and the extents that
//! are being deleted.
//!
//! Bytes are *live* if a row of `Family::Chunks` points to them, and *open* if they belong to an
//! extent that is being written. All other bytes are dead: deleted, replaced or abandoned chunks
//! and their seals. The size of live seals is estimated. These totals only select segments for
//! compaction. Whether a segment can be removed is always decided from the index rows.
//!
//! # Invariants
//! 1. After [`UsageTracker::delete_extent`], compaction does not replace the extent's row until the
//!    batch and all its clones have been written or dropped.
//! 2. A row is moved only if it is still the row whose chunks were copied. A row without an extent
//!    record is deleted only while the record is still missing. In both cases, the check and the
//!    write happen under one lock. That lock is also taken to delete or seal an extent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::index::{
    ChunkLocation, IndexRow, Runs, chunks_key, extent_key, parse_chunks_key, sealed_runs,
};
use super::record::HEADER_LENGTH;
use super::{FragmentKey, SegmentNumber, SegmentStats};
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, KeyRange, MetaStore, Visit};
use quorate_base::env::log;
use quorate_base::types::DiskId;

/// Estimated size of a seal in bytes; a seal with a long object key is about 1 KiB. Seals must
/// count as live bytes, because compaction writes a new seal for each moved extent. Otherwise a
/// segment of tiny extents would be compacted forever.
const SEAL_BYTES: u64 = 1024;

/// Number of unpinned extents that are recounted on each deletion.
const RECOUNTS_PER_DELETE: usize = 2;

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
    state: Mutex<UsageState>,
}

#[derive(Default)]
struct UsageState {
    segments: BTreeMap<SegmentNumber, SegmentUsage>,
    /// The accounting state of extents whose row is being changed or was recently changed.
    pinned: BTreeMap<FragmentKey, PinnedExtent>,
    /// Extents in `pinned` whose pin count has dropped to zero, and that are waiting to be
    /// recounted.
    released: VecDeque<FragmentKey>,
    open_extents: u64,
}

/// The space usage of one segment, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentUsage {
    pub(super) length: u64,
    pub(super) live: u64,
    pub(super) open: u64,
    /// Number of extents whose seal is in or near this segment.
    sealed: u64,
}

impl SegmentUsage {
    pub(super) fn dead(&self) -> u64 {
        let seals = self.sealed.saturating_mul(SEAL_BYTES);
        let needed = self.live.saturating_add(self.open).saturating_add(seals);
        self.length.saturating_sub(HEADER_LENGTH.saturating_add(needed))
    }
}

struct PinnedExtent {
    pin_count: usize,
    /// The runs whose bytes are counted as live.
    counted: Runs,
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
    fn count(&mut self, runs: &Runs) {
        for (number, bytes) in runs.bytes_by_segment() {
            if let Some(segment) = self.segments.get_mut(&number) {
                segment.live = segment.live.saturating_add(bytes);
            }
        }
        if let Some(segment) = self.last_segment_of(runs) {
            segment.sealed = segment.sealed.saturating_add(1);
        }
    }

    fn last_segment_of(&mut self, runs: &Runs) -> Option<&mut SegmentUsage> {
        self.segments.get_mut(&runs.last_segment()?)
    }

    fn uncount(&mut self, runs: &Runs) {
        for (number, bytes) in runs.bytes_by_segment() {
            if let Some(segment) = self.segments.get_mut(&number) {
                segment.live = segment.live.saturating_sub(bytes);
            }
        }
        if let Some(segment) = self.last_segment_of(runs) {
            segment.sealed = segment.sealed.saturating_sub(1);
        }
    }

    /// Counts `after` as the extent's live bytes and subtracts its previous runs. The previous runs
    /// come from the extent's entry in `pinned` if it has one, and otherwise from `before`.
    fn recount(&mut self, key: FragmentKey, before: &Runs, after: Runs) {
        self.count(&after);
        match self.pinned.get_mut(&key) {
            None => self.uncount(before),
            Some(pinned) => {
                let before = std::mem::replace(&mut pinned.counted, after);
                self.uncount(&before);
            }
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
    /// Computes the usage of each segment from the index rows. `segments` gives the file lengths.
    /// Blocks the calling thread.
    pub(super) fn open(
        disk: DiskId,
        meta: Arc<dyn MetaStore>,
        segments: &BTreeMap<SegmentNumber, u64>,
    ) -> Result<Self, StoreError> {
        let mut state = UsageState::default();
        for (number, length) in segments {
            let segment = SegmentUsage { length: *length, ..SegmentUsage::default() };
            state.segments.insert(*number, segment);
        }
        let counted = meta.scan(Family::Chunks, &KeyRange::prefix([]), &mut |key, row| {
            // An undecodable row is not counted. Reads of its extent report the corruption.
            if parse_chunks_key(key, disk).is_some()
                && let Some(runs) = sealed_runs(row)
            {
                state.count(&runs);
            }
            Visit::Next
        });
        match counted {
            // Corruption here must not prevent startup. Compaction checks every row itself before
            // it removes a segment.
            Err(error @ StoreError::Damaged { .. }) => {
                log::error!(%error, "failed to count the live bytes of the segments");
            }
            other => other?,
        }
        Ok(Self { disk, meta, state: Mutex::new(state) })
    }

    pub(super) fn disk(&self) -> DiskId {
        self.disk
    }

    /// Returns whether `row` is still the extent's index row and the extent is not pinned.
    pub(super) fn is_current(&self, key: FragmentKey, row: &[u8]) -> Result<bool, StoreError> {
        self.check_row(&self.state.lock(), key, row)
    }

    /// Records a new segment.
    pub(super) fn add_segment(&self, number: SegmentNumber) {
        let segment = SegmentUsage { length: HEADER_LENGTH, ..SegmentUsage::default() };
        self.state.lock().segments.insert(number, segment);
    }

    /// Records that `bytes` were appended to a segment.
    pub(super) fn record_append(&self, number: SegmentNumber, bytes: u64) {
        if let Some(segment) = self.state.lock().segments.get_mut(&number) {
            segment.length = segment.length.saturating_add(bytes);
        }
    }

    /// Counts a chunk of an unsealed extent as open bytes.
    pub(super) fn add_open_chunk(&self, chunk: ChunkLocation) {
        if let Some(segment) = self.state.lock().segments.get_mut(&chunk.address.segment) {
            segment.open = segment.open.saturating_add(chunk.bytes());
        }
    }

    /// Stops counting `chunks` as open bytes.
    pub(super) fn remove_open_chunks(&self, chunks: impl IntoIterator<Item = ChunkLocation>) {
        let mut state = self.state.lock();
        for chunk in chunks {
            if let Some(segment) = state.segments.get_mut(&chunk.address.segment) {
                segment.open = segment.open.saturating_sub(chunk.bytes());
            }
        }
    }

    pub(super) fn set_open_extents(&self, count: u64) {
        self.state.lock().open_extents = count;
    }

    /// Adds the deletion of an extent to `batch`, and pins the extent against compaction until the
    /// batch is written or dropped.
    pub(super) fn delete_extent(self: &Arc<Self>, key: FragmentKey, batch: &mut Batch) {
        self.recount_released(RECOUNTS_PER_DELETE);
        self.pin(key);
        batch.attach_guard(Arc::new(ExtentPin { usage: Arc::clone(self), key }));
        batch.delete(Family::Chunks, chunks_key(key, self.disk));
        batch.delete(Family::Fresh, extent_key(key));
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
        let before = self.runs(key)?;
        let mut rows = Batch::new();
        rows.delete(Family::Chunks, chunks_key(key, self.disk));
        rows.delete(Family::Fresh, extent_key(key));
        // If a crash restores the row, a later pass finds it again.
        self.meta.write(&[rows], Durability::Derived)?;
        state.recount(key, &before, Runs::default());
        Ok(true)
    }

    /// Pins an extent, so that compaction cannot move its row until it is released. The extent's
    /// byte count stays exact even if other writers change the row in the meantime.
    fn pin(&self, key: FragmentKey) {
        let mut state = self.state.lock();
        if let Some(pinned) = state.pinned.get_mut(&key) {
            pinned.pin_count += 1;
            return;
        }
        let counted = self.runs(key).unwrap_or_default();
        state.pinned.insert(key, PinnedExtent { pin_count: 1, counted });
    }

    /// Returns the runs in the extent's current index row.
    fn runs(&self, key: FragmentKey) -> Result<Runs, StoreError> {
        let row = self.meta.get(Family::Chunks, &chunks_key(key, self.disk))?;
        Ok(row.and_then(|row| sealed_runs(&row)).unwrap_or_default())
    }

    /// Recounts up to `max` extents that are no longer pinned. Their rows now show whether the
    /// deletion was committed.
    pub(super) fn recount_released(&self, max: usize) {
        for _ in 0..max {
            let mut state = self.state.lock();
            let Some(key) = state.released.pop_front() else { return };
            if state.is_pinned(key) {
                continue;
            }
            let Some(pinned) = state.pinned.remove(&key) else { continue };
            // If the row is unreadable, its bytes remain counted as live.
            if let Ok(now) = self.runs(key) {
                state.uncount(&pinned.counted);
                state.count(&now);
            }
        }
    }

    /// Calls `write` to write the rows of sealed extents, and counts the extents as live if it
    /// succeeds.
    pub(super) fn derive(
        &self,
        seals: &[(FragmentKey, Runs)],
        write: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        for (key, _) in seals {
            self.pin(*key);
        }
        let written = write();
        let mut state = self.state.lock();
        for (key, runs) in seals {
            if written.is_ok() {
                state.recount(*key, &Runs::default(), runs.clone());
            }
            state.release(*key);
        }
        drop(state);
        self.recount_released(seals.len());
        written
    }

    fn check_row(
        &self,
        state: &UsageState,
        key: FragmentKey,
        row: &[u8],
    ) -> Result<bool, StoreError> {
        if state.is_pinned(key) {
            return Ok(false);
        }
        let now = self.meta.get(Family::Chunks, &chunks_key(key, self.disk))?;
        Ok(now.as_deref() == Some(row))
    }

    /// Replaces the rows that can still be moved, in one write with the caller's `rows`. Returns
    /// the number of moved rows.
    pub(super) fn relocate(&self, moves: &[Move], mut rows: Batch) -> Result<u64, StoreError> {
        // The lock is held until the rows are written. A deletion that started earlier has pinned
        // its extent, so that row is not moved. A deletion that starts later deletes the new row.
        let mut state = self.state.lock();
        let mut moved = Vec::new();
        for relocation in moves {
            if self.check_row(&state, relocation.key, &relocation.expected)? {
                rows.put(
                    Family::Chunks,
                    chunks_key(relocation.key, self.disk),
                    relocation.row.clone(),
                );
                moved.push(relocation);
            }
        }
        self.meta.write(&[rows], Durability::Derived)?;
        for relocation in &moved {
            let before = sealed_runs(&relocation.expected).unwrap_or_default();
            let after = sealed_runs(&relocation.row).unwrap_or_default();
            state.recount(relocation.key, &before, after);
        }
        Ok(super::saturating_u64(moved.len()))
    }

    /// Returns, in order, the segments that compaction may process. The last segment and segments
    /// with open bytes are excluded.
    pub(super) fn closed_segments(&self) -> Vec<(SegmentNumber, SegmentUsage)> {
        self.recount_released(usize::MAX);
        let state = self.state.lock();
        let last = state.segments.keys().next_back().copied();
        let segments = state.segments.iter().map(|(number, segment)| (*number, *segment));
        segments.filter(|(number, segment)| Some(*number) != last && segment.open == 0).collect()
    }

    /// Returns the usage of a segment, or `None` if it does not exist.
    pub(super) fn segment(&self, number: SegmentNumber) -> Option<SegmentUsage> {
        self.state.lock().segments.get(&number).copied()
    }

    /// Stops tracking a segment, so that only one caller removes its file.
    pub(super) fn retire(&self, number: SegmentNumber) -> Option<SegmentUsage> {
        self.state.lock().segments.remove(&number)
    }

    /// Resumes tracking a segment whose file could not be removed.
    pub(super) fn restore(&self, number: SegmentNumber, segment: SegmentUsage) {
        self.state.lock().segments.insert(number, segment);
    }

    /// Returns the members of `segments` that no index row points to. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns an error if a row cannot be read or decoded, because that row could point to any
    /// segment.
    pub(super) fn unreferenced(
        &self,
        mut segments: BTreeSet<SegmentNumber>,
    ) -> Result<BTreeSet<SegmentNumber>, StoreError> {
        self.each_row(&[], &mut |_, _, runs| {
            for (number, _) in runs.bytes_by_segment() {
                segments.remove(&number);
            }
            if segments.is_empty() { Visit::Stop } else { Visit::Next }
        })?;
        Ok(segments)
    }

    /// Visits the rows of sealed extents in `Family::Chunks` after the key `after`. Blocks the
    /// calling thread.
    ///
    /// # Errors
    /// Returns an error if a row cannot be read or decoded.
    pub(super) fn each_row(
        &self,
        after: &[u8],
        visit: &mut dyn FnMut(FragmentKey, &[u8], Runs) -> Visit,
    ) -> Result<(), StoreError> {
        let mut undecoded = None;
        let range = KeyRange { start: after.to_vec(), end: None };
        self.meta.scan(Family::Chunks, &range, &mut |row_key, row| {
            let Some(key) = parse_chunks_key(row_key, self.disk).filter(|_| row_key != after)
            else {
                return Visit::Next;
            };
            match IndexRow::decode(row) {
                Some((IndexRow::Sealed(runs), [])) => visit(key, row, runs),
                Some((IndexRow::Suspect, [])) => Visit::Next,
                _ => {
                    undecoded = Some(key);
                    Visit::Stop
                }
            }
        })?;
        undecoded.map_or(Ok(()), |key| {
            Err(StoreError::Damaged {
                path: Family::Chunks.name().into(),
                reason: format!(
                    "cannot decode the index row of extent {}; rewrite or delete the extent",
                    key.extent
                ),
            })
        })
    }

    pub(super) fn stats(&self) -> SegmentStats {
        self.recount_released(usize::MAX);
        let state = self.state.lock();
        let mut stats = SegmentStats {
            segments: super::saturating_u64(state.segments.len()),
            open_extents: state.open_extents,
            ..SegmentStats::default()
        };
        for segment in state.segments.values() {
            stats.bytes = stats.bytes.saturating_add(segment.length);
            stats.live_bytes = stats.live_bytes.saturating_add(segment.live);
            stats.dead_bytes = stats.dead_bytes.saturating_add(segment.dead());
        }
        stats
    }
}
