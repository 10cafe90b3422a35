//! The blob reader. It streams verified chunks from one replica at a time, and fails over to the
//! next replica on an error.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::BoxStream;

use quorate_base::codec::encode_message;
use quorate_base::env::{deadline_in, is_bulk, log, timeout_at};
use quorate_base::types::{ByteCount, FailureCause, NodeId, ReplicaFailures};
use quorate_cluster::tables::ReplicaPlan;
use quorate_network::net::BulkStream;
use quorate_store::StoreError;

use super::cached_read::read_cached;
use super::context::BlobContext;
use super::erasure::{FragmentSource, deliver_erasure_coded};
use super::error::BlobError;
use super::extent::{CHUNK_BYTES, ExtentRef, LOCAL_SLOT, READ_BATCH_CHUNKS};
use super::flow_control::{CreditSender, credit_limit};
use super::hot_ranges::HotRanges;
use super::read_ahead::{ChunkSender, ReadAhead, download_channel};
use super::registrar::ExtentRegistrar;
use super::sink::{PlacedExtent, ReadProgress, Sink};
use super::wire::{BLOB_SERVICE, BlobRequest, PieceHeader, STALL_MAX};

/// Number of times that every source is tried before a read fails.
const READ_ROUNDS: usize = 2;

/// The component that reads extents from the nodes that store them. Cloning is cheap.
#[derive(Clone)]
pub struct BlobReader {
    context: Arc<BlobContext>,
    registrar: ExtentRegistrar,
    read_ahead: Arc<ReadAhead>,
    hot: Arc<HotRanges>,
}

impl BlobReader {
    /// Creates a reader whose downloads together buffer at most `read_ahead` bytes. The hot range
    /// cache may use an additional half of that amount.
    pub(super) fn new(
        context: &Arc<BlobContext>,
        registrar: &ExtentRegistrar,
        read_ahead: ByteCount,
    ) -> Self {
        let chunks = u32::try_from(read_ahead.0 / CHUNK_BYTES as u64).unwrap_or(u32::MAX);
        Self {
            context: Arc::clone(context),
            registrar: registrar.clone(),
            read_ahead: ReadAhead::new(chunks),
            hot: Arc::new(HotRanges::new(ByteCount(read_ahead.0 / 2))),
        }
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
        let (extents, range) = overlapping_extents(range, extents);
        let placed = extents.iter().map(|&extent| PlacedExtent {
            extent,
            routing: Bytes::copy_from_slice(extent.id.as_bytes()),
        });
        let now = self.context.coordinator.context().clock.monotonic();
        self.hot.read(extents, &range, now, || self.read_placed(placed.collect(), n, range.clone()))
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
        let read = || self.read_placed(vec![PlacedExtent { extent, routing }], n, range.clone());
        self.hot.read(&[extent], &range, self.context.coordinator.context().clock.monotonic(), read)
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
        read_cached(Arc::clone(&self.context), extents, range, fallback)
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
        let (chunk_sender, chunks) = download_channel(&self.read_ahead, clock, bytes);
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
        if let Some(code) = placed.extent.code {
            let fragments = FragmentSource::new(&self.context, &self.registrar);
            return deliver_erasure_coded(fragments, placed, code, range, sink).await;
        }
        let plan = self.context.plan(&placed.routing, n)?;
        let mut progress = ReadProgress::new(placed.extent, range);
        let mut failures = ReplicaFailures::default();
        let mut failed_sources = FailedSources::default();
        // On a node with several disks, one disk may hang while the node keeps running. The first
        // local read therefore has a timeout, so that other nodes are tried before this read waits
        // indefinitely.
        let mut local_timeout = self.context.segments.are_several().then_some(STALL_MAX);
        for node in self.sources(&plan, placed, n) {
            let first_chunk = progress.next();
            let result = if node == self.context.local_node() {
                self.deliver_local(placed, &mut progress, sink, local_timeout.take()).await
            } else {
                self.deliver_remote(node, placed, &mut progress, sink).await
            };
            match result {
                Ok(DeliveryOutcome::All) => return Ok(true),
                Ok(DeliveryOutcome::SinkClosed) => return Ok(false),
                Err(SourceError { reason, copy }) => {
                    log::debug!(extent = %placed.extent.id, %node, reason, "extent read failed on one node; trying the next");
                    let cause = match copy {
                        CopyState::Damaged => FailureCause::Corrupt(reason),
                        CopyState::Absent | CopyState::Unknown => FailureCause::Failed(reason),
                    };
                    failures.push(node, cause);
                    if progress.next() != first_chunk {
                        failed_sources.corrupt.clear();
                    }
                    failed_sources.record(node, copy);
                }
            }
        }
        let extent = placed.extent.id;
        let reason = failures.render(&self.context.coordinator.peers().names());
        if plan.keepers.all().iter().all(|node| failed_sources.contains(node)) {
            return Err(BlobError::Nowhere { extent, reason });
        }
        Err(BlobError::Unreadable { extent, reason })
    }

    /// Returns the nodes to try, in order: the replicas (nearest first), then fallback nodes and
    /// former replicas, and then the same list again.
    fn sources(&self, plan: &ReplicaPlan, placed: &PlacedExtent, n: usize) -> Vec<NodeId> {
        let mut replicas =
            plan.nearest_first(self.context.local_node(), &**self.context.coordinator.peers());
        if self.context.segments.is_out(placed.extent.id, LOCAL_SLOT) {
            replicas.sort_by_key(|peer| *peer == self.context.local_node());
        }
        let once = [replicas, self.context.secondary_sources(plan, n)].concat();
        std::iter::repeat_n(once, READ_ROUNDS).flatten().collect()
    }

    async fn deliver_local(
        &self,
        placed: &PlacedExtent,
        progress: &mut ReadProgress,
        sink: &mut Sink<'_>,
        local_timeout: Option<Duration>,
    ) -> Result<DeliveryOutcome, SourceError> {
        let clock = &*self.context.coordinator.context().clock;
        while let Some(first) = progress.next() {
            // Each disk read fetches only a few chunks, which bounds memory use.
            let batch = READ_BATCH_CHUNKS.min(progress.last + 1 - first);
            let until = first + sink.capacity(batch).await.min(batch);
            let read =
                self.context.segments.read_many(progress.extent.id, LOCAL_SLOT, first..until);
            let read = match local_timeout.map(|local_timeout| deadline_in(clock, local_timeout)) {
                Some(deadline) => timeout_at(clock, deadline, read)
                    .await
                    .ok_or("the local disk read timed out")?,
                None => read.await,
            };
            let chunks = read.map_err(|error| self.local_read_failure(placed, &error))?;
            let Some(chunks) = chunks.filter(|chunks| !chunks.is_empty()) else {
                self.registrar.report_missing(placed.extent.id, &placed.routing);
                return Err(SourceError {
                    reason: "extent not found".into(),
                    copy: CopyState::Absent,
                });
            };
            for chunk in chunks {
                let (crc, payload) =
                    chunk.map_err(|error| self.local_read_failure(placed, &error))?;
                if !progress.forward((crc, payload), sink).await? {
                    return Ok(DeliveryOutcome::SinkClosed);
                }
            }
        }
        Ok(DeliveryOutcome::All)
    }

    /// Converts a local read error, and queues the extent for repair if it is corrupt.
    fn local_read_failure(&self, placed: &PlacedExtent, error: &StoreError) -> SourceError {
        if !matches!(error, StoreError::Damaged { .. }) {
            return error.to_string().into();
        }
        self.registrar.report_corrupt(placed.extent.id);
        SourceError { reason: error.to_string(), copy: CopyState::Damaged }
    }

    async fn deliver_remote(
        &self,
        peer: NodeId,
        placed: &PlacedExtent,
        progress: &mut ReadProgress,
        sink: &mut Sink<'_>,
    ) -> Result<DeliveryOutcome, SourceError> {
        let Some(first) = progress.next() else {
            return Ok(DeliveryOutcome::All);
        };
        let (extent, last, routing) = (placed.extent.id, progress.last, placed.routing.clone());
        let end = last.saturating_add(1);
        let credit = credit_limit(first, &(first..end), sink).await;
        let request = BlobRequest::Get { extent, first, last, room: credit, routing };
        let header = encode_message(&request).map_err(|error| error.to_string())?;
        let clock = &*self.context.coordinator.context().clock;
        let deadline = deadline_in(clock, STALL_MAX);
        let (transport, bytes) = (self.context.coordinator.transport(), progress.remaining_bytes());
        let opened = transport.open_for(bytes, peer, BLOB_SERVICE, header.into(), deadline).await;
        let BulkStream { sender, mut receiver } = opened.map_err(|error| error.to_string())?;
        let mut credits = CreditSender::new(sender, credit..end).await;
        while let Some(expected) = progress.next() {
            if credits.extend_credit(expected, sink).await {
                let deadline = deadline_in(clock, STALL_MAX);
                timeout_at(clock, deadline, credits.send_credit())
                    .await
                    .ok_or("timed out sending flow control credit")?;
            }
            let mut pieces = Vec::with_capacity(2);
            while pieces.len() < 2 {
                let deadline = deadline_in(clock, STALL_MAX);
                let piece = timeout_at(clock, deadline, receiver.next())
                    .await
                    .ok_or("timed out waiting for data")?
                    .map_err(|error| error.to_string())?
                    .ok_or("the stream ended early")?;
                if pieces.is_empty() {
                    check_header(&piece, expected)?;
                }
                pieces.push(piece);
            }
            let (payload, header) = (pieces.pop(), pieces.pop());
            let (Some(payload), Some(header)) = (payload, header) else {
                return Err("a chunk header or payload is missing".into());
            };
            let crc = match PieceHeader::decode(&header) {
                Some(PieceHeader::Chunk { crc, .. }) if crc.matches(&payload) => crc,
                _ => return Err("chunk checksum mismatch".into()),
            };
            if !progress.forward((crc, payload), sink).await? {
                return Ok(DeliveryOutcome::SinkClosed);
            }
        }
        Ok(DeliveryOutcome::All)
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

fn check_header(header: &[u8], expected: u32) -> Result<(), SourceError> {
    match PieceHeader::decode(header) {
        Some(PieceHeader::Chunk { number, .. }) if number == expected => Ok(()),
        Some(PieceHeader::Missing) => {
            Err(SourceError { reason: "extent not found".into(), copy: CopyState::Absent })
        }
        Some(PieceHeader::Damaged) => {
            Err(SourceError { reason: "corrupt chunk".into(), copy: CopyState::Damaged })
        }
        _ => Err("unexpected chunk header".into()),
    }
}

/// The reason why a read from one node failed.
struct SourceError {
    reason: String,
    copy: CopyState,
}

/// The state of a node's copy, as far as a failed read revealed it.
#[derive(Clone, Copy)]
enum CopyState {
    /// The node has no copy.
    Absent,
    /// The requested chunk is corrupt.
    Damaged,
    /// The node may have an intact copy.
    Unknown,
}

/// The nodes that are known to be unable to provide the next chunk.
#[derive(Default)]
struct FailedSources {
    absent: BTreeSet<NodeId>,
    /// Nodes on which the next chunk is corrupt. Their later chunks may be intact.
    corrupt: BTreeSet<NodeId>,
}

impl FailedSources {
    fn record(&mut self, node: NodeId, copy: CopyState) {
        match copy {
            CopyState::Absent => drop(self.absent.insert(node)),
            CopyState::Damaged => drop(self.corrupt.insert(node)),
            CopyState::Unknown => {}
        }
    }

    fn contains(&self, node: &NodeId) -> bool {
        self.absent.contains(node) || self.corrupt.contains(node)
    }
}

impl From<String> for SourceError {
    fn from(reason: String) -> Self {
        Self { reason, copy: CopyState::Unknown }
    }
}

impl From<&str> for SourceError {
    fn from(reason: &str) -> Self {
        reason.to_owned().into()
    }
}

enum DeliveryOutcome {
    All,
    SinkClosed,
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
