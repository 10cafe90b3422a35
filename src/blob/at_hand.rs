//! Downloads of what this node has in its page cache: each chunk is read when the client asks for it, by who sends it.
//!
//! Nothing is read ahead and no other task is woken, and the chunk is still in the processor's cache when it is checked and
//! sent. From the first chunk that cannot be had so, the rest is read as any other body is (`reader.rs`), which also
//! finds out why.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};

use crate::store::InMemory;

use super::context::BlobContext;
use super::error::BlobError;
use super::extent::SHARE;
use super::sink::{Placed, Progress};

/// Others may have the thread after so many chunks: who gathers a range never waits.
const TURN_CHUNKS: u64 = 4;

/// A download, as far as it has come.
struct AtHand {
    context: Arc<BlobContext>,
    extents: Vec<Placed>,
    /// The bytes that are still to come.
    range: Range<u64>,
    /// The extent that they begin in, and where that begins.
    place: usize,
    start: u64,
    reading: Option<(InMemory, Progress)>,
    chunks_read: u64,
}

impl AtHand {
    /// The next bytes; `None` at the end, and if they are not at hand.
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

    fn next_extent(&mut self) -> Option<(InMemory, Progress)> {
        while !self.range.is_empty() {
            let extent = self.extents.get(self.place)?.extent;
            let end = self.start + extent.length;
            if self.range.start < end {
                // A fragment is not the extent's bytes.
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
