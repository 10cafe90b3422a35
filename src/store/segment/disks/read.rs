//! The read path of the disk set. It finds the disk that stores an extent and reads from it.

use std::ops::Range;
use std::sync::Arc;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use quorate_macros::boxed;

use super::Disks;
use super::roster::Role;
use super::slot::Slot;
use crate::descriptors::thread_share;
use crate::error::StoreError;
use crate::meta::{Batch, Family};
use crate::segment::index::extent_key;
use crate::segment::inventory::{incomplete_rows, list_stored_extents, list_unregistered};
use crate::segment::locations::{Location, MOVES_FOLLOWED_MAX, too_many_moves_error};
use crate::segment::{
    CachedExtent, CheckedChunk, FragmentKey, SealedExtent, SegmentLog, StoredExtent,
    UnregisteredExtent, VerifiedExtent,
};
use quorate_base::env::DiskWait;
use quorate_base::env::timeline::{self, Resource};
use quorate_base::types::{DiskId, ExtentId};

/// Maximum number of concurrent lookups on blocking threads.
pub(super) const CONCURRENT_LOOKUPS_MAX: usize = 128;

/// Maximum number of concurrent reads per disk. Each read occupies a thread for as long as its disk
/// hangs.
const CONCURRENT_READS_MAX: usize = 32;

/// The same limit for a node's only disk, which may be an array.
const SINGLE_DISK_READS_MAX: usize = 256;

impl Disks {
    /// Looks up a sealed extent.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if the extent's seal is unreadable or its disk is offline.
    pub fn find(&self, extent: ExtentId, fragment: u8) -> Result<Option<SealedExtent>, StoreError> {
        let key = FragmentKey { extent, fragment };
        let Some(location) = self.index().locations.find(key)? else { return Ok(None) };
        self.serving_log(location.disk)?.inner.reader.describe(key, &location.row)
    }

    /// Returns the key in `Family::Chunks` that [`Disks::find`] and [`Disks::forget`] read, so that
    /// async code can load the row first.
    #[must_use]
    pub fn location_key(&self, extent: ExtentId, fragment: u8) -> Vec<u8> {
        self.index().locations.fixed_key(FragmentKey { extent, fragment })
    }

    /// Returns whether an extent is stored on an offline disk.
    #[must_use]
    pub fn is_out(&self, extent: ExtentId, fragment: u8) -> bool {
        let is_offline =
            |slot: &Slot| slot.entry.role != Role::Retired && slot.online_log().is_none();
        if !self.are_several() || !self.inner.slots.read().iter().any(is_offline) {
            return false;
        }
        let location = self.index().locations.find(FragmentKey { extent, fragment });
        location.ok().flatten().is_some_and(|location| self.online_log(location.disk).is_err())
    }

    /// Returns a page cache reader for an extent, which async code may use directly.
    ///
    /// Returns `None` if the extent's row is not cached, and while many reads wait for its disk.
    #[must_use]
    pub fn in_memory(&self, extent: ExtentId, fragment: u8) -> Option<CachedExtent> {
        self.cached_extent(&self.index().locations.find_cached(FragmentKey { extent, fragment })??)
    }

    fn cached_extent(&self, location: &Location) -> Option<CachedExtent> {
        self.serving_log(location.disk)
            .ok()?
            .inner
            .reader
            .cached_extent(location.key, &location.row)
    }

    /// Returns the location of an extent, and moves to a blocking thread if its row is not cached.
    async fn locate(&self, key: FragmentKey) -> Result<Option<Location>, StoreError> {
        if !self.is_index_converted() {
            // A seek has no cached form, and a handoff for every read would cost more than it saves.
            return self.index().locations.find(key);
        }
        if let Some(location) = self.index().locations.find_cached(key) {
            return Ok(location);
        }
        let wait = timeline::wait(Resource::MetadataRead);
        let permit = Arc::clone(&self.inner.lookups).acquire_owned().await;
        self.blocking(move |disks| {
            let _held = (permit, wait);
            disks.index().locations.find(key)
        })
        .await
    }

    /// Reads the first chunks of a range, like [`SegmentLog::read_many`]. If the first chunk is [in
    /// the page cache](Disks::in_memory), returns only that chunk. A stopped disk is still read,
    /// because it may hold the last replica.
    ///
    /// # Errors
    /// Returns the same errors as [`SegmentLog::read_many`].
    pub async fn read_many(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunks: Range<u32>,
    ) -> Result<Option<Vec<Result<CheckedChunk, StoreError>>>, StoreError> {
        self.read_guarded(extent, fragment, chunks, |_, _| ()).await
    }

    /// Behaves like [`Disks::read_many`], and passes the measurement of a disk's read to `begin`. The
    /// guard that `begin` returns lives until the disk has answered, even if the read is cancelled.
    ///
    /// # Errors
    /// Returns the same errors as [`SegmentLog::read_many`].
    pub async fn read_guarded<G: Send + 'static>(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunks: Range<u32>,
        begin: impl FnOnce(DiskId, &DiskWait) -> G,
    ) -> Result<Option<Vec<Result<CheckedChunk, StoreError>>>, StoreError> {
        let Some(location) = self.locate(FragmentKey { extent, fragment }).await? else {
            return Ok(None);
        };
        let first = |it: CachedExtent| it.chunk(chunks.clone().next()?);
        if let Some(chunk) = self.cached_extent(&location).and_then(first) {
            return Ok(Some(vec![Ok(chunk)]));
        }
        let wait = timeline::wait(Resource::DiskRead(location.disk));
        let permit = self.acquire_read_permit(location.disk).await?;
        let disk_wait = self.inner.dependencies.tasks.disk_wait();
        let guard = begin(location.disk, &disk_wait);
        let work = move |disks: &Self| {
            let _held = (permit, wait);
            disk_wait.measure(|| disks.read_from(location, chunks)).map(|chunks| (chunks, guard))
        };
        Ok(self.blocking(work).await?.0)
    }

    /// Reads chunks from `location`, or from the disk to which the extent has moved since. Blocks the
    /// calling thread.
    fn read_from(
        &self,
        mut location: Location,
        chunks: Range<u32>,
    ) -> Result<Option<Vec<Result<CheckedChunk, StoreError>>>, StoreError> {
        for _ in 0..MOVES_FOLLOWED_MAX {
            let Location { key, disk, row, .. } = location;
            let log = self.with_slot(disk, |slot| slot.log.clone()).flatten();
            let read = log.ok_or_else(|| self.offline_error(disk)).and_then(|log| {
                let reader = &log.inner.reader;
                Ok(reader.read_many(key, &reader.decode(key, &row)?, chunks.clone()))
            });
            if read.as_ref().is_ok_and(|read| !read.is_empty()) {
                return read.map(Some);
            }
            location = match self.index().locations.find(key)? {
                None => return Ok(None),
                Some(current) if current.disk == disk && current.row == row => {
                    return read.map(Some);
                }
                Some(current) => current,
            };
        }
        Err(too_many_moves_error(location.key))
    }

    /// Acquires a read permit for `disk`. If the disk is offline and has no free permit, fails
    /// instead of waiting.
    async fn acquire_read_permit(&self, disk: DiskId) -> Result<OwnedSemaphorePermit, StoreError> {
        let limit = if self.are_several() {
            CONCURRENT_READS_MAX
        } else {
            thread_share(SINGLE_DISK_READS_MAX)
        };
        let all = || Arc::new(Semaphore::new(limit));
        let permits = Arc::clone(self.inner.reads.lock().entry(disk).or_insert_with(all));
        match self.online_log(disk) {
            Err(error) if self.are_several() => permits.try_acquire_owned().map_err(|_taken| error),
            _ => permits.acquire_owned().await.map_err(|_closed| StoreError::Stopping),
        }
    }

    /// Reads and verifies every chunk of an extent, like [`SegmentLog::verify`].
    ///
    /// # Errors
    /// Returns the errors of [`SegmentLog::verify`], and [`StoreError::Damaged`] if the extent's
    /// disk is offline.
    #[boxed]
    pub async fn verify(
        &self,
        extent: ExtentId,
        fragment: u8,
    ) -> Result<Option<VerifiedExtent>, StoreError> {
        let key = FragmentKey { extent, fragment };
        for _ in 0..MOVES_FOLLOWED_MAX {
            let Some(Location { disk, .. }) = self.locate(key).await? else { return Ok(None) };
            let verified = self.serving_log(disk)?.verify(extent, fragment).await?;
            if verified.is_some() || self.locate(key).await?.is_some_and(|it| it.disk == disk) {
                return Ok(verified);
            }
        }
        Err(too_many_moves_error(key))
    }

    /// Lists the extents on all disks, including offline disks, with the paging of
    /// [`SegmentLog::held`].
    ///
    /// # Errors
    /// Returns an error if the index cannot be read.
    pub async fn held(
        &self,
        after: Option<(ExtentId, u8)>,
        max: usize,
    ) -> Result<Vec<StoredExtent>, StoreError> {
        self.blocking(move |disks| list_stored_extents(disks.meta(), None, after, max)).await
    }

    /// Returns up to `max` sealed extents that are waiting to be [registered](Self::registered),
    /// across all disks.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub async fn fresh(&self, max: usize) -> Result<Vec<UnregisteredExtent>, StoreError> {
        self.blocking(move |disks| list_unregistered(&disks.inner.log_group, max)).await
    }

    /// Estimates the number of unregistered extents. An extent counts until [`Disks::fresh`] has seen
    /// that it is registered.
    #[must_use]
    pub fn unregistered_count(&self) -> usize {
        self.inner.log_group.unregistered.count()
    }

    /// Behaves like [`SegmentLog::incomplete`] for all disks.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub fn incomplete(&self) -> Result<Vec<ExtentId>, StoreError> {
        incomplete_rows(self.meta())
    }

    /// Marks an extent as registered in the replicated extent table. Once `batch` is committed,
    /// [`Disks::fresh`] no longer returns the extent.
    pub fn registered(&self, extent: ExtentId, fragment: u8, batch: &mut Batch) {
        batch.delete(Family::Fresh, extent_key(FragmentKey { extent, fragment }));
    }

    /// Returns a signal that is notified once at startup and whenever extents are sealed.
    #[must_use]
    pub fn freshened(&self) -> Arc<Notify> {
        self.inner.log_group.unregistered.signal()
    }

    /// Returns the log of an online disk, or of the node's only disk even if that log has stopped.
    fn serving_log(&self, disk: DiskId) -> Result<SegmentLog, StoreError> {
        let only_log = self.inner.only_log.clone().filter(|log| log.disk() == disk);
        only_log.map_or_else(|| self.online_log(disk), Ok)
    }

    pub(super) fn online_log(&self, disk: DiskId) -> Result<SegmentLog, StoreError> {
        let log = self.with_slot(disk, |slot: &Slot| slot.online_log().cloned());
        log.flatten().ok_or_else(|| self.offline_error(disk))
    }

    /// Returns the directory of a disk, without accessing that disk.
    #[must_use]
    pub fn path_of_disk(&self, disk: DiskId) -> Option<String> {
        self.with_slot(disk, |slot| slot.entry.directory.clone())
    }

    fn offline_error(&self, disk: DiskId) -> StoreError {
        let directory = self.path_of_disk(disk);
        let path = directory.unwrap_or_else(|| format!("disk {disk}")).into();
        StoreError::Damaged { path, reason: "the disk is offline".to_owned() }
    }
}
