//! Tests of the reclamation of deleted rows, by the sizes and the contents of RocksDB's files.

use std::path::Path;

use memchr::memmem;
use rocksdb::WaitForCompactOptions;
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use super::rocks_options_tests::{body, files, key};
use super::{
    Batch, Durability, Family, InlineStorage, KeyRange, MetaOptions, MetaStore, RocksMeta, Visit,
};
use quorate_base::types::ByteCount;

const OBJECTS: u32 = 2_000;
const BODY_BYTES: usize = 8 << 10;

/// Opens a store whose objects are partly in files and partly in the write-ahead log.
fn filled(directory: &Path, inline: InlineStorage) -> RocksMeta {
    let options = MetaOptions { write_buffers: ByteCount::mib(8), ..MetaOptions::default() };
    let meta = RocksMeta::open_with(directory, options, inline).unwrap();
    for number in 0..OBJECTS {
        let mut batch = Batch::new();
        batch.put(Family::Objects, key(number), "record");
        batch.put(Family::Inline, key(number), body(number, BODY_BYTES));
        meta.write(&[batch], Durability::Derived).unwrap();
    }
    settle(&meta);
    meta
}

fn settle(meta: &RocksMeta) {
    meta.database.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
}

fn delete(meta: &RocksMeta, is_deleted: fn(&u32) -> bool) {
    let mut batch = Batch::new();
    for number in (0..OBJECTS).filter(is_deleted) {
        batch.delete(Family::Objects, key(number));
        batch.delete(Family::Inline, key(number));
    }
    meta.write(&[batch], Durability::Synced).unwrap();
}

/// Returns the concatenated tables, blob files and logs.
fn contents(directory: &Path) -> Vec<u8> {
    let paths = [".sst", ".blob", ".log"].into_iter().flat_map(|kind| files(directory, kind));
    paths.map(|path| std::fs::read(path).unwrap_or_default()).collect::<Vec<_>>().concat()
}

fn deletions_skipped_by_a_listing(meta: &RocksMeta) -> u64 {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    counters.reset();
    meta.scan(Family::Objects, &KeyRange::prefix([]), &mut |_, _| Visit::Next).unwrap();
    counters.metric(PerfMetric::InternalDeleteSkippedCount)
}

#[test]
fn mostly_deleted_store_shrinks_without_further_writes() {
    for inline in [InlineStorage::Tables, InlineStorage::BlobFiles] {
        let directory = tempfile::tempdir().unwrap();
        let meta = filled(directory.path(), inline);
        let (live, written) = (OBJECTS as usize / 10 * BODY_BYTES, meta.rows_written());
        delete(&meta, |number| number % 10 > 0);
        assert!(meta.rows_written() > written);
        assert!(meta.reclaimable_bytes() > 7 * live as u64, "{inline:?}");
        assert!(contents(directory.path()).len() > 9 * live, "{inline:?}");
        assert!(deletions_skipped_by_a_listing(&meta) >= 1_800);

        for _ in 0..8 {
            meta.reclaim().unwrap();
            settle(&meta);
        }

        assert_eq!((meta.reclaimable_bytes(), meta.reclaim().unwrap()), (0, false), "{inline:?}");
        assert_eq!(deletions_skipped_by_a_listing(&meta), 0);
        for number in (0..OBJECTS).step_by(10) {
            let found = meta.get(Family::Inline, &key(number)).unwrap();
            assert!(found == Some(body(number, BODY_BYTES)), "{inline:?} {number}");
        }
        // Closing the store waits for the deletion of obsolete files.
        drop(meta);
        let stored = contents(directory.path());
        assert!(stored.len() < live * 7 / 4, "{inline:?}: {} bytes for {live}", stored.len());
        let holds = |number| memmem::find(&stored, &body(number, 96)[32..]).is_some();
        assert_eq!([1_990, 1_999].map(holds), [true, false], "{inline:?}");
    }
}

#[test]
fn few_deletions_cause_no_compaction() {
    let directory = tempfile::tempdir().unwrap();
    let meta = filled(directory.path(), InlineStorage::Tables);
    delete(&meta, |number| number % 10 == 0);
    settle(&meta);
    let tables = meta.figures().disk_bytes;

    assert_eq!((meta.reclaimable_bytes(), meta.reclaim().unwrap()), (0, false));
    assert_eq!(meta.figures().disk_bytes, tables);
}

#[test]
fn drained_queue_is_compacted_without_flushing_other_families() {
    let directory = tempfile::tempdir().unwrap();
    let meta = RocksMeta::open(directory.path(), MetaOptions::default()).unwrap();
    let mut batch = Batch::new();
    (0..OBJECTS).for_each(|number| batch.delete(Family::Unrefs, key(number)));
    batch.put(Family::Inline, key(0), body(0, BODY_BYTES));
    meta.write(&[batch], Durability::Derived).unwrap();
    assert!(meta.reclaimable_bytes() > 0);

    meta.reclaim().unwrap();
    settle(&meta);

    assert_eq!(meta.reclaimable_bytes(), 0);
    let buffered = rocksdb::properties::NUM_ENTRIES_ACTIVE_MEM_TABLE;
    assert_eq!([Family::Unrefs, Family::Inline].map(|it| meta.int_property(it, buffered)), [0, 1]);
}

#[test]
fn full_disk_postpones_the_compaction() {
    let directory = tempfile::tempdir().unwrap();
    let meta = filled(directory.path(), InlineStorage::Tables);
    delete(&meta, |number| number % 10 > 0);

    assert!(!meta.reclaim_step(meta.working_room()).unwrap());
    assert!(meta.reclaimable_bytes() > 0);
}
