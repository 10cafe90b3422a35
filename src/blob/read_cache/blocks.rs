//! The table of cached blocks, with its memory limit and eviction order. A block is a run of chunks
//! of one extent that are read together. The module performs no I/O.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::Shared;
use tokio::sync::oneshot;

use crate::error::BlobError;
use quorate_base::env::{Monotonic, PerNode, TaskHandle, metrics};
use quorate_base::types::{ExtentId, invariant};

/// The time without use after which a block is dropped.
const RETENTION: Duration = Duration::from_secs(30);

static CACHED_BYTES: PerNode<prometheus::IntGauge> = PerNode::new(|| {
    metrics::gauge("quorate_read_cache_bytes", "Bytes of popular objects in the read cache.")
});

/// The extent and the first chunk of a block.
pub(super) type BlockKey = (ExtentId, u32);

/// The result of a block's read. An error comes with the member that has failed to read the block.
pub(super) type BlockResult = Result<Arc<[Bytes]>, (u32, BlobError)>;

/// The future result of a block's read, which any number of downloads can await.
pub(super) type BlockChunks = Shared<oneshot::Receiver<BlockResult>>;

/// The memory of a block, which counts in the gauge of the node that has read the block.
pub(super) struct Charge {
    bytes: u64,
    gauge: prometheus::IntGauge,
}

impl Charge {
    pub(super) fn new(bytes: u64) -> Self {
        CACHED_BYTES.add(bytes.cast_signed());
        Self { bytes, gauge: CACHED_BYTES.clone() }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.gauge.sub(self.bytes.cast_signed());
    }
}

pub(super) struct Block {
    /// The first chunk after the block.
    pub(super) end: u32,
    pub(super) charge: Charge,
    /// The member of the read group that runs the block's task.
    pub(super) member: u32,
    pub(super) chunks: BlockChunks,
    /// The position in the eviction order and the time of the last use. A block has none while it
    /// is being read, and is then not evicted.
    pub(super) used: Option<(u64, Monotonic)>,
    /// The task that reads the block and later expires it.
    pub(super) _task: TaskHandle,
}

#[derive(Default)]
pub(super) struct Blocks {
    blocks: BTreeMap<BlockKey, Block>,
    least_recent_first: BTreeMap<u64, BlockKey>,
    uses: u64,
    pub(super) bytes: u64,
}

impl Blocks {
    /// Returns the block that contains a chunk, with the numbers of its chunks.
    pub(super) fn get(
        &mut self,
        extent: ExtentId,
        chunk: u32,
        now: Monotonic,
    ) -> Option<(Range<u32>, BlockChunks)> {
        let (&key, block) = self.blocks.range((extent, 0)..=(extent, chunk)).next_back()?;
        let found = (chunk < block.end).then(|| (key.1..block.end, block.chunks.clone()))?;
        if block.used.is_some() {
            self.mark_used(key, now);
        }
        Some(found)
    }

    /// Returns the end of the uncached chunks at the start of `chunks`.
    pub(super) fn gap_end(&self, extent: ExtentId, chunks: Range<u32>) -> u32 {
        let mut later = self.blocks.range((extent, chunks.start)..(extent, chunks.end));
        later.next().map_or(chunks.end, |(key, _)| key.1)
    }

    /// Evicts blocks until at most `bytes` are cached. Returns `None` if too many are being read.
    pub(super) fn shrink_to(&mut self, bytes: u64) -> Option<()> {
        while self.bytes > bytes {
            let (_, key) = self.least_recent_first.pop_first()?;
            self.remove(key);
        }
        Some(())
    }

    pub(super) fn insert(&mut self, key: BlockKey, block: Block) {
        self.bytes += block.charge.bytes;
        self.blocks.insert(key, block);
    }

    /// Moves a block to the end of the eviction order.
    pub(super) fn mark_used(&mut self, key: BlockKey, now: Monotonic) {
        let Some(block) = self.blocks.get_mut(&key) else { return };
        self.uses += 1;
        if let Some((position, _)) = block.used.replace((self.uses, now)) {
            self.least_recent_first.remove(&position);
        }
        self.least_recent_first.insert(self.uses, key);
    }

    /// Drops a block if it has expired. Otherwise returns the time at which it will expire.
    pub(super) fn expire(&mut self, key: BlockKey, now: Monotonic) -> Option<Monotonic> {
        let expiry = self.blocks.get(&key)?.used?.1 + RETENTION;
        if expiry > now {
            return Some(expiry);
        }
        self.remove(key);
        None
    }

    pub(super) fn remove(&mut self, key: BlockKey) {
        let Some(block) = self.blocks.remove(&key) else { return };
        if let Some((position, _)) = block.used {
            self.least_recent_first.remove(&position);
        }
        invariant!(self.bytes >= block.charge.bytes, "a cached block was not counted");
        self.bytes -= block.charge.bytes;
    }

    /// Removes the blocks whose tasks run on `member`.
    pub(super) fn remove_all_of(&mut self, member: u32) {
        let blocks = self.blocks.iter().filter(|(_, block)| block.member == member);
        let keys: Vec<BlockKey> = blocks.map(|(key, _)| *key).collect();
        keys.into_iter().for_each(|key| self.remove(key));
    }
}
