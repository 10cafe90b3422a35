//! Fast path for GETs served from the local page cache. The task that sends the response reads each
//! chunk on demand.
//!
//! This path does not read ahead or wake another task, so a chunk is still in the CPU cache when it
//! is verified and sent. After the first miss, the rest of the body takes the normal read path
//! (`reader.rs`), which also determines the cause of the miss.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};

use quorate_store::CachedExtent;

use super::context::BlobContext;
use super::error::BlobError;
use super::extent::LOCAL_SLOT;
use super::sink::{PlacedExtent, ReadProgress};

/// Number of chunks after which the task yields. A caller that collects a whole range would
/// otherwise never yield.
const YIELD_INTERVAL_CHUNKS: u64 = 4;

/// The position of a read from the page cache.
struct CachedRead {
    context: Arc<BlobContext>,
    extents: Vec<PlacedExtent>,
    /// The byte range that remains to be read.
    range: Range<u64>,
    /// The index of the current extent. The field `start` is that extent's offset in the body.
    extent_index: usize,
    start: u64,
    current: Option<(CachedExtent, ReadProgress)>,
    chunks_read: u64,
}

impl CachedRead {
    /// Returns the next bytes, or `None` at the end of the range or on a cache miss.
    fn next(&mut self) -> Option<Bytes> {
        if self.current.as_ref().is_none_or(|(_, progress)| progress.next().is_none()) {
            self.current = self.next_extent();
        }
        let (extent, progress) = self.current.as_mut()?;
        let (_, chunk) = extent.chunk(progress.next()?)?;
        let bytes = chunk.slice(progress.advance(&chunk).ok()?);
        self.range.start += bytes.len() as u64;
        self.chunks_read += 1;
        Some(bytes)
    }

    fn next_extent(&mut self) -> Option<(CachedExtent, ReadProgress)> {
        while !self.range.is_empty() {
            let extent = self.extents.get(self.extent_index)?.extent;
            let end = self.start + extent.length;
            if self.range.start < end {
                // For an erasure-coded extent, the local disk holds only a fragment.
                let replicated = extent.code.is_none().then_some(extent.id)?;
                let local_range =
                    self.range.start - self.start..self.range.end.min(end) - self.start;
                let cached = self.context.segments.in_memory(replicated, LOCAL_SLOT)?;
                return Some((cached, ReadProgress::new(extent, local_range)));
            }
            (self.extent_index, self.start) = (self.extent_index + 1, end);
        }
        None
    }
}

/// Streams `range` of a body from the page cache. At the first miss, `fallback` is called to read
/// the rest.
pub(super) fn read_cached(
    context: Arc<BlobContext>,
    extents: Vec<PlacedExtent>,
    range: Range<u64>,
    fallback: impl FnOnce(Vec<PlacedExtent>, Range<u64>) -> BoxStream<'static, Result<Bytes, BlobError>>
    + Send
    + 'static,
) -> BoxStream<'static, Result<Bytes, BlobError>> {
    let read = CachedRead {
        context,
        extents,
        range,
        extent_index: 0,
        start: 0,
        current: None,
        chunks_read: 0,
    };
    let parts = stream::unfold(Some((read, fallback)), |state| async move {
        let (mut read, fallback) = state.filter(|(read, _)| !read.range.is_empty())?;
        if read.chunks_read > 0 && read.chunks_read.is_multiple_of(YIELD_INTERVAL_CHUNKS) {
            tokio::task::yield_now().await;
        }
        Some(match read.next() {
            Some(bytes) => (stream::iter([Ok(bytes)]).left_stream(), Some((read, fallback))),
            None => (fallback(read.extents, read.range).right_stream(), None),
        })
    });
    parts.flatten().boxed()
}
