//! The read path of the disk set. It finds the disk that stores an extent and reads from it.

use std::ops::Range;
use std::sync::Arc;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::slot::Slot;
use super::{DiskTopology, Disks};
use crate::error::StoreError;
use crate::meta::{Batch, Family};
use crate::segment::index::extent_key;
use crate::segment::inventory::{incomplete_rows, list_stored_extents};
use crate::segment::shared_index::SharedIndex;
use crate::segment::{
    CachedExtent, CheckedChunk, FragmentKey, SealedExtent, SegmentLog, StoredExtent,
    UnregisteredExtent, VerifiedExtent,
};
use quorate_base::env::timeline::{self, Resource};
use quorate_base::types::{DiskId, ExtentId};

/// Maximum number of times that a read follows an extent to another disk.
const MOVES_FOLLOWED_MAX: u32 = 8;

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
        match &self.inner.topology {
            DiskTopology::Single(log) => log.find(extent, fragment),
            DiskTopology::Multiple(shared_index) => with_current_disk(shared_index, key, |disk| {
                self.online_log(disk)?.find(extent, fragment)
            }),
        }
    }

    /// Returns whether an extent is stored on an offline disk.
    #[must_use]
    pub fn is_out(&self, extent: ExtentId, fragment: u8) -> bool {
        let DiskTopology::Multiple(shared_index) = &self.inner.topology else { return false };
        let disk = shared_index.find_disk(FragmentKey { extent, fragment });
        disk.ok().flatten().is_some_and(|disk| self.online_log(disk).is_err())
    }

    /// Returns a page cache reader for an extent, which async code may use directly.
    ///
    /// Returns `None` while many reads are waiting for the disk, and on a node with several disks.
    #[must_use]
    pub fn in_memory(&self, extent: ExtentId, fragment: u8) -> Option<CachedExtent> {
        let DiskTopology::Single(log) = &self.inner.topology else { return None };
        log.inner.reader.cached_extent(FragmentKey { extent, fragment })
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
        self.read_guarded(extent, fragment, chunks, drop).await
    }

    /// Behaves like [`Disks::read_many`], and calls `begin` before it accesses a disk. The guard that
    /// `begin` returns lives until the disk has answered, even if the read is cancelled.
    ///
    /// # Errors
    /// Returns the same errors as [`SegmentLog::read_many`].
    #[doc(hidden)]
    pub async fn read_guarded<G: Send + 'static>(
        &self,
        extent: ExtentId,
        fragment: u8,
        chunks: Range<u32>,
        begin: impl FnOnce(DiskId) -> G,
    ) -> Result<Option<Vec<Result<CheckedChunk, StoreError>>>, StoreError> {
        let first = |it: CachedExtent| it.chunk(chunks.clone().next()?);
        if let Some(chunk) = self.in_memory(extent, fragment).and_then(first) {
            return Ok(Some(vec![Ok(chunk)]));
        }

        let key = FragmentKey { extent, fragment };
        let read = move |disks: &Self, disk| {
            let log = disks.with_slot(disk, |slot| slot.log.clone()).flatten();
            let reader = Arc::clone(&log.ok_or_else(|| disks.offline_error(disk))?.inner.reader);
            let Some(runs) = reader.runs(key)? else { return Ok(None) };
            let read = reader.read_many(key, &runs, chunks.clone());
            let was_moved = read.is_empty() && reader.runs(key)?.is_none();
            Ok((!was_moved).then_some(read))
        };
        let disk = match &self.inner.topology {
            DiskTopology::Single(log) => Some(log.disk()),
            DiskTopology::Multiple(shared_index) => shared_index.find_disk(key)?,
        };
        let Some(disk) = disk else { return Ok(None) };
        let wait = timeline::wait(Resource::DiskRead(disk));
        let permit = self.acquire_read_permit(disk).await?;
        let guard = begin(disk);
        let work = move |disks: &Self| {
            let _held = (permit, wait);
            let chunks = match &disks.inner.topology {
                DiskTopology::Single(_) => read(disks, disk),
                DiskTopology::Multiple(index) => {
                    with_current_disk(index, key, |disk| read(disks, disk))
                }
            };
            chunks.map(|chunks| (chunks, guard))
        };
        Ok(self.blocking(work).await?.0)
    }

    /// Acquires a read permit for `disk`. If the disk is offline and has no free permit, fails
    /// instead of waiting.
    async fn acquire_read_permit(&self, disk: DiskId) -> Result<OwnedSemaphorePermit, StoreError> {
        let limit = if self.are_several() { CONCURRENT_READS_MAX } else { SINGLE_DISK_READS_MAX };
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
    pub async fn verify(
        &self,
        extent: ExtentId,
        fragment: u8,
    ) -> Result<Option<VerifiedExtent>, StoreError> {
        let shared_index = match &self.inner.topology {
            DiskTopology::Single(log) => return log.verify(extent, fragment).await,
            DiskTopology::Multiple(shared_index) => shared_index,
        };
        let key = FragmentKey { extent, fragment };
        for _ in 0..MOVES_FOLLOWED_MAX {
            let Some(disk) = shared_index.find_disk(key)? else { return Ok(None) };
            let verified = self.online_log(disk)?.verify(extent, fragment).await?;
            if verified.is_some() || shared_index.find_disk(key)? == Some(disk) {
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
        match &self.inner.topology {
            DiskTopology::Single(log) => log.held(after, max).await,
            DiskTopology::Multiple(_) => {
                self.blocking(move |disks| list_stored_extents(disks.meta(), None, after, max))
                    .await
            }
        }
    }

    /// Returns up to `max` sealed extents that are waiting to be [registered](Self::registered),
    /// across all disks.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub async fn fresh(&self, max: usize) -> Result<Vec<UnregisteredExtent>, StoreError> {
        if let DiskTopology::Single(log) = &self.inner.topology {
            return log.fresh(max).await;
        }
        self.blocking(move |disks| {
            let mut fresh = Vec::new();
            for key in disks.inner.log_group.unregistered.next_batch(disks.meta(), max)? {
                let FragmentKey { extent, fragment } = key;
                let record = disks.meta().get(Family::Extents, &extent_key(key))?;
                fresh.extend(record.map(|record| UnregisteredExtent { extent, fragment, record }));
            }
            Ok(fresh)
        })
        .await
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

    pub(super) fn online_log(&self, disk: DiskId) -> Result<SegmentLog, StoreError> {
        let log = self.with_slot(disk, |slot: &Slot| slot.online_log().cloned());
        log.flatten().ok_or_else(|| self.offline_error(disk))
    }

    /// Returns the directory of a disk, without accessing that disk.
    #[doc(hidden)]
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

/// Calls `query` with the disk that stores an extent, and retries if the extent has moved to
/// another disk in the meantime.
fn with_current_disk<T>(
    shared_index: &SharedIndex,
    key: FragmentKey,
    query: impl Fn(DiskId) -> Result<Option<T>, StoreError>,
) -> Result<Option<T>, StoreError> {
    for _ in 0..MOVES_FOLLOWED_MAX {
        let Some(disk) = shared_index.find_disk(key)? else { return Ok(None) };
        let result = query(disk);
        if matches!(result, Ok(Some(_))) || shared_index.find_disk(key)? == Some(disk) {
            return result;
        }
    }
    Err(too_many_moves_error(key))
}

fn too_many_moves_error(key: FragmentKey) -> StoreError {
    let reason = "the extent was moved between disks too many times during the read".to_owned();
    StoreError::Damaged { path: format!("extent {}", key.extent).into(), reason }
}
