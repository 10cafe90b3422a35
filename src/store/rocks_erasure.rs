//! The erasure of deleted and replaced rows from the files of the metadata store, by a deadline.
//!
//! A write that deletes or replaces a row also stores a *mark*, which is a prefix of the row's key.
//! The marks of one partition merge into their common prefix, so few writes add one. Once the oldest
//! mark is due, a *sweep* flushes the write-ahead log and compacts the tables under the marks.
//!
//! # Invariants
//! 1. A mark is written no later than the change that it covers, and is deleted only after a sweep
//!    that began after that change.
//! 2. A sweep rewrites only tables that overlap a mark. Blob files have no key order, so all of them
//!    are rewritten. A store without marks is never flushed or compacted.
//!
//! # Failure handling
//! - *The node stops during a sweep.* The marks remain due, and the sweep starts again.
//! - *A release without marks has run.* The boot counter reveals that, and all keys are marked.
//! - *The disk lacks space, or a compaction fails.* The step fails and is repeated.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rocksdb::{BottommostLevelCompaction, CompactOptions, FlushOptions, LiveFile, properties};

use super::error::StoreError;
use super::meta::{Batch, Durability, Family, KeyRange, MetaStore, Visit, next_prefix};
use super::rocks::RocksMeta;
use super::rocks_reclaim::{STEP_BYTES, size_of_files};
use super::rocks_stats::{BLOB_BYTES, sum_property};
use super::rocks_tuner::set_blob_cutoff;
use quorate_base::env::UnixMillis;

/// The families whose rows hold bodies, values, headers or keys. A mark stores the position in this
/// list.
const FAMILIES: [Family; 7] = [
    Family::Objects,
    Family::Inline,
    Family::Uploads,
    Family::Credentials,
    Family::Kv,
    Family::Versions,
    Family::Registers,
];
const MARK_PREFIX: &[u8] = b"erasure|mark|";
const STATE_KEY: &[u8] = b"erasure|state";
/// The length of the partition number with which a key starts.
const PARTITION_BYTES: usize = 4;
/// The number of marked partitions in all families, beyond which a mark covers its whole family.
const PARTITIONS_MAX: usize = 16_384;

/// A position in [`FAMILIES`] and a key prefix.
type Mark = (u8, Vec<u8>);

/// The marks that the next sweep takes.
#[derive(Default)]
struct Marks {
    /// The store's sequence number at its opening or at the start of the last sweep.
    generation: u64,
    /// For each family and partition, the prefix that a stored mark of this generation covers.
    stored: BTreeMap<(u8, [u8; PARTITION_BYTES]), Vec<u8>>,
    /// The families that a stored mark of this generation covers as a whole.
    whole: [bool; FAMILIES.len()],
    schedule: Schedule,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Schedule {
    /// The stored schedule has not been read yet.
    #[default]
    Unknown,
    /// No mark has a date.
    Undated,
    /// The oldest mark was first seen at this time.
    Since(UnixMillis),
}

/// The remaining work of a sweep.
struct Sweep {
    started: UnixMillis,
    generation: u64,
    /// The marks in descending order.
    marks: Vec<Mark>,
    /// The family and the key below which the marks are done.
    position: Mark,
    /// The key from which the blob files are rewritten after the marks, if there are any.
    blobs_from: Option<Vec<u8>>,
    /// The deletion of the stored marks.
    cleanup: Batch,
}

/// The state of the erasure in one store.
#[derive(Default)]
pub(super) struct Erasure {
    /// Held for reading by each write that needs a mark, so that none spans the start of a sweep.
    gate: RwLock<()>,
    /// Never held during I/O.
    marks: Mutex<Marks>,
    sweep: Mutex<Option<Sweep>>,
}

fn partition_of(key: &[u8]) -> [u8; PARTITION_BYTES] {
    key.first_chunk().copied().unwrap_or_default()
}

fn mark_key(generation: u64, (family, prefix): &Mark) -> Vec<u8> {
    [MARK_PREFIX, &generation.to_be_bytes(), &[*family], prefix].concat()
}

fn parse_mark(key: &[u8]) -> Option<(u64, Mark)> {
    let (generation, rest) = key.strip_prefix(MARK_PREFIX)?.split_first_chunk()?;
    let (family, prefix) = rest.split_first()?;
    Some((u64::from_be_bytes(*generation), (*family, prefix.to_vec())))
}

/// Returns the boot counter and the date of the oldest mark.
fn parse_state(row: &[u8]) -> Option<(u32, Option<UnixMillis>)> {
    let (boot, since) = row.split_first_chunk()?;
    let since = since.first_chunk().map(|it| UnixMillis(u64::from_be_bytes(*it)));
    Some((u32::from_be_bytes(*boot), since))
}

fn put_state(batch: &mut Batch, boot: u32, since: Option<UnixMillis>) {
    let mut row = boot.to_be_bytes().to_vec();
    row.extend(since.iter().flat_map(|it| it.0.to_be_bytes()));
    batch.put(Family::Local, STATE_KEY, row);
}

impl Marks {
    fn is_empty(&self) -> bool {
        self.stored.is_empty() && !self.whole.contains(&true)
    }

    /// Returns the prefix that must be marked to cover `key`, unless a stored mark covers it.
    fn missing<'a>(&self, family: u8, key: &'a [u8]) -> Option<&'a [u8]> {
        let length = match self.stored.get(&(family, partition_of(key))) {
            _ if self.whole[usize::from(family)] => return None,
            Some(prefix) if key.starts_with(prefix) => return None,
            Some(prefix) => prefix.iter().zip(key).take_while(|(one, other)| one == other).count(),
            None if self.stored.len() < PARTITIONS_MAX => key.len(),
            None => 0,
        };
        Some(&key[..length])
    }

    fn note_stored(&mut self, (family, prefix): Mark) {
        match prefix.is_empty() {
            true => self.whole[usize::from(family)] = true,
            false => drop(self.stored.insert((family, partition_of(&prefix)), prefix)),
        }
    }
}

impl Erasure {
    pub(super) fn new(sequence: u64) -> Self {
        let marks = Mutex::new(Marks { generation: sequence, ..Marks::default() });
        Self { marks, ..Self::default() }
    }

    /// Calls `write` with the keys of the marks that must be stored together with `batches`.
    pub(super) fn with_marks(
        &self,
        batches: &[Batch],
        write: impl FnOnce(&[Vec<u8>]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let number = |family| (0_u8..).zip(FAMILIES).find(|it| it.1 == family).map(|it| it.0);
        let rows = batches.iter().flat_map(Batch::obsoleted_rows);
        let mut rows = rows.filter_map(|(family, key)| Some((number(family)?, key))).peekable();
        if rows.peek().is_none() {
            return write(&[]);
        }
        let _gate = self.gate.read();
        let (generation, missing) = {
            let marks = self.marks.lock();
            let missing = |(family, key): (u8, &[u8])| -> Option<Mark> {
                Some((family, marks.missing(family, key)?.to_vec()))
            };
            (marks.generation, rows.filter_map(missing).collect::<Vec<_>>())
        };
        write(&missing.iter().map(|mark| mark_key(generation, mark)).collect::<Vec<_>>())?;
        let mut marks = self.marks.lock();
        missing.into_iter().for_each(|mark| marks.note_stored(mark));
        Ok(())
    }

    /// Implements [`MetaStore::time_until_erasure`].
    pub(super) fn wait(&self, now: UnixMillis, after: Duration) -> Option<Duration> {
        let marks = self.marks.lock();
        match marks.schedule {
            Schedule::Undated if marks.is_empty() => None,
            Schedule::Unknown | Schedule::Undated => Some(Duration::ZERO),
            // A date in the future stems from a wrong clock, and erasing early is harmless.
            Schedule::Since(since) => {
                Some(after.saturating_sub(Duration::from_millis(since.0.abs_diff(now.0))))
            }
        }
    }
}

impl RocksMeta {
    /// Implements [`MetaStore::erase_step`].
    pub(super) fn advance_erasure(
        &self,
        boot: u32,
        now: UnixMillis,
        after: Duration,
    ) -> Result<(), StoreError> {
        let mut running = self.erasure.sweep.lock();
        if self.erasure.wait(now, after) != Some(Duration::ZERO) {
            return Ok(());
        }
        let schedule = self.erasure.marks.lock().schedule;
        let mut batch = Batch::new();
        let since = match (schedule, &mut *running) {
            (Schedule::Unknown, _) => self.load_schedule(boot, now, &mut batch)?,
            (Schedule::Undated, _) => Some(now),
            (Schedule::Since(_), None) => {
                *running = Some(self.start_sweep(now)?);
                return Ok(());
            }
            (Schedule::Since(_), Some(sweep)) => {
                if self.sweep_step(sweep)? {
                    return Ok(());
                }
                batch = sweep.cleanup.clone();
                (!self.erasure.marks.lock().is_empty()).then_some(sweep.started)
            }
        };
        put_state(&mut batch, boot, since);
        self.write(&[batch], Durability::Synced)?;
        *running = None;
        self.erasure.marks.lock().schedule = since.map_or(Schedule::Undated, Schedule::Since);
        Ok(())
    }

    /// Returns the date of the oldest mark, and marks all keys if an earlier run stored no marks.
    fn load_schedule(
        &self,
        boot: u32,
        now: UnixMillis,
        batch: &mut Batch,
    ) -> Result<Option<UnixMillis>, StoreError> {
        let state = self.get(Family::Local, STATE_KEY)?.and_then(|row| parse_state(&row));
        let (last_boot, since) = state.unwrap_or_default();
        let mut has_marks = boot.saturating_sub(last_boot) > 1;
        if has_marks {
            for (family, _) in (0_u8..).zip(FAMILIES) {
                batch.put(Family::Local, mark_key(0, &(family, Vec::new())), Vec::new());
            }
        }
        self.first_key(Family::Local, &KeyRange::prefix(MARK_PREFIX), &mut |_| has_marks = true)?;
        Ok(since.or(has_marks.then_some(now)))
    }

    fn start_sweep(&self, started: UnixMillis) -> Result<Sweep, StoreError> {
        let generation = {
            let (_gate, sequence) =
                (self.erasure.gate.write(), self.database.latest_sequence_number());
            let mut marks = self.erasure.marks.lock();
            *marks = Marks { generation: sequence, schedule: marks.schedule, ..Marks::default() };
            sequence
        };
        self.flush_all()?;
        let (mut marks, mut cleanup) = (Vec::new(), Batch::new());
        self.scan(Family::Local, &KeyRange::prefix(MARK_PREFIX), &mut |key, _| {
            if let Some((_, mark)) = parse_mark(key).filter(|it| it.0 < generation) {
                marks.push(mark);
                cleanup.delete(Family::Local, key.to_vec());
            }
            Visit::Next
        })?;
        marks.sort_by(|a, b| b.cmp(a));
        let is_inline = |mark: &Mark| FAMILIES.get(usize::from(mark.0)) == Some(&Family::Inline);
        let has_blobs = marks.iter().any(is_inline) && sum_property(&self.database, BLOB_BYTES) > 0;
        let (position, blobs_from) = (Mark::default(), has_blobs.then(Vec::new));
        Ok(Sweep { started, generation, marks, position, blobs_from, cleanup })
    }

    /// Does the next part of a sweep, and returns false if none is left.
    fn sweep_step(&self, sweep: &mut Sweep) -> Result<bool, StoreError> {
        // A compaction keeps the rows that a running scan can still see.
        let oldest_scan = self.database.property_int_value("rocksdb.oldest-snapshot-sequence");
        if oldest_scan.ok().flatten().is_some_and(|it| (1..sweep.generation).contains(&it)) {
            return Ok(true);
        }
        let Some(mark) = sweep.marks.last() else { return self.rewrite_blobs(sweep) };
        let (number, start) = mark.max(&sweep.position).clone();
        let next = match FAMILIES.get(usize::from(number)) {
            Some(family) => self.compact_table_at(*family, &start)?,
            None => None,
        };
        let is_done = |(family, prefix): &mut Mark| {
            let is_below = |next: &Vec<u8>| next_prefix(prefix).is_some_and(|end| end <= *next);
            *family == number && next.as_ref().is_none_or(is_below)
        };
        while sweep.marks.pop_if(is_done).is_some() {}
        sweep.position = (number, next.unwrap_or_default());
        Ok(true)
    }

    /// Moves the bodies of one table to new blob files, and returns false if no table is left.
    fn rewrite_blobs(&self, sweep: &mut Sweep) -> Result<bool, StoreError> {
        let Some(start) = &sweep.blobs_from else { return Ok(false) };
        // An old file is freed only when the last of its bodies has moved.
        if start.is_empty() {
            self.require_room(sum_property(&self.database, BLOB_BYTES))?;
        }
        let tuner = self.tuner.lock();
        set_blob_cutoff(&self.database, "1");
        let next = self.compact_table_at(Family::Inline, start);
        set_blob_cutoff(&self.database, tuner.blob_cutoff());
        sweep.blobs_from = next?;
        Ok(true)
    }

    /// Compacts all levels from `start` to the end of the next table of the last level. Returns the
    /// first key after that range, or `None` if the range has no end.
    fn compact_table_at(
        &self,
        family: Family,
        start: &[u8],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let mut files = self.database.live_files().map_err(|it| self.erasure_error(it.as_ref()))?;
        files.retain(|it: &LiveFile| it.column_family_name == family.name());
        let top = size_of_files(files.iter().filter(|it| it.level == 0));
        self.require_room(size_of_files(&files).min(top + STEP_BYTES))?;
        let last_level = files.iter().map(|it| it.level).max().filter(|level| *level > 0);
        let last = files.iter().filter(|it| Some(it.level) == last_level);
        let end = last.filter_map(|it| it.end_key.as_deref()).filter(|end| *end >= start).min();
        self.compact_checked(family, start, end)?;
        Ok(end.map(|end| [end, &[0]].concat()))
    }

    fn compact_checked(
        &self,
        family: Family,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> Result<(), StoreError> {
        // The library does not return the result of a compaction.
        let failures = || self.database.property_int_value(properties::BACKGROUND_ERRORS).ok();
        let (before, mut options) = (failures(), CompactOptions::default());
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.database.compact_range_cf_opt(self.family(family)?, Some(start), end, &options);
        if failures() == before { Ok(()) } else { Err(self.erasure_error("a compaction failed")) }
    }

    /// Flushes all memtables, which lets RocksDB delete the write-ahead log.
    fn flush_all(&self) -> Result<(), StoreError> {
        self.require_room(self.buffered_bytes())?;
        Family::ALL.into_iter().try_for_each(|family| {
            let flushed = self.database.flush_cf_opt(self.family(family)?, &FlushOptions::new());
            flushed.map_err(|error| self.write_error(error.into_string()))
        })
    }

    /// Implements [`MetaStore::erase_family`].
    pub(super) fn erase_now(&self, family: Family) -> Result<(), StoreError> {
        self.flush_all()?;
        self.compact_checked(family, &[], None)
    }

    fn require_room(&self, bytes: u64) -> Result<(), StoreError> {
        match bytes <= self.free_bytes().unwrap_or(0).saturating_sub(self.working_room()) {
            true => Ok(()),
            false => Err(self.erasure_error("the disk lacks the space to rewrite a table")),
        }
    }

    fn erasure_error(&self, reason: &str) -> StoreError {
        let (path, reason) = (self.path.clone(), reason.to_owned());
        StoreError::Io { action: "erase deleted rows in", path, reason }
    }
}
