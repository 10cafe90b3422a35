//! The resources that the metadata stores of one process share: the block cache and RocksDB's
//! background threads.
//!
//! # Invariants
//! 1. A store never waits for a thread or a write buffer that another store holds, so a hung disk
//!    stalls only its own store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use rocksdb::{Cache, Env};

use super::rocks_options::background_jobs;
use quorate_base::types::ByteCount;

/// The cache counts as full once less than this fraction of it is free.
const FREE_DIVISOR: usize = 8;
/// A full cache admits one of this many bodies that miss it. A block holds one body but a dozen
/// records, so bodies would otherwise evict the records. A popular body is still admitted soon.
pub(super) const MISSES_PER_ADMISSION: u64 = 16;

/// The number of open stores in this process, and the number for which RocksDB has threads.
static STORES: Mutex<(i32, i32)> = Mutex::new((0, 0));

/// A block cache for several metadata stores. Clones refer to the same cache.
#[derive(Clone)]
pub struct SharedRocks(Arc<SharedCache>);

struct SharedCache {
    cache: Cache,
    capacity: usize,
    stores: AtomicU64,
    /// The number of bodies that have missed the cache.
    body_misses: AtomicU64,
    is_full: AtomicBool,
}

impl SharedRocks {
    /// Creates a cache of `block_cache` bytes.
    #[must_use]
    pub fn new(block_cache: ByteCount) -> Self {
        let capacity = block_cache.as_usize();
        let cache = Cache::new_lru_cache(capacity);
        let (stores, body_misses, is_full) = <_>::default();
        Self(Arc::new(SharedCache { cache, capacity, stores, body_misses, is_full }))
    }

    /// Registers a store, and starts the background threads for it.
    pub(super) fn join(&self) -> Result<StoreShare, rocksdb::Error> {
        let (mut pools, mut stores) = (Env::new()?, STORES.lock());
        let (open, provided) = &mut *stores;
        *open += 1;
        if *open > *provided {
            *provided = *open;
            // RocksDB divides a store's jobs like this. Its limits exclude manual compactions and
            // the deletion of files, so each pool has one more thread for those.
            let flushes = (background_jobs() / 4).max(1);
            pools.set_high_priority_background_threads(*open * (flushes + 1));
            pools.set_low_priority_background_threads(*open * (background_jobs() - flushes + 1));
        }
        self.0.stores.fetch_add(1, Ordering::Relaxed);
        Ok(StoreShare(Arc::clone(&self.0)))
    }
}

/// One open store's share of the cache and of the threads.
pub(super) struct StoreShare(Arc<SharedCache>);

impl StoreShare {
    pub(super) fn cache(&self) -> &Cache {
        &self.0.cache
    }

    /// Returns an equal share of the cached bytes, so that the sum over all stores is their total.
    pub(super) fn cache_bytes(&self) -> u64 {
        let used = u64::try_from(self.0.cache.get_usage()).unwrap_or(u64::MAX);
        used / self.0.stores.load(Ordering::Relaxed).max(1)
    }

    /// Returns whether the next read of an inline body may add blocks to the cache.
    pub(super) fn admits_body(&self) -> bool {
        let SharedCache { cache, capacity, body_misses, is_full, .. } = &*self.0;
        let is_due =
            body_misses.fetch_add(1, Ordering::Relaxed).is_multiple_of(MISSES_PER_ADMISSION);
        // Reading the usage locks every shard of the cache, which all disks and cores share.
        if is_due {
            is_full
                .store(cache.get_usage() >= capacity - capacity / FREE_DIVISOR, Ordering::Relaxed);
        }
        is_due || !is_full.load(Ordering::Relaxed)
    }
}

impl Drop for StoreShare {
    fn drop(&mut self) {
        self.0.stores.fetch_sub(1, Ordering::Relaxed);
        STORES.lock().0 -= 1;
    }
}
