//! The inventory of a segment log. It lists stored extents, verifies them and reports the
//! unregistered ones.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;

use quorate_macros::boxed;

use super::FragmentKey;
use super::index::{extent_key, parse_extent_key, sealed_runs};
use super::locations::Location;
use super::log::SegmentLog;
use super::recovery::INCOMPLETE;
use super::shared_index::LogGroup;
use crate::error::StoreError;
use crate::meta::{Batch, Family, KeyRange, MetaStore, Visit, next_prefix};
use quorate_base::types::{DiskId, ExtentId};

/// An extent or fragment that is stored on this disk, possibly corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredExtent {
    /// The extent id.
    pub extent: ExtentId,
    /// The fragment number.
    pub fragment: u8,
    /// Total length of the chunks in bytes, or `None` if the whole extent is unreadable and reads
    /// return `Damaged`.
    pub length: Option<u64>,
}

/// An extent that was sealed on this node and is not yet known to be in the replicated extent
/// table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnregisteredExtent {
    /// The extent id.
    pub extent: ExtentId,
    /// The fragment number.
    pub fragment: u8,
    /// The extent's record in `Family::Extents`.
    pub record: Bytes,
}

/// The result of verifying every chunk of an extent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifiedExtent {
    /// Number of chunks.
    pub chunks: u32,
    /// Total bytes of the chunks that matched their checksums.
    pub verified_bytes: u64,
    /// The numbers of the unreadable or corrupt chunks, in order.
    pub damaged: Vec<u32>,
}

impl SegmentLog {
    /// Lists up to `max` extents on this disk after `after`, ordered by id and fragment. Pass
    /// `None` to get the first page. To get the next page, pass the last entry of the previous
    /// page. An empty page marks the end.
    ///
    /// # Errors
    /// Returns an error if the index cannot be read.
    #[boxed]
    pub async fn held(
        &self,
        after: Option<(ExtentId, u8)>,
        max: usize,
    ) -> Result<Vec<StoredExtent>, StoreError> {
        let reader = Arc::clone(&self.inner.reader);
        let disk = self.inner.usage.disk();
        self.inner
            .blocking(move || list_stored_extents(reader.meta(), Some(disk), after, max))
            .await
    }

    /// Reads and verifies every chunk of an extent, 4 MiB at a time. Returns `None` if the extent
    /// is definitely not stored here. The caller is responsible for pacing between extents.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if the whole extent is unreadable, or another error if a
    /// chunk read could not be attempted.
    #[boxed]
    pub async fn verify(
        &self,
        extent: ExtentId,
        fragment: u8,
    ) -> Result<Option<VerifiedExtent>, StoreError> {
        let reader = Arc::clone(&self.inner.reader);
        let find = move || reader.runs(FragmentKey { extent, fragment });
        let Some(runs) = self.inner.blocking(find).await? else { return Ok(None) };
        let mut verified = VerifiedExtent { chunks: runs.chunks(), ..VerifiedExtent::default() };
        let mut next = 0;
        while next < verified.chunks {
            let read = self.read_many(extent, fragment, next..verified.chunks).await?;
            let Some(read) = read.filter(|read| !read.is_empty()) else { return Ok(None) };
            for chunk in read {
                match chunk {
                    Ok((_, payload)) => {
                        verified.verified_bytes += super::saturating_u64(payload.len())
                    }
                    Err(StoreError::Damaged { .. }) => verified.damaged.push(next),
                    Err(error) => return Err(error),
                }
                next += 1;
            }
        }
        Ok(Some(verified))
    }

    /// Returns up to `max` sealed extents that are waiting to be [registered](Self::registered),
    /// including those from before a restart.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub async fn fresh(&self, max: usize) -> Result<Vec<UnregisteredExtent>, StoreError> {
        let group = self.inner.group.clone();
        self.inner.blocking(move || list_unregistered(&group, max)).await
    }

    /// Returns the unregistered extents whose seal survived a crash while some of their chunks did
    /// not.
    ///
    /// # Errors
    /// Returns an error if the metadata store cannot be read.
    pub fn incomplete(&self) -> Result<Vec<ExtentId>, StoreError> {
        incomplete_rows(self.inner.reader.meta())
    }

    /// Marks an extent as registered in the replicated extent table. Once `batch` is committed,
    /// [`SegmentLog::fresh`] no longer returns the extent.
    pub fn registered(&self, extent: ExtentId, fragment: u8, batch: &mut Batch) {
        batch.delete(Family::Fresh, extent_key(FragmentKey { extent, fragment }));
    }

    /// Returns a signal that is notified once at startup and whenever extents are sealed. A worker
    /// waits for it and then drains [`SegmentLog::fresh`]. The worker does not need to hold the log
    /// while it waits.
    #[must_use]
    pub fn freshened(&self) -> Arc<Notify> {
        self.inner.unregistered.signal()
    }
}

/// Implements [`SegmentLog::held`] for one disk, or for all disks if `disk` is `None`. Blocks the
/// calling thread.
pub(super) fn list_stored_extents(
    meta: &dyn MetaStore,
    disk: Option<DiskId>,
    after: Option<(ExtentId, u8)>,
    max: usize,
) -> Result<Vec<StoredExtent>, StoreError> {
    let after = after.map(|(extent, fragment)| extent_key(FragmentKey { extent, fragment }));
    let start = match after.as_deref().map(next_prefix) {
        None => Vec::new(),
        Some(Some(start)) => start,
        Some(None) => return Ok(Vec::new()),
    };
    let mut stored = Vec::new();
    meta.scan(Family::Chunks, &KeyRange { start, end: None }, &mut |key, row| {
        if stored.len() >= max {
            return Visit::Stop;
        }
        let wanted = Location::parse(key, row).filter(|it| disk.is_none_or(|disk| it.disk == disk));
        if let Some(Location { key, row, .. }) = wanted {
            let length = sealed_runs(row).map(|runs| runs.length());
            stored.push(StoredExtent { extent: key.extent, fragment: key.fragment, length });
        }
        Visit::Next
    })?;
    Ok(stored)
}

/// Implements [`SegmentLog::incomplete`].
pub(super) fn incomplete_rows(meta: &dyn MetaStore) -> Result<Vec<ExtentId>, StoreError> {
    let mut incomplete = Vec::new();
    meta.scan(Family::Fresh, &KeyRange::prefix([]), &mut |key, value| {
        let extent = parse_extent_key(key).filter(|_| value == INCOMPLETE);
        incomplete.extend(extent.map(|key| key.extent));
        Visit::Next
    })?;
    Ok(incomplete)
}

/// Implements [`SegmentLog::fresh`]. Blocks the calling thread.
pub(super) fn list_unregistered(
    group: &LogGroup,
    max: usize,
) -> Result<Vec<UnregisteredExtent>, StoreError> {
    let (meta, mut fresh) = (&*group.shared_index.locations.meta, Vec::new());
    for key @ FragmentKey { extent, fragment } in group.unregistered.next_batch(meta, max)? {
        let record = meta.get(Family::Extents, &extent_key(key))?;
        fresh.extend(record.map(|record| UnregisteredExtent { extent, fragment, record }));
    }
    Ok(fresh)
}
