//! The read cache. The downloads of a popular body share its chunks, whatever ranges they request.
//! Other downloads bypass the cache.
//!
//! Chunks are keyed by extent ids, and extents are immutable. Every request reads the object record
//! before it reaches this cache, so a cached chunk is never stale at any consistency level.
//!
//! # Failure handling
//!
//! - *A client stalls or disconnects.* Each block is read by its own task, and a download holds
//!   only the chunk that is being sent. No client therefore delays another or prevents an eviction.
//! - *A block is evicted before a slow client has received it, or the cache is full of blocks that
//!   are being read.* The download bypasses the cache for a while. Reading the block again could
//!   repeat for each of its chunks.
//! - *A read fails.* The block is not cached. The downloads of the node that has read it fail, and
//!   those of a server's other nodes bypass the cache.
//! - *A node of a server stops.* Its tasks are cancelled, so the downloads that wait for its blocks
//!   bypass the cache. Its blocks are removed when it leaves the read group.

mod blocks;
mod demand;
mod download;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::error::BlobError;
use crate::extent::{CHUNK_BYTES, ExtentRef};
use crate::sink::PlacedExtent;
use quorate_base::env::{Clock, Tasks, is_bulk};
use quorate_base::types::{ByteCount, PooledBuffer};

use blocks::{Block, BlockChunks, BlockKey, BlockResult, Blocks, Charge};
use demand::Demand;

/// The usual number of chunks in a block.
const BLOCK_CHUNKS: u32 = 8;

/// The least memory that a block counts for, which covers its task and its table entries.
const BLOCK_BYTES_MIN: u64 = 16 << 10;

type Chunks = BoxStream<'static, Result<Bytes, BlobError>>;

/// The bytes in the buffer of a chunk beyond the chunk itself: its record header, and the alignment
/// of a direct read.
const CHUNK_MARGIN_BYTES: usize = 9 << 10;

/// A function that streams a range of a sequence of extents without the cache. The stream must do
/// nothing before it is polled, and must yield one item for each chunk.
type OpenDirect = Box<dyn Fn(Vec<PlacedExtent>, Range<u64>) -> Chunks + Send + Sync>;

/// The means by which one node reads what the cache lacks.
pub(crate) struct DirectRead {
    pub(crate) open: OpenDirect,
    pub(crate) tasks: Arc<dyn Tasks>,
    /// The number of the node's membership in the read group.
    pub(crate) member: u32,
}

/// The cache of the popular bodies of a node or server.
pub(crate) struct ReadCache {
    clock: Arc<dyn Clock>,
    /// The memory limit in bytes.
    capacity: AtomicU64,
    demand: Mutex<Demand>,
    blocks: Mutex<Blocks>,
}

impl ReadCache {
    pub(crate) fn new(clock: Arc<dyn Clock>, capacity: ByteCount) -> Self {
        Self {
            clock,
            capacity: capacity.0.into(),
            demand: Mutex::default(),
            blocks: Mutex::default(),
        }
    }

    pub(crate) fn set_capacity(&self, capacity: ByteCount) {
        self.capacity.store(capacity.0, Ordering::Relaxed);
    }

    fn capacity(&self) -> u64 {
        self.capacity.load(Ordering::Relaxed)
    }

    pub(crate) fn used(&self) -> ByteCount {
        ByteCount(self.blocks.lock().bytes)
    }

    /// Drops the blocks that `member` has read, because no task would expire them.
    pub(crate) fn remove_blocks_of(&self, member: u32) {
        self.blocks.lock().remove_all_of(member);
    }

    /// Counts a request for `range` of `body`. Returns a flag that is set once the body is popular.
    pub(crate) fn count_request(&self, body: &[ExtentRef], range: &Range<u64>) -> Arc<AtomicBool> {
        let Some(first) = body.first().filter(|_| self.capacity() > 0) else {
            return Arc::default();
        };
        let length = body.iter().map(|extent| extent.length).fold(0, u64::saturating_add);
        self.demand.lock().count((first.id, length), range, self.clock.monotonic(), self.capacity())
    }

    /// Returns the block that contains the first of `chunks`, and starts reading it if it is not
    /// cached. A new block has only chunks in `chunks`. Returns `None` if no memory is available.
    fn request(
        self: &Arc<Self>,
        placed: &PlacedExtent,
        chunks: Range<u32>,
        read: &DirectRead,
    ) -> Option<(Range<u32>, BlockChunks)> {
        let (extent, first, mut blocks) = (placed.extent, chunks.start, self.blocks.lock());
        if let Some(found) = blocks.get(extent.id, first, self.clock.monotonic()) {
            return Some(found);
        }
        let size = self.block_chunks(extent);
        let end = (first / size + 1).saturating_mul(size).min(blocks.gap_end(extent.id, chunks));
        let range = chunk_offset(extent, first)..chunk_offset(extent, end);
        let bytes = BLOCK_BYTES_MIN.max(retained_bytes(extent, first..end));
        blocks.shrink_to(self.capacity().checked_sub(bytes)?)?;
        let ((sender, receiver), key) = (oneshot::channel(), (extent.id, first));
        let (member, length) = (read.member, range.end - range.start);
        let chunks = (read.open)(vec![placed.clone()], range);
        let task = Arc::clone(self).fill((key, member), chunks, sender).boxed();
        let task = match is_bulk(Some(length)) {
            true => read.tasks.spawn_bulk("cached block", task),
            false => read.tasks.spawn("cached block", task),
        };
        let (chunks, charge) = (receiver.shared(), Charge::new(bytes));
        let block = Block { end, charge, member, chunks: chunks.clone(), used: None, _task: task };
        blocks.insert(key, block);
        Some((first..end, chunks))
    }

    /// Returns the number of chunks in a full block. A block has whole stripes if memory allows, so
    /// that no stripe is decoded twice.
    fn block_chunks(&self, extent: ExtentRef) -> u32 {
        let stripe = extent.code.and_then(|code| u32::try_from(code.data()).ok()).unwrap_or(1);
        (stripe * (BLOCK_CHUNKS / stripe).max(1)).min(self.quarter_chunks()).max(1)
    }

    /// Returns the number of chunks that fit into a quarter of the cache. It limits both a block and
    /// the prefetch, so that two downloads at different positions do not evict each other's blocks.
    fn quarter_chunks(&self) -> u32 {
        let chunk = PooledBuffer::retained_bytes(CHUNK_BYTES + CHUNK_MARGIN_BYTES) as u64;
        u32::try_from(self.capacity() / 4 / chunk).unwrap_or(u32::MAX)
    }

    /// Reads a block, passes it to the waiting downloads, and drops it once it is no longer used.
    async fn fill(
        self: Arc<Self>,
        (key, member): (BlockKey, u32),
        chunks: Chunks,
        sender: oneshot::Sender<BlockResult>,
    ) {
        let result: Result<Vec<Bytes>, BlobError> = chunks.try_collect().await;
        match &result {
            Ok(_) => self.blocks.lock().mark_used(key, self.clock.monotonic()),
            Err(_) => self.blocks.lock().remove(key),
        }
        // The send fails only if the block was removed and no download waits for it.
        drop(sender.send(result.map(Arc::from).map_err(|error| (member, error))));
        loop {
            let Some(expiry) = self.blocks.lock().expire(key, self.clock.monotonic()) else {
                return;
            };
            self.clock.sleep_until(expiry).await;
        }
    }
}

/// Returns the size of the buffers that `chunks` keep allocated.
fn retained_bytes(extent: ExtentRef, chunks: Range<u32>) -> u64 {
    let buffer = |chunk| {
        let length = chunk_offset(extent, chunk + 1) - chunk_offset(extent, chunk);
        let length = usize::try_from(length).unwrap_or(CHUNK_BYTES);
        PooledBuffer::retained_bytes(length + CHUNK_MARGIN_BYTES) as u64
    };
    chunks.map(buffer).sum()
}

/// Returns the offset of a chunk, or the length of the extent if the chunk is beyond its end.
fn chunk_offset(extent: ExtentRef, chunk: u32) -> u64 {
    extent.length.min(u64::from(chunk) * CHUNK_BYTES as u64)
}
