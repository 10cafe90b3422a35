//! The blob reader. It streams a body from the read cache, from the page cache, or from the nodes
//! that store its extents.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::BoxStream;
use parking_lot::Mutex;

use quorate_base::env::{NodeSlot, is_bulk};
use quorate_base::types::{ByteCount, DiskId};

use super::cached_read::{CachedRead, read_cached};
use super::context::BlobContext;
use super::disk_latency::DiskLatency;
use super::erasure::{FragmentSource, deliver_erasure_coded, read_ahead_chunks};
use super::error::BlobError;
use super::extent::{CHUNK_BYTES, ExtentRef};
use super::hedging::HedgePolicy;
use super::probe::RoutedExtent;
use super::read_ahead::{ChunkSender, download_channel};
use super::read_cache::DirectRead;
use super::read_group::{Membership, ReadGroup, SharedReadCache};
use super::registrar::ExtentRegistrar;
use super::replica_stream::ReplicaSource;
use super::replicated_read::ReplicatedRead;
use super::sink::{PlacedExtent, Sink};

/// The component that reads extents from the nodes that store them. Cloning is cheap.
#[derive(Clone)]
pub struct BlobReader {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
    fragments: FragmentSource,
    state: Arc<ReaderState>,
}

struct ReaderState {
    /// The node's own group, which it uses until it joins that of its server.
    alone: Membership,
    server: OnceLock<Membership>,
    hedging: Mutex<HedgePolicy>,
}

impl BlobReader {
    /// Creates a reader whose downloads together buffer at most `read_ahead` bytes. The read cache
    /// initially gets an additional half of that amount.
    pub(super) fn new(
        context: &Arc<BlobContext>,
        registrar: &ExtentRegistrar,
        fragments: &FragmentSource,
        read_ahead: ByteCount,
    ) -> Self {
        let chunks = u32::try_from(read_ahead.0 / CHUNK_BYTES as u64).unwrap_or(u32::MAX);
        let cache = SharedReadCache::new(ByteCount(read_ahead.0 / 2));
        let alone = cache.join(context, NodeSlot::current(), chunks);
        let state = ReaderState { alone, server: OnceLock::new(), hedging: Mutex::default() };
        Self {
            context: Arc::clone(context),
            registrar: registrar.clone(),
            fragments: fragments.clone(),
            state: Arc::new(state),
        }
    }

    fn membership(&self) -> &Membership {
        self.state.server.get().unwrap_or(&self.state.alone)
    }

    fn group(&self) -> &Arc<ReadGroup> {
        &self.membership().group
    }

    /// Makes this node use `cache` instead of its own, until the last clone of this reader is dropped.
    /// The nodes that share a cache also pool their read-ahead budgets, and read each other's chunks
    /// from the page cache. Only the first call has an effect.
    pub fn share_cache(&self, cache: &SharedReadCache) {
        let alone = &self.state.alone;
        self.state.server.get_or_init(|| cache.join(&self.context, alone.slot, alone.read_ahead));
    }

    /// Sets the memory limit of the read cache. Zero disables the cache.
    pub fn set_cache_size(&self, size: ByteCount) {
        self.group().cache.set_capacity(size);
    }

    /// Returns the memory that the read cache uses.
    #[must_use]
    pub fn cached_bytes(&self) -> ByteCount {
        self.group().cache.used()
    }

    /// Returns the read latency of each local disk that was read recently. Call this every few
    /// seconds, because it also ends the measuring periods.
    #[must_use]
    pub fn disk_latencies(&self) -> BTreeMap<DiskId, DiskLatency> {
        self.context.latency.latencies()
    }

    /// Streams `range` of a body that consists of `extents`, each of which is stored on the
    /// replicas that its own id selects. `n` is the object's replication factor.
    ///
    /// Chunks that are not in the page cache are read ahead at the consumer's rate until the stream
    /// is dropped.
    #[must_use]
    pub fn read(
        &self,
        extents: &[ExtentRef],
        n: usize,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, BlobError>> {
        let is_popular = self.group().cache.count_request(extents, &range);
        let (extents, range) = overlapping_extents(range, extents);
        let placed = extents.iter().map(|&extent| PlacedExtent {
            extent,
            routing: Bytes::copy_from_slice(extent.id.as_bytes()),
        });
        self.group().cache.download(placed.collect(), range, is_popular, self.direct_read(n))
    }

    /// Streams `range` of an attached body, which is stored on the replicas of its object record.
    /// `routing` is its object's routing key, and `n` is the replication factor.
    #[must_use]
    pub fn read_attached(
        &self,
        extent: ExtentRef,
        routing: Bytes,
        n: usize,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, BlobError>> {
        let is_popular = self.group().cache.count_request(&[extent], &range);
        let extents = VecDeque::from([PlacedExtent { extent, routing }]);
        self.group().cache.download(extents, range, is_popular, self.direct_read(n))
    }

    /// Streams `range` of a body without the read cache, which may hold chunks that no disk has.
    #[must_use]
    pub fn read_uncached(
        &self,
        extents: Vec<RoutedExtent>,
        n: usize,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, BlobError>> {
        let place = |it: RoutedExtent| PlacedExtent { extent: it.extent, routing: it.routing };
        self.read_ahead(extents.into_iter().map(place).collect(), n, range)
    }

    fn direct_read(&self, n: usize) -> DirectRead {
        let reader = self.clone();
        DirectRead {
            open: Box::new(move |extents, range| reader.read_placed(extents, n, range)),
            tasks: Arc::clone(&self.context.coordinator.context().tasks),
            member: self.membership().number,
        }
    }

    /// Reads `range` of a body that consists of `extents`, from the page cache for as long as
    /// possible.
    fn read_placed(
        &self,
        extents: Vec<PlacedExtent>,
        n: usize,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, BlobError>> {
        let reader = self.clone();
        let fallback = move |extents, range| reader.read_ahead(extents, n, range);
        let (context, group) = (Arc::clone(&self.context), Arc::clone(self.group()));
        read_cached(CachedRead::new(context, group, extents, n, range), fallback)
    }

    /// Reads `range` in a separate task, which requests chunks from disks and peers before the
    /// client needs them.
    fn read_ahead(
        &self,
        extents: Vec<PlacedExtent>,
        n: usize,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, BlobError>> {
        let clock = Arc::clone(&self.context.coordinator.context().clock);
        let bytes = range.end.saturating_sub(range.start);
        let (chunk_sender, mut chunks) = download_channel(&self.group().read_ahead, clock, bytes);
        if let Some(code) = extents.iter().find_map(|placed| placed.extent.code) {
            chunks.widen(read_ahead_chunks(code));
        }
        let reader = self.clone();
        let task = async move {
            let read = |from: u64| {
                reader.deliver(&extents, n, range.start + from..range.end, &chunk_sender)
            };
            chunk_sender.fill(read).await;
        };
        let tasks = &self.context.coordinator.context().tasks;
        let handle = match is_bulk(Some(bytes)) {
            true => tasks.spawn_bulk("extent reader", task.boxed()),
            false => tasks.spawn("extent reader", task.boxed()),
        };
        Box::pin(futures_util::stream::unfold((chunks, handle), |(mut chunks, handle)| async {
            let chunk = chunks.next().await?;
            Some((chunk, (chunks, handle)))
        }))
    }

    async fn deliver(
        &self,
        extents: &[PlacedExtent],
        n: usize,
        range: Range<u64>,
        chunk_sender: &ChunkSender,
    ) -> Result<(), BlobError> {
        let mut start = 0;
        for placed in extents {
            let end = start + placed.extent.length;
            let overlap = range.start.max(start)..range.end.min(end);
            if overlap.start < overlap.end {
                let local_range = overlap.start - start..overlap.end - start;
                let mut sink = Sink::Client(chunk_sender);
                self.deliver_extent(placed, n, local_range, &mut sink).await?;
            }
            start = end;
        }
        Ok(())
    }

    /// Sends a range of one extent to `sink`, and fails over between nodes as needed. Returns false
    /// if the sink stops accepting chunks.
    pub(super) async fn deliver_extent(
        &self,
        placed: &PlacedExtent,
        n: usize,
        range: Range<u64>,
        sink: &mut Sink<'_>,
    ) -> Result<bool, BlobError> {
        let load = &self.group().load;
        if let Some(code) = placed.extent.code {
            let fragments = self.fragments.clone();
            return deliver_erasure_coded(fragments, load, placed, code, range, sink).await;
        }
        let source = ReplicaSource { context: &self.context, registrar: &self.registrar, placed };
        ReplicatedRead::new(source, &self.state.hedging, load, n)?.deliver(range, sink).await
    }
}

/// Returns the extents that overlap `range`, and the range relative to the first of them. A very
/// large object has tens of thousands of extents.
fn overlapping_extents(range: Range<u64>, extents: &[ExtentRef]) -> (&[ExtentRef], Range<u64>) {
    let (mut first, mut start) = (0, 0_u64);
    while let Some(extent) = extents.get(first)
        && start.saturating_add(extent.length) <= range.start
    {
        start += extent.length;
        first += 1;
    }
    let (mut last, mut end) = (first, start);
    while let Some(extent) = extents.get(last)
        && end < range.end
    {
        end = end.saturating_add(extent.length);
        last += 1;
    }
    (&extents[first..last], range.start - start..range.end.saturating_sub(start))
}

#[cfg(test)]
mod tests {
    use super::{ExtentRef, overlapping_extents};
    use quorate_base::types::ExtentId;

    #[test]
    fn range_selects_only_overlapping_extents() {
        let lengths = [10, 0, 20, 30];
        let extents: Vec<ExtentRef> = (0..)
            .zip(lengths)
            .map(|(number, length)| ExtentRef {
                id: ExtentId::from_bytes([number; 16]),
                length,
                code: None,
            })
            .collect();

        assert_eq!(overlapping_extents(0..60, &extents), (&extents[..], 0..60));
        assert_eq!(overlapping_extents(3..10, &extents), (&extents[..1], 3..10));
        assert_eq!(overlapping_extents(10..11, &extents), (&extents[2..3], 0..1));
        assert_eq!(overlapping_extents(29..31, &extents), (&extents[2..], 19..21));
        assert_eq!(overlapping_extents(60..60, &extents), (&extents[4..], 0..0));
    }
}
