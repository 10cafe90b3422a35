//! Tests of the behavior that the RocksDB options produce, and of the statistics that report it.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use rocksdb::{BottommostLevelCompaction, ColumnFamily, CompactOptions};

use super::descriptors::table_files_max;
use super::rocks_shared::MISSES_PER_ADMISSION;
use super::rocks_stats::EngineStats;
use super::rocks_tuner::{RESERVE_FILE, SKIPPED_ENTRIES_MAX};
use super::{
    Batch, Cached, Durability, Family, InlineStorage, KeyRange, MetaOptions, MetaStore, RocksMeta,
    SharedRocks, StoreError, Visit,
};
use quorate_base::types::ByteCount;

const BODY_BYTES: usize = 4 << 10;

fn open(directory: &Path, inline: InlineStorage) -> RocksMeta {
    RocksMeta::open_with(directory, MetaOptions::default(), inline).unwrap()
}

fn inline_table(meta: &RocksMeta) -> &ColumnFamily {
    meta.database.cf_handle(Family::Inline.name()).unwrap()
}

pub(super) fn key(number: u32) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

/// Returns an incompressible body.
pub(super) fn body(number: u32, length: usize) -> Bytes {
    let word = |index: u32| twox_hash::XxHash64::oneshot(number.into(), &index.to_le_bytes());
    (0..).flat_map(|index| word(index).to_le_bytes()).take(length).collect()
}

fn write_and_flush(meta: &RocksMeta, batch: Batch) {
    meta.write(&[batch], Durability::Derived).unwrap();
    meta.database.flush_cf(inline_table(meta)).unwrap();
}

fn put(meta: &RocksMeta, numbers: impl IntoIterator<Item = u32>, length: usize) {
    let mut batch = Batch::new();
    for number in numbers {
        batch.put(Family::Inline, key(number), body(number, length));
    }
    write_and_flush(meta, batch);
}

fn assert_readable(meta: &RocksMeta, numbers: impl IntoIterator<Item = u32>) {
    for number in numbers {
        let found = meta.get(Family::Inline, &key(number)).unwrap();
        assert!(found == Some(body(number, BODY_BYTES)), "row {number}");
    }
}

fn compact(meta: &RocksMeta) {
    let (mut options, everything) = (CompactOptions::default(), None::<&[u8]>);
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    meta.database.compact_range_cf_opt(inline_table(meta), everything, everything, &options);
}

/// Returns the files whose names contain `part`, oldest first.
pub(super) fn files(directory: &Path, part: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
    let matching = entries.filter(|entry| entry.file_name().to_string_lossy().contains(part));
    let mut paths: Vec<PathBuf> = matching.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

#[test]
fn open_files_follow_the_descriptor_limit() {
    let limit = super::raise_descriptor_limit();
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path(), InlineStorage::Tables));

    let options = std::fs::read_to_string(files(directory.path(), "OPTIONS").pop().unwrap());

    assert_eq!(table_files_max() as u64, (limit / 8).clamp(32, 65_536));
    assert!(options.unwrap().contains(&format!(" max_open_files={}\n", table_files_max())));
}

#[test]
fn row_in_a_closed_file_is_unknown_and_not_absent() {
    let directory = tempfile::tempdir().unwrap();
    let meta = open(directory.path(), InlineStorage::Tables);
    // RocksDB opens at most 16 files of a column family at startup.
    (0..24).for_each(|number| put(&meta, [number], BODY_BYTES));
    drop(meta);

    let meta = open(directory.path(), InlineStorage::Tables);

    for number in 0..24 {
        assert_eq!(meta.get_cached(Family::Inline, &key(number)).unwrap(), Cached::Unknown);
    }
    assert_readable(&meta, 0..24);
}

#[test]
fn block_cache_bounds_the_memory_for_rows_and_blobs() {
    for inline in [InlineStorage::Tables, InlineStorage::BlobFiles] {
        let directory = tempfile::tempdir().unwrap();
        let options = MetaOptions { block_cache: ByteCount::mib(1), ..MetaOptions::default() };
        let meta = RocksMeta::open_with(directory.path(), options, inline).unwrap();
        put(&meta, 0..600, BODY_BYTES);

        assert_readable(&meta, 0..600);

        let used = meta.figures().cache_bytes;
        assert!((3 << 18..=5 << 18).contains(&used), "{inline:?}: {used}");
        assert_readable(&meta, (0..MISSES_PER_ADMISSION).map(|_| 599));
        let last = meta.get_cached(Family::Inline, &key(599)).unwrap();
        assert!(last == Cached::Known(Some(body(599, BODY_BYTES))), "{inline:?}");
    }
}

#[test]
fn bodies_do_not_evict_records() {
    const OBJECTS: u32 = 4_000;
    let directory = tempfile::tempdir().unwrap();
    let options = MetaOptions { block_cache: ByteCount::mib(2), ..MetaOptions::default() };
    let meta = RocksMeta::open(directory.path(), options).unwrap();
    let mut records = Batch::new();
    (0..OBJECTS).for_each(|number| records.put(Family::Objects, key(number), body(number, 250)));
    meta.write(&[records], Durability::Derived).unwrap();
    meta.database.flush_cf(meta.family(Family::Objects).unwrap()).unwrap();
    put(&meta, 0..OBJECTS, BODY_BYTES);

    // The records fill half of the cache, and the bodies are eight times as large as the cache.
    let record_misses = [0, 1].map(|pass| {
        let misses = (0..OBJECTS).filter(|index| {
            let hash = twox_hash::XxHash64::oneshot(pass, &key(*index));
            let number = u32::try_from(hash % u64::from(OBJECTS)).unwrap();
            let cached = meta.get_cached(Family::Objects, &key(number)).unwrap();
            meta.get(Family::Objects, &key(number)).unwrap();
            meta.get(Family::Inline, &key(number)).unwrap();
            cached == Cached::Unknown
        });
        misses.count()
    });

    assert!(record_misses[0] > 200 && record_misses[1] < 40, "{record_misses:?}");
}

#[test]
fn stores_share_their_cache_and_have_their_own_threads_and_buffers() {
    let shared = SharedRocks::new(ByteCount::mib(8));
    let directories = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let stores = directories.each_ref().map(|directory| {
        let (options, inline) = (MetaOptions::default(), InlineStorage::Tables);
        RocksMeta::open_shared(directory.path(), options, inline, &shared).unwrap()
    });
    put(&stores[0], 0..512, BODY_BYTES);
    assert_readable(&stores[0], 0..512);
    let mut batch = Batch::new();
    batch.put(Family::Inline, key(0), body(0, 2 << 20));
    stores[1].write(&[batch], Durability::Derived).unwrap();

    let stats = stores.each_ref().map(MetaStore::figures);

    assert_eq!(stats.iter().map(|it| it.cache_bytes).sum::<u64>() >> 20, 2);
    assert_eq!(stats.each_ref().map(|it| it.cache_bytes >> 19), [1; 4]);
    assert_eq!([1, 2].map(|index| stats[index].memtable_bytes >= 2 << 20), [true, false]);
    let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
    let names = threads.filter_map(|it| std::fs::read_to_string(it.path().join("comm")).ok());
    assert!(names.filter(|name| name.starts_with("rocksdb:high")).count() >= stores.len());
}

#[test]
fn no_timer_writes_to_an_idle_store() {
    let directory = tempfile::tempdir().unwrap();
    drop(open(directory.path(), InlineStorage::Tables));

    let options = std::fs::read_to_string(files(directory.path(), "OPTIONS").pop().unwrap());

    let (options, families) = (options.unwrap(), Family::ALL.len());
    assert!(files(directory.path(), "LOG").is_empty());
    assert!(options.contains(" stats_dump_period_sec=0\n"));
    assert!(options.matches(" ttl=0\n").count() >= families);
    assert!(options.matches(" periodic_compaction_seconds=0\n").count() >= families);
}

#[test]
fn blob_files_hold_only_large_bodies_and_only_if_enabled() {
    let cases = [
        (InlineStorage::Tables, 16 << 10, 0),
        (InlineStorage::BlobFiles, 1_023, 0),
        (InlineStorage::BlobFiles, 1_024, 1),
    ];
    for (inline, length, blob_files) in cases {
        let directory = tempfile::tempdir().unwrap();
        let meta = open(directory.path(), inline);

        put(&meta, 0..50, length);

        let stats = EngineStats::of(&meta.database);
        assert_eq!((stats.table_files, stats.blob_files), (1, blob_files), "{inline:?} {length}");
        assert!(meta.figures().disk_bytes > 50 * length as u64, "{inline:?} {length}");
    }
}

#[test]
fn bodies_stay_readable_when_blob_files_are_enabled_and_disabled() {
    let directory = tempfile::tempdir().unwrap();
    put(&open(directory.path(), InlineStorage::Tables), 0..10, BODY_BYTES);

    let meta = open(directory.path(), InlineStorage::BlobFiles);
    put(&meta, 10..20, BODY_BYTES);
    assert_readable(&meta, 0..20);
    drop(meta);

    let meta = open(directory.path(), InlineStorage::Tables);
    assert_eq!(EngineStats::of(&meta.database).blob_files, 1);
    assert_readable(&meta, 0..20);
}

#[test]
fn deleted_bodies_are_reported_as_garbage_and_freed() {
    let directory = tempfile::tempdir().unwrap();
    let meta = open(directory.path(), InlineStorage::BlobFiles);
    let delete = |numbers: std::ops::Range<u32>| {
        let mut batch = Batch::new();
        numbers.for_each(|number| batch.delete(Family::Inline, key(number)));
        write_and_flush(&meta, batch);
        compact(&meta);
    };
    put(&meta, 0..100, BODY_BYTES);

    delete(0..10);
    assert_eq!(EngineStats::of(&meta.database).blob_garbage_bytes / BODY_BYTES as u64, 10);
    assert_readable(&meta, 10..100);

    delete(10..100);
    assert_eq!(EngineStats::of(&meta.database).blob_files, 0);
}

#[test]
fn corrupt_blob_is_an_error_until_the_row_is_rewritten() {
    let corruptions: [fn(&mut Vec<u8>); 2] =
        [|file| file[BODY_BYTES / 2] ^= 1, |file| file.truncate(BODY_BYTES / 2)];
    for (index, corrupt) in corruptions.into_iter().enumerate() {
        let directory = tempfile::tempdir().unwrap();
        put(&open(directory.path(), InlineStorage::BlobFiles), [0], BODY_BYTES);
        let path = files(directory.path(), ".blob").pop().unwrap();
        let mut bytes = std::fs::read(&path).unwrap();
        corrupt(&mut bytes);
        // A store does not open with a truncated file, and opens an intact one for the first read.
        let meta = open(directory.path(), InlineStorage::BlobFiles);
        std::fs::write(&path, bytes).unwrap();

        let read = meta.get(Family::Inline, &key(0)).map(drop);
        let scan = meta.scan(Family::Inline, &KeyRange::prefix([]), &mut |_, _| Visit::Next);

        for result in [read, scan] {
            assert!(matches!(result, Err(StoreError::Damaged { .. })), "{index}: {result:?}");
        }
        assert_eq!(meta.get_cached(Family::Inline, &key(0)).unwrap(), Cached::Unknown);
        put(&meta, [0], BODY_BYTES);
        compact(&meta);
        assert_readable(&meta, [0]);
        meta.write(&[Batch::new()], Durability::Synced).unwrap();
    }
}

#[test]
fn missing_blob_file_is_never_reported_as_a_missing_row() {
    let directory = tempfile::tempdir().unwrap();
    put(&open(directory.path(), InlineStorage::BlobFiles), [0], BODY_BYTES);
    std::fs::remove_file(files(directory.path(), ".blob").pop().unwrap()).unwrap();

    let opened = RocksMeta::open(directory.path(), MetaOptions::default());
    let read = opened.and_then(|meta| meta.get(Family::Inline, &key(0)));

    assert!(read.is_err(), "{read:?}");
}

#[test]
fn write_stall_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let meta = open(directory.path(), InlineStorage::Tables);
    let stall_early = [("level0_slowdown_writes_trigger", "1")];
    meta.database.set_options_cf(inline_table(&meta), &stall_early).unwrap();
    assert!(!EngineStats::of(&meta.database).is_stalled);

    put(&meta, [0], BODY_BYTES);

    assert!(EngineStats::of(&meta.database).is_stalled);
}

#[test]
fn small_filters_spare_absent_keys_the_memtable_search() {
    let directory = tempfile::tempdir().unwrap();
    let meta = open(directory.path(), InlineStorage::Tables);
    let idle = meta.figures().memtable_bytes;
    assert!(idle < 512 << 10, "{idle}");
    set_perf_stats(PerfStatsLevel::EnableCount);

    for family in [Family::Objects, Family::Votes, Family::Registers] {
        let (mut batch, mut counters) = (Batch::new(), PerfContext::default());
        (0..100).for_each(|number| batch.put(family, key(number), "value"));
        meta.write(&[batch], Durability::Derived).unwrap();
        counters.reset();

        for number in 0..200 {
            assert_eq!(meta.get(family, &key(number)).unwrap().is_some(), number < 100);
        }

        assert_eq!(counters.metric(PerfMetric::BloomMemtableMissCount), 100, "{family:?}");
    }
}

const AMPLE_SPACE: u64 = 1 << 40;

fn tune(meta: &RocksMeta, free: u64) -> usize {
    meta.tuner.lock().adjust(meta, free);
    meta.buffers.get_buffer_size() >> 20
}

/// Opens a store with 9 MiB of bodies, whose buffers may grow from 4 MiB to 12 MiB.
fn growing_store(directory: &Path) -> RocksMeta {
    let options = MetaOptions { write_buffers: ByteCount::mib(4), ..MetaOptions::default() };
    let meta = RocksMeta::open(directory, options).unwrap().growing_to(ByteCount::mib(12));
    assert_eq!(tune(&meta, AMPLE_SPACE), 4, "an empty store needs no large buffers");
    put(&meta, 0..2_304, BODY_BYTES);
    meta
}

fn buffered_entries(meta: &RocksMeta, family: Family) -> u64 {
    meta.int_property(family, rocksdb::properties::NUM_ENTRIES_ACTIVE_MEM_TABLE)
}

#[test]
fn write_buffers_grow_with_the_data_and_shrink_before_the_disk_is_full() {
    let directory = tempfile::tempdir().unwrap();
    let meta = growing_store(directory.path());
    let reserved = || directory.path().join(RESERVE_FILE).metadata().map_or(0, |it| it.len() >> 20);

    assert_eq!((tune(&meta, 300 << 20), reserved()), (4, 0));
    assert_eq!((tune(&meta, AMPLE_SPACE), reserved()), (12, 8));
    // The new size applies from the next memtable.
    put(&meta, [0], BODY_BYTES);
    for number in 3_000..4_500 {
        let mut batch = Batch::new();
        batch.put(Family::Inline, key(number), body(number, BODY_BYTES));
        meta.write(&[batch], Durability::Derived).unwrap();
    }
    assert_eq!(buffered_entries(&meta, Family::Inline), 1_500);

    assert_eq!((tune(&meta, 300 << 20), reserved()), (8, 4));
    assert_eq!(buffered_entries(&meta, Family::Inline), 0);
    assert_eq!((tune(&meta, 0), reserved()), (4, 0));

    assert_eq!((tune(&meta, AMPLE_SPACE), reserved()), (12, 8));
    drop(meta);
    assert_readable(&open(directory.path(), InlineStorage::Tables), 3_000..4_500);
    assert_eq!(reserved(), 0, "recovery may need the reserved space");
}

#[test]
fn write_buffers_do_not_grow_without_their_reserve() {
    let directory = tempfile::tempdir().unwrap();
    let meta = growing_store(directory.path());
    std::fs::create_dir(directory.path().join(RESERVE_FILE)).unwrap();

    assert_eq!(tune(&meta, AMPLE_SPACE), 4);
}

#[test]
fn grown_buffers_do_not_retain_the_deletions_of_a_queue() {
    let directory = tempfile::tempdir().unwrap();
    let meta = growing_store(directory.path());
    tune(&meta, AMPLE_SPACE);
    let mut batch = Batch::new();
    (0..SKIPPED_ENTRIES_MAX).for_each(|it| batch.delete(Family::Unrefs, it.to_be_bytes().to_vec()));
    batch.put(Family::Objects, key(0), "record");
    meta.write(&[batch], Durability::Derived).unwrap();

    tune(&meta, AMPLE_SPACE);

    assert_eq!([Family::Unrefs, Family::Objects].map(|it| buffered_entries(&meta, it)), [0, 1]);
}

#[test]
fn blob_files_are_rewritten_only_while_they_hold_garbage() {
    let directory = tempfile::tempdir().unwrap();
    let meta = open(directory.path(), InlineStorage::BlobFiles);
    let garbage = || EngineStats::of(&meta.database).blob_garbage_bytes;
    tune(&meta, AMPLE_SPACE);
    (0..4).for_each(|file| put(&meta, file * 10..file * 10 + 10, BODY_BYTES));
    let written = files(directory.path(), ".blob");

    compact(&meta);
    assert_eq!(files(directory.path(), ".blob"), written);

    put(&meta, (0..40).step_by(2), BODY_BYTES);
    compact(&meta);
    let before = garbage();
    tune(&meta, AMPLE_SPACE);
    compact(&meta);
    assert!(garbage() < before, "{} of {before}", garbage());
    assert_readable(&meta, 0..40);
}

#[test]
fn deletions_leave_the_memtable_once_they_have_stopped() {
    let directory = tempfile::tempdir().unwrap();
    let meta = open(directory.path(), InlineStorage::Tables);
    let mut batch = Batch::new();
    (0..2_000).for_each(|number| batch.delete(Family::Objects, key(number)));
    meta.write(&[batch], Durability::Derived).unwrap();

    let remaining = [(); 2].map(|()| {
        meta.tuner.lock().adjust(&meta, 1 << 40);
        meta.int_property(Family::Objects, rocksdb::properties::NUM_DELETES_ACTIVE_MEM_TABLE)
    });

    assert_eq!(remaining, [2_000, 0]);
}
