//! The metadata store abstraction: one node's ordered tables of small rows.
//!
//! The `README.md` of this crate lists the keys of all local tables.

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::corrupt_reads::CorruptRead;
use super::error::StoreError;
use super::row_expiry::RowExpiry;
use quorate_base::env::UnixMillis;

/// The initial capacity of a batch, which suffices for a PUT or a DELETE of a small object.
const TYPICAL_OPERATIONS: usize = 8;

/// A table of rows on one node (a RocksDB column family).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// Node-local state: the layout, the clock reservation and the segment log checkpoints.
    Local,
    /// Records of current objects, keyed by partition | bucket | index shard | key.
    Objects,
    /// Bodies of inline objects, under the same keys as their object records.
    Inline,
    /// Multipart uploads and their parts.
    Uploads,
    /// Records of the extents stored on this node. They are derived from the seals (the commit
    /// records of extents) in the segment logs.
    Extents,
    /// The chunk index, which locates each extent's chunks in the segments. It is derived from the
    /// segment logs.
    Chunks,
    /// Extents that were sealed on this node but are not yet registered in the replicated extent
    /// table. It is derived from the segment logs.
    Fresh,
    /// Buckets. Every node has a full copy.
    Buckets,
    /// Credentials. Every node has a full copy.
    Credentials,
    /// Keys of the key-value API with their sibling values.
    Kv,
    /// The replicated extent table, which records the extents that should exist.
    ExtentRows,
    /// The hash of each Merkle tree leaf, stored as a sum over the rows in that leaf. Only
    /// [`Operation::Add`] changes these rows.
    Leaves,
    /// Hints for writes that this node stores on behalf of unreachable replicas.
    Hints,
    /// Extents that this node should store but has not yet fetched.
    Fetches,
    /// The garbage collection queue: the extents of replaced object records. Each extent is freed
    /// once no reference to it remains.
    Unrefs,
    /// Writes that lost to a concurrent write, stored by key.
    Conflicts,
    /// This node's Paxos promises for the rows that are written through Paxos.
    Votes,
    /// Noncurrent object versions.
    Versions,
    /// Single-valued keys of the key-value API in buckets with strong consistency.
    Registers,
    /// The most recently decided layout, stored on the metadata voters.
    Layouts,
}

impl Family {
    /// All column families, in declaration order.
    pub const ALL: [Self; 20] = [
        Self::Local,
        Self::Objects,
        Self::Inline,
        Self::Uploads,
        Self::Extents,
        Self::Chunks,
        Self::Fresh,
        Self::Buckets,
        Self::Credentials,
        Self::Kv,
        Self::ExtentRows,
        Self::Leaves,
        Self::Hints,
        Self::Fetches,
        Self::Unrefs,
        Self::Conflicts,
        Self::Votes,
        Self::Versions,
        Self::Registers,
        Self::Layouts,
    ];

    /// Returns the name used on disk and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Objects => "objects",
            Self::Inline => "inline",
            Self::Uploads => "uploads",
            Self::Extents => "extents",
            Self::Chunks => "chunks",
            Self::Fresh => "fresh",
            Self::Buckets => "buckets",
            Self::Credentials => "credentials",
            Self::Kv => "kv",
            Self::ExtentRows => "extent_rows",
            Self::Leaves => "leaves",
            Self::Hints => "hints",
            Self::Fetches => "fetches",
            Self::Unrefs => "unrefs",
            Self::Conflicts => "conflicts",
            Self::Votes => "votes",
            Self::Versions => "versions",
            Self::Registers => "registers",
            Self::Layouts => "layouts",
        }
    }
}

/// A change to one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Sets a row.
    Put {
        /// The row's column family.
        family: Family,
        /// The row's key.
        key: Bytes,
        /// The new value.
        value: Bytes,
    },
    /// Removes a row.
    Delete {
        /// The row's column family.
        family: Family,
        /// The row's key.
        key: Bytes,
    },
    /// Adds to a row of [`Family::Leaves`], which holds a wrapping 128-bit sum. A missing row
    /// counts as zero. Additions commute, so the writer does not need to read the row first.
    Add {
        /// The row's column family.
        family: Family,
        /// The row's key.
        key: Bytes,
        /// The amount to add.
        amount: u128,
    },
}

/// Encodes a sum in the stored format that [`Operation::Add`] uses.
#[must_use]
pub fn encode_sum(sum: u128) -> [u8; 16] {
    sum.to_le_bytes()
}

/// Decodes a sum that [`Operation::Add`] maintains. A value of the wrong length decodes as zero,
/// and anti-entropy later detects the mismatch.
#[must_use]
pub fn decode_sum(bytes: &[u8]) -> u128 {
    bytes.try_into().map_or(0, u128::from_le_bytes)
}

/// A set of changes that become visible and durable atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    operations: Vec<Operation>,
    guards: Vec<BatchGuard>,
    replaces_rows: bool,
}

/// A guard that stays alive until its batch is written or dropped.
#[derive(Clone)]
struct BatchGuard(Arc<dyn Any + Send + Sync>);

impl fmt::Debug for BatchGuard {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "BatchGuard({})", Arc::strong_count(&self.0))
    }
}

/// Guards are ignored when batches are compared, so batches with the same operations are equal.
impl PartialEq for BatchGuard {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for BatchGuard {}

impl Batch {
    /// Creates an empty batch.
    #[must_use]
    pub const fn new() -> Self {
        Self { operations: Vec::new(), guards: Vec::new(), replaces_rows: false }
    }

    fn push(&mut self, operation: Operation) {
        if self.operations.is_empty() {
            self.operations.reserve(TYPICAL_OPERATIONS);
        }
        self.operations.push(operation);
    }

    /// Sets a row.
    pub fn put(&mut self, family: Family, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.push(Operation::Put { family, key: key.into(), value: value.into() });
    }

    /// Removes a row.
    pub fn delete(&mut self, family: Family, key: impl Into<Bytes>) {
        self.push(Operation::Delete { family, key: key.into() });
    }

    /// Declares that the batch overwrites existing rows, whose old values must leave the disk.
    pub const fn note_replacement(&mut self) {
        self.replaces_rows = true;
    }

    /// Returns the rows that the batch deletes, or may overwrite.
    pub(super) fn obsoleted_rows(&self) -> impl Iterator<Item = (Family, &[u8])> {
        self.operations.iter().filter_map(|operation| match operation {
            Operation::Put { family, key, .. } if self.replaces_rows => Some((*family, &key[..])),
            Operation::Delete { family, key } => Some((*family, &key[..])),
            Operation::Put { .. } | Operation::Add { .. } => None,
        })
    }

    /// Keeps `guard` alive until this batch and all its clones have been written or dropped.
    pub(super) fn attach_guard(&mut self, guard: Arc<dyn Any + Send + Sync>) {
        self.guards.push(BatchGuard(guard));
    }

    /// Adds to a row of [`Family::Leaves`].
    pub fn add(&mut self, family: Family, key: impl Into<Bytes>, amount: u128) {
        if amount != 0 {
            self.push(Operation::Add { family, key: key.into(), amount });
        }
    }

    /// Returns the operations in order.
    #[must_use]
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Returns whether the batch has no operations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// Returns the total bytes of keys and values, which count toward the size limit of a group
    /// commit.
    #[must_use]
    pub fn weight(&self) -> usize {
        self.operations
            .iter()
            .map(|operation| match operation {
                Operation::Put { key, value, .. } => key.len() + value.len(),
                Operation::Delete { key, .. } => key.len(),
                Operation::Add { key, .. } => key.len() + size_of::<u128>(),
            })
            .sum()
    }
}

/// Whether a write is durable when it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The write is on stable storage.
    Synced,
    /// The write has reached the operating system but is not synced. Use this for rows that can be
    /// derived again from other durable data after a crash.
    Derived,
}

/// The keys from `start` (inclusive) to `end` (exclusive).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// The first key.
    pub start: Vec<u8>,
    /// The first key after the range, or `None` for the end of the table.
    pub end: Option<Vec<u8>>,
}

impl KeyRange {
    /// Returns the range of all keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: impl Into<Vec<u8>>) -> Self {
        let start = prefix.into();
        let end = next_prefix(&start);
        Self { start, end }
    }
}

/// Returns the smallest key that is greater than every key with `prefix`, if such a key exists.
#[must_use]
pub fn next_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != 0xff)?;
    let mut next = prefix[..=last].to_vec();
    next[last] += 1;
    Some(next)
}

/// The action that a scan takes after visiting a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Visit {
    /// Continues with the next row.
    Next,
    /// Continues with the first row at or after this key, which must be greater than the current
    /// key.
    Seek(Vec<u8>),
    /// Ends the scan.
    Stop,
}

/// A callback that visits rows of several column families.
pub type FamilyVisitor<'a> = dyn FnMut(Family, &[u8], &[u8]) -> Visit + 'a;

/// Size statistics of the metadata store, for `/metrics`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetaStats {
    /// Bytes in memtables.
    pub memtable_bytes: u64,
    /// Bytes in the block cache. Stores that share a cache each report an equal part.
    pub cache_bytes: u64,
    /// Bytes in SST files and blob files on disk.
    pub disk_bytes: u64,
    /// Estimated row count of each column family, in the order of [`Family::ALL`].
    pub rows_estimated: Vec<(&'static str, u64)>,
}

/// One node's metadata store. All methods block. Point reads are short enough to call from async
/// code, but scans and writes must go through `env::blocking`.
pub trait MetaStore: Send + Sync + 'static {
    /// Returns the value of a row.
    ///
    /// # Errors
    /// Returns [`StoreError::Damaged`] if the row's block fails its checksum. A corrupt row is
    /// never reported as `None`.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// Returns the value of a row if it can be determined without disk I/O.
    ///
    /// # Errors
    /// Returns the same errors as [`MetaStore::get`].
    fn get_cached(&self, family: Family, key: &[u8]) -> Result<Cached, StoreError> {
        self.get(family, key).map(Cached::Known)
    }

    /// Calls `visit` for each row of `range` in key order, reading from one consistent snapshot.
    ///
    /// # Errors
    /// Returns an error if a block cannot be read. Earlier rows may already have been visited.
    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
    ) -> Result<(), StoreError>;

    /// Passes the first key of `range` to `visit`. Async code should prefer this method to a scan.
    ///
    /// # Errors
    /// Returns the same errors as [`MetaStore::scan`].
    fn first_key(
        &self,
        family: Family,
        range: &KeyRange,
        visit: &mut dyn FnMut(&[u8]),
    ) -> Result<(), StoreError> {
        self.scan(family, range, &mut |key, _| {
            visit(key);
            Visit::Stop
        })
    }

    /// Calls `visit` for each row of `range` in descending key order. [`Visit::Seek`] continues with
    /// the last row before its key. The default implementation holds the whole range in memory.
    ///
    /// # Errors
    /// Returns the same errors as [`MetaStore::scan`].
    fn scan_backward(
        &self,
        family: Family,
        range: &KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
    ) -> Result<(), StoreError> {
        let mut rows = Vec::new();
        self.scan(family, range, &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            Visit::Next
        })?;
        while let Some((key, value)) = rows.pop() {
            match visit(&key, &value) {
                Visit::Next => {}
                Visit::Seek(end) => rows.truncate(rows.partition_point(|(key, _)| *key < end)),
                Visit::Stop => break,
            }
        }
        Ok(())
    }

    /// Scans several ranges in turn from one consistent snapshot. [`Visit::Stop`] ends only the
    /// current range.
    ///
    /// # Errors
    /// Returns the same errors as [`MetaStore::scan`].
    fn scan_together(
        &self,
        ranges: &[(Family, KeyRange)],
        visit: &mut FamilyVisitor<'_>,
    ) -> Result<(), StoreError>;

    /// Applies `batches` as one atomic write.
    ///
    /// # Errors
    /// Returns [`StoreError::Stopped`] after a failed sync. Every later write also fails.
    fn write(&self, batches: &[Batch], durability: Durability) -> Result<(), StoreError>;

    /// Makes every earlier write durable, including derived rows.
    ///
    /// # Errors
    /// Returns [`StoreError::Stopped`] after a failed sync.
    fn sync(&self) -> Result<(), StoreError>;

    /// Makes every later write and sync fail with [`StoreError::Stopped`]. This method does not block.
    fn stop_writes(&self, _reason: &str) {}

    /// Allows the store to drop the rows that `rule` selects, until the next call replaces the rule.
    /// The default implementation deletes them without row locks, so it can lose a concurrent write.
    ///
    /// # Errors
    /// Returns the errors of [`MetaStore::scan`] and [`MetaStore::write`].
    fn expire_rows(&self, rule: Arc<dyn RowExpiry>) -> Result<(), StoreError> {
        let mut batch = Batch::new();
        self.scan(Family::Local, &KeyRange::prefix(rule.prefix()), &mut |key, value| {
            if rule.has_expired(key, value) {
                batch.delete(Family::Local, key.to_vec());
            }
            Visit::Next
        })?;
        if batch.is_empty() { Ok(()) } else { self.write(&[batch], Durability::Derived) }
    }

    /// Returns the working space of the store: the free disk space, in bytes, below which even a
    /// small write may fail.
    fn working_room(&self) -> u64 {
        0
    }

    /// Estimates the bytes of the rows in `range` without reading them. Rows that are not yet in a
    /// table file are not counted, so a store without such files returns zero.
    fn approximate_bytes(&self, _family: Family, _range: &KeyRange) -> u64 {
        0
    }

    /// Returns the reads that have hit a corrupt block since the previous call.
    fn take_corrupt_reads(&self) -> Vec<CorruptRead> {
        Vec::new()
    }

    /// Returns size statistics for `/metrics`.
    fn figures(&self) -> MetaStats;

    /// Returns the size of the write-ahead log, which [`MetaStats::disk_bytes`] excludes.
    fn log_bytes(&self) -> u64 {
        0
    }

    /// Creates `directory` with a consistent copy of the store, in which tables are hard links.
    ///
    /// # Errors
    /// Returns an error if the directory exists or cannot be written.
    fn write_checkpoint(&self, directory: &std::path::Path) -> Result<(), StoreError> {
        Err(StoreError::io("create", directory, &std::io::ErrorKind::Unsupported.into()))
    }

    /// Adapts the storage engine to its data and its disk. Call this method every few seconds.
    fn tune(&self) {}

    /// Returns whether recent reads that missed the cache did not have to wait for a drive.
    fn has_fast_reads(&self) -> bool {
        false
    }

    /// Returns a count that grows with each written row, if the store needs
    /// [`MetaStore::reclaim`]. This method does not block.
    fn rows_written(&self) -> Option<u64> {
        None
    }

    /// Estimates the bytes of deleted rows that [`MetaStore::reclaim`] would free.
    fn reclaimable_bytes(&self) -> u64 {
        0
    }

    /// Frees some of the space of deleted rows, and returns whether another call may free more. It
    /// ends the batching of flushes, so call it only while few rows are being written.
    ///
    /// # Errors
    /// Returns the errors of [`MetaStore::write`].
    fn reclaim(&self) -> Result<bool, StoreError> {
        Ok(false)
    }

    /// Returns the time until [`MetaStore::erase_step`] has work, or `None` if only a write can create
    /// work. This method does not block.
    fn time_until_erasure(&self, _now: UnixMillis, _after: Duration) -> Option<Duration> {
        None
    }

    /// Does one step toward removing from all files the rows that were deleted or replaced `after`
    /// ago. `boot` is the node's boot counter.
    ///
    /// # Errors
    /// Returns an error if the disk is too full or fails. The step can then be repeated.
    fn erase_step(&self, _boot: u32, _now: UnixMillis, _after: Duration) -> Result<(), StoreError> {
        Ok(())
    }

    /// Removes the deleted and replaced rows of a small family from all files at once.
    ///
    /// # Errors
    /// Returns an error if the disk is too full or fails.
    fn erase_family(&self, _family: Family) -> Result<(), StoreError> {
        Ok(())
    }

    /// Updates the gauges that are specific to this storage engine.
    fn update_metrics(&self) {}
}

/// The result of a row lookup that uses only memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cached {
    /// The row's value, or `None` if the row does not exist.
    Known(Option<Bytes>),
    /// The lookup requires a disk read.
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::next_prefix;

    #[test]
    fn next_prefix_carries_over_0xff_bytes() {
        assert_eq!(next_prefix(b"ab"), Some(b"ac".to_vec()));
        assert_eq!(next_prefix(&[1, 0xff, 0xff]), Some(vec![2]));
        assert_eq!(next_prefix(&[0xff]), None);
        assert_eq!(next_prefix(b""), None);
    }
}
