//! A cache of open segment files, which saves reads from opening a file.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use super::SegmentNumber;
use crate::descriptors::segment_files_max;
use crate::disk::{Create, Disk, DiskFile};
use crate::error::StoreError;
use quorate_base::env::leave_runtime;

pub(super) struct SegmentFiles {
    disk: Arc<dyn Disk>,
    /// Maximum number of cached files. The least recently used file is closed first.
    open_max: usize,
    open: Mutex<OpenFiles>,
}

#[derive(Default)]
struct OpenFiles {
    uses: u64,
    files: BTreeMap<SegmentNumber, (u64, Arc<dyn DiskFile>)>,
    /// Segments that were removed. They are never cached again, so their space is freed when the
    /// last reader closes the file.
    removed: BTreeSet<SegmentNumber>,
}

impl OpenFiles {
    fn get(&mut self, number: SegmentNumber) -> Option<Arc<dyn DiskFile>> {
        self.uses += 1;
        let (used, file) = self.files.get_mut(&number)?;
        *used = self.uses;
        Some(Arc::clone(file))
    }

    /// Caches `file`, and returns the files that it displaces.
    fn put(
        &mut self,
        number: SegmentNumber,
        file: Arc<dyn DiskFile>,
        open_max: usize,
    ) -> Vec<(u64, Arc<dyn DiskFile>)> {
        let mut displaced = Vec::new();
        if self.removed.contains(&number) {
            return displaced;
        }
        while self.files.len() >= open_max {
            let oldest = self.files.iter().min_by_key(|(_, (used, _))| *used);
            let Some(oldest) = oldest.map(|(number, _)| *number) else { break };
            displaced.extend(self.files.remove(&oldest));
        }
        self.uses += 1;
        displaced.extend(self.files.insert(number, (self.uses, file)));
        displaced
    }
}

impl Drop for SegmentFiles {
    fn drop(&mut self) {
        // Closing a file can wait for the disk, and a cancelled task may drop the last reference.
        let files = std::mem::take(&mut self.open.get_mut().files);
        if !files.is_empty() {
            leave_runtime(|| drop(files));
        }
    }
}

impl SegmentFiles {
    /// Creates the cache for one of `logs` segment logs, which share the descriptor budget for
    /// segments.
    pub(super) fn new(disk: Arc<dyn Disk>, logs: usize) -> Self {
        Self {
            disk,
            open_max: segment_files_max().div_ceil(logs.max(1)),
            open: Mutex::new(OpenFiles::default()),
        }
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Returns the file of an existing segment, opening it if necessary.
    pub(super) fn get_or_open(
        &self,
        number: SegmentNumber,
    ) -> Result<Arc<dyn DiskFile>, StoreError> {
        if let Some(file) = self.get_if_open(number) {
            return Ok(file);
        }
        let file = self.disk.open(&number.file_name(), Create::MustExist)?;
        self.cache(number, &file);
        Ok(file)
    }

    fn cache(&self, number: SegmentNumber, file: &Arc<dyn DiskFile>) {
        let displaced = self.open.lock().put(number, Arc::clone(file), self.open_max);
        // Closing a file can wait for the disk, and request threads take the cache's lock.
        drop(displaced);
    }

    /// Returns the file of a segment if it is already open.
    pub(super) fn get_if_open(&self, number: SegmentNumber) -> Option<Arc<dyn DiskFile>> {
        self.open.lock().get(number)
    }

    /// Evicts a byte range of a segment from the page cache, if the segment is open.
    pub(super) fn uncache(&self, number: SegmentNumber, bytes: Range<u64>) {
        let file = self.open.lock().files.get(&number).map(|(_, file)| Arc::clone(file));
        file.inspect(|file| file.uncache(bytes));
    }

    /// Creates the file for a new segment.
    pub(super) fn create(&self, number: SegmentNumber) -> Result<Arc<dyn DiskFile>, StoreError> {
        let file = self.disk.open(&number.file_name(), Create::IfMissing)?;
        self.cache(number, &file);
        Ok(file)
    }

    /// Closes a cached file, so that the next read opens it by name. Blocks the calling thread.
    pub(super) fn close(&self, number: SegmentNumber) {
        let file = self.open.lock().files.remove(&number);
        drop(file);
    }

    /// Removes a segment permanently. The removal is durable once the directory is synced.
    pub(super) fn remove(&self, number: SegmentNumber) -> Result<(), StoreError> {
        let name = number.file_name();
        // A file that was lost counts as removed.
        if let Err(error) = self.disk.remove(&name)
            && self.disk.list()?.contains(&name)
        {
            return Err(error);
        }
        let mut open = self.open.lock();
        open.removed.insert(number);
        let file = open.files.remove(&number);
        // Closing a removed file frees its blocks and can wait for the disk. Request threads take
        // the cache's lock, so the file is closed outside that lock.
        drop(open);
        drop(file);
        Ok(())
    }
}
