//! The recount, which rebuilds missing or wrong segment totals in the background. One pass over the
//! index serves all disks. Its progress is stored with the totals, so it resumes after a restart.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::FragmentKey;
use super::index::{Runs, extent_key, sealed_runs};
use super::locations::Location;
use super::log::Inner;
use super::record::HEADER_LENGTH;
use super::totals::CountedKeys;
use super::usage::{UsageState, UsageTracker};
use crate::disk::Create;
use crate::error::StoreError;
use crate::meta::{Family, KeyRange, MetaStore, Visit};
use crate::metrics::EXTENTS_RECOUNTED;
use quorate_base::env::log;
use quorate_base::types::{DiskId, SortedMap};

/// Number of index rows in a page. Writers wait while a page is read.
const PAGE_ROWS: usize = 256;

impl Inner {
    /// Measures up to `budget` files and counts up to `budget` pages of the index, if the totals are
    /// incomplete. Blocks the calling thread.
    pub(super) fn recount(&self, budget: usize) -> Result<(), StoreError> {
        let files: Vec<_> = self.usage.totals().unmeasured.iter().take(budget).copied().collect();
        for number in files {
            let file = self.files.disk().open(&number.file_name(), Create::MustExist);
            let length = match file.and_then(|file| file.length()) {
                Err(error @ StoreError::TooManyFiles { .. }) => return Err(error),
                // The scrubber measures an unreadable file again, and reports its extents.
                length => length.unwrap_or(HEADER_LENGTH),
            };
            self.usage.set_length(number, length);
            self.usage.totals().unmeasured.remove(&number);
        }
        let Some(_counting) = self.group.counting.try_lock() else { return Ok(()) };
        let mut trackers = self.group.shared_index.trackers();
        for _ in 0..budget {
            trackers.retain(|usage| usage.totals().scanned != CountedKeys::All);
            count_page(self.reader.meta(), &trackers)?;
        }
        Ok(())
    }
}

/// Counts the next page of the index for each of `trackers`.
fn count_page(meta: &dyn MetaStore, trackers: &[Arc<UsageTracker>]) -> Result<(), StoreError> {
    // While these locks are held, only the rows of pinned extents can change.
    let mut states: Vec<_> = trackers.iter().map(|it| (it.disk(), it.state.lock())).collect();
    let start = match states.iter().map(|(_, state)| state.totals.scanned).min() {
        None | Some(CountedKeys::All) => return Ok(()),
        Some(CountedKeys::None) => Vec::new(),
        Some(CountedKeys::Through(key)) => extent_key(key).to_vec(),
    };
    let mut found: SortedMap<DiskId, BTreeMap<FragmentKey, Runs>> = SortedMap::new();
    let (mut rows, mut reached) = (0, CountedKeys::All);
    meta.scan(Family::Chunks, &KeyRange { start, end: None }, &mut |key, row| {
        let Some(Location { key, disk, row, .. }) = Location::parse(key, row) else {
            return Visit::Next;
        };
        // An undecodable row is not counted. Reads of its extent report the corruption.
        found.entry(disk).or_default().insert(key, sealed_runs(row).unwrap_or_default());
        rows += 1;
        if rows < PAGE_ROWS {
            return Visit::Next;
        }
        reached = CountedKeys::Through(key);
        Visit::Stop
    })?;
    for (disk, state) in &mut states {
        count_extents(state, found.remove(disk).unwrap_or_default(), reached);
        if reached == CountedKeys::All {
            state.totals.absorb_recount();
            log::info!(%disk, "counted the live bytes of the segments");
        }
    }
    Ok(())
}

fn count_extents(
    state: &mut UsageState,
    mut found: BTreeMap<FragmentKey, Runs>,
    reached: CountedKeys,
) {
    let before = state.totals.scanned;
    let is_new = |key: FragmentKey| reached.includes(key) && !before.includes(key);
    let pinned = state.pinned.iter().filter(|(key, _)| is_new(**key));
    found.extend(pinned.map(|(key, pinned)| (*key, pinned.counted.clone())));
    state.totals.scanned = before.max(reached);
    for (key, runs) in found.into_iter().filter(|(key, _)| is_new(*key)) {
        state.totals.replace(key, &Runs::default(), &runs);
        EXTENTS_RECOUNTED.inc();
    }
}
