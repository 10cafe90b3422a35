//! The conversion of the [location rows](super::locations) from disk keys to fixed keys.
//!
//! Each page is written together with the progress, so the conversion resumes after a crash. It
//! accesses no data disk, and therefore also covers the rows of offline disks.

use std::sync::atomic::Ordering;

use super::index::extent_key;
use super::locations::{Location, Locations};
use super::shared_index::SharedIndex;
use crate::error::StoreError;
use crate::meta::{Batch, Durability, Family, KeyRange, MetaStore, Visit};
use quorate_base::env::log;

/// The key in `Family::Local` that exists once the conversion has started. Its value is [`DONE`], or
/// the key at which the conversion continues.
const PROGRESS_KEY: &[u8] = b"chunks-conversion";
const DONE: &[u8] = b"done";

/// Adds to `batch` that a conversion must examine all rows again, if one has started.
pub(super) fn rewind(meta: &dyn MetaStore, batch: &mut Batch) -> Result<(), StoreError> {
    if meta.get(Family::Local, PROGRESS_KEY)?.is_some() {
        batch.put(Family::Local, PROGRESS_KEY, Vec::new());
    }
    Ok(())
}

impl Locations {
    /// Loads the progress of the conversion. A node with several disks calls this before any lookup.
    pub(super) fn load_progress(&self) -> Result<(), StoreError> {
        let progress = self.meta.get(Family::Local, PROGRESS_KEY)?;
        self.writes_fixed_keys.store(progress.is_some(), Ordering::SeqCst);
        self.has_disk_keys.store(progress.as_deref() != Some(DONE), Ordering::SeqCst);
        Ok(())
    }
}

impl SharedIndex {
    /// Converts the next `rows_max` rows. Blocks the calling thread.
    pub(super) fn convert_page(&self, rows_max: usize) -> Result<(), StoreError> {
        let (locations, start) = (&self.locations, self.begin_conversion()?);
        if start == DONE {
            return Ok(());
        }
        let (mut keys, mut disks, mut rows, mut next) = (Vec::new(), Vec::new(), 0, None);
        locations.meta.scan(
            Family::Chunks,
            &KeyRange { start, end: None },
            &mut |key, value| {
                let Some(location) = Location::parse(key, value) else { return Visit::Next };
                if rows == rows_max {
                    next = Some(location.key);
                    return Visit::Stop;
                }
                rows += 1;
                if !locations.has_fixed_key(&location) {
                    keys.push(location.key);
                    disks.push(location.disk);
                }
                Visit::Next
            },
        )?;
        let (_locked, mut batch) = (self.locks.lock(&keys), Batch::new());
        for (key, disk) in keys.iter().copied().zip(disks) {
            // A deletion that commits now would be undone, and one that fails leaves its disk key.
            if self.pending_deletion(key).is_some() {
                next = Some(key);
                break;
            }
            if let Some(current) = locations.get(key, disk)? {
                locations.put(key, Some(&current), disk, current.row.clone(), &mut batch);
            }
        }
        batch.put(Family::Local, PROGRESS_KEY, next.map_or(DONE.into(), extent_key));
        locations.meta.write(&[batch], Durability::Derived)?;
        if next.is_none() {
            locations.has_disk_keys.store(false, Ordering::SeqCst);
            log::info!("converted the chunk index");
        }
        Ok(())
    }

    /// Makes all writers use fixed keys, and returns the progress.
    fn begin_conversion(&self) -> Result<Vec<u8>, StoreError> {
        let locations = &self.locations;
        if !locations.writes_fixed_keys.load(Ordering::SeqCst) {
            let mut batch = Batch::new();
            batch.put(Family::Local, PROGRESS_KEY, Vec::new());
            locations.meta.write(&[batch], Durability::Derived)?;
            // A seal in progress could otherwise write a disk key behind the scan.
            let _no_writers = self.fence.write();
            locations.writes_fixed_keys.store(true, Ordering::SeqCst);
        }
        Ok(locations.meta.get(Family::Local, PROGRESS_KEY)?.unwrap_or_default().to_vec())
    }
}
