//! What a log holds: page by page, checked, and fresh.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;

use super::FragmentKey;
use super::index::{
    chunks_key, disk_in_chunks_key, extent_key, parse_chunks_key, parse_extent_key, sealed_runs,
};
use super::log::SegmentLog;
use super::recovery::INCOMPLETE;
use crate::store::error::StoreError;
use crate::store::meta::{Batch, Family, KeyRange, MetaStore, Visit, next_prefix};
use crate::types::{DiskId, ExtentId};

/// An extent (or fragment) whose bytes are on this disk, or are damaged there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldExtent {
    /// Its id.
    pub extent: ExtentId,
    /// Its fragment.
    pub fragment: u8,
    /// Bytes of its chunks; `None` if nothing of it can be read: it answers `Damaged`.
    pub length: Option<u64>,
}

/// An extent that was sealed here and is not yet known to be in the replicated table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FreshExtent {
    /// Its id.
    pub extent: ExtentId,
    /// Its fragment.
    pub fragment: u8,
    /// Its row in `Family::Extents`.
    pub record: Bytes,
}

/// An extent of which every chunk was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifiedExtent {
    /// How many chunks.
    pub chunks: u32,
    /// Bytes of those that matched their checksums.
    pub verified_bytes: u64,
    /// The chunks that could not be read or did not match, in order.
    pub damaged: Vec<u32>,
}

impl SegmentLog {
    /// Extents on this disk behind `after`, in the order of their ids and fragments, at most
    /// `max`; none is the end. Begin with `None` and go on behind the last one.
    ///
    /// # Errors
    /// If rows cannot be read.
    pub async fn held(
        &self,
        after: Option<(ExtentId, u8)>,
        max: usize,
    ) -> Result<Vec<HeldExtent>, StoreError> {
        let reader = Arc::clone(&self.inner.reader);
        let disk = self.inner.ledger.disk();
        self.inner.blocking(move || held_rows(reader.meta(), Some(disk), after, max)).await
    }

    /// Reads and checks every chunk of an extent, 4 MiB at a time; `None` if it is certainly not
    /// here. The caller sees to pauses between extents.
    ///
    /// # Errors
    /// [`StoreError::Damaged`] if the extent as a whole cannot be read; others if a chunk could not
    /// be looked at.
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
                    Ok((_, payload)) => verified.verified_bytes += super::widened(payload.len()),
                    Err(StoreError::Damaged { .. }) => verified.damaged.push(next),
                    Err(error) => return Err(error),
                }
                next += 1;
            }
        }
        Ok(Some(verified))
    }

    /// Extents that were sealed here and wait to be [registered](Self::registered), at most `max`.
    /// Those of an earlier run are among them.
    ///
    /// # Errors
    /// If rows cannot be read.
    pub async fn fresh(&self, max: usize) -> Result<Vec<FreshExtent>, StoreError> {
        let reader = Arc::clone(&self.inner.reader);
        let disk = self.inner.ledger.disk();
        let queue = Arc::clone(&self.inner.fresh);
        self.inner
            .blocking(move || {
                let keys = queue.some(reader.meta(), max)?.into_iter();
                keys.filter_map(|key| fresh_extent(reader.meta(), disk, key).transpose()).collect()
            })
            .await
    }

    /// Extents whose seal survived a crash that some of their chunks did not, and that were not registered
    /// since.
    ///
    /// # Errors
    /// If the tables cannot be read.
    pub fn incomplete(&self) -> Result<Vec<ExtentId>, StoreError> {
        incomplete_rows(self.inner.reader.meta())
    }

    /// Adds to `batch` that an extent is in the replicated table: [`SegmentLog::fresh`] does not
    /// name it any more.
    pub fn registered(&self, extent: ExtentId, fragment: u8, batch: &mut Batch) {
        batch.delete(Family::Fresh, extent_key(FragmentKey { extent, fragment }));
    }

    /// Told whenever extents became fresh, and once at the start. A worker waits for it, then
    /// works until [`SegmentLog::fresh`] has no more; it need not keep the log itself.
    #[must_use]
    pub fn freshened(&self) -> Arc<Notify> {
        self.inner.fresh.told()
    }
}

/// See [`SegmentLog::held`]: of one disk, or of all. Blocks.
pub(super) fn held_rows(
    meta: &dyn MetaStore,
    disk: Option<DiskId>,
    after: Option<(ExtentId, u8)>,
    max: usize,
) -> Result<Vec<HeldExtent>, StoreError> {
    let after = after.map(|(extent, fragment)| extent_key(FragmentKey { extent, fragment }));
    let start = match after.as_deref().map(next_prefix) {
        None => Vec::new(),
        Some(Some(start)) => start,
        Some(None) => return Ok(Vec::new()),
    };
    let mut held = Vec::new();
    meta.scan(Family::Chunks, &KeyRange { start, end: None }, &mut |key, row| {
        if held.len() >= max {
            return Visit::Stop;
        }
        let disk = disk.or_else(|| disk_in_chunks_key(key));
        if let Some(key) = disk.and_then(|disk| parse_chunks_key(key, disk)) {
            let length = sealed_runs(row).map(|runs| runs.length());
            held.push(HeldExtent { extent: key.extent, fragment: key.fragment, length });
        }
        Visit::Next
    })?;
    Ok(held)
}

/// See [`SegmentLog::incomplete`].
pub(super) fn incomplete_rows(meta: &dyn MetaStore) -> Result<Vec<ExtentId>, StoreError> {
    let mut incomplete = Vec::new();
    meta.scan(Family::Fresh, &KeyRange::prefix([]), &mut |key, note| {
        let extent = parse_extent_key(key).filter(|_| note == INCOMPLETE);
        incomplete.extend(extent.map(|key| key.extent));
        Visit::Next
    })?;
    Ok(incomplete)
}

/// A fresh extent, unless it was forgotten since.
fn fresh_extent(
    meta: &dyn MetaStore,
    disk: DiskId,
    key: FragmentKey,
) -> Result<Option<FreshExtent>, StoreError> {
    if meta.get(Family::Chunks, &chunks_key(key, disk))?.is_none() {
        return Ok(None);
    }
    let record = meta.get(Family::Extents, &extent_key(key))?;
    let FragmentKey { extent, fragment } = key;
    Ok(record.map(|record| FreshExtent { extent, fragment, record }))
}
