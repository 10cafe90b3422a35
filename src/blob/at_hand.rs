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

use crate::store::CachedExtent;

use super::context::BlobContext;
use super::error::BlobError;
use super::extent::SHARE;
use super::sink::{Placed, Progress};

/// Number of chunks after which the task yields. A caller that collects a whole range would
/// otherwise never yield.
const TURN_CHUNKS: u64 = 4;

/// The position of a read from the page cache.
struct AtHand {
    context: Arc<BlobContext>,
    extents: Vec<Placed>,
    /// The byte range that remains to be read.
    range: Range<u64>,
    /// The index of the current extent. `start` is that extent's offset in the body.
    place: usize,
    start: u64,
    reading: Option<(CachedExtent, Progress)>,
    chunks_read: u64,
}

impl AtHand {
    /// Returns the next bytes, or `None` at the end of the range or on a cache miss.
    fn next(&mut self) -> Option<Bytes> {
        if self.reading.as_ref().is_none_or(|(_, progress)| progress.next().is_none()) {
            self.reading = self.next_extent();
        }
        let (extent, progress) = self.reading.as_mut()?;
        let (_, chunk) = extent.chunk(progress.next()?)?;
        let bytes = chunk.slice(progress.advance(&chunk).ok()?);
        self.range.start += bytes.len() as u64;
        self.chunks_read += 1;
        Some(bytes)
    }

    fn next_extent(&mut self) -> Option<(CachedExtent, Progress)> {
        while !self.range.is_empty() {
            let extent = self.extents.get(self.place)?.extent;
            let end = self.start + extent.length;
            if self.range.start < end {
                // For an erasure-coded extent, the local disk holds only a fragment.
                let copied = extent.code.is_none().then_some(extent.id)?;
                let inside = self.range.start - self.start..self.range.end.min(end) - self.start;
                let in_memory = self.context.segments.in_memory(copied, SHARE)?;
                return Some((in_memory, Progress::new(extent, inside)));
            }
            (self.place, self.start) = (self.place + 1, end);
        }
        None
    }
}

/// Streams `range` of a body from the page cache. At the first miss, `fallback` is called to read the rest.
pub(super) fn read_cached(
    context: Arc<BlobContext>,
    extents: Vec<Placed>,
    range: Range<u64>,
    fallback: impl FnOnce(Vec<Placed>, Range<u64>) -> BoxStream<'static, Result<Bytes, BlobError>>
    + Send
    + 'static,
) -> BoxStream<'static, Result<Bytes, BlobError>> {
    let at_hand =
        AtHand { context, extents, range, place: 0, start: 0, reading: None, chunks_read: 0 };
    let parts = stream::unfold(Some((at_hand, fallback)), |state| async move {
        let (mut at_hand, fallback) = state.filter(|(at_hand, _)| !at_hand.range.is_empty())?;
        if at_hand.chunks_read > 0 && at_hand.chunks_read.is_multiple_of(TURN_CHUNKS) {
            tokio::task::yield_now().await;
        }
        Some(match at_hand.next() {
            Some(bytes) => (stream::iter([Ok(bytes)]).left_stream(), Some((at_hand, fallback))),
            None => (fallback(at_hand.extents, at_hand.range).right_stream(), None),
        })
    });
    parts.flatten().boxed()
}
