//! The real metadata store: RocksDB with one column family per [`Family`].
//!
//! # Failure handling
//! - *A power failure tears the last records of the write-ahead log (WAL).* The batches in those
//!   records were never acknowledged and are dropped.
//! - *A synced WAL record is corrupt.* Opening fails. RocksDB's default recovery mode would
//!   silently roll back instead.
//! - *A file is missing or truncated.* Opening fails, and deletes nothing (`sync_record.rs`).
//! - *A sync fails.* Every later write is rejected. The WAL may exist only in the page cache, so
//!   the next start writes its rows to synced SST files before it serves any of them.
//! - *A block of an SST file is corrupt.* Its rows are not served. Once a compaction reaches the
//!   block, every write is rejected and the node must be rebuilt.
//! - *A body in a blob file is corrupt.* That body is not served. Garbage collection of the blob
//!   file fails like a compaction if the row has not been repaired by then.
//! - *The disk hangs.* A read that misses the cache blocks only its own task.
//! - *The disk is full.* RocksDB resumes automatically when space is available.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    ColumnFamily, DB, DBRawIterator, ErrorKind, ReadOptions, ReadTier, WriteBatch,
    WriteBufferManager, WriteOptions, properties,
};

use super::corrupt_reads::CorruptRead;
use super::error::StoreError;
use super::inline_reads::InlineReads;
use super::meta::{
    Batch, Cached, Durability, Family, FamilyVisitor, KeyRange, MetaStats, MetaStore, Visit,
    encode_sum,
};
use super::metrics::{CACHED_ROW_READS, CORRUPT_ROWS, UNCACHED_ROW_READS};
use super::os_disk::retry_while_locked;
use super::page_cache::ReadTimer;
use super::rocks_erasure::Erasure;
use super::rocks_messages::{is_corruption, is_disk_full, is_wal_failure};
use super::rocks_opener::{DatabaseOpener, REBUILD_ADVICE, log_bytes_in, markers_of, open_error};
use super::rocks_options::{InlineStorage, MetaOptions};
use super::rocks_shared::{SharedRocks, StoreShare};
use super::rocks_stats::{BLOB_BYTES, EngineStats, sum_property};
use super::rocks_tuner::Tuner;
use super::row_changes::{RowChange, net_changes};
use super::row_expiry::{ExpiryFilter, RowExpiry};
use super::sync_record::{SyncRecorder, SyncedWrite};
use super::wal_markers::WalMarkers;
use quorate_base::env::{UnixMillis, is_async_thread, leave_runtime, log, note_disk_call};
use quorate_base::types::ByteCount;

/// Bytes reserved in a write batch for the framing of each row, and for the header and the marker.
const FRAMING_BYTES: usize = 34;

/// A RocksDB database in its own directory. A synced write is on stable storage when it returns.
pub struct RocksMeta {
    pub(super) database: DB,
    pub(super) path: PathBuf,
    pub(super) erasure: Erasure,
    share: StoreShare,
    pub(super) buffers: WriteBufferManager,
    pub(super) tuner: Mutex<Tuner>,
    /// Disk space in bytes for a flush of the initial write buffers plus a WAL of the same size.
    working_room: u64,
    markers: WalMarkers,
    recorder: SyncRecorder,
    /// The options of a read that must not access the disk.
    memory_only: ReadOptions,
    /// The options of a read that must not add blocks to the cache.
    uncached: ReadOptions,
    inline_reads: InlineReads,
    read_timer: ReadTimer,
    expiry: ExpiryFilter,
    /// The highest sequence number known to be on stable storage. It starts at 0, because rows from
    /// earlier runs are already in SST files and do not depend on the WAL.
    synced: AtomicU64,
    /// The error of the first failed write or sync. Once it is set, all writes are rejected.
    stopped: Mutex<Option<String>>,
    corrupt_reads: Mutex<Vec<CorruptRead>>,
}

impl RocksMeta {
    /// Opens the database in `path`, creating it if the directory has never held one.
    ///
    /// # Errors
    /// Returns [`StoreError::Io`] if another process has the database open or a system call fails,
    /// and [`StoreError::Damaged`] if a file is missing, is truncated or fails its checksum.
    pub fn open(path: &Path, options: MetaOptions) -> Result<Self, StoreError> {
        Self::open_with(path, options, InlineStorage::Tables)
    }

    /// Behaves like [`RocksMeta::open`], and stores new inline bodies as `inline` specifies. Bodies
    /// that were stored in the other form remain readable.
    ///
    /// # Errors
    /// Returns the errors of [`RocksMeta::open`].
    pub fn open_with(
        path: &Path,
        options: MetaOptions,
        inline: InlineStorage,
    ) -> Result<Self, StoreError> {
        Self::open_shared(path, options, inline, &SharedRocks::new(options.block_cache))
    }

    /// Behaves like [`RocksMeta::open_with`], but uses the block cache of `shared` and ignores
    /// [`MetaOptions::block_cache`].
    ///
    /// # Errors
    /// Returns the errors of [`RocksMeta::open`].
    pub fn open_shared(
        path: &Path,
        options: MetaOptions,
        inline: InlineStorage,
        shared: &SharedRocks,
    ) -> Result<Self, StoreError> {
        std::fs::create_dir_all(path).map_err(|error| StoreError::io("create", path, &error))?;
        // Cargo reads these flags from .cargo/config.toml, but not when it installs from a URL.
        if cfg!(all(target_arch = "x86_64", not(target_feature = "sse4.2"))) {
            log::warn!(
                "RocksDB was built without hardware checksums, which makes them 30 times slower; \
                 rebuild with RUSTFLAGS='-C target-cpu=x86-64-v2 -C target-feature=+pclmulqdq'"
            );
        }
        let share = shared.join().map_err(|error| open_error(path, &error))?;
        let buffers =
            WriteBufferManager::new_write_buffer_manager(options.write_buffers.as_usize(), false);
        let tuner = Tuner::new(path, options.write_buffers.0, inline);
        // Recovery may need the space. The file exists only if the buffers of the last run grew.
        drop(tuner.reserve(0));
        let expiry = &ExpiryFilter::default();
        let opener = DatabaseOpener {
            path,
            cache: share.cache(),
            buffers: &buffers,
            options,
            inline,
            expiry,
        };
        let database = retry_while_locked(|| opener.database())?;
        let markers = markers_of(&database).map_err(|error| open_error(path, &error))?;
        let mut memory_only = ReadOptions::default();
        memory_only.set_read_tier(ReadTier::BlockCache);
        let mut uncached = ReadOptions::default();
        uncached.fill_cache(false);
        Ok(Self {
            erasure: Erasure::new(database.latest_sequence_number()),
            database,
            path: path.to_owned(),
            share,
            buffers,
            tuner: Mutex::new(tuner),
            working_room: options.write_buffers.0.saturating_mul(2),
            markers,
            recorder: SyncRecorder::start(path, markers),
            memory_only,
            uncached,
            inline_reads: InlineReads::default(),
            read_timer: ReadTimer::default(),
            expiry: expiry.clone(),
            synced: AtomicU64::new(0),
            stopped: Mutex::new(None),
            corrupt_reads: Mutex::default(),
        })
    }

    /// Allows [`MetaStore::tune`] to grow the write buffers to `limit`.
    #[must_use]
    pub fn growing_to(mut self, limit: ByteCount) -> Self {
        self.tuner.get_mut().limit = limit.0;
        self
    }

    pub(super) fn family(&self, family: Family) -> Result<&ColumnFamily, StoreError> {
        self.database.cf_handle(family.name()).ok_or_else(|| StoreError::Damaged {
            path: self.path.clone(),
            reason: format!("column family '{}' is missing", family.name()),
        })
    }

    fn read_error(&self, error: &rocksdb::Error, read: CorruptRead) -> StoreError {
        let path = self.path.clone();
        let reason = error.to_string();
        match error.kind() {
            ErrorKind::Corruption => {
                CORRUPT_ROWS.inc();
                log::error!(path = %path.display(), reason, "failed to read a corrupt row");
                let mut reads = self.corrupt_reads.lock();
                if reads.len() < CorruptRead::COUNT_MAX && !reads.contains(&read) {
                    reads.push(read);
                }
                StoreError::Damaged { path, reason }
            }
            _ => StoreError::Io { action: "read rows in", path, reason },
        }
    }

    pub(super) fn write_error(&self, reason: String) -> StoreError {
        let path = self.path.clone();
        // RocksDB recovers from a full disk automatically, but it treats an exceeded quota as a
        // disk failure.
        if is_disk_full(&reason) && !is_wal_failure(&reason) {
            return StoreError::Full { path };
        }
        let reason = match is_corruption(&reason) {
            // A compaction found the corruption, and the first compaction after every restart will
            // find it again.
            true => format!(
                "{reason}. The metadata store is corrupt and will stop this node after every \
                 restart. {REBUILD_ADVICE}, but first wait until the log reports that the node's hints \
                 (see quorate hints) have been handed off"
            ),
            false => reason,
        };
        self.stopped.lock().get_or_insert_with(|| reason.clone());
        StoreError::Stopped { path, reason }
    }

    fn check_running(&self) -> Result<(), StoreError> {
        match &*self.stopped.lock() {
            None => Ok(()),
            Some(reason) => {
                Err(StoreError::Stopped { path: self.path.clone(), reason: reason.clone() })
            }
        }
    }

    /// Runs `read`, which may wait for the disk, without blocking an async thread.
    fn read_disk<T>(&self, read: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
        self.inline_reads.run(read).unwrap_or_else(|| {
            let reason = "the disk does not respond; check the kernel log".to_owned();
            Err(StoreError::Io { action: "read rows in", path: self.path.clone(), reason })
        })
    }

    fn visit_rows(
        &self,
        mut rows: DBRawIterator<'_>,
        family: Family,
        range: &KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
    ) -> Result<(), StoreError> {
        rows.seek(&range.start);
        while let Some((key, value)) = rows.item() {
            match visit(key, value) {
                Visit::Next => rows.next(),
                Visit::Seek(target) => seek_ahead(&mut rows, &target),
                Visit::Stop => return Ok(()),
            }
        }
        rows.status().map_err(|error| self.read_error(&error, CorruptRead::of_range(family, range)))
    }

    pub(super) fn free_bytes(&self) -> Option<u64> {
        let space = rustix::fs::statvfs(&self.path).ok()?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
    }

    /// Writes `batches` and the keys of their erasure marks atomically.
    fn write_marked(
        &self,
        batches: &[Batch],
        marks: &[Vec<u8>],
        durability: Durability,
    ) -> Result<(), StoreError> {
        let changes = net_changes(batches);
        let bytes: usize = batches.iter().map(Batch::weight).sum();
        let mut all = WriteBatch::with_capacity_bytes(bytes + (changes.len() + 1) * FRAMING_BYTES);
        let marker = self.synced.load(Ordering::Acquire);
        if durability == Durability::Synced {
            all.put_log_data(self.markers.encode(marker));
        }
        for ((family, key), change) in changes {
            let family = self.family(family)?;
            match change {
                RowChange::Put(value) => all.put_cf(family, key, value),
                RowChange::Delete => all.delete_cf(family, key),
                RowChange::Add(amount) => all.merge_cf(family, key, encode_sum(amount)),
            }
        }
        for mark in marks {
            all.put_cf(self.family(Family::Local)?, mark, b"");
        }
        // Each row gets a sequence number in WAL order. Concurrent writes can only move this batch
        // later in the WAL, and a sync covers everything before the batch, so `through` is a safe
        // lower bound.
        let rows = u64::try_from(all.len()).unwrap_or_default();
        let through = self.database.latest_sequence_number().saturating_add(rows);
        let mut options = WriteOptions::default();
        options.set_sync(durability == Durability::Synced);
        self.database
            .write_opt(all, &options)
            .map_err(|error| self.write_error(error.into_string()))?;
        if durability == Durability::Synced {
            self.synced.fetch_max(through, Ordering::AcqRel);
            self.recorder.note(SyncedWrite { through, marker });
        }
        Ok(())
    }

    fn rows_estimated(&self, family: Family) -> u64 {
        self.int_property(family, properties::ESTIMATE_NUM_KEYS)
    }

    pub(super) fn int_property(&self, family: Family, property: &properties::PropName) -> u64 {
        let Ok(handle) = self.family(family) else { return 0 };
        self.database.property_int_value_cf(handle, property).ok().flatten().unwrap_or(0)
    }
}

impl MetaStore for RocksMeta {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let failed =
            |error: rocksdb::Error| self.read_error(&error, CorruptRead::of_row(family, key));
        let handle = self.family(family)?;
        if is_async_thread()
            && let Ok(value) = self.database.get_cf_opt(handle, key, &self.memory_only)
        {
            return Ok(value.map(Bytes::from));
        }
        let read = || match family != Family::Inline || self.share.admits_body() {
            true => self.database.get_cf(handle, key),
            false => self.database.get_cf_opt(handle, key, &self.uncached),
        };
        Ok(self.read_disk(|| self.read_timer.measure(read).map_err(failed))?.map(Bytes::from))
    }

    fn first_key(
        &self,
        family: Family,
        range: &KeyRange,
        visit: &mut dyn FnMut(&[u8]),
    ) -> Result<(), StoreError> {
        let failed =
            |error: rocksdb::Error| self.read_error(&error, CorruptRead::of_range(family, range));
        let family = self.family(family)?;
        let mut seek = |tier| {
            let mut options = bounded_read_options(range);
            options.set_read_tier(tier);
            let mut rows = self.database.raw_iterator_cf_opt(family, options);
            rows.seek(&range.start);
            rows.status().map(|()| rows.key().into_iter().for_each(&mut *visit))
        };
        if is_async_thread() && seek(ReadTier::BlockCache).is_ok() {
            return Ok(());
        }
        self.read_disk(|| seek(ReadTier::All).map_err(failed))
    }

    fn get_cached(&self, family: Family, key: &[u8]) -> Result<Cached, StoreError> {
        match self.database.get_cf_opt(self.family(family)?, key, &self.memory_only) {
            Ok(value) => {
                CACHED_ROW_READS.inc();
                Ok(Cached::Known(value.map(Bytes::from)))
            }
            Err(error) if error.kind() == ErrorKind::Incomplete => {
                UNCACHED_ROW_READS.inc();
                Ok(Cached::Unknown)
            }
            Err(error) => Err(self.read_error(&error, CorruptRead::of_row(family, key))),
        }
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
    ) -> Result<(), StoreError> {
        let mut options = bounded_read_options(range);
        // Bodies and the garbage collection queue would evict the records that clients read.
        options.fill_cache(!matches!(family, Family::Inline | Family::Unrefs));
        self.read_disk(|| {
            let rows = self.database.raw_iterator_cf_opt(self.family(family)?, options);
            self.visit_rows(rows, family, range, visit)
        })
    }

    fn scan_backward(
        &self,
        family: Family,
        range: &KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
    ) -> Result<(), StoreError> {
        note_disk_call("scan rows");
        let mut options = bounded_read_options(range);
        options.set_iterate_lower_bound(range.start.clone());
        let mut rows = self.database.raw_iterator_cf_opt(self.family(family)?, options);
        rows.seek_to_last();
        while let Some((key, value)) = rows.item() {
            match visit(key, value) {
                Visit::Seek(end) if end.as_slice() < key => {
                    rows.seek_for_prev(&end);
                    if rows.key() == Some(end.as_slice()) {
                        rows.prev();
                    }
                }
                Visit::Next | Visit::Seek(_) => rows.prev(),
                Visit::Stop => return Ok(()),
            }
        }
        rows.status().map_err(|error| self.read_error(&error, CorruptRead::of_range(family, range)))
    }

    fn scan_together(
        &self,
        ranges: &[(Family, KeyRange)],
        visit: &mut FamilyVisitor<'_>,
    ) -> Result<(), StoreError> {
        note_disk_call("scan rows");
        let view = self.database.snapshot();
        for (family, range) in ranges {
            let rows = view.raw_iterator_cf_opt(self.family(*family)?, bounded_read_options(range));
            self.visit_rows(rows, *family, range, &mut |key, value| visit(*family, key, value))?;
        }
        Ok(())
    }

    fn write(&self, batches: &[Batch], durability: Durability) -> Result<(), StoreError> {
        note_disk_call("write rows");
        self.check_running()?;
        self.erasure.with_marks(batches, |marks| self.write_marked(batches, marks, durability))
    }

    fn sync(&self) -> Result<(), StoreError> {
        note_disk_call("sync rows");
        self.check_running()?;
        let through = self.database.latest_sequence_number();
        self.database.flush_wal(true).map_err(|error| self.write_error(error.into_string()))?;
        self.synced.fetch_max(through, Ordering::AcqRel);
        self.recorder.refresh();
        Ok(())
    }

    fn stop_writes(&self, reason: &str) {
        self.stopped.lock().get_or_insert_with(|| reason.to_owned());
    }

    fn approximate_bytes(&self, family: Family, range: &KeyRange) -> u64 {
        // An open range ends above every stored key, because no key starts with this many 0xff bytes.
        let end = range.end.as_deref().unwrap_or(&[0xff; 32]);
        let ranges = [rocksdb::Range::new(&range.start, end)];
        let sizes = leave_runtime(|| {
            self.family(family).map(|it| self.database.get_approximate_sizes_cf(it, &ranges))
        });
        sizes.into_iter().flatten().sum()
    }

    fn take_corrupt_reads(&self) -> Vec<CorruptRead> {
        std::mem::take(&mut *self.corrupt_reads.lock())
    }

    fn expire_rows(&self, rule: Arc<dyn RowExpiry>) -> Result<(), StoreError> {
        self.expiry.set(rule);
        Ok(())
    }

    fn working_room(&self) -> u64 {
        self.working_room
    }

    fn log_bytes(&self) -> u64 {
        log_bytes_in(&self.path)
    }

    fn write_checkpoint(&self, directory: &Path) -> Result<(), StoreError> {
        self.check_running()?;
        Checkpoint::new(&self.database)
            .and_then(|checkpoint| checkpoint.create_checkpoint(directory))
            .map_err(|error| StoreError::io("create", directory, &std::io::Error::other(error)))
    }

    fn tune(&self) {
        self.recorder.refresh();
        if let (Ok(()), Some(free)) = (self.check_running(), self.free_bytes()) {
            self.tuner.lock().adjust(self, free);
        }
    }

    fn has_fast_reads(&self) -> bool {
        self.read_timer.is_fast()
    }

    fn rows_written(&self) -> Option<u64> {
        Some(self.database.latest_sequence_number())
    }

    fn reclaimable_bytes(&self) -> u64 {
        self.due_bytes()
    }

    fn reclaim(&self) -> Result<bool, StoreError> {
        note_disk_call("reclaim rows");
        self.check_running()?;
        let has_progressed = self.reclaim_step(self.free_bytes().unwrap_or(0))?;
        // The buffers and the collection of blob files follow the sizes that have just changed.
        self.tune();
        Ok(has_progressed)
    }

    fn time_until_erasure(&self, now: UnixMillis, after: Duration) -> Option<Duration> {
        self.erasure.wait(now, after)
    }

    fn erase_step(&self, boot: u32, now: UnixMillis, after: Duration) -> Result<(), StoreError> {
        note_disk_call("erase rows");
        self.check_running()?;
        self.advance_erasure(boot, now, after)
    }

    fn erase_family(&self, family: Family) -> Result<(), StoreError> {
        note_disk_call("erase rows");
        self.check_running()?;
        self.erase_now(family)
    }

    fn figures(&self) -> MetaStats {
        let sum = |property| sum_property(&self.database, property);
        // RocksDB can wait for the disk while it holds the mutex that these properties need.
        leave_runtime(|| MetaStats {
            memtable_bytes: u64::try_from(self.buffers.get_usage()).unwrap_or(u64::MAX),
            cache_bytes: self.share.cache_bytes(),
            disk_bytes: sum(properties::TOTAL_SST_FILES_SIZE.as_str()) + sum(BLOB_BYTES),
            rows_estimated: Family::ALL
                .map(|family| (family.name(), self.rows_estimated(family)))
                .to_vec(),
        })
    }

    fn update_metrics(&self) {
        EngineStats::of(&self.database).publish();
    }
}

/// Returns read options that stop an iterator at the end of `range`.
fn bounded_read_options(range: &KeyRange) -> ReadOptions {
    let mut options = ReadOptions::default();
    if let Some(end) = &range.end {
        options.set_iterate_upper_bound(end.clone());
    }
    options
}

/// Seeks to `target`. If `target` is not after the current key, advances by one row so that a
/// visitor cannot loop forever.
fn seek_ahead(rows: &mut DBRawIterator<'_>, target: &[u8]) {
    match rows.key() {
        Some(key) if target > key => rows.seek(target),
        _ => rows.next(),
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use memchr::memmem;
    use tempfile::TempDir;

    use super::{MetaOptions, RocksMeta};
    use crate::sync_record::RECORD_FILE;
    use crate::{Batch, Durability, Family, MetaStore, StoreError};

    const ROWS: [&str; 3] = ["first row", "second row", "third row"];
    /// Number of times a row's key is repeated in its value, so that each record spans several WAL
    /// blocks.
    const REPEATS: usize = 8000;

    fn open(directory: &Path) -> Result<RocksMeta, StoreError> {
        RocksMeta::open(directory, MetaOptions::default())
    }

    /// Opens a store and writes all rows. If `second` is `Derived`, a separate sync makes the
    /// second row durable.
    fn filled(directory: &Path, second: Durability) -> RocksMeta {
        let meta = open(directory).unwrap();
        let durabilities = [Durability::Synced, second, Durability::Synced];
        for (row, durability) in ROWS.into_iter().zip(durabilities) {
            let mut batch = Batch::new();
            batch.put(Family::Local, row, row.repeat(REPEATS));
            meta.write(&[batch], durability).unwrap();
            if durability == Durability::Derived {
                meta.sync().unwrap();
            }
        }
        meta
    }

    fn rows_in(meta: &RocksMeta) -> [bool; 3] {
        ROWS.map(|row| meta.get(Family::Local, row.as_bytes()).unwrap().is_some())
    }

    /// Copies the directory of a store that is still open. RocksDB deletes obsolete files in the
    /// background, so a listed file may no longer exist.
    fn copy(meta: &RocksMeta) -> TempDir {
        let directory = tempfile::tempdir().unwrap();
        for entry in std::fs::read_dir(&meta.path).unwrap() {
            let entry = entry.unwrap();
            let target = directory.path().join(entry.file_name());
            if let Err(error) = std::fs::copy(entry.path(), target) {
                assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{entry:?}: {error}");
            }
        }
        directory
    }

    /// Applies `change` to every file with the extension `kind`, and returns the number of files.
    fn change_files(directory: &Path, kind: &str, change: fn(&mut Vec<u8>)) -> usize {
        let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let of_kind = paths.filter(|path| path.extension().is_some_and(|found| found == kind));
        let of_kind: Vec<PathBuf> = of_kind.collect();
        for path in &of_kind {
            let mut bytes = std::fs::read(path).unwrap();
            change(&mut bytes);
            std::fs::write(path, bytes).unwrap();
        }
        of_kind.len()
    }

    fn change_log(directory: &Path, change: fn(&mut Vec<u8>)) {
        change_files(directory, "log", change);
    }

    fn zero_last(log: &mut [u8], count: usize) {
        let start = log.len() - count;
        log[start..].fill(0);
    }

    #[test]
    fn torn_write_does_not_hide_synced_rows() {
        let directory = tempfile::tempdir().unwrap();
        let meta = filled(directory.path(), Durability::Synced);
        let tears: [fn(&mut Vec<u8>); 3] = [
            |log| log.truncate(log.len() - 100),
            |log| zero_last(log, 100),
            |log| zero_last(log, 50_000),
        ];

        for (index, tear) in tears.into_iter().enumerate() {
            let crashed = copy(&meta);
            change_log(crashed.path(), tear);
            // A write that a power failure tears is not in the record yet.
            std::fs::remove_file(crashed.path().join(RECORD_FILE)).unwrap();

            let found = open(crashed.path()).unwrap();
            assert_eq!(rows_in(&found), [true, true, false], "tear {index}");
        }
    }

    #[test]
    fn lost_end_of_the_log_fails_open() {
        let directory = tempfile::tempdir().unwrap();
        let meta = filled(directory.path(), Durability::Synced);
        meta.sync().unwrap();
        let cuts: [fn(&mut Vec<u8>); 2] = [Vec::clear, |log| log.truncate(log.len() - 1)];

        for cut in cuts {
            let stopped = copy(&meta);
            change_log(stopped.path(), cut);

            assert!(matches!(open(stopped.path()), Err(StoreError::Damaged { .. })));
        }
    }

    #[test]
    fn corrupt_synced_row_fails_open_without_dropping_data() {
        for second in [Durability::Synced, Durability::Derived] {
            let directory = tempfile::tempdir().unwrap();
            let crashed = copy(&filled(directory.path(), second));
            // Applying this function twice restores the log.
            let damage: fn(&mut Vec<u8>) = |log| {
                let at = memmem::find(log, b"econd row").unwrap();
                log[at - 1] ^= 1;
            };

            change_log(crashed.path(), damage);
            let open_failure = open(crashed.path()).map(drop);
            let has_remedy = matches!(
                &open_failure,
                Err(StoreError::Damaged { reason, .. }) if reason.contains("--rebuild")
            );
            assert!(has_remedy, "{second:?}: {open_failure:?}");

            change_log(crashed.path(), damage);
            assert_eq!(rows_in(&open(crashed.path()).unwrap()), [true; 3], "{second:?}");
        }
    }

    #[test]
    fn open_flushes_the_previous_wal_to_sst_files() {
        let directory = tempfile::tempdir().unwrap();
        let crashed = copy(&filled(directory.path(), Durability::Synced));
        let started = open(crashed.path()).unwrap();

        let without_log = copy(&started);
        change_log(without_log.path(), Vec::clear);

        assert_eq!(rows_in(&open(without_log.path()).unwrap()), [true; 3]);
    }

    #[test]
    fn corrupt_block_stops_the_store_after_each_start_with_a_remedy() {
        let directory = tempfile::tempdir().unwrap();
        // Each start flushes the previous WAL to an SST file. All files have the same keys, so a
        // compaction must read them.
        for _ in 0..2 {
            drop(filled(directory.path(), Durability::Synced));
        }
        drop(open(directory.path()).unwrap());
        // An SST file begins with row data.
        let corrupted = change_files(directory.path(), "sst", |table| table[10] ^= 1);
        assert_eq!(corrupted, 2);

        for start in 1..=2 {
            let meta = open(directory.path()).unwrap();
            let everything = None::<&[u8]>;
            let family = meta.family(Family::Local).unwrap();
            meta.database.compact_range_cf(family, everything, everything);

            let mut batch = Batch::new();
            batch.put(Family::Local, "a row", "new value");
            let open_failure = meta.write(&[batch], Durability::Synced);

            let has_remedy = matches!(
                &open_failure,
                Err(StoreError::Stopped { reason, .. }) if reason.contains("--rebuild")
            );
            assert!(has_remedy, "start {start}: {open_failure:?}");
        }
    }

    #[test]
    fn missing_file_below_blockstorage_is_not_reported_as_a_lock_conflict() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("blockstorage");
        std::fs::create_dir(&directory).unwrap();
        drop(open(&directory).unwrap());
        std::fs::write(directory.join("CURRENT"), "MANIFEST-999999\n").unwrap();

        let message = open(&directory).map(drop).unwrap_err().to_string();

        assert!(message.contains("MANIFEST-999999"), "{message}");
        assert!(!message.contains("holds the lock"), "{message}");
    }

    #[test]
    fn full_disk_stops_the_store_only_if_the_wal_failed() {
        let directory = tempfile::tempdir().unwrap();
        let meta = open(directory.path()).unwrap();
        let error = |call: &str, file: &str| {
            let no_space = "No space left on device";
            meta.write_error(format!("IO error: {no_space}: While {call}: {file}: {no_space}"))
        };

        let begin = "open a file for appending";
        for (call, file) in
            [("appending to file", "9.log"), ("fdatasync", "a.log/9.sst"), (begin, "9.sst")]
        {
            assert!(matches!(error(call, file), StoreError::Full { .. }), "{call} {file}");
        }
        meta.sync().unwrap();

        for call in ["fdatasync", begin] {
            let failed = error(call, "9.log");
            assert!(matches!(failed, StoreError::Stopped { .. }), "{failed}");
        }
        assert!(matches!(meta.sync(), Err(StoreError::Stopped { .. })));
    }
}
