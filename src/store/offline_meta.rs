//! A reader for the metadata store of a stopped node, which returns whatever rows are readable.
//!
//! # Invariants
//! 1. No file in the store's directory is created or changed.
//! 2. Rows are never skipped silently. The reader reports a fault or a gap for them.
//!
//! # Failure handling
//! - *The write-ahead log is corrupt.* The corrupt records are skipped, and the store has a fault.
//! - *A block of a table file is corrupt.* A scan resumes at the next key that it can seek to.
//! - *The manifest or a whole file is unreadable.* [`OfflineMeta::reassemble`] builds another store
//!   from the remaining files.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use rocksdb::{
    Cache, ColumnFamilyDescriptor, DB, DBRawIterator, DBRecoveryMode, Options, WriteBufferManager,
};

use super::error::StoreError;
use super::meta::{Family, KeyRange};
use super::rocks_opener::{markers_of, synced_through};
use super::rocks_options::{InlineStorage, MetaOptions, database_options, family_options};

/// The limits are small, because the stores of many nodes are open together.
const CACHE_BYTES: usize = 4 << 20;
const OPEN_FILES_MAX: i32 = 64;
const PAGE_BYTES: usize = 256 << 10;
/// The minimum number of key bytes that the search for the end of a gap distinguishes.
const SEARCHED_KEY_BYTES: usize = 128;
/// A file number that is greater than all numbers in a new store.
const LINKED_FILES_START: u64 = 1_000;

/// The metadata store of a stopped node.
pub struct OfflineMeta {
    database: DB,
    path: PathBuf,
    fault: Option<String>,
    has_torn_log: bool,
}

/// Consecutive rows of one column family.
#[derive(Default)]
pub struct RowPage {
    /// The keys and values, in key order.
    pub rows: Vec<(Bytes, Bytes)>,
    /// The unreadable keys that follow those rows.
    pub gap: Option<KeyRange>,
    /// The start of the next page, or `None` at the end of the column family.
    pub next: Option<Vec<u8>>,
}

fn damage(path: &Path, reason: &dyn std::fmt::Display) -> StoreError {
    StoreError::Damaged { path: path.to_owned(), reason: reason.to_string() }
}

fn options_of(family: Family, cache: &Cache) -> Options {
    family_options(family, cache, MetaOptions::default(), InlineStorage::Tables)
}

fn open_in_mode(path: &Path, mode: DBRecoveryMode) -> Result<DB, StoreError> {
    let buffers = MetaOptions::default().write_buffers.as_usize();
    // These options track logs in the manifest. Without that, a read-only open crashes RocksDB.
    let mut options =
        database_options(&WriteBufferManager::new_write_buffer_manager(buffers, false), mode);
    options.create_if_missing(false);
    options.set_paranoid_checks(!matches!(mode, DBRecoveryMode::SkipAnyCorruptedRecord));
    options.set_skip_stats_update_on_db_open(true);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_max_file_opening_threads(1);
    let cache = Cache::new_lru_cache(CACHE_BYTES);
    let families = OfflineMeta::FAMILIES
        .map(|it| ColumnFamilyDescriptor::new(it.name(), options_of(it, &cache)));
    DB::open_cf_descriptors_read_only(&options, path, families, false)
        .map_err(|error| damage(path, &error))
}

/// Opens the store only if `mode` retains all synced writes, as a starting node requires.
fn open_complete(path: &Path, mode: DBRecoveryMode) -> Result<DB, StoreError> {
    let database = open_in_mode(path, mode)?;
    let markers = markers_of(&database).map_err(|error| damage(path, &error))?;
    match synced_through(path, markers)? <= database.latest_sequence_number() {
        true => Ok(database),
        false => Err(damage(path, &"the write-ahead log has lost synced writes")),
    }
}

/// Creates a store with one table file in each column family. RocksDB's repair learns the column
/// families from table files, and drops the log records of all others.
fn create_skeleton(path: &Path, options: &Options) -> Result<(), rocksdb::Error> {
    let database = DB::open_cf(options, path, Family::ALL.map(Family::name))?;
    for family in Family::ALL.iter().filter_map(|it| database.cf_handle(it.name())) {
        database.delete_cf(family, b"")?;
        database.flush_cf(family)?;
    }
    Ok(())
}

fn link_files(from: &Path, into: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(std::path::absolute(from)?)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()?.split_once('.'));
        if let Some((number, kind @ ("sst" | "log"))) = name
            && let Ok(number) = number.parse::<u64>()
        {
            let number = number.saturating_add(LINKED_FILES_START);
            std::os::unix::fs::symlink(&path, into.join(format!("{number:06}.{kind}")))?;
        }
    }
    Ok(())
}

impl OfflineMeta {
    /// The column families that can be read.
    pub const FAMILIES: [Family; 8] = [
        Family::Local,
        Family::Buckets,
        Family::Credentials,
        Family::Objects,
        Family::Inline,
        Family::Versions,
        Family::Kv,
        Family::Registers,
    ];

    /// Opens the store in the existing directory `path`. Its log is replayed into memory.
    ///
    /// # Errors
    /// Returns an error if the manifest is unreadable, or names a log that is missing.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        let strict = open_complete(path, DBRecoveryMode::AbsoluteConsistency);
        let is_strict = strict.is_ok();
        let complete = strict
            .or_else(|first| open_complete(path, DBRecoveryMode::PointInTime).map_err(|_| first));
        let has_torn_log = complete.is_ok() && !is_strict;
        let fault = complete.as_ref().err().map(StoreError::to_string);
        let database =
            complete.or_else(|_| open_in_mode(path, DBRecoveryMode::SkipAnyCorruptedRecord))?;
        Ok(Self { database, path: path.to_owned(), fault, has_torn_log })
    }

    /// Builds a store in the new directory `scratch` from links to the logs and the intact table
    /// files in `path`. Its rows may be outdated.
    ///
    /// # Errors
    /// Returns an error if `path` cannot be listed or `scratch` cannot be written.
    pub fn reassemble(path: &Path, scratch: &Path) -> Result<Self, StoreError> {
        // The repair uses one set of options, and must replay the merge operands of the leaves.
        let mut options = options_of(Family::Leaves, &Cache::new_lru_cache(CACHE_BYTES));
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        create_skeleton(scratch, &options).map_err(|error| damage(scratch, &error))?;
        link_files(path, scratch).map_err(|error| StoreError::io("link to", path, &error))?;
        DB::repair(&options, scratch).map_err(|error| damage(path, &error))?;
        let database = open_in_mode(scratch, DBRecoveryMode::SkipAnyCorruptedRecord)?;
        let fault = Some("the store was reassembled from its files".to_owned());
        Ok(Self { database, path: path.to_owned(), fault, has_torn_log: false })
    }

    /// Returns the reason why any row of the store may be missing or outdated.
    #[must_use]
    pub fn fault(&self) -> Option<&str> {
        self.fault.as_deref()
    }

    /// Returns whether the end of the log was dropped. A power failure tears only unacknowledged
    /// writes, but the corruption of the last acknowledged write looks the same.
    #[must_use]
    pub const fn has_torn_log(&self) -> bool {
        self.has_torn_log
    }

    fn seek(&self, family: Family, key: &[u8]) -> Option<DBRawIterator<'_>> {
        let mut rows = self.database.raw_iterator_cf(self.database.cf_handle(family.name())?);
        rows.seek(key);
        rows.status().is_ok().then_some(rows)
    }

    /// Returns the value of a row.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if the row is unreadable.
    pub fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        // A point read relies on the order of the files, which a reassembled store has lost.
        if self.fault.is_some()
            && let Some(rows) = self.seek(family, key)
        {
            let row = rows.item().filter(|(found, _)| *found == key);
            return Ok(row.map(|(_, value)| Bytes::copy_from_slice(value)));
        }
        let handle = self.database.cf_handle(family.name());
        let handle = handle.ok_or_else(|| damage(&self.path, &"a column family is missing"))?;
        let value =
            self.database.get_cf(handle, key).map_err(|error| damage(&self.path, &error))?;
        Ok(value.map(Bytes::from))
    }

    /// Returns the next rows at or after the key `from`.
    #[must_use]
    pub fn page(&self, family: Family, from: &[u8]) -> RowPage {
        let (mut page, mut bytes) = (RowPage::default(), 0);
        if let Some(mut rows) = self.seek(family, from) {
            while let Some((key, value)) = rows.item() {
                if bytes >= PAGE_BYTES {
                    return RowPage { next: Some(key.to_vec()), ..page };
                }
                bytes += key.len() + value.len();
                page.rows.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                rows.next();
            }
            if rows.status().is_ok() {
                return page;
            }
        }
        let start =
            page.rows.last().map_or_else(|| from.to_vec(), |(key, _)| [&key[..], &[0]].concat());
        let end = end_of_gap(&start, &|key| self.seek(family, key).is_some());
        RowPage { next: end.clone(), gap: Some(KeyRange { start, end }), ..page }
    }
}

/// Returns the first readable key after `start`. The search treats keys as big-endian numbers. It
/// doubles its step until it has left the gap, and then bisects.
fn end_of_gap(start: &[u8], is_readable: &dyn Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
    let mut last = start.to_vec();
    last.resize(start.len().max(SEARCHED_KEY_BYTES), 0);
    let within_gap = |key: &[u8], bit| add_power_of_two(key, bit).filter(|it| !is_readable(it));
    let bits = (0..8 * last.len()).take_while(|bit| within_gap(&last, *bit).is_some()).count();
    for bit in (0..bits).rev() {
        last = within_gap(&last, bit).unwrap_or(last);
    }
    let mut end = add_power_of_two(&last, 0)?;
    // A key sorts before its padded form.
    let unpadded = end.iter().rposition(|byte| *byte != 0)? + 1;
    if is_readable(&end[..unpadded]) {
        end.truncate(unpadded);
    }
    Some(end)
}

/// Returns `number` plus 2 to the power of `bit`, or `None` if the sum overflows.
fn add_power_of_two(number: &[u8], bit: usize) -> Option<Vec<u8>> {
    let (mut sum, mut amount) = (number.to_vec(), 1_u8 << (bit % 8));
    for byte in sum.iter_mut().rev().skip(bit / 8) {
        let (digit, carries) = byte.overflowing_add(amount);
        (*byte, amount) = (digit, u8::from(carries));
    }
    (amount == 0).then_some(sum)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    use super::{OfflineMeta, RowPage};
    use crate::{Batch, Durability, Family, MetaOptions, MetaStore, RocksMeta};

    /// Writes the rows below 1,000 to a table file, and another 1,000 to the log.
    fn fill(path: &Path) {
        for half in [0..50_u32, 50..100] {
            let meta = RocksMeta::open(path, MetaOptions::default()).unwrap();
            for group in half {
                let mut batch = Batch::new();
                for row in 20 * group..20 * (group + 1) {
                    batch.put(Family::Objects, format!("{row:04}"), row.to_le_bytes().repeat(64));
                }
                meta.write(&[batch], Durability::Synced).unwrap();
            }
        }
    }

    fn largest(path: &Path, extension: &str) -> PathBuf {
        let files = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
        let files = files.filter(|file| file.extension().is_some_and(|it| it == extension));
        files.max_by_key(|file| file.metadata().unwrap().len()).unwrap()
    }

    fn corrupt(file: &Path) {
        let mut bytes = fs::read(file).unwrap();
        let position = bytes.len() / 3;
        bytes[position] ^= 0xff;
        fs::write(file, bytes).unwrap();
    }

    fn rows_and_gaps(meta: &OfflineMeta) -> (usize, usize) {
        let after = |page: &RowPage| Some(meta.page(Family::Objects, page.next.as_ref()?));
        let pages = std::iter::successors(Some(meta.page(Family::Objects, b"")), after);
        pages.fold((0, 0), |sum, it| (sum.0 + it.rows.len(), sum.1 + usize::from(it.gap.is_some())))
    }

    #[test]
    fn a_corrupt_block_costs_only_its_own_rows() {
        let directory = tempfile::tempdir().unwrap();
        fill(directory.path());
        corrupt(&largest(directory.path(), "sst"));
        let meta = OfflineMeta::open(directory.path()).unwrap();
        let (rows, gaps) = rows_and_gaps(&meta);
        assert!((1_980..2_000).contains(&rows) && gaps == 1, "{rows} rows, {gaps} gaps");
        assert_eq!(meta.fault(), None);
    }

    #[test]
    fn the_writes_after_a_corrupt_log_record_are_read() {
        let directory = tempfile::tempdir().unwrap();
        fill(directory.path());
        corrupt(&largest(directory.path(), "log"));
        let meta = OfflineMeta::open(directory.path()).unwrap();
        let (rows, _) = rows_and_gaps(&meta);
        assert!((1_800..2_000).contains(&rows) && meta.fault().is_some(), "{rows} rows");
    }

    #[test]
    fn a_store_without_a_manifest_is_reassembled() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("meta");
        fill(&path);
        fs::remove_file(path.join("CURRENT")).unwrap();
        assert!(OfflineMeta::open(&path).is_err());
        let meta = OfflineMeta::reassemble(&path, &directory.path().join("scratch")).unwrap();
        assert_eq!(rows_and_gaps(&meta), (2_000, 0));
    }
}
