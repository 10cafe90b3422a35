//! The set of stranded extents, which are extents that this node could not fetch or could not hand
//! off to their replicas.
//!
//! A failed PUT can leave too few fragments to reconstruct. Such an extent is garbage, but it
//! cannot be deleted until it is older than the purge watermark. Until then, its PUT may still be
//! in flight. The catalog therefore checks whether an object refers to each stranded extent. An
//! unreferenced extent does not count as missing and does not delay layout changes.
//!
//! # Invariants
//! 1. An extent counts as missing until a quorum read has shown that no object refers to it.
//! 2. An unreferenced extent stays in the fetch queue and is checked again, so a PUT that commits
//!    late is repaired.
//! 3. A fragment is dropped early only if its extent is unreferenced and cannot be reconstructed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use quorate_base::causality::HybridTime;
use quorate_base::env::Monotonic;
use quorate_base::ring::Partition;
use quorate_base::types::ExtentId;
use quorate_cluster::tables::RowKey;

use super::extent::{ExtentRef, ObjectName, extent_of};
use super::extent_row::ExtentRow;
use super::wire::STALL_MAX;

/// Maximum number of tracked extents. Further extents count as missing.
const TRACKED_MAX: usize = 100_000;

/// How long an extent must be unreferenced before its fragment is dropped. Within this time a
/// writer has sealed its remaining fragments or has given up.
const DROP_DELAY: Duration = STALL_MAX.saturating_mul(2);

/// An extent whose references must be checked.
#[derive(Clone, Debug)]
pub struct StrandedExtent {
    /// The extent.
    pub extent: ExtentRef,
    /// The object that it was written for.
    pub object: ObjectName,
    /// The replication factor of that object's metadata.
    pub n: usize,
    /// The time at which the extent's PUT started.
    pub begun: HybridTime,
}

/// The result of a reference check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reference {
    /// An object, a version or a part of an upload refers to the extent.
    Referenced,
    /// Nothing refers to the extent.
    Unreferenced,
}

/// The operation that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockedOperation {
    Fetch,
    Handoff,
}

struct Entry {
    stranded: StrandedExtent,
    row: RowKey,
    partition: Partition,
    blocked: BlockedOperation,
    /// The result of the last reference check, and the time at which that result was first seen.
    checked: Option<(Reference, Monotonic)>,
}

impl Entry {
    fn is_unfetchable(&self, reference: Reference) -> bool {
        self.blocked == BlockedOperation::Fetch
            && self.checked.is_some_and(|(found, _)| found == reference)
    }
}

#[derive(Default)]
struct Entries {
    all: BTreeMap<ExtentId, Entry>,
    /// For each partition, the number of entries that are unreferenced and in the fetch queue.
    unreferenced: BTreeMap<Partition, u64>,
}

impl Entries {
    fn remove(&mut self, extent: ExtentId) -> Option<Entry> {
        let entry = self.all.remove(&extent)?;
        if entry.is_unfetchable(Reference::Unreferenced) {
            let count = self.unreferenced.entry(entry.partition).or_default();
            *count = count.saturating_sub(1);
        }
        Some(entry)
    }

    fn insert(&mut self, entry: Entry) {
        if entry.is_unfetchable(Reference::Unreferenced) {
            *self.unreferenced.entry(entry.partition).or_default() += 1;
        }
        self.all.insert(entry.stranded.extent.id, entry);
    }
}

/// This node's stranded extents. The set is in memory only: failed fetches rebuild it after a
/// restart.
#[derive(Default)]
pub(super) struct StrandedSet {
    entries: Mutex<Entries>,
    pub(super) added: Arc<Notify>,
}

impl StrandedSet {
    /// Stops tracking an extent that was fetched or deleted.
    pub(super) fn remove(&self, extent: ExtentId) {
        self.entries.lock().remove(extent);
    }

    /// Returns whether a queued extent is known to be unreferenced.
    pub(super) fn is_unreferenced(&self, extent: ExtentId) -> bool {
        let entries = self.entries.lock();
        entries.all.get(&extent).is_some_and(|entry| entry.is_unfetchable(Reference::Unreferenced))
    }

    /// Returns the number of queued extents in `partition` that are known to be unreferenced.
    pub(super) fn unreferenced_in(&self, partition: Partition) -> u64 {
        self.entries.lock().unreferenced.get(&partition).copied().unwrap_or(0)
    }

    /// Returns the number of queued extents in all partitions that are known to be unreferenced.
    pub(super) fn unreferenced(&self) -> u64 {
        self.entries.lock().unreferenced.values().sum()
    }

    /// Tracks an extent for which an operation failed. Extents written by the first release do not
    /// record their object and are skipped.
    pub(super) fn track(
        &self,
        (row, partition): (&RowKey, Partition),
        record: &ExtentRow,
        blocked: BlockedOperation,
    ) {
        let (Some(id), Some(object)) = (extent_of(row), record.object.clone()) else { return };
        let mut entries = self.entries.lock();
        let is_tracked = entries.all.get(&id).is_some_and(|entry| entry.blocked == blocked);
        if is_tracked || entries.all.len() >= TRACKED_MAX {
            return;
        }
        let checked = entries.remove(id).and_then(|entry| entry.checked);
        let n = usize::from(record.n).max(1);
        let extent = StrandedExtent { extent: record.named(id), object, n, begun: record.begun };
        entries.insert(Entry { stranded: extent, row: row.clone(), partition, blocked, checked });
        self.added.notify_one();
    }

    /// Returns all stranded extents, each with the result of its last reference check.
    pub(super) fn list(&self) -> Vec<(StrandedExtent, Option<Reference>)> {
        let entries = self.entries.lock();
        let listed =
            |entry: &Entry| (entry.stranded.clone(), entry.checked.map(|(found, _)| found));
        entries.all.values().map(listed).collect()
    }

    /// Returns the number of referenced extents that this node failed to fetch.
    pub(super) fn unfetchable_count(&self) -> usize {
        let entries = self.entries.lock();
        entries.all.values().filter(|entry| entry.is_unfetchable(Reference::Referenced)).count()
    }

    /// Returns whether an extent has been unreferenced for long enough to drop its fragment.
    pub(super) fn may_drop_fragment(&self, extent: ExtentId, now: Monotonic) -> bool {
        let checked = self.entries.lock().all.get(&extent).and_then(|entry| entry.checked);
        checked.is_some_and(|(found, since)| {
            found == Reference::Unreferenced && now.since(since) >= DROP_DELAY
        })
    }

    /// Records the result of a reference check. The extent may have been fetched or deleted between
    /// the failure and its tracking, so the entry is dropped unless `is_still_stranded` confirms
    /// it.
    pub(super) fn record_reference(
        &self,
        extent: ExtentId,
        reference: Reference,
        now: Monotonic,
        is_still_stranded: impl FnOnce(BlockedOperation, &RowKey, Partition) -> bool,
    ) {
        let mut entries = self.entries.lock();
        let Some(mut entry) = entries.remove(extent) else { return };
        if is_still_stranded(entry.blocked, &entry.row, entry.partition) {
            let unchanged = entry.checked.filter(|(found, _)| *found == reference);
            entry.checked = unchanged.or(Some((reference, now)));
            entries.insert(entry);
        }
    }
}
