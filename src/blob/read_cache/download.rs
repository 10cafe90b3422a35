//! One download, which switches between direct reads and the read cache.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::error::BlobError;
use crate::extent::{CHUNK_BYTES, EXTENT_BYTES_MAX, chunk_at, chunk_count};
use crate::sink::{PlacedExtent, ReadProgress};
use quorate_base::env::{PerNode, metrics};

use super::blocks::BlockChunks;
use super::{Chunks, DirectRead, ReadCache, chunk_offset};

/// The distance in bytes up to which blocks are requested ahead of a client.
const PREFETCH_BYTES: u64 = 4 << 20;

static SHARED: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_reads_shared_total",
        "Number of downloads served through the read cache, which shares the reads of a popular \
         object.",
    )
});

static SHARED_BYTES: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter("quorate_reads_shared_bytes_total", "Bytes served through the read cache.")
});

struct Download {
    cache: Arc<ReadCache>,
    read: DirectRead,
    is_popular: Arc<AtomicBool>,
    /// The extents that remain. The first begins at the offset `start`.
    extents: VecDeque<PlacedExtent>,
    start: u64,
    /// The bytes that remain.
    range: Range<u64>,
    direct: Option<Chunks>,
    /// The offset up to which blocks have been requested.
    requested: u64,
    /// The offset up to which the cache is bypassed.
    bypassed: u64,
    is_counted: bool,
}

impl ReadCache {
    /// Streams `range` of `extents`, through the cache once `is_popular` is set.
    pub(crate) fn download(
        self: &Arc<Self>,
        extents: VecDeque<PlacedExtent>,
        range: Range<u64>,
        is_popular: Arc<AtomicBool>,
        read: DirectRead,
    ) -> Chunks {
        let download = Download {
            cache: Arc::clone(self),
            read,
            is_popular,
            extents,
            start: 0,
            range,
            direct: None,
            requested: 0,
            bypassed: 0,
            is_counted: false,
        };
        let next = |mut download: Download| async move {
            let bytes = download.next().await;
            bytes.map(|bytes| bytes.map(|bytes| (bytes, download)))
        };
        stream::try_unfold(download, next).boxed()
    }
}

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        while let Some(first) = self.extents.front()
            && self.start + first.extent.length <= self.range.start
        {
            self.start += first.extent.length;
            self.extents.pop_front();
        }
        if self.range.is_empty() {
            return Ok(None);
        }
        if self.is_popular.load(Ordering::Relaxed) && self.range.start >= self.bypassed {
            if let Some(bytes) = self.next_cached().await.transpose()? {
                SHARED.inc_by(u64::from(!std::mem::replace(&mut self.is_counted, true)));
                SHARED_BYTES.inc_by(bytes.len() as u64);
                self.range.start += bytes.len() as u64;
                return Ok(Some(bytes));
            }
            self.bypassed = self.range.start.saturating_add(EXTENT_BYTES_MAX);
        }
        let rest = self.range.start - self.start..self.range.end - self.start;
        let direct =
            self.direct.get_or_insert_with(|| (self.read.open)(self.extents.clone().into(), rest));
        let bytes = direct.try_next().await?;
        self.range.start += bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
        Ok(bytes)
    }

    /// Returns the next bytes, or `None` if the download must bypass the cache.
    async fn next_cached(&mut self) -> Option<Result<Bytes, BlobError>> {
        let (extent, position) = (self.extents.front()?.extent, self.range.start);
        let rest = position - self.start..extent.length.min(self.range.end - self.start);
        let number = chunk_at(rest.start);
        let (numbers, block) = match position < self.requested {
            true => {
                self.cache.blocks.lock().get(extent.id, number, self.cache.clock.monotonic())?
            }
            false => self.request_block(position)?,
        };
        self.direct = None;
        let quarter = u64::from(self.cache.quarter_chunks()) * CHUNK_BYTES as u64;
        let horizon = position.saturating_add(PREFETCH_BYTES.min(quarter));
        while self.requested < horizon.min(self.range.end)
            && self.request_block(self.requested).is_some()
        {}
        let chunks = match block.await.ok()? {
            Ok(chunks) => chunks,
            Err((member, error)) => return (member == self.read.member).then_some(Err(error)),
        };
        let chunk = chunks.get((number - numbers.start) as usize)?;
        Some(Ok(chunk.slice(ReadProgress::new(extent, rest).advance(chunk).ok()?)))
    }

    /// Requests the block that contains the byte at `offset`.
    fn request_block(&mut self, offset: u64) -> Option<(Range<u32>, BlockChunks)> {
        let mut end = self.start;
        let placed = self.extents.iter().find(|placed| {
            end += placed.extent.length;
            offset < end
        })?;
        let start = end - placed.extent.length;
        let chunks = chunk_at(offset - start)..chunk_count(self.range.end.min(end) - start);
        let (numbers, block) = self.cache.request(placed, chunks, &self.read)?;
        self.requested = start + chunk_offset(placed.extent, numbers.end);
        Some((numbers, block))
    }
}
