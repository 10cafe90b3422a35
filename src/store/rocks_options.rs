//! The RocksDB options of the metadata store. `make benchmark-metadata` measures their effect.
//!
//! # Invariants
//! - Every option applies only to new files or to memory, so a directory that was written with
//!   other options opens unchanged.
//! - Indexes, filters and cached blobs are charged to the block cache, so its size bounds their
//!   memory regardless of the number of rows.
//! - No timer of RocksDB accesses the disk, so a store without writes lets its disk rest.

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, InfoLogger,
    LogLevel, MergeOperands, Options, WriteBufferManager,
};

use super::descriptors::table_files_max;
use super::meta::{Family, decode_sum, encode_sum};
use quorate_base::env::{NodeSlot, log};
use quorate_base::types::ByteCount;

/// Cores for each background thread. RocksDB gives a quarter of those threads to flushes and the
/// rest to compactions, and needs at least one for each.
const CORES_PER_BACKGROUND_JOB: usize = 2;
/// With two compaction threads, a long compaction of bodies cannot stall the other column families.
const BACKGROUND_JOBS_MIN: i32 = 3;
const BACKGROUND_JOBS_MAX: i32 = 16;
/// Background threads for each part of a compaction of level 0, which otherwise uses one core.
const JOBS_PER_SUBCOMPACTION: u32 = 4;
/// Bytes of a new table file after which writeback starts, so that a sync of the log does not queue
/// behind the whole file.
const WRITEBACK_BYTES: u64 = 1 << 20;
/// RocksDB's defaults for the number of files that level 0 collects, and for the next level's size.
const LEVEL_ZERO_FILES: u64 = 4;
const LEVEL_BASE_BYTES_MIN: u64 = 256 << 20;
/// Bloom filter bits per key. With 10 bits, about 1% of lookups for absent keys read a block.
const BLOOM_BITS_PER_KEY: f64 = 10.0;
/// The column families in which requests look up keys that the memtable often lacks. RocksDB zeroes
/// a memtable's Bloom filter when it creates the memtable, so other families have none.
pub(super) const FILTERED_FAMILIES: [Family; 6] = [
    Family::Objects,
    Family::Inline,
    Family::Votes,
    Family::Kv,
    Family::Registers,
    Family::ExtentRows,
];
/// Bytes of write buffers for each byte of a memtable's Bloom filter. A small write takes about 500
/// bytes in all memtables together, so a filter has about 8 bits per key.
const BUFFER_BYTES_PER_FILTER_BYTE: u16 = 512;
/// Size in bytes of one partition of an index or filter.
const METADATA_BLOCK: usize = 4 << 10;
/// Window size in rows. A file is compacted if half of the rows in any such window are deletions.
const DELETION_WINDOW_ROWS: usize = 2_048;
/// Size in bytes of the smallest body in a blob file. A smaller body shares an SST block with its
/// neighbours, and its key is a large part of what a compaction rewrites.
const BLOB_BYTES_MIN: u64 = 1 << 10;
/// Fraction of garbage in the oldest quarter of the blob files at which RocksDB rewrites them.
const BLOB_GARBAGE_MAX: f64 = 0.5;
/// Size in bytes at which a blob file is closed. It equals the size of an SST file.
const BLOB_FILE_BYTES: u64 = 64 << 20;

/// Memory limits of the metadata store, shared by all column families.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetaOptions {
    /// Size of the block cache, which includes indexes and filters. Default: 64 MiB.
    pub block_cache: ByteCount,
    /// Total size of the memtables. Default: 32 MiB.
    pub write_buffers: ByteCount,
}

impl Default for MetaOptions {
    fn default() -> Self {
        Self { block_cache: ByteCount::mib(64), write_buffers: ByteCount::mib(32) }
    }
}

/// Where the metadata store writes inline bodies of at least 1 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InlineStorage {
    /// In SST files. Each compaction rewrites the bodies, and frees deleted ones file by file.
    Tables,
    /// In blob files, which most compactions do not rewrite. A blob file is freed only after all
    /// its live bodies have been copied, so a full disk may not recover through deletions.
    BlobFiles,
}

pub(super) fn database_options(buffers: &WriteBufferManager, mode: DBRecoveryMode) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_paranoid_checks(true);
    // Sync markers can be found only if the WAL is neither compressed nor recycled. RocksDB does
    // neither by default.
    options.set_wal_recovery_mode(mode);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_write_buffer_manager(buffers);
    options.set_max_background_jobs(background_jobs());
    options
        .set_max_subcompactions(background_jobs().unsigned_abs().div_ceil(JOBS_PER_SUBCOMPACTION));
    options.set_bytes_per_sync(WRITEBACK_BYTES);
    // This limits open SST files and blob files. The indexes of SST files are in the block cache.
    options.set_max_open_files(i32::try_from(table_files_max()).unwrap_or(i32::MAX));
    // Otherwise, a read from the cache can delete obsolete files on an async thread.
    options.set_avoid_unnecessary_blocking_io(true);
    options.set_info_logger(logger());
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_max_manifest_file_size(16 << 20);
    options
}

/// Returns a logger that passes RocksDB's warnings and errors to the node's log. RocksDB's own log
/// file is flushed by one timer thread for all stores, which a hung disk would block.
fn logger() -> InfoLogger {
    let slot = NodeSlot::current();
    InfoLogger::new_callback_logger(LogLevel::Warn, move |level, text| {
        slot.enter(|| match level {
            LogLevel::Error | LogLevel::Fatal => log::warn!(text, "RocksDB reported an error"),
            LogLevel::Warn => log::info!(text, "RocksDB reported a warning"),
            LogLevel::Debug | LogLevel::Info | LogLevel::Header => {}
        });
    })
}

/// Returns the number of flush and compaction threads. RocksDB stalls writes if they fall behind.
pub(super) fn background_jobs() -> i32 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = i32::try_from(cores / CORES_PER_BACKGROUND_JOB).unwrap_or(i32::MAX);
    jobs.clamp(BACKGROUND_JOBS_MIN, BACKGROUND_JOBS_MAX)
}

/// Returns the size of the base level for memtables of `buffer` bytes. RocksDB also compacts level 0
/// when it reaches this size, so a smaller level would be rewritten after every flush.
pub(super) fn level_base_bytes(buffer: u64) -> u64 {
    buffer.saturating_mul(LEVEL_ZERO_FILES).max(LEVEL_BASE_BYTES_MIN)
}

/// Returns the memtable size for the bodies of a store that must replay `log_bytes`. Small memtables
/// would turn the log of grown buffers into enough files to stall writes.
pub(super) fn recovery_buffer(options: MetaOptions, log_bytes: u64) -> usize {
    options.write_buffers.max(ByteCount(log_bytes / (2 * LEVEL_ZERO_FILES))).as_usize()
}

/// Adds the merge operands to a row's sum.
fn merge_sums(_key: &[u8], before: Option<&[u8]>, amounts: &MergeOperands) -> Option<Vec<u8>> {
    let before = before.map_or(0, decode_sum);
    let sum = amounts.iter().fold(before, |sum, amount| sum.wrapping_add(decode_sum(amount)));
    Some(encode_sum(sum).to_vec())
}

pub(super) fn family_options(
    kind: Family,
    cache: &Cache,
    options: MetaOptions,
    inline: InlineStorage,
) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    blocks.set_optimize_filters_for_memory(true);
    // Indexes and filters share the block cache with rows and are split into block-sized
    // partitions. The unpartitioned index of a large file would not fit in a cache shard and would
    // be reread for every row.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_cache_index_and_filter_blocks_with_high_priority(true);
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_metadata_block_size(METADATA_BLOCK);
    blocks.set_pin_top_level_index_and_filter(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    let mut family = Options::default();
    family.set_block_based_table_factory(&blocks);
    family.set_compression_type(DBCompressionType::Lz4);
    family.set_level_compaction_dynamic_level_bytes(true);
    // By default, RocksDB compacts files after 30 days, even on a disk that is at rest.
    family.set_ttl(0);
    family.set_periodic_compaction_seconds(0);
    // The write buffer manager limits the total, and one busy column family may use nearly all of
    // it.
    family.set_write_buffer_size(options.write_buffers.as_usize());
    family.set_max_bytes_for_level_base(level_base_bytes(options.write_buffers.0));
    // Each column family allocates whole arena blocks. The blocks of a dozen busy families must not
    // fill the write buffers.
    family.set_arena_block_size((options.write_buffers.as_usize() / 32).min(1 << 20));
    // Scans must skip deleted rows until a compaction drops them, so files with many deletions are
    // compacted first.
    family.add_compact_on_deletion_collector_factory(
        DELETION_WINDOW_ROWS,
        DELETION_WINDOW_ROWS / 2,
        0.0,
    );
    if FILTERED_FAMILIES.contains(&kind) {
        configure_memtable_filter(&mut family, options);
    }
    if kind == Family::Leaves {
        family.set_merge_operator_associative("sum of 128 bits", merge_sums);
    }
    if kind == Family::Inline {
        configure_blob_files(&mut family, cache, inline);
    }
    family
}

fn configure_memtable_filter(family: &mut Options, options: MetaOptions) {
    family.set_memtable_whole_key_filtering(true);
    family.set_memtable_prefix_bloom_ratio(1.0 / f64::from(BUFFER_BYTES_PER_FILTER_BYTE));
    // A filter of less than a quarter of an arena block would charge a whole block to the write
    // buffers, even in an unused column family.
    let filter_bytes = options.write_buffers.as_usize() / usize::from(BUFFER_BYTES_PER_FILTER_BYTE);
    family.set_arena_block_size((3 * filter_bytes).min(1 << 20));
}

fn configure_blob_files(family: &mut Options, cache: &Cache, inline: InlineStorage) {
    family.set_enable_blob_files(inline == InlineStorage::BlobFiles);
    family.set_min_blob_size(BLOB_BYTES_MIN);
    family.set_blob_file_size(BLOB_FILE_BYTES);
    family.set_blob_compression_type(DBCompressionType::Lz4);
    // The remaining options also apply while blob files are disabled, because an earlier run may
    // have written some. Garbage collection then moves their bodies back into SST files.
    family.set_blob_cache(cache);
    family.set_enable_blob_gc(true);
    family.set_blob_gc_force_threshold(BLOB_GARBAGE_MAX);
}
