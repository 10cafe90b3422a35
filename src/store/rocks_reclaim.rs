//! The reclamation of the space of deleted rows, for a store that is no longer being written.
//!
//! RocksDB flushes and compacts only when new writes push it. Until then, deleted rows keep their
//! space in the write-ahead log (WAL) and in the tables, and scans step over their deletions.
//!
//! # Invariants
//! 1. A family is compacted only while a quarter of it is dead, so the work is proportional to the
//!    deletions and not to the size of the store.
//! 2. A step starts only if the disk has room for its output.

use rocksdb::properties::{self, PropName};
use rocksdb::{BottommostLevelCompaction, CompactOptions, FlushOptions, LiveFile};

use super::error::StoreError;
use super::meta::{Family, MetaStore};
use super::rocks::RocksMeta;
use super::rocks_stats::{BLOB_BYTES, BLOB_GARBAGE_BYTES, sum_property};
use super::rocks_tuner::set_blob_cutoff;

/// A family is compacted while at least this fraction of its bytes is dead.
const DEAD_DIVISOR: u64 = 4;
/// A family is left alone if it has fewer dead bytes than this, and also fewer deletions.
const DEAD_BYTES_MIN: u64 = 1 << 20;
const DELETIONS_MIN: u64 = 1_024;
/// The smallest excess of the WAL over the memtables that justifies a flush, in bytes.
const STALE_LOG_BYTES_MIN: u64 = 16 << 20;
/// The size of a memtable includes its unused last block, which has at most this many bytes.
const ARENA_BLOCK_MAX: u64 = 1 << 20;
/// The approximate size in bytes of a memtable entry with a short key and no value.
const ENTRY_BYTES_MIN: u64 = 32;
/// The number of files of the last level that one step rewrites.
const FILES_PER_STEP: usize = 4;
/// An upper estimate of the bytes that one step writes, apart from the contents of level 0.
pub(super) const STEP_BYTES: u64 = 1 << 30;

/// The contents of one column family, in its memtables and its files.
struct FamilyUsage {
    family: Family,
    files: Vec<LiveFile>,
    bytes: u64,
    deletions: u64,
    /// The estimated bytes of the rows that the deletions hide.
    deleted_bytes: u64,
    /// The garbage in the blob files, if one step can rewrite those. RocksDB collects larger sets.
    blob_garbage: u64,
}

impl FamilyUsage {
    fn of(meta: &RocksMeta, family: Family, all_files: &[LiveFile]) -> Self {
        let sum = |active: &PropName, immutable: &PropName| {
            meta.int_property(family, active) + meta.int_property(family, immutable)
        };
        let is_own = |file: &&LiveFile| file.column_family_name == family.name();
        let files: Vec<LiveFile> = all_files.iter().filter(is_own).cloned().collect();
        let buffered_entries =
            sum(properties::NUM_ENTRIES_ACTIVE_MEM_TABLE, properties::NUM_ENTRIES_IMM_MEM_TABLES);
        let deletions = files.iter().map(|file| file.num_deletions).sum::<u64>()
            + sum(properties::NUM_DELETES_ACTIVE_MEM_TABLE, properties::NUM_DELETES_IMM_MEM_TABLES);
        let entries = buffered_entries + files.iter().map(|file| file.num_entries).sum::<u64>();
        let [blob_bytes, garbage] = [BLOB_BYTES, BLOB_GARBAGE_BYTES]
            .map(|it| if family == Family::Inline { sum_property(&meta.database, it) } else { 0 });
        let live_blob_bytes = blob_bytes.saturating_sub(garbage);
        let allocated = meta.int_property(family, properties::CUR_SIZE_ALL_MEM_TABLES);
        let buffered_bytes =
            allocated.saturating_sub(ARENA_BLOCK_MAX).max(buffered_entries * ENTRY_BYTES_MIN);
        let other_bytes = live_blob_bytes + buffered_bytes;
        let bytes = other_bytes + size_of_files(&files);
        // After a restart, RocksDB loads the counts of the oldest files only gradually.
        let counted = other_bytes + size_of_files(files.iter().filter(|it| it.num_entries > 0));
        let row_bytes = counted / entries.saturating_sub(deletions).max(1);
        Self {
            family,
            files,
            bytes: bytes + garbage,
            deletions,
            deleted_bytes: deletions.saturating_mul(row_bytes).min(bytes),
            blob_garbage: if live_blob_bytes <= STEP_BYTES { garbage } else { 0 },
        }
    }

    /// Returns the dead bytes if they justify a compaction, and otherwise zero.
    fn due_bytes(&self) -> u64 {
        let dead = self.deleted_bytes + self.blob_garbage;
        let is_large = dead >= DEAD_BYTES_MIN || self.deletions >= DELETIONS_MIN;
        if is_large && dead >= self.bytes / DEAD_DIVISOR { dead } else { 0 }
    }

    /// Returns whether the next step rewrites all live bytes of the family.
    const fn collects_blob_files(&self) -> bool {
        self.blob_garbage > self.deleted_bytes
    }

    /// Returns the free space that a compaction step needs.
    fn room(&self) -> u64 {
        if self.collects_blob_files() {
            return self.bytes - self.blob_garbage;
        }
        let top = size_of_files(self.files.iter().filter(|file| file.level == 0));
        self.bytes.min(top + STEP_BYTES)
    }

    /// Returns the key at which a step that starts with `file` ends.
    fn end_of_step<'a>(&'a self, file: &'a LiveFile) -> Option<&'a [u8]> {
        let last_level = self.files.iter().map(|it| it.level).max().filter(|level| *level > 0);
        // RocksDB lists the files of each level except level 0 in key order.
        let below = self.files.iter().filter(|it| Some(it.level) == last_level);
        let limit = below.filter(|it| it.end_key >= file.start_key).nth(FILES_PER_STEP - 1);
        limit.map_or(&file.end_key, |it| (&it.end_key).min(&file.end_key)).as_deref()
    }
}

pub(super) fn size_of_files<'a>(files: impl IntoIterator<Item = &'a LiveFile>) -> u64 {
    files.into_iter().map(|file| file.size as u64).sum()
}

impl RocksMeta {
    fn family_usage(&self) -> Vec<FamilyUsage> {
        let files = self.database.live_files().unwrap_or_default();
        Family::ALL.iter().map(|family| FamilyUsage::of(self, *family, &files)).collect()
    }

    pub(super) fn buffered_bytes(&self) -> u64 {
        u64::try_from(self.buffers.get_usage()).unwrap_or(u64::MAX)
    }

    /// Returns the bytes of the WAL that only a rarely written family retains, if they are many.
    fn stale_log_bytes(&self) -> u64 {
        let stale = self.log_bytes().saturating_sub(self.buffered_bytes());
        if stale >= self.buffered_bytes().max(STALE_LOG_BYTES_MIN) { stale } else { 0 }
    }

    /// Implements [`MetaStore::reclaimable_bytes`].
    pub(super) fn due_bytes(&self) -> u64 {
        self.stale_log_bytes() + self.family_usage().iter().map(FamilyUsage::due_bytes).sum::<u64>()
    }

    /// Implements [`MetaStore::reclaim`] for a disk with `free` bytes left.
    pub(super) fn reclaim_step(&self, free: u64) -> Result<bool, StoreError> {
        let room = free.saturating_sub(self.working_room());
        // A WAL file is deleted only after every family has flushed its rows in that file. A small
        // queue is often due, and must not cause small flushes of the large families.
        let flushes_all =
            self.due_bytes() >= DEAD_BYTES_MIN.max(self.buffered_bytes() / DEAD_DIVISOR);
        for usage in self.family_usage() {
            if (flushes_all || usage.due_bytes() > 0) && self.buffered_bytes() <= room {
                let handle = self.family(usage.family)?;
                let flushed = self.database.flush_cf_opt(handle, &FlushOptions::new());
                flushed.map_err(|error| self.write_error(error.into_string()))?;
            }
        }
        for usage in self.family_usage() {
            if usage.due_bytes() > 0 && usage.room() <= room && self.compact_part(&usage)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Compacts a part of a family, and returns whether that had an effect. RocksDB reports the
    /// failure of a compaction only to later writes.
    fn compact_part(&self, usage: &FamilyUsage) -> Result<bool, StoreError> {
        let (handle, mut options) = (self.family(usage.family)?, CompactOptions::default());
        options.set_exclusive_manual_compaction(false);
        // A file that was merely moved to the last level still has its deletions.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        if usage.collects_blob_files() {
            set_blob_cutoff(&self.database, "1");
            self.database.compact_range_cf_opt(handle, None::<&[u8]>, None::<&[u8]>, &options);
            set_blob_cutoff(&self.database, self.tuner.lock().blob_cutoff());
            return Ok(sum_property(&self.database, BLOB_GARBAGE_BYTES) < usage.blob_garbage);
        }
        let densest = usage.files.iter().max_by_key(|file| file.num_deletions);
        let Some(file) = densest.filter(|file| file.num_deletions > 0) else { return Ok(false) };
        let (start, end) = (file.start_key.as_deref(), usage.end_of_step(file));
        self.database.compact_range_cf_opt(handle, start, end, &options);
        let is_unchanged = |other: &LiveFile| other.name == file.name && other.level == file.level;
        Ok(self.database.live_files().is_ok_and(|files| !files.iter().any(is_unchanged)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Family, FamilyUsage};

    #[test]
    fn collection_of_blob_files_needs_room_for_all_live_bytes() {
        let usage = FamilyUsage {
            family: Family::Inline,
            files: Vec::new(),
            bytes: 8 << 30,
            deletions: 0,
            deleted_bytes: 0,
            blob_garbage: 4 << 30,
        };

        assert_eq!((usage.due_bytes(), usage.room()), (4 << 30, 4 << 30));
    }
}
