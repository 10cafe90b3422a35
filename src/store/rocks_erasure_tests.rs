//! Tests of the erasure of deleted rows, which search RocksDB's files for their bytes.

use std::path::Path;
use std::time::Duration;

use memchr::memmem;

use super::rocks_options_tests::{body, files};
use super::{Batch, Durability, Family, InlineStorage, MetaOptions, MetaStore, RocksMeta};
use quorate_base::env::UnixMillis;

const AFTER: Duration = Duration::from_secs(100);
const BODY_BYTES: usize = 2 << 10;

fn key(number: u32) -> Vec<u8> {
    [(number / 50).to_be_bytes(), number.to_be_bytes()].concat()
}

/// Opens a store with small tables.
fn open(directory: &Path, inline: InlineStorage) -> RocksMeta {
    let meta = RocksMeta::open_with(directory, MetaOptions::default(), inline).unwrap();
    let family = meta.family(Family::Inline).unwrap();
    meta.database.set_options_cf(family, &[("target_file_size_base", "100000")]).unwrap();
    meta
}

fn filled(directory: &Path, inline: InlineStorage) -> RocksMeta {
    let (meta, mut batch) = (open(directory, inline), Batch::new());
    (0..500).for_each(|number| batch.put(Family::Inline, key(number), body(number, BODY_BYTES)));
    meta.write(&[batch], Durability::Synced).unwrap();
    meta.erase_family(Family::Inline).unwrap();
    run(&meta, 1, 0);
    meta
}

/// Runs all steps that are due at `seconds`, and returns the wait for the next one.
fn run(meta: &RocksMeta, boot: u32, seconds: u64) -> Option<Duration> {
    let now = UnixMillis(seconds * 1000);
    while meta.time_until_erasure(now, AFTER) == Some(Duration::ZERO) {
        meta.erase_step(boot, now, AFTER).unwrap();
    }
    meta.time_until_erasure(now, AFTER)
}

fn delete(meta: &RocksMeta, number: u32) {
    let mut batch = Batch::new();
    batch.delete(Family::Inline, key(number));
    meta.write(&[batch], Durability::Synced).unwrap();
}

/// Closes the store, which waits for the deletion of obsolete files, and searches the others.
fn remaining<const N: usize>(meta: RocksMeta, numbers: [u32; N]) -> [bool; N] {
    let directory = meta.path.clone();
    drop(meta);
    let paths = [".sst", ".blob", ".log"].into_iter().flat_map(|kind| files(&directory, kind));
    let bytes = paths.map(|path| std::fs::read(path).unwrap()).collect::<Vec<_>>().concat();
    numbers.map(|number| memmem::find(&bytes, &body(number, BODY_BYTES)[100..164]).is_some())
}

#[test]
fn deleted_and_replaced_rows_leave_tables_blob_files_and_the_log() {
    for inline in [InlineStorage::Tables, InlineStorage::BlobFiles] {
        let directory = tempfile::tempdir().unwrap();
        let meta = filled(directory.path(), inline);
        for (number, value) in [(900, 900), (250, 901)] {
            let mut batch = Batch::new();
            batch.put(Family::Inline, key(number), body(value, BODY_BYTES));
            batch.note_replacement();
            meta.write(&[batch], Durability::Synced).unwrap();
        }
        [3, 48, 499, 900].into_iter().for_each(|number| delete(&meta, number));

        assert_eq!(run(&meta, 1, 10), Some(AFTER));
        assert_eq!(run(&meta, 1, 110), None);

        let found = remaining(meta, [3, 48, 250, 499, 900, 4, 901]);
        assert_eq!(found, [false, false, false, false, false, true, true], "{inline:?}");
    }
}

#[test]
fn only_the_table_of_a_deleted_row_is_rewritten() {
    let directory = tempfile::tempdir().unwrap();
    let meta = filled(directory.path(), InlineStorage::Tables);
    let tables = || meta.database.live_files().unwrap().into_iter().map(|it| it.name);
    let before: Vec<String> = tables().collect();
    assert_eq!(run(&meta, 1, 1_000_000), None);

    delete(&meta, 250);
    run(&meta, 1, 0);
    run(&meta, 1, 100);

    assert!(before.len() > 4, "{before:?}");
    assert_eq!(tables().filter(|it| before.contains(it)).count(), before.len() - 1);
}

#[test]
fn a_restart_keeps_the_deadline() {
    let directory = tempfile::tempdir().unwrap();
    let meta = filled(directory.path(), InlineStorage::Tables);
    delete(&meta, 7);
    run(&meta, 1, 0);
    assert_eq!(remaining(meta, [7]), [true]);

    let meta = open(directory.path(), InlineStorage::Tables);

    assert_eq!(run(&meta, 2, 60), Some(Duration::from_secs(40)));
    assert_eq!(run(&meta, 2, 100), None);
    assert_eq!(remaining(meta, [7]), [false]);
}

#[test]
fn deletions_of_a_release_without_marks_are_erased() {
    let directory = tempfile::tempdir().unwrap();
    let meta = filled(directory.path(), InlineStorage::Tables);
    meta.database.delete_cf(meta.family(Family::Inline).unwrap(), key(7)).unwrap();
    drop(meta);

    let meta = open(directory.path(), InlineStorage::Tables);

    assert_eq!(run(&meta, 3, 0), Some(AFTER));
    assert_eq!(run(&meta, 3, 100), None);
    assert_eq!(remaining(meta, [7, 8]), [false, true]);
}
