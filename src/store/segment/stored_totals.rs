//! The stored form of a disk's segment totals, which lets a node start without reading its index.
//!
//! *Pages* hold the totals of consecutive segments. The *summary* holds the few totals that are
//! newer than their pages, and is written in every batch that advances the log position. A deletion
//! is committed by its caller at an unknown time, so its batch carries a *journal entry* instead,
//! with the runs that the totals still include.
//!
//! # Invariants
//! 1. For each extent, the stored totals include the runs of its oldest journal entry. If it has no
//!    entry, they include the runs of its index row.
//!
//! # Failure handling
//! - *An older release has used the data directory.* That release advances the log position without
//!   the summary, and increments the boot count without [`note_boot`]. Either sign causes a recount.
//! - *A row is unreadable.* The disk is recounted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::BufMut;

use super::index::{IndexRow, Runs, extent_key, parse_extent_key, sealed_runs, take_u32};
use super::record::RecordAddress;
use super::totals::{CountedKeys, SegmentUsage, Totals};
use super::{FragmentKey, SegmentNumber, conversion};
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, KeyRange, MetaStore, Visit};
use quorate_base::env::UnixMillis;
use quorate_base::types::DiskId;

const BOOT_KEY: &[u8] = b"segment-boot";
const SUMMARY_PREFIX: &[u8] = b"segment-summary|";
const PAGE_PREFIX: &[u8] = b"segment-totals|";
const JOURNAL_PREFIX: &[u8] = b"segment-journal|";
const FORMAT: u32 = 1;

/// Number of segments in a page.
const PAGE_SEGMENTS: u32 = 32;
/// Maximum number of segments in the summary.
const SUMMARY_SEGMENTS_MAX: usize = 4;
/// Length of an extent's key in bytes.
const KEY_BYTES: usize = 17;

/// Records the boot count of this start. If the previous start was not recorded, an older release
/// may have changed the index, so the totals of all disks and the progress of the index conversion
/// are invalidated. Blocks the calling thread.
///
/// # Errors
/// Returns an error if the metadata store fails.
pub fn note_boot(meta: &dyn MetaStore, boot: u64) -> Result<(), StoreError> {
    let (mut batch, previous) = (Batch::new(), boot.wrapping_sub(1).to_le_bytes());
    if meta.get(Family::Local, BOOT_KEY)?.as_deref() != Some(&previous[..]) {
        delete_prefix(meta, SUMMARY_PREFIX, &mut batch)?;
        conversion::rewind(meta, &mut batch)?;
    }
    batch.put(Family::Local, BOOT_KEY, boot.to_le_bytes().to_vec());
    meta.write(&[batch], Durability::Synced)
}

/// Adds to `batch` that the totals of `disk` must be recounted.
pub(super) fn invalidate(disk: DiskId, batch: &mut Batch) {
    batch.delete(Family::Local, row_key(SUMMARY_PREFIX, disk, &[]));
}

fn delete_prefix(meta: &dyn MetaStore, prefix: &[u8], batch: &mut Batch) -> Result<(), StoreError> {
    meta.scan(Family::Local, &KeyRange::prefix(prefix), &mut |key, _| {
        batch.delete(Family::Local, key.to_vec());
        Visit::Next
    })
}

fn row_key(prefix: &[u8], disk: DiskId, suffix: &[u8]) -> Vec<u8> {
    [prefix, &disk.as_bytes()[..], suffix].concat()
}

/// The bookkeeping for the stored rows of one disk.
pub(super) struct StoredTotals {
    disk: DiskId,
    /// The stored log position.
    pub(super) position: Option<RecordAddress>,
    /// The number of the next journal entry.
    next_entry: u64,
    /// Journal entries whose change the totals in memory do not include yet.
    open_entries: BTreeSet<u64>,
    /// Journal entries that the next write deletes.
    closed_entries: Vec<u64>,
}

/// The contents of a write in progress, which the next write must repeat after a failure.
pub(super) struct PendingWrite {
    previous_position: Option<RecordAddress>,
    paged: BTreeSet<SegmentNumber>,
    closed_entries: Vec<u64>,
}

impl StoredTotals {
    pub(super) const fn new(disk: DiskId, position: Option<RecordAddress>) -> Self {
        Self {
            disk,
            position,
            next_entry: 0,
            open_entries: BTreeSet::new(),
            closed_entries: Vec::new(),
        }
    }

    /// Reads the totals, and the runs that they include for the extents in the journal. Invalid
    /// totals are returned empty and uncounted. Blocks the calling thread.
    pub(super) fn load(
        &mut self,
        meta: &dyn MetaStore,
    ) -> Result<(Totals, BTreeMap<FragmentKey, Runs>), StoreError> {
        let (mut totals, mut pages, mut is_valid) = (Totals::default(), Vec::new(), true);
        let range = KeyRange::prefix(row_key(PAGE_PREFIX, self.disk, &[]));
        meta.scan(Family::Local, &range, &mut |key, page| {
            pages.extend(key.last_chunk().copied().map(u32::from_be_bytes));
            let segments = decode_segments(page);
            is_valid &= segments.is_some();
            totals.segments.extend(segments.unwrap_or_default());
            Visit::Next
        })?;
        let summary = meta.get(Family::Local, &row_key(SUMMARY_PREFIX, self.disk, &[]))?;
        is_valid &= summary.and_then(|row| self.apply_summary(&row, &mut totals)).is_some();

        let mut journal = BTreeMap::new();
        // Starting at the first open entry skips the deleted ones, which RocksDB would walk over.
        let all = KeyRange::prefix(row_key(JOURNAL_PREFIX, self.disk, &[]));
        let range = KeyRange { start: self.entry_key(self.next_entry), ..all };
        meta.scan(Family::Local, &range, &mut |key, entry| {
            let number = key.last_chunk().copied().map_or(0, u64::from_be_bytes);
            self.closed_entries.push(number);
            self.next_entry = number.saturating_add(1);
            if let Some((key, runs)) = decode_entry(entry) {
                journal.entry(key).or_insert(runs);
            } else {
                is_valid = false;
            }
            Visit::Next
        })?;
        if !is_valid {
            totals = Totals::default();
            totals.unpaged = pages.into_iter().flat_map(segments_of_page).collect();
        }
        Ok((totals, journal))
    }

    /// Applies a summary to the totals of the pages. Returns `None` if it is corrupt or out of date.
    fn apply_summary(&mut self, row: &[u8], totals: &mut Totals) -> Option<()> {
        let rest = row.strip_prefix(&self.summary_header()[..])?;
        let (first_entry, rest) = take_u64(rest)?;
        let (counted, rest) = match rest.split_first()? {
            (0, rest) => (CountedKeys::None, rest),
            (1, rest) => {
                let (key, rest) = rest.split_at_checked(KEY_BYTES)?;
                (CountedKeys::Through(parse_extent_key(key)?), rest)
            }
            (2, rest) => (CountedKeys::All, rest),
            _ => return None,
        };
        for (number, segment) in decode_segments(rest)? {
            totals.segments.insert(number, segment);
            totals.unpaged.insert(number);
        }
        (totals.counted, totals.scanned, self.next_entry) = (counted, counted, first_entry);
        Some(())
    }

    fn summary_header(&self) -> Vec<u8> {
        let mut row = FORMAT.to_le_bytes().to_vec();
        row.put_u32_le(self.position.map_or(0, |position| position.segment.0));
        row.put_u64_le(self.position.map_or(0, |position| position.offset));
        row
    }

    fn entry_key(&self, number: u64) -> Vec<u8> {
        row_key(JOURNAL_PREFIX, self.disk, &number.to_be_bytes())
    }

    /// Returns the number for a new journal entry.
    pub(super) fn open_entry(&mut self) -> u64 {
        let number = self.next_entry;
        self.next_entry = number.saturating_add(1);
        self.open_entries.insert(number);
        number
    }

    pub(super) fn put_entry(&self, number: u64, key: FragmentKey, runs: &Runs, batch: &mut Batch) {
        let entry = [extent_key(key), IndexRow::Sealed(runs.clone()).encode()].concat();
        batch.put(Family::Local, self.entry_key(number), entry);
    }

    /// Records that the totals in memory include the change of a journal entry.
    pub(super) fn close_entry(&mut self, number: u64) {
        self.open_entries.remove(&number);
        self.closed_entries.push(number);
    }

    pub(super) fn is_behind(&self, totals: &Totals) -> bool {
        totals.is_changed || !self.closed_entries.is_empty()
    }

    /// Adds the changes of `totals` to `batch`, which leaves the stored log position at `position`.
    pub(super) fn begin_write(
        &mut self,
        totals: &mut Totals,
        position: Option<RecordAddress>,
        batch: &mut Batch,
    ) -> PendingWrite {
        let previous_position = std::mem::replace(&mut self.position, position);
        totals.is_changed = false;
        let paged = match totals.unpaged.len() > SUMMARY_SEGMENTS_MAX {
            true => std::mem::take(&mut totals.unpaged),
            false => BTreeSet::new(),
        };
        for page in paged.iter().map(|number| number.0 / PAGE_SEGMENTS).collect::<BTreeSet<_>>() {
            let existing = segments_of_page(page).filter(|it| totals.segments.contains_key(it));
            let row = encode_segments(totals, existing);
            let key = row_key(PAGE_PREFIX, self.disk, &page.to_be_bytes());
            match row.is_empty() {
                true => batch.delete(Family::Local, key),
                false => batch.put(Family::Local, key, row),
            }
        }
        let closed_entries = std::mem::take(&mut self.closed_entries);
        for number in &closed_entries {
            batch.delete(Family::Local, self.entry_key(*number));
        }
        let mut summary = self.summary_header();
        summary.put_u64_le(self.open_entries.first().copied().unwrap_or(self.next_entry));
        match totals.counted {
            CountedKeys::None => summary.put_u8(0),
            CountedKeys::Through(key) => {
                summary.put_u8(1);
                summary.put_slice(&extent_key(key));
            }
            CountedKeys::All => summary.put_u8(2),
        }
        summary.extend(encode_segments(totals, totals.unpaged.iter().copied()));
        batch.put(Family::Local, row_key(SUMMARY_PREFIX, self.disk, &[]), summary);
        PendingWrite { previous_position, paged, closed_entries }
    }

    /// Undoes [`StoredTotals::begin_write`] for a batch that was not written.
    pub(super) fn abort_write(&mut self, totals: &mut Totals, write: PendingWrite) {
        self.position = write.previous_position;
        self.closed_entries.extend(write.closed_entries);
        totals.unpaged.extend(write.paged);
        totals.is_changed = true;
    }
}

fn segments_of_page(page: u32) -> impl Iterator<Item = SegmentNumber> {
    let first = page.saturating_mul(PAGE_SEGMENTS);
    (first..=first.saturating_add(PAGE_SEGMENTS - 1)).map(SegmentNumber)
}

/// Encodes the totals of some segments. A segment that was removed is encoded as zeros.
fn encode_segments(totals: &Totals, numbers: impl Iterator<Item = SegmentNumber>) -> Vec<u8> {
    let mut row = Vec::new();
    for number in numbers {
        let segment = totals.segments.get(&number).copied().unwrap_or_default();
        let dead_since = segment.dead_since.map_or(0, |since| since.0.max(1));
        row.put_u32_le(number.0);
        for field in [segment.length, segment.live, segment.sealed, dead_since] {
            row.put_u64_le(field);
        }
    }
    row
}

fn decode_segments(mut row: &[u8]) -> Option<Vec<(SegmentNumber, SegmentUsage)>> {
    let mut segments = Vec::new();
    while !row.is_empty() {
        let (number, rest) = take_u32(row)?;
        let (length, rest) = take_u64(rest)?;
        let (live, rest) = take_u64(rest)?;
        let (sealed, rest) = take_u64(rest)?;
        let (since, rest) = take_u64(rest)?;
        let dead_since = (since != 0).then_some(UnixMillis(since));
        let segment = SegmentUsage { length, live, open: 0, sealed, dead_since };
        segments.push((SegmentNumber(number), segment));
        row = rest;
    }
    Some(segments)
}

fn decode_entry(entry: &[u8]) -> Option<(FragmentKey, Runs)> {
    let (key, row) = entry.split_at_checked(KEY_BYTES)?;
    Some((parse_extent_key(key)?, sealed_runs(row)?))
}

fn take_u64(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk::<8>()?;
    Some((u64::from_le_bytes(*number), rest))
}
