//! The tuner, which adapts RocksDB's options to the size of the store and to the free disk space.
//!
//! Large write buffers reduce write amplification, but their log, flushes and compactions need disk
//! space. The buffers therefore grow with the live data, and shrink as the disk fills.
//!
//! # Invariants
//! 1. A nearly full disk has buffers of the initial size, which `MetaStore::working_room` covers.
//! 2. The buffers grow only after a file has reserved the space to flush them. Shrinking and startup
//!    release that space, so the store opens even if another program has filled the disk.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rocksdb::{DB, FlushOptions, properties};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::meta::{Family, MetaStore};
use super::rocks::RocksMeta;
use super::rocks_options::{FILTERED_FAMILIES, InlineStorage, level_base_bytes};
use super::rocks_stats::{BLOB_BYTES, BLOB_GARBAGE_BYTES, sum_property};
use quorate_base::env::log;

/// The name of the file that reserves the space for a flush.
pub(super) const RESERVE_FILE: &str = "flush-reserve";
/// The free space, as a multiple of the buffers, that they need to grow and to keep their size. A
/// compaction of level 0 writes up to eight times the buffers before it deletes anything.
const FREE_TO_GROW: u64 = 40;
const FREE_TO_KEEP: u64 = 24;
/// The buffers divided by this number limit a memtable of records. Small rows gain less from a large
/// memtable than bodies do, and take longer to insert and to recover.
const RECORD_BUFFER_DIVISOR: u64 = 8;
/// Number of deletions or merge operands at which a memtable is flushed. Reads step over each one.
pub(super) const SKIPPED_ENTRIES_MAX: u64 = 16_384;
/// Number of deletions at which a memtable is flushed once they have stopped.
const SETTLED_DELETIONS_MIN: u64 = 1_024;
/// The percentages of garbage in blob files at which their collection starts and stops.
const BLOB_GARBAGE_START: u64 = 20;
const BLOB_GARBAGE_STOP: u64 = 10;

/// The adjustable options of one store. Sizes are in bytes.
pub(super) struct Tuner {
    initial: u64,
    current: u64,
    pub(super) limit: u64,
    reserve_path: PathBuf,
    inline: InlineStorage,
    is_collecting_blobs: bool,
    /// The deletions in each family's memtable at the previous adjustment.
    deletions: [u64; Family::ALL.len()],
}

impl Tuner {
    /// Creates the tuner of a store with buffers of `initial` bytes.
    pub(super) fn new(directory: &Path, initial: u64, inline: InlineStorage) -> Self {
        Self {
            initial,
            current: initial,
            limit: initial,
            reserve_path: directory.join(RESERVE_FILE),
            inline,
            is_collecting_blobs: true,
            deletions: [0; Family::ALL.len()],
        }
    }

    /// Adjusts `meta`, whose disk has `free` bytes left. Blocks the calling thread.
    pub(super) fn adjust(&mut self, meta: &RocksMeta, free: u64) {
        let live = sum_property(&meta.database, properties::ESTIMATE_LIVE_DATA_SIZE.as_str());
        let (previous, wanted) = (self.current, self.wanted_size(live, free));
        if wanted != previous {
            self.resize(meta, wanted);
        }
        if previous > self.initial {
            // An idle column family retains the whole log while others flush on their own.
            let flushes_all = wanted < previous || meta.log_bytes() / 2 > previous;
            let is_due = |it: &Family| flushes_all || slows_reads(meta, *it);
            Family::ALL.into_iter().filter(is_due).for_each(|it| flush(&meta.database, it));
        }
        if free / FREE_TO_KEEP >= self.current {
            self.flush_settled_deletions(meta);
        }
        if self.inline == InlineStorage::BlobFiles {
            self.follow_blob_garbage(&meta.database);
        }
    }

    /// Flushes the memtables of which a finished purge has filled a quarter with deletions. Scans
    /// step over those until a compaction drops them, and an idle memtable is never flushed.
    fn flush_settled_deletions(&mut self, meta: &RocksMeta) {
        for (family, before) in Family::ALL.into_iter().zip(&mut self.deletions) {
            let deletions = meta.int_property(family, properties::NUM_DELETES_ACTIVE_MEM_TABLE);
            if std::mem::replace(before, deletions) == deletions
                && deletions >= SETTLED_DELETIONS_MIN
                && family != Family::Inline
                && deletions
                    >= meta.int_property(family, properties::NUM_ENTRIES_ACTIVE_MEM_TABLE) / 4
            {
                flush(&meta.database, family);
            }
        }
    }

    /// Returns the size for the buffers. The thresholds to grow and to shrink differ, because each
    /// compaction changes both arguments.
    fn wanted_size(&self, live: u64, free: u64) -> u64 {
        let round_down = |bytes: u64| bytes.checked_ilog2().map_or(0, |bits| 1_u64 << bits);
        let useful = round_down(live).saturating_mul(2);
        let at_least = useful.min(round_down(free / FREE_TO_GROW));
        let at_most = useful.saturating_mul(4).min(round_down(free / FREE_TO_KEEP));
        self.current.max(at_least).min(at_most).min(self.limit).max(self.initial)
    }

    fn resize(&mut self, meta: &RocksMeta, bytes: u64) {
        if let Err(error) = self.reserve(bytes - self.initial) {
            log::warn!(%error, "failed to reserve disk space for the write buffers");
            if bytes > self.current {
                return;
            }
        }
        self.current = bytes;
        meta.buffers.set_buffer_size(usize::try_from(bytes).unwrap_or(usize::MAX));
        for family in FILTERED_FAMILIES {
            let divisor = if family == Family::Inline { 1 } else { RECORD_BUFFER_DIVISOR };
            let buffer = (bytes / divisor).max(self.initial);
            let (size, level) = (buffer.to_string(), level_base_bytes(buffer).to_string());
            let options = [("write_buffer_size", &*size), ("max_bytes_for_level_base", &*level)];
            set_options(&meta.database, family, &options);
        }
        log::info!(bytes, "resized the write buffers");
    }

    /// Sets the size of the reserve file. A failure leaves the space that was reserved before.
    pub(super) fn reserve(&self, bytes: u64) -> io::Result<()> {
        if bytes == 0 {
            return fs::remove_file(&self.reserve_path);
        }
        let file =
            File::options().write(true).create(true).truncate(false).open(&self.reserve_path)?;
        file.set_len(bytes)?;
        match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
            // Such a file system cannot hold the reserve for the initial buffers either.
            Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Enables the collection of blob files only while they hold garbage, because compactions
    /// rewrite every body below the age cutoff even if its file holds none.
    fn follow_blob_garbage(&mut self, database: &DB) {
        let garbage = sum_property(database, BLOB_GARBAGE_BYTES);
        let percent = garbage.saturating_mul(100) / sum_property(database, BLOB_BYTES).max(1);
        let threshold =
            if self.is_collecting_blobs { BLOB_GARBAGE_STOP } else { BLOB_GARBAGE_START };
        let should_collect = percent >= threshold;
        if should_collect != self.is_collecting_blobs {
            self.is_collecting_blobs = should_collect;
            set_blob_cutoff(database, self.blob_cutoff());
        }
    }

    pub(super) const fn blob_cutoff(&self) -> &'static str {
        if self.is_collecting_blobs { "0.25" } else { "0" }
    }
}

/// Sets the oldest fraction of the blob files whose live bodies a compaction rewrites.
pub(super) fn set_blob_cutoff(database: &DB, cutoff: &str) {
    set_options(database, Family::Inline, &[("blob_garbage_collection_age_cutoff", cutoff)]);
}

/// Returns whether the memtable of `family` has many entries that reads must step over.
fn slows_reads(meta: &RocksMeta, family: Family) -> bool {
    let property = match family {
        // Requests look bodies up by key, and an early flush would defeat the large buffer.
        Family::Inline => return false,
        Family::Leaves => properties::NUM_ENTRIES_ACTIVE_MEM_TABLE,
        _ => properties::NUM_DELETES_ACTIVE_MEM_TABLE,
    };
    meta.int_property(family, property) >= SKIPPED_ENTRIES_MAX
}

/// Starts a flush. If the disk has failed, the next write reports that.
fn flush(database: &DB, family: Family) {
    let mut options = FlushOptions::default();
    options.set_wait(false);
    if let Some(handle) = database.cf_handle(family.name())
        && let Err(error) = database.flush_cf_opt(handle, &options)
    {
        log::warn!(%error, table = family.name(), "failed to start a flush");
    }
}

/// Changes options. They take effect even if RocksDB cannot write its informational options file.
fn set_options(database: &DB, family: Family, options: &[(&str, &str)]) {
    if let Some(handle) = database.cf_handle(family.name())
        && let Err(error) = database.set_options_cf(handle, options)
    {
        log::warn!(%error, table = family.name(), "failed to save changed RocksDB options");
    }
}
