//! Fast path for GETs served from the page cache. The task that sends the response reads each chunk
//! on demand, from the files of this node or of another node in the same process.
//!
//! This path does not read ahead or wake another task, so a chunk is still in the CPU cache when it
//! is verified and sent. After the first miss, the rest of the body takes the normal read path
//! (`reader.rs`), which also determines the cause of the miss.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};

use quorate_base::codec::decode_format;
use quorate_base::types::{Code, ExtentId, NodeId, SortedMap};
use quorate_store::{Cached, CachedExtent, CheckedChunk, Family};

use super::context::BlobContext;
use super::erasure::Stripes;
use super::error::BlobError;
use super::extent::{ErasureCoding, ExtentRecord, LOCAL_SLOT};
use super::fetch_queue::record_key;
use super::read_group::ReadGroup;
use super::replica_stream::Link;
use super::sink::{PlacedExtent, ReadProgress};

/// Number of chunks after which the task yields. A caller that collects a whole range would
/// otherwise never yield.
const YIELD_INTERVAL_CHUNKS: u64 = 4;

/// The position of a read from the page cache.
pub(super) struct CachedRead {
    context: Arc<BlobContext>,
    group: Arc<ReadGroup>,
    extents: Vec<PlacedExtent>,
    /// The object's replication factor.
    n: usize,
    /// The byte range that remains to be read.
    range: Range<u64>,
    /// The index of the current extent. The field `start` is that extent's offset in the body.
    extent_index: usize,
    start: u64,
    current: Option<(Holders, ReadProgress)>,
    chunks_read: u64,
}

/// The location of an extent's chunks. A sibling's extent is looked up for each chunk, so that a slow
/// client does not keep the files of a stopped node open.
enum Holders {
    Own(CachedExtent),
    Sibling(NodeId),
    /// The node with each data fragment that the read needs.
    Fragments(ErasureCoding, SortedMap<u8, NodeId>),
}

impl CachedRead {
    /// Prepares the read of `range` of a body that consists of `extents`.
    pub(super) const fn new(
        context: Arc<BlobContext>,
        group: Arc<ReadGroup>,
        extents: Vec<PlacedExtent>,
        n: usize,
        range: Range<u64>,
    ) -> Self {
        let (extent_index, start, current, chunks_read) = (0, 0, None, 0);
        Self { context, group, extents, n, range, extent_index, start, current, chunks_read }
    }

    /// Returns the next bytes, or `None` at the end of the range or on a cache miss.
    fn next(&mut self) -> Option<Bytes> {
        if self.current.as_ref().is_none_or(|(_, progress)| progress.next().is_none()) {
            self.current = self.next_extent();
        }
        let (holders, progress) = self.current.as_mut()?;
        let (_, chunk) = holders.chunk(&self.group, progress)?;
        let bytes = chunk.slice(progress.advance(&chunk).ok()?);
        self.range.start += bytes.len() as u64;
        self.chunks_read += 1;
        Some(bytes)
    }

    fn next_extent(&mut self) -> Option<(Holders, ReadProgress)> {
        while !self.range.is_empty() {
            let placed = self.extents.get(self.extent_index)?;
            let end = self.start + placed.extent.length;
            if self.range.start < end {
                let local_range =
                    self.range.start - self.start..self.range.end.min(end) - self.start;
                let progress = ReadProgress::new(placed.extent, local_range);
                let holders = match placed.extent.code {
                    Some(code) => self.find_fragments(placed, code, progress.chunks()),
                    None => self.find_replica(placed),
                };
                return Some((holders?, progress));
            }
            (self.extent_index, self.start) = (self.extent_index + 1, end);
        }
        None
    }

    /// Returns the `count` nodes that store an extent, if this node has siblings.
    fn owners(&self, placed: &PlacedExtent, count: usize) -> Option<Vec<NodeId>> {
        let plan = || self.context.plan(&placed.routing, count).ok();
        Some(self.group.has_several_members().then(plan)??.owners)
    }

    fn may_visit(&self, node: NodeId) -> bool {
        Link::to(&self.context, node) == Link::Memory && self.context.coordinator.is_live(node)
    }

    fn find_replica(&self, placed: &PlacedExtent) -> Option<Holders> {
        let id = placed.extent.id;
        if let Some(own) = self.context.segments.in_memory(id, LOCAL_SLOT) {
            return Some(Holders::Own(own));
        }
        let has_it = |node: &BlobContext| node.segments.in_memory(id, LOCAL_SLOT).map(drop);
        let mut owners = self.owners(placed, placed.extent.owners(self.n))?.into_iter();
        owners
            .find(|node| self.may_visit(*node) && self.group.visit(*node, has_it).is_some())
            .map(Holders::Sibling)
    }

    /// Returns the holders of the data fragments with `chunks`, if all of them are in this process.
    fn find_fragments(
        &self,
        placed: &PlacedExtent,
        code: Code,
        chunks: Range<u32>,
    ) -> Option<Holders> {
        let (owners, extent) = (self.owners(placed, code.fragments())?, placed.extent);
        let (stripes, mut holders, mut coding) =
            (Stripes::new(code, extent.length), SortedMap::new(), None);
        for (_, fragment) in chunks.take(code.data()).map(|chunk| stripes.locate(chunk)) {
            // A fragment's number is usually the position of its node.
            let expected = owners.get(usize::from(fragment) - 1);
            let mut nodes = expected.into_iter().chain(&owners).filter(|it| self.may_visit(**it));
            let (node, record) = nodes.find_map(|&node| {
                let record = self.group.visit(node, |node| cached_record(node, extent.id))?;
                (record.fragment == fragment).then_some((node, record))
            })?;
            holders.insert(fragment, node);
            coding = record.coded;
        }
        Some(Holders::Fragments(coding.filter(|it| it.code == code)?, holders))
    }
}

impl Holders {
    /// Returns the chunk at the position of `progress`, if it is in the page cache.
    fn chunk(&self, group: &ReadGroup, progress: &ReadProgress) -> Option<CheckedChunk> {
        let (extent, number) = (progress.extent, progress.next()?);
        let read = |node, number| {
            group.visit(node, |node| node.segments.in_memory(extent.id, LOCAL_SLOT)?.chunk(number))
        };
        match self {
            Self::Own(cached) => cached.chunk(number),
            Self::Sibling(node) => read(*node, number),
            Self::Fragments(coding, holders) => {
                let (stripe, fragment) = Stripes::new(coding.code, extent.length).locate(number);
                // The node may have switched to another fragment since its record was read.
                read(*holders.get(&fragment)?, stripe)
                    .filter(|(crc, _)| coding.checksum(number) == Some(*crc))
            }
        }
    }
}

/// Returns the record with which `node` has sealed an extent, unless reading it needs a disk.
fn cached_record(node: &BlobContext, extent: ExtentId) -> Option<ExtentRecord> {
    let meta = node.coordinator.replica().rows().meta();
    match meta.get_cached(Family::Extents, &record_key(extent)).ok()? {
        Cached::Known(record) => decode_format(&record?).ok(),
        Cached::Unknown => None,
    }
}

/// Streams the range of `read` from the page cache. At the first miss, `fallback` is called to read
/// the rest.
pub(super) fn read_cached(
    read: CachedRead,
    fallback: impl FnOnce(Vec<PlacedExtent>, Range<u64>) -> BoxStream<'static, Result<Bytes, BlobError>>
    + Send
    + 'static,
) -> BoxStream<'static, Result<Bytes, BlobError>> {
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
