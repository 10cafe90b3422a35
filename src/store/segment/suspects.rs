//! The durable set of suspect segments, which have lost bytes of extents that are not yet known.
//!
//! # Invariants
//! 1. A segment becomes suspect before the evidence, such as its recorded length, is overwritten.
//! 2. It stays suspect until repair has queued each of its damaged extents. Until then,
//!    `has_unflagged_missing_extents` is true, so no partition of the node counts as complete.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::SegmentNumber;
use crate::driver::ActivityLink;
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, MetaStore};
use quorate_base::env::log;
use quorate_base::types::DiskId;

/// The key in [`Family::Local`] that exists while any segment is suspect.
pub(super) const SUSPECTS_KEY: &[u8] = b"disks|suspect-segments";
/// The size of a stored entry: a disk id and a segment number.
const ENTRY_BYTES: usize = 20;

type SegmentId = (DiskId, SegmentNumber);

/// The segments that were suspect at one moment, each with the number of its latest report.
#[derive(Clone, Debug, Default)]
pub struct SuspectSegments(pub(super) BTreeMap<SegmentId, u64>);

impl SuspectSegments {
    /// Returns the number of segments.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }
}

/// The suspect segments of all disks of a node.
#[derive(Default)]
pub(super) struct SuspectSet {
    state: Mutex<State>,
    /// Held while the set is read from or written to the metadata store. It is taken before `state`.
    storing: Mutex<()>,
    activity: ActivityLink,
}

#[derive(Default)]
struct State {
    suspects: SuspectSegments,
    /// The lengths at which short files were reported, so that each loss is reported once.
    short_files: BTreeMap<SegmentId, u64>,
    changes: u64,
    stored_changes: u64,
}

impl SuspectSet {
    pub(super) fn new(activity: ActivityLink) -> Self {
        Self { activity, ..Self::default() }
    }

    /// Adds the stored segments. Blocks the calling thread.
    pub(super) fn load(&self, meta: &dyn MetaStore) -> Result<(), StoreError> {
        let _storing = self.storing.lock();
        let row = meta.get(Family::Local, SUSPECTS_KEY)?.unwrap_or_default();
        let decode = |entry: &[u8]| {
            let number = SegmentNumber(u32::from_le_bytes(*entry.last_chunk()?));
            Some((DiskId::from_bytes(*entry.first_chunk()?), number))
        };
        for (disk, number) in row.chunks_exact(ENTRY_BYTES).filter_map(decode) {
            self.insert(disk, number);
        }
        Ok(())
    }

    pub(super) fn insert(&self, disk: DiskId, number: SegmentNumber) {
        let state = &mut *self.state.lock();
        state.changes += 1;
        state.suspects.0.insert((disk, number), state.changes);
        self.activity.note();
    }

    /// Reports a file that has only `length` bytes, or 0 if it is missing.
    pub(super) fn insert_short(&self, disk: DiskId, number: SegmentNumber, length: u64) {
        let previous = self.state.lock().short_files.insert((disk, number), length);
        if previous != Some(length) {
            log::error!(%disk, segment = number.0, length, "found a missing or truncated segment file");
            self.insert(disk, number);
        }
    }

    pub(super) fn all(&self) -> SuspectSegments {
        self.state.lock().suspects.clone()
    }

    /// Removes the `checked` segments, except for those that were reported again since.
    pub(super) fn remove(&self, checked: &SuspectSegments) {
        let mut state = self.state.lock();
        state.suspects.0.retain(|segment, report| checked.0.get(segment) != Some(&*report));
        state.changes += 1;
    }

    /// Stores the set if it has changed. A full disk must not prevent startup or repair, so a
    /// failure is left to the next call. Blocks the calling thread.
    pub(super) fn store(&self, meta: &dyn MetaStore) {
        let _storing = self.storing.lock();
        let state = self.state.lock();
        if state.changes == state.stored_changes {
            return;
        }
        let (changes, mut row, mut batch) = (state.changes, Vec::new(), Batch::new());
        for (disk, number) in state.suspects.0.keys() {
            row.extend_from_slice(disk.as_bytes());
            row.extend_from_slice(&number.0.to_le_bytes());
        }
        drop(state);
        match row.is_empty() {
            true => batch.delete(Family::Local, SUSPECTS_KEY),
            false => batch.put(Family::Local, SUSPECTS_KEY, row),
        }
        match meta.write(&[batch], Durability::Synced) {
            Ok(()) => {
                self.state.lock().stored_changes = changes;
                self.activity.note();
            }
            Err(error) => log::warn!(%error, "failed to store the list of suspect segments"),
        }
    }
}
